//! Decides which peers are suspected to be down. It reads no clock: callers pass the time in.
//!
//! A node with many peers *rests* while it sends no traffic into the mesh, which means that it
//! probes only a few peers per period. The first outgoing packet, or an unanswered probe, restores
//! the full rate. No peer becomes a suspect during a rest.
//!
//! A node that knows of no endpoint has no traffic to take away from a dead peer. It rests however
//! few peers it has, and does not wake up between probes.

use super::sizes::SizeSearch;
use shoal_model::NodeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::time::Duration;

/// The maximum number of peers that are probed at the full rate. With more peers, all intervals are
/// scaled up, so that the packet rate does not grow.
const PEERS_AT_FULL_RATE: u32 = 200;

/// The number of peers that are probed together, which saves wake-ups. During a rest, only this
/// many are probed in each period.
const PEERS_PER_TURN: u32 = 4;
/// A rest begins when there has been neither traffic nor a missing answer for this long.
const REST_AFTER: Duration = Duration::from_secs(5);
/// The longest time between two probes of a peer during a rest.
const REST_PERIOD_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two probes of a peer during a rest without endpoints.
const EMPTY_REST_PERIOD_MIN: Duration = Duration::from_secs(2);

/// The timing of a detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DetectorOptions {
    /// Each peer is probed once in this time.
    pub period: Duration,
    /// A peer is suspected after it has not responded for this long.
    pub silence_max: Duration,
    /// The timeout for a peer that has never answered. It is separate because the peer's first
    /// handshake may need a second attempt.
    pub first_answer_max: Duration,
}

impl Default for DetectorOptions {
    fn default() -> Self {
        Self {
            period: Duration::from_millis(200),
            silence_max: Duration::from_millis(700),
            first_answer_max: Duration::from_secs(6),
        }
    }
}

impl DetectorOptions {
    /// Returns the timing, scaled for the given number of peers.
    fn for_peers(self, peers: usize) -> Self {
        let peers = u32::try_from(peers).unwrap_or(u32::MAX);
        let factor = peers.div_ceil(PEERS_AT_FULL_RATE).max(1);
        Self {
            period: self.period * factor,
            silence_max: self.silence_max * factor,
            first_answer_max: self.first_answer_max.max(self.silence_max * factor),
        }
    }

    /// How long a peer must be unresponsive to count as lost, when this node checks whether it is
    /// itself cut off.
    ///
    /// Peers are probed at different moments within a period. So if several become unreachable
    /// together, the last one to be probed appears to have been unresponsive for up to one period
    /// less than the first.
    fn doubt_after(&self) -> Duration {
        self.silence_max.saturating_sub(self.period + self.period / 4)
    }
}

/// The number of consecutive answers that ends a suspicion.
const ANSWERS_TO_TRUST: u32 = 2;
/// The number of recent round trips from which the median is computed.
const ROUND_TRIPS_KEPT: usize = 64;
/// The maximum number of unanswered probes tracked per peer. That is 6.4 s worth of probes.
const PROBES_OPEN_MAX: usize = 32;

/// The probe state of one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerProbe {
    /// Round trip of the last answer.
    pub rtt_last: Option<Duration>,
    /// Median round trip of the latest answers.
    pub rtt_p50: Option<Duration>,
    pub sent: u64,
    pub answered: u64,
    pub suspect: bool,
}

/// A probe to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ping {
    pub node_id: NodeId,
    /// The peer's mesh address.
    pub address: Ipv4Addr,
    /// The probe's sequence number, which the answer repeats.
    pub sequence: u64,
    /// The size of the IP packet in bytes, if the probe tests whether that size gets through.
    pub size: Option<u32>,
}

#[derive(Debug)]
struct Peer {
    address: Ipv4Addr,
    /// When the peer last answered, or when it was added if it has never answered.
    heard_at: Duration,
    ever_heard: bool,
    next_at: Duration,
    /// When the first probe since the last answer was sent.
    waits_since: Option<Duration>,
    open: VecDeque<(u64, Duration)>,
    suspect: bool,
    /// The number of consecutive answers since the peer became a suspect.
    answers: u32,
    round_trips: VecDeque<Duration>,
    sent: u64,
    answered: u64,
    sizes: SizeSearch,
}

