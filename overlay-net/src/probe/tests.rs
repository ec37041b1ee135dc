//! Tests of the failure detector against a simulated clock.

use super::detector::{Detector, DetectorOptions};
use shoal_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

const ROUND_TRIP_MS: u64 = 3;

/// A simulation of a detector with peers 1 to `count`, of which those in `answers` respond. Time
/// advances in steps of 10 ms.
struct Story {
    detector: Detector,
    now_ms: u64,
    answers: BTreeSet<u8>,
    /// The answers in flight, each with its arrival time, its sender and the sequence number of its
    /// probe.
    flying: Vec<(u64, Ipv4Addr, u64)>,
    /// The number of packets that the node has sent so far, and the number that it sends in each
    /// step. `None` if traffic is not counted.
    traffic: Option<(u64, u64)>,
}

fn address(peer: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, peer)
}

fn node(peer: u8) -> NodeId {
    NodeId::from_bits(u128::from(peer))
}

impl Story {
    fn of(count: u8) -> Self {
        let mut detector = Detector::new(DetectorOptions::default());
        let peers: BTreeMap<_, _> = (1..=count).map(|peer| (node(peer), address(peer))).collect();
        detector.set_peers(Duration::ZERO, &peers);
        Self {
            detector,
            now_ms: 0,
            answers: (1..=count).collect(),
            flying: Vec::new(),
            traffic: None,
        }
    }

    fn step(&mut self) {
        let now_ms = self.now_ms;
        let now = Duration::from_millis(self.now_ms);
        self.flying.retain(|(at, from, sequence)| {
            let arrives = *at <= now_ms;
            if arrives {
                self.detector.answer(now, *from, *sequence);
            }
            !arrives
        });
        if let Some((packets, more)) = &mut self.traffic {
            *packets += *more;
            if now_ms.is_multiple_of(200) {
                self.detector.observe_traffic(now, Some(*packets));
            }
        }
        for ping in self.detector.tick(now) {
            let peer = ping.address.octets()[3];
            if self.answers.contains(&peer) {
                let arrival = (now_ms + ROUND_TRIP_MS, ping.address, ping.sequence);
                self.flying.push(arrival);
            }
        }
    }

    /// Advances the clock to `until_ms`, without simulating any pause of this process.
    fn run(&mut self, until_ms: u64) {
        while self.now_ms < until_ms {
            self.now_ms += 10;
            self.step();
        }
    }

    /// Creates a simulation in which `count` peers have answered for 10 s, while the node sent no
    /// traffic.
    fn at_rest(count: u8) -> Self {
        let mut story = Self { traffic: Some((0, 0)), ..Self::of(count) };
        story.run(10_000);
        story
    }

    fn probes_per_second(&mut self) -> u64 {
        let sent =
            |story: &Self| story.detector.peers().values().map(|peer| peer.sent).sum::<u64>();
        let before = sent(self);
        self.run(self.now_ms + 20_000);
        (sent(self) - before).div_ceil(20)
    }

    fn suspects(&self) -> Vec<u8> {
        let suspects = self.detector.suspects();
        (1..=255).filter(|peer| suspects.contains(&node(*peer))).collect()
    }

    /// Runs until the suspects are exactly `expected`, and returns how many milliseconds that took.
    fn time_to(&mut self, expected: &[u8], at_most_ms: u64) -> u64 {
        let from_ms = self.now_ms;
        while self.suspects() != expected {
            assert!(self.now_ms < from_ms + at_most_ms, "{:?}", self.suspects());
            self.run(self.now_ms + 10);
        }
        self.now_ms - from_ms
    }
}

#[test]
fn a_peer_that_falls_silent_is_suspected_within_a_second_and_trusted_after_two_answers() {
    for cut_at in [1_000, 1_050, 1_110, 1_190] {
        let mut story = Story::of(5);
        story.run(cut_at);
        assert_eq!(story.suspects(), [], "all answer");
        story.answers.remove(&3);
        let took = story.time_to(&[3], 1_000);
        assert!((480..=720).contains(&took), "{took} ms");
        story.run(30_000);
        assert_eq!(story.suspects(), [3]);
        story.answers.insert(3);
        let took = story.time_to(&[], 1_000);
        assert!(took <= 420, "{took} ms");
    }
}

#[test]
fn lost_probes_now_and_then_are_no_silence() {
    let mut story = Story::of(3);
    story.run(1_000);
    for round in 0..50 {
        // Two of three probes are lost.
        story.answers.remove(&2);
        story.run(1_000 + round * 600 + 400);
        story.answers.insert(2);
        story.run(1_000 + round * 600 + 600);
        assert_eq!(story.suspects(), [], "round {round}");
    }
}

