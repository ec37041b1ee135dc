//! Congestion control with a lowest rate, for connections on which heartbeats wait behind other
//! messages.
//!
//! Cubic takes every lost packet for a full link. With round trips of 300 ms and 1 % loss, it sends
//! some 40 kB a second, however wide the link is. One large config would then hold up a node's
//! lease until its tasks are fenced. With short round trips, Cubic's own smallest window is enough
//! for the lowest rate, and nothing changes.

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Cubic, whose window stays large enough for `bytes_per_second`, as far as its initial window
/// allows.
pub(crate) struct FlooredConfig {
    pub(crate) cubic: Arc<CubicConfig>,
    pub(crate) bytes_per_second: u32,
}

impl ControllerFactory for FlooredConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Floored {
            cubic: Arc::clone(&self.cubic).build(now, mtu),
            bytes_per_second: self.bytes_per_second,
            round_trip: Duration::ZERO,
        })
    }
}

struct Floored {
    cubic: Box<dyn Controller>,
    bytes_per_second: u32,
    /// The shortest one that was seen, so that the queue of a full link does not raise the floor.
    round_trip: Duration,
}

impl Controller for Floored {
    fn window(&self) -> u64 {
        let floor = (self.round_trip.as_secs_f64() * f64::from(self.bytes_per_second)) as u64;
        self.cubic.window().max(floor.min(self.initial_window()))
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.round_trip = rtt.min();
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.cubic.on_sent(now, bytes, last_packet);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, last: Option<u64>) {
        self.cubic.on_end_acks(now, in_flight, app_limited, last);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), ..*self })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window_after_many_losses(bytes_per_second: u32, round_trip_ms: u64) -> u64 {
        let start = tokio::time::Instant::now().into_std();
        let mut config = CubicConfig::default();
        config.initial_window(64_000);
        let cubic = Arc::new(config).build(start, 1_200);
        let round_trip = Duration::from_millis(round_trip_ms);
        let mut floored = Floored { cubic, bytes_per_second, round_trip };
        for second in 1..50 {
            let at = start + Duration::from_secs(second);
            floored.on_congestion_event(at, at, false, 1_200);
        }
        floored.window()
    }

    #[test]
    fn only_a_long_link_keeps_more_than_two_packets_and_never_more_than_it_began_with() {
        assert_eq!(window_after_many_losses(100_000, 10), 2_400);
        assert_eq!(window_after_many_losses(100_000, 250), 25_000);
        assert_eq!(window_after_many_losses(100_000, 5_000), 64_000);
        assert_eq!(window_after_many_losses(0, 250), 2_400);
    }
}
