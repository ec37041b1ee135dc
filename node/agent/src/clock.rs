//! The agent's clocks, behind a trait so that the simulation can replace them.

use shoal_model::Timestamp;

/// The clocks that the agent needs in addition to tokio's. The simulation injects its own
/// implementation.
pub trait AgentClock: Send + Sync + 'static {
    /// The wall clock.
    fn now(&self) -> Timestamp;

    /// Nanoseconds of CLOCK_BOOTTIME.
    fn boottime_ns(&self) -> u64;
}
