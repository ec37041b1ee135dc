//! The system's clocks, for the agent.

use shoal_agent::AgentClock;
use shoal_manager::manager::SystemClock;
use shoal_store::consensus::WallClock;

pub(crate) struct NodeClock;

impl AgentClock for NodeClock {
    fn now(&self) -> shoal_model::Timestamp {
        SystemClock.now()
    }

    fn boottime_ns(&self) -> u64 {
        use nix::time::{ClockId, clock_gettime};
        let time = clock_gettime(ClockId::CLOCK_BOOTTIME);
        // A failure to read the clock yields zero. That should not happen, because every kernel
        // with namespaces has `CLOCK_BOOTTIME`, and a lease that ends at zero is safe in any case.
        time.map_or(0, |time| {
            let nanoseconds = time.tv_sec() * 1_000_000_000 + time.tv_nsec();
            u64::try_from(nanoseconds).unwrap_or(0)
        })
    }
}