/// The failure detector for all peers. `now` is the time since any fixed moment, and never goes
/// back.
#[derive(Debug)]
pub struct Detector {
    asked: DetectorOptions,
    /// The requested timing, scaled to the current number of peers.
    options: DetectorOptions,
    peers: BTreeMap<NodeId, Peer>,
    next_sequence: u64,
    ticked_at: Option<Duration>,
    doubts_itself: bool,
    /// The packet count that was last passed to [`Self::observe_traffic`].
    packets: Option<u64>,
    /// The last time that something, such as traffic or a missing answer, prevented a rest (the
    /// mode with a reduced probe rate).
    stirred_at: Duration,
    rests: bool,
    /// Whether the node knows of any task or container in an overlay network.
    has_endpoints: bool,
}

impl Detector {
    /// A detector without peers.
    pub fn new(options: DetectorOptions) -> Self {
        Self {
            asked: options,
            options,
            peers: BTreeMap::new(),
            next_sequence: 1,
            ticked_at: None,
            doubts_itself: false,
            packets: None,
            stirred_at: Duration::ZERO,
            rests: false,
            has_endpoints: true,
        }
    }

    /// Replaces the set of peers. Peers that were already known keep their history, unless their
    /// address has changed.
    pub fn set_peers(&mut self, now: Duration, peers: &BTreeMap<NodeId, Ipv4Addr>) {
        if self.peers.iter().map(|(id, peer)| (id, &peer.address)).eq(peers) {
            return;
        }
        self.stir(now);
        self.peers.retain(|id, peer| peers.get(id) == Some(&peer.address));
        self.options = self.asked.for_peers(peers.len());
        for (turn, (id, address)) in first_turns(now, self.options.period, peers.len()).zip(peers) {
            let peer = self.peers.entry(*id).or_insert_with(|| Peer {
                address: *address,
                heard_at: now,
                ever_heard: false,
                next_at: turn,
                waits_since: None,
                open: VecDeque::new(),
                suspect: false,
                answers: 0,
                round_trips: VecDeque::new(),
                sent: 0,
                answered: 0,
                sizes: SizeSearch::new(now),
            });
            peer.next_at = peer.next_at.min(turn);
        }
    }

    /// Adopts an earlier detector's findings about the current peers. The findings may be outdated,
    /// so a single response clears an adopted suspicion.
    pub fn resume(&mut self, suspects: &BTreeSet<NodeId>, narrow: &BTreeMap<NodeId, u32>) {
        for (id, peer) in &mut self.peers {
            if suspects.contains(id) {
                peer.suspect = true;
                peer.answers = ANSWERS_TO_TRUST - 1;
            }
            if let Some(size) = narrow.get(id) {
                peer.sizes.resume(*size);
            }
        }
    }

    /// Records whether the node knows of any task or container in an overlay network. Returns
    /// whether that has changed, in which case the full probe rate is restored.
    pub fn set_has_endpoints(&mut self, now: Duration, has_endpoints: bool) -> bool {
        let is_new = std::mem::replace(&mut self.has_endpoints, has_endpoints) != has_endpoints;
        if is_new {
            self.stir(now);
        }
        is_new
    }

    /// Whether the probe rate can be reduced while the node is idle. Only then is it worth calling
    /// [`Self::observe_traffic`].
    pub fn can_rest(&self) -> bool {
        self.peers.len() > PEERS_PER_TURN as usize || !self.has_endpoints
    }

    /// Records the total number of packets, other than probes, that the node has sent into the
    /// mesh, if that number is known.
    pub fn observe_traffic(&mut self, now: Duration, packets: Option<u64>) {
        let is_still =
            std::mem::replace(&mut self.packets, packets) == packets && packets.is_some();
        if !is_still {
            return self.stir(now);
        }
        let is_fine = |peer: &Peer| {
            peer.suspect || (peer.ever_heard && peer.silent_for(now) < self.options.doubt_after())
        };
        if !self.rests
            && self.can_rest()
            && now >= self.stirred_at + REST_AFTER
            && self.peers.values().all(is_fine)
        {
            self.rests = true;
            let period = self.asked.period;
            let turns = self.turns();
            for (place, peer) in (0u32..).zip(self.peers.values_mut()) {
                peer.next_at = now + period * (1 + place % turns * u32::from(!peer.suspect));
            }
        }
    }