#[test]
fn a_node_that_is_cut_off_suspects_itself_and_changes_nothing() {
    for peers in [2, 3, 4, 9, 60] {
        for cut_at in [1_000, 1_070, 1_130] {
            let mut story = Story::of(peers);
            story.run(cut_at);
            story.answers.clear();
            while story.now_ms < cut_at + 10_000 {
                story.run(story.now_ms + 10);
                assert_eq!(story.suspects(), [], "{peers} peers, {} ms", story.now_ms);
            }
            assert!(story.detector.doubts_itself());
            story.answers = (1..=peers).collect();
            story.run(story.now_ms + 500);
            assert!(!story.detector.doubts_itself());
        }
    }
}

#[test]
fn half_of_the_peers_may_be_suspected_and_one_more_is_not() {
    let mut story = Story::of(4);
    story.run(1_000);
    story.answers = [3, 4].into();
    story.time_to(&[1, 2], 1_000);
    story.answers = [4].into();
    story.run(5_000);
    assert_eq!(story.suspects(), [1, 2], "most are silent: nothing changes");
    assert!(story.detector.doubts_itself());
    // A peer that answers again is trusted, even while this node assumes that it is cut off itself.
    story.answers = [1, 4].into();
    story.time_to(&[2, 3], 2_000);
}

#[test]
fn an_only_peer_can_be_suspected() {
    let mut story = Story::of(1);
    story.run(1_000);
    story.answers.clear();
    story.time_to(&[1], 1_000);
}

#[test]
fn a_new_peer_has_time_for_its_first_handshake() {
    let mut story = Story::of(3);
    story.answers.remove(&3);
    story.run(5_900);
    assert_eq!(story.suspects(), []);
    story.time_to(&[3], 200);
}

#[test]
fn a_pause_of_this_process_is_nobodys_silence() {
    let mut story = Story::of(3);
    story.run(1_000);
    for _ in 0..20 {
        // Simulate a pause of this process for 3 s, and lose the answers that were in flight.
        story.flying.clear();
        story.now_ms += 3_000;
        story.step();
        assert_eq!(story.suspects(), []);
        story.run(story.now_ms + 300);
        assert_eq!(story.suspects(), []);
    }
    story.answers.remove(&1);
    story.time_to(&[1], 1_000);
}

#[test]
fn answers_from_elsewhere_and_answers_twice_do_not_count() {
    let mut detector = Detector::new(DetectorOptions::default());
    let peers = [(node(1), address(1)), (node(2), address(2))].into();
    detector.set_peers(Duration::ZERO, &peers);
    let ping = detector.tick(Duration::ZERO)[0];
    let at = Duration::from_millis(5);
    detector.answer(at, address(9), ping.sequence);
    detector.answer(at, ping.address, ping.sequence + 1_000);
    assert_eq!(detector.peers()[&ping.node_id].answered, 0);
    detector.answer(at, ping.address, ping.sequence);
    detector.answer(at, ping.address, ping.sequence);
    let shown = detector.peers()[&ping.node_id];
    assert_eq!((shown.sent, shown.answered), (1, 1));
    assert_eq!(shown.rtt_last, Some(at));
}

#[test]
fn peers_that_go_are_forgotten_and_those_that_stay_keep_their_history() {
    let mut story = Story::of(3);
    story.run(1_000);
    story.answers.remove(&3);
    story.time_to(&[3], 1_000);
    let now = Duration::from_millis(story.now_ms);
    let stay: BTreeMap<_, _> = [1, 3].map(|peer| (node(peer), address(peer))).into();
    story.detector.set_peers(now, &stay);
    assert_eq!(story.suspects(), [3]);
    assert!(story.detector.peers()[&node(1)].answered > 3);
    let moved = BTreeMap::from([(node(3), address(33))]);
    story.detector.set_peers(now, &moved);
    assert_eq!(story.suspects(), [], "at a new address it starts anew");
}

#[test]
fn the_rate_is_bounded_and_the_next_turn_is_known() {
    let mut detector = Detector::new(DetectorOptions::default());
    let peers: BTreeMap<_, _> = (0..2_000u32)
        .map(|peer| (NodeId::from_bits(u128::from(peer)), Ipv4Addr::from_bits(0x0a00_0000 + peer)))
        .collect();
    detector.set_peers(Duration::ZERO, &peers);
    let mut sent = 0;
    let mut now = Duration::ZERO;
    while now < Duration::from_secs(10) {
        sent += detector.tick(now).len();
        let next = detector.next_at(now).unwrap();
        assert!(next > now, "{next:?} after {now:?}");
        now = next;
    }
    assert!((9_000..=11_000).contains(&sent), "{sent} probes in 10 s");
}

#[test]
fn a_recalled_suspect_stays_one_until_its_first_answer() {
    let mut story = Story::of(5);
    story.detector.resume(&[node(2), node(3), node(9)].into(), &BTreeMap::new());
    story.answers.remove(&3);
    assert_eq!(story.suspects(), [2, 3]);
    story.time_to(&[3], 200);
    assert_eq!(story.detector.peers()[&node(2)].answered, 1);
    story.run(10_000);
    assert_eq!(story.suspects(), [3]);
}

