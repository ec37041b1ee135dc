//! Congestion control for links that also carry heartbeats: Cubic, with a ceiling and a floor on
//! its window.
//!
//! Cubic increases its rate until a packet is lost, so it fills the queue in front of a slow link.
//! That queue may hold many seconds of data, and every heartbeat would wait in it. To keep the
//! queue short, the ceiling is lowered when the round-trip time rises.
//!
//! Cubic also treats every lost packet as congestion. With round trips of 300 ms and 1 % loss, it
//! sends about 40 kB a second, whatever the link's bandwidth. The floor maintains a minimum rate on
//! such links. With short round trips, Cubic's own smallest window is enough for that rate.

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// If a connection has not filled its window for this long, its estimate of the link's bandwidth is
/// considered stale.
const WIDTH_KNOWN_FOR: Duration = Duration::from_secs(1);

/// If a packet was queued for this multiple of the allowed time, its acknowledgement frees no
/// capacity for another packet. That drains the queue within one round trip.
const OVERFULL_FACTOR: u32 = 3;

/// The bounds of a connection's congestion window.
#[derive(Debug, Clone, Copy)]
pub struct WindowBounds {
    /// The minimum rate of a connection, as far as its initial window allows.
    pub bytes_per_second_min: u32,
    /// A connection slows down when its packets wait in queues for longer than this.
    pub queue_max: Duration,
    /// The smallest window, in packets, that queueing delay can cause. There is a minimum because
    /// other traffic may have filled the queue.
    pub packets_min: u16,
    /// The window ceiling of a new connection, in packets. It must be large enough for the MTU
    /// discovery probes.
    pub packets_at_first: u16,
    /// The highest window ceiling of a connection whose bandwidth estimate is stale.
    pub packets_after_pause: u16,
}

/// Makes the controller of each connection.
pub(crate) struct BoundedConfig {
    pub(crate) cubic: Arc<CubicConfig>,
    pub(crate) bounds: WindowBounds,
}

impl ControllerFactory for BoundedConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Bounded::new(Arc::clone(&self.cubic).build(now, mtu), self.bounds, now, mtu))
    }
}

struct Bounded {
    cubic: Box<dyn Controller>,
    bounds: WindowBounds,
    /// The shortest round trip that was seen. Longer ones are ignored, so that the queue of a full
    /// link does not raise the window's floor.
    round_trip: Duration,
    ceiling_bytes: u64,
    /// When sending was last limited by the window.
    filled_at: Instant,
    mtu: u16,
}

impl Bounded {
    fn new(cubic: Box<dyn Controller>, bounds: WindowBounds, now: Instant, mtu: u16) -> Self {
        let ceiling_bytes = u64::from(bounds.packets_at_first) * u64::from(mtu);
        Self { cubic, bounds, round_trip: Duration::ZERO, ceiling_bytes, filled_at: now, mtu }
    }

    fn ceiling(&self) -> u64 {
        self.ceiling_bytes.max(self.bytes_of(self.bounds.packets_min))
    }

    fn bytes_of(&self, packets: u16) -> u64 {
        u64::from(packets) * u64::from(self.mtu)
    }

    /// Adjusts the window's ceiling when a packet is acknowledged. A whole window of late
    /// acknowledgements halves the ceiling, and a window of timely ones doubles it.
    fn move_ceiling(&mut self, now: Instant, sent: Instant, bytes: u64, is_filled: bool) {
        let queued = now.saturating_duration_since(sent).saturating_sub(self.round_trip);
        if queued > self.bounds.queue_max * OVERFULL_FACTOR {
            self.ceiling_bytes = self.ceiling().saturating_sub(bytes);
        } else if queued > self.bounds.queue_max {
            self.ceiling_bytes = self.ceiling().saturating_sub(bytes / 2);
        } else if is_filled {
            self.ceiling_bytes = (self.ceiling() + bytes).min(self.cubic.window());
        }
        if is_filled {
            self.filled_at = now;
        } else if now > self.filled_at + WIDTH_KNOWN_FOR {
            let kept = self.bytes_of(self.bounds.packets_after_pause);
            self.ceiling_bytes = self.ceiling_bytes.min(kept);
        }
    }
}

impl Controller for Bounded {
    fn window(&self) -> u64 {
        let rate = f64::from(self.bounds.bytes_per_second_min);
        let floor = (self.round_trip.as_secs_f64() * rate) as u64;
        self.cubic.window().min(self.ceiling()).max(floor.min(self.initial_window()))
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
        self.move_ceiling(now, sent, bytes, !app_limited);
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
        self.mtu = mtu;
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

    fn controller(bytes_per_second_min: u32, round_trip_ms: u64) -> (Bounded, Instant) {
        let start = tokio::time::Instant::now().into_std();
        let mut config = CubicConfig::default();
        config.initial_window(64_000);
        let cubic = Arc::new(config).build(start, 1_200);
        let queue_max = Duration::from_millis(100);
        let bounds = WindowBounds {
            bytes_per_second_min,
            queue_max,
            packets_min: 4,
            packets_at_first: 6,
            packets_after_pause: 8,
        };
        let round_trip = Duration::from_millis(round_trip_ms);
        (Bounded { round_trip, ..Bounded::new(cubic, bounds, start, 1_200) }, start)
    }

    fn window_after_many_losses(bytes_per_second: u32, round_trip_ms: u64) -> u64 {
        let (mut bounded, start) = controller(bytes_per_second, round_trip_ms);
        for second in 1..50 {
            let at = start + Duration::from_secs(second);
            bounded.on_congestion_event(at, at, false, 1_200);
        }
        bounded.window()
    }

    #[test]
    fn a_packet_from_an_overfull_queue_makes_space_for_no_other() {
        let (mut bounded, start) = controller(0, 0);
        let before = bounded.window();
        bounded.move_ceiling(start + Duration::from_secs(1), start, 1_200, true);
        assert_eq!(bounded.window(), before - 1_200);
    }

    #[test]
    fn the_window_follows_the_width_of_a_link_that_loses_nothing() {
        let (mut bounded, start) = controller(0, 0);
        for (bytes_per_ms, expected) in [(10_000, 64_000), (200, 20_000), (32, 4_800)] {
            for _ in 0..200 {
                let queued = Duration::from_millis(bounded.window() / bytes_per_ms);
                bounded.move_ceiling(start + queued, start, 1_200, true);
            }
            assert!(bounded.window().abs_diff(expected) < 1_500, "{}", bounded.window());
        }
    }

    #[test]
    fn only_a_long_link_keeps_more_than_two_packets_and_never_more_than_it_began_with() {
        assert_eq!(window_after_many_losses(100_000, 10), 2_400);
        assert_eq!(window_after_many_losses(100_000, 250), 25_000);
        assert_eq!(window_after_many_losses(100_000, 5_000), 64_000);
        assert_eq!(window_after_many_losses(0, 250), 2_400);
    }
}