    /// Returns how many periods it takes to probe every peer once at the reduced rate of a rest.
    fn turns(&self) -> u32 {
        let peers = u32::try_from(self.peers.len()).unwrap_or(u32::MAX);
        let most = REST_PERIOD_MAX.div_duration_f32(self.asked.period) as u32;
        peers.div_ceil(PEERS_PER_TURN).min(most).max(1)
    }

    /// Ends a rest, and restores the full probe rate. All peers are treated as if they had
    /// responded until now, so that all unreachable peers time out together. A node that is itself
    /// cut off can then detect that before it suspects any single peer.
    fn stir(&mut self, now: Duration) {
        self.stirred_at = now;
        if !std::mem::take(&mut self.rests) {
            return;
        }
        let turns = first_turns(now, self.options.period, self.peers.len());
        for (turn, peer) in turns.zip(self.peers.values_mut()) {
            peer.next_at = turn;
            peer.heard_at = peer.next_at.saturating_sub(self.options.period);
        }
    }

    /// Advances the detector to `now`, and returns the probes that are due.
    pub fn tick(&mut self, now: Duration) -> Vec<Ping> {
        self.forgive_own_pause(now);
        let is_late =
            |peer: &Peer| peer.waits_since.is_some_and(|at| now >= at + self.asked.doubt_after());
        if self.rests && self.peers.values().any(|peer| !peer.suspect && is_late(peer)) {
            self.stir(now);
        }
        let period_min = if self.has_endpoints { Duration::ZERO } else { EMPTY_REST_PERIOD_MIN };
        let rest_period = self.rests.then(|| period_min.max(self.asked.period * self.turns()));
        let mut due = Vec::new();
        for (id, peer) in &mut self.peers {
            if peer.next_at > now {
                continue;
            }
            // Keep to the schedule, but don't catch up on probes that were missed while the process
            // was paused.
            let period = rest_period.filter(|_| !peer.suspect).unwrap_or(self.options.period);
            peer.next_at += period;
            if peer.next_at <= now {
                peer.next_at = now + period;
            }
            peer.waits_since.get_or_insert(now);
            if peer.open.len() == PROBES_OPEN_MAX {
                peer.open.pop_front();
            }
            peer.open.push_back((self.next_sequence, now));
            peer.sent += 1;
            due.push(Ping {
                node_id: *id,
                address: peer.address,
                sequence: self.next_sequence,
                size: None,
            });
            self.next_sequence += 1;
            // Large probes for the path MTU go alongside the small ones, and only to peers that
            // answer. Losing a large probe does not imply that the peer is dead.
            if !peer.ever_heard || peer.suspect {
                continue;
            }
            if let Some(size) = peer.sizes.due(now, self.next_sequence) {
                due.push(Ping {
                    node_id: *id,
                    address: peer.address,
                    sequence: self.next_sequence,
                    size: Some(size),
                });
                self.next_sequence += 1;
            }
        }
        if !self.rests {
            self.evaluate(now);
        }
        due
    }

    /// Records an answer. Unsolicited and repeated answers, and those from the wrong address, are
    /// ignored.
    pub fn answer(&mut self, now: Duration, from: Ipv4Addr, sequence: u64) {
        let mut of_size = self.peers.values_mut().filter(|peer| peer.address == from);
        if of_size.any(|peer| peer.sizes.answered(now, sequence)) {
            return;
        }
        let found = self.peers.values_mut().find_map(|peer| {
            let place = peer.open.iter().position(|(open, _)| *open == sequence)?;
            Some((peer, place))
        });
        let Some((peer, place)) = found else { return };
        if peer.address != from {
            return;
        }
        let Some((_, sent_at)) = peer.open.remove(place) else {
            return;
        };
        (peer.heard_at, peer.waits_since) = (now, None);
        peer.ever_heard = true;
        peer.answered += 1;
        if peer.round_trips.len() == ROUND_TRIPS_KEPT {
            peer.round_trips.pop_front();
        }
        peer.round_trips.push_back(now.saturating_sub(sent_at));
        if peer.suspect {
            peer.answers += 1;
            if peer.answers >= ANSWERS_TO_TRUST {
                peer.suspect = false;
            }
        }
    }