#[test]
fn a_recalled_path_mtu_holds_until_a_larger_one_is_tried() {
    let mut story = Story::of(2);
    let narrow = BTreeMap::from([(node(1), 1_380)]);
    story.detector.resume(&BTreeSet::new(), &narrow);
    story.run(59_000);
    assert_eq!(story.detector.narrow(), narrow);
    story.run(66_000);
    assert_eq!(story.detector.narrow(), BTreeMap::new());
}

#[test]
fn without_traffic_many_peers_cost_no_more_probes_than_four() {
    for peers in [4, 5, 29, 200] {
        let mut story = Story::at_rest(peers);
        assert!(story.probes_per_second() <= 20, "{peers} peers");
        story.traffic = Some((0, 1));
        assert!(story.probes_per_second().abs_diff(5 * u64::from(peers)) <= 10, "{peers} peers");
        assert_eq!(story.suspects(), []);
    }
}

#[test]
fn the_first_traffic_after_a_rest_leaves_a_dead_peer_within_a_second() {
    for dead in [1, 17, 100] {
        for delay_ms in [0, 10, 190] {
            let mut story = Story::at_rest(100);
            story.run(story.now_ms + delay_ms);
            story.answers.remove(&dead);
            story.traffic = Some((0, 1));
            story.time_to(&[dead], 1_000);
        }
    }
}

#[test]
fn a_resting_node_finds_a_dead_peer_and_then_rests_again() {
    let mut story = Story::at_rest(29);
    story.answers.remove(&7);
    story.time_to(&[7], 3_000);
    story.run(story.now_ms + 6_000);
    assert!(story.probes_per_second() <= 25);
    story.answers.insert(7);
    story.time_to(&[], 500);
}

#[test]
fn a_resting_node_that_is_cut_off_suspects_nobody() {
    let mut story = Story::at_rest(29);
    story.answers.clear();
    while story.now_ms < 30_000 {
        story.run(story.now_ms + 10);
        assert_eq!(story.suspects(), [], "{} ms", story.now_ms);
    }
    assert!(story.detector.doubts_itself());
}

#[test]
fn four_peers_share_one_timer_although_they_came_one_after_another() {
    let (mut detector, mut now) = (Detector::new(DetectorOptions::default()), Duration::ZERO);
    let turn = |detector: &mut Detector, now| {
        for ping in detector.tick(now) {
            detector.answer(now, ping.address, ping.sequence);
        }
    };
    for count in 1..=4 {
        now += Duration::from_millis(30);
        detector.set_peers(now, &(1..=count).map(|peer| (node(peer), address(peer))).collect());
        turn(&mut detector, now);
    }
    let start = now;
    for _ in 0..5 {
        now = detector.next_at(now).unwrap();
        turn(&mut detector, now);
    }
    assert_eq!(now - start, Duration::from_secs(1), "five wake-ups in a second");
}

fn without_endpoints(peers: u8) -> Story {
    let mut story = Story { traffic: Some((0, 0)), ..Story::of(peers) };
    story.detector.set_has_endpoints(Duration::ZERO, false);
    story.run(10_000);
    story
}

#[test]
fn a_node_without_endpoints_probes_rarely_until_it_learns_of_one() {
    let mut story = without_endpoints(4);
    assert_eq!(story.probes_per_second(), 2);
    story.detector.set_has_endpoints(Duration::from_millis(story.now_ms), true);
    story.run(story.now_ms + 100);
    assert_eq!(story.probes_per_second(), 20);
    story.answers.remove(&3);
    story.time_to(&[3], 720);
}

#[test]
fn a_node_without_endpoints_wakes_only_for_its_probes_and_finds_a_dead_peer() {
    let Story { mut detector, now_ms, .. } = without_endpoints(4);
    let mut now = Duration::from_millis(now_ms);
    let mut wake = |dead: Option<NodeId>| {
        now = detector.next_at(now).unwrap();
        for ping in detector.tick(now).into_iter().filter(|ping| Some(ping.node_id) != dead) {
            detector.answer(now, ping.address, ping.sequence);
        }
        (now, detector.suspects())
    };
    let (first, _) = wake(None);
    let (second, _) = wake(None);
    assert_eq!(second - first, Duration::from_secs(2));
    let mut wakes = std::iter::repeat_with(|| wake(Some(node(3)))).take(20);
    let (found_at, suspects) = wakes.find(|(_, suspects)| !suspects.is_empty()).unwrap();
    assert_eq!(suspects, BTreeSet::from([node(3)]));
    assert!(found_at - second <= Duration::from_millis(3_200), "{:?}", found_at - second);
}