    /// Returns the nodes that are suspected to be down. Their tasks get no new connections.
    pub fn suspects(&self) -> BTreeSet<NodeId> {
        let suspects = self.peers.iter().filter(|(_, peer)| peer.suspect);
        suspects.map(|(id, _)| *id).collect()
    }

    /// Returns the largest IP packet size for each peer whose path MTU is below `SIZE_MAX`.
    pub fn narrow(&self) -> BTreeMap<NodeId, u32> {
        let sizes = self.peers.iter().map(|(id, peer)| (*id, peer.sizes.size()));
        sizes.filter(|(_, size)| *size < super::SIZE_MAX).collect()
    }

    /// Whether most peers are unresponsive. This node then assumes that it is itself cut off, and
    /// adds no new suspects.
    pub fn doubts_itself(&self) -> bool {
        self.doubts_itself
    }

    /// Returns when [`Detector::tick`] is next due, either to send a probe or because a peer will
    /// have timed out. Returns `None` if there are no peers.
    pub fn next_at(&self, now: Duration) -> Option<Duration> {
        let probes = self.peers.values().map(|peer| peer.next_at);
        let trusted = self.peers.values().filter(|peer| !peer.suspect && !self.rests);
        let silences = trusted
            .map(|peer| peer.heard_at + peer.allowance(&self.options, self.options.silence_max))
            // Ignore deadlines that have passed. A peer that is past its deadline but not suspected
            // exists only while this node assumes that it is itself cut off.
            .filter(|deadline| *deadline > now);
        // A rest ends when a response is late. With endpoints, the detector also wakes once in each
        // period, to look for traffic.
        let awaited = self.peers.values().filter(|peer| !peer.suspect && self.rests);
        let late = awaited.filter_map(|peer| Some(peer.waits_since? + self.asked.doubt_after()));
        let traffic = (self.rests && self.has_endpoints).then_some(now + self.asked.period);
        probes.chain(silences).chain(late).chain(traffic).min()
    }

    /// The probe state of each peer.
    pub fn peers(&self) -> BTreeMap<NodeId, PeerProbe> {
        let peers = self.peers.iter();
        peers.map(|(id, peer)| (*id, peer.shown())).collect()
    }

    /// Excludes time during which this process was not running from the peers' timeouts, because
    /// their responses may be waiting unread in the socket.
    fn forgive_own_pause(&mut self, now: Duration) {
        let last = self.ticked_at.replace(now).unwrap_or(now);
        let pause = now.saturating_sub(last);
        if pause <= self.options.period * 2 {
            return;
        }
        let forgiven = pause - self.options.period;
        for peer in self.peers.values_mut() {
            peer.heard_at = (peer.heard_at + forgiven).min(now);
        }
    }

    fn evaluate(&mut self, now: Duration) {
        let options = self.options;
        let lost = self.peers.values().filter(|peer| {
            peer.suspect || peer.silent_for(now) >= peer.allowance(&options, options.doubt_after())
        });
        let lost = lost.count();
        let peers = self.peers.len();
        self.doubts_itself = peers >= 2 && lost * 2 > peers;
        if self.doubts_itself {
            return;
        }
        for peer in self.peers.values_mut() {
            let silent = peer.silent_for(now) >= peer.allowance(&options, options.silence_max);
            if silent && !peer.suspect {
                peer.suspect = true;
                peer.answers = 0;
            }
        }
    }
}

/// Returns the time of the first probe for each of `count` peers. The times are spread over the
/// period, so that many peers are not probed in one burst.
fn first_turns(now: Duration, period: Duration, count: usize) -> impl Iterator<Item = Duration> {
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    (0..count).map(move |place| now + period * (place - place % PEERS_PER_TURN) / count)
}

impl Peer {
    fn silent_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.heard_at)
    }

    fn allowance(&self, options: &DetectorOptions, known: Duration) -> Duration {
        if self.ever_heard { known } else { options.first_answer_max }
    }

    fn shown(&self) -> PeerProbe {
        let mut sorted: Vec<_> = self.round_trips.iter().copied().collect();
        sorted.sort_unstable();
        PeerProbe {
            rtt_last: self.round_trips.back().copied(),
            rtt_p50: sorted.get(sorted.len() / 2).copied(),
            sent: self.sent,
            answered: self.answered,
            suspect: self.suspect,
        }
    }
}
