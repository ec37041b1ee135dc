//! Chooses which piece of an image to request from which peer. This module performs no I/O.
//!
//! A manifest contains no hashes for individual pieces. So for each blob, one origin (a node with
//! the whole image or registry access) supplies them, and is called the blob's voucher. A piece is
//! requested only from nodes that announce the same hash. A corrupt piece is therefore its sender's
//! fault, and a corrupt blob is the voucher's fault.

use shoal_model::NodeId;
use shoal_model::messages::images::{Piece, PieceHash, PieceReply, scatter};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of outstanding piece requests, across all nodes.
const ASKED_MAX: usize = 16;
pub(super) const ASKED_PER_PEER_MAX: usize = 4;
/// The number of pieces in a band. Within a band, the rarest piece is requested first. Bands are
/// fetched in order, so that layers can be unpacked while they download.
const BAND_PIECES: u32 = 32;
/// How many pieces are considered for each request.
const WINDOW_PIECES: usize = 64;
/// How long a piece is requested only from relays (nodes that are still downloading the image)
/// after a relay offers it. Also how long a blob's voucher may lag behind another origin before
/// that origin becomes a voucher too.
const GRACE_MS: u64 = 1_000;
/// How long a peer is not asked for a piece again after it has refused that piece.
const TAKEN_PAUSE_MS: u64 = 150;
const FULL_PAUSE_MS: u64 = 40;
const FAILED_PAUSE_MS: u64 = 1_000;

/// The missing pieces of one image, and the peers that offer them.
pub(super) struct Board {
    /// The number of pieces in each blob.
    counts: Vec<u32>,
    done: BTreeSet<Piece>,
    offered: BTreeMap<Piece, Slot>,
    peers: BTreeMap<NodeId, Peer>,
    /// For each blob, the origins whose piece hashes are trusted, in the order in which they were
    /// chosen.
    vouchers: BTreeMap<u8, Vec<NodeId>>,
    salt: u64,
}

struct Slot {
    bids: Vec<Bid>,
    asked: bool,
    /// A random number that breaks ties differently on each node.
    lot: u64,
}

struct Bid {
    peer: NodeId,
    lot: u64,
    hash: PieceHash,
    since_ms: u64,
    paused_until_ms: u64,
}

#[derive(Default)]
struct Peer {
    origin: bool,
    asked: usize,
    paused_until_ms: u64,
}

/// A request to make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ask {
    pub(super) peer: NodeId,
    pub(super) piece: Piece,
    pub(super) hash: PieceHash,
    /// Whether the piece is requested from an origin, because no relay (a node that is still
    /// downloading the image) provides it.
    pub(super) scarce: bool,
}

impl Board {
    pub(super) fn new(counts: Vec<u32>, salt: u64) -> Self {
        let (done, offered, peers, vouchers) = Default::default();
        Self { counts, done, offered, peers, vouchers, salt }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.done.len() as u64 == self.counts.iter().copied().map(u64::from).sum::<u64>()
    }

    /// Adds a peer, or changes its role.
    pub(super) fn meet(&mut self, peer: NodeId, origin: bool) {
        self.peers.entry(peer).or_default().origin = origin;
    }

    /// Forgets a peer and its offers.
    pub(super) fn part_with(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.offered.retain(|_, slot| {
            slot.bids.retain(|bid| bid.peer != peer);
            slot.asked || !slot.bids.is_empty()
        });
    }

    /// Records a peer's offer of a piece. Invalid offers are ignored.
    pub(super) fn offer(&mut self, peer: NodeId, piece: Piece, hash: PieceHash, now_ms: u64) {
        let exists =
            self.counts.get(usize::from(piece.blob)).is_some_and(|count| piece.index < *count);
        if exists && self.peers.contains_key(&peer) && !self.done.contains(&piece) {
            let new = || Slot { bids: Vec::new(), asked: false, lot: scatter((self.salt, piece)) };
            let bids = &mut self.offered.entry(piece).or_insert_with(new).bids;
            if bids.iter().all(|bid| bid.peer != peer) {
                let lot = scatter((self.salt, piece, peer));
                bids.push(Bid { peer, lot, hash, since_ms: now_ms, paused_until_ms: 0 });
            }
        }
    }

    /// Records that the piece has arrived.
    pub(super) fn got(&mut self, piece: Piece) {
        self.offered.remove(&piece);
        self.done.insert(piece);
    }

    /// Records the end of a piece request. `turn` is the peer's reply, or `None` if the peer did
    /// not respond.
    pub(super) fn answered(&mut self, ask: Ask, turn: Option<PieceReply>, now_ms: u64) {
        if let Some(peer) = self.peers.get_mut(&ask.peer) {
            peer.asked = peer.asked.saturating_sub(1);
            match turn {
                Some(PieceReply::Granted | PieceReply::Taken) => {}
                Some(PieceReply::Full) => peer.paused_until_ms = now_ms + FULL_PAUSE_MS,
                None => peer.paused_until_ms = now_ms + FAILED_PAUSE_MS,
            }
        }
        if turn == Some(PieceReply::Granted) {
            self.got(ask.piece);
        } else if let Some(slot) = self.offered.get_mut(&ask.piece) {
            slot.asked = false;
            // A peer that did not answer may fail again. It is paused for longer, so that other
            // peers are asked first.
            let pause = if turn.is_some() { TAKEN_PAUSE_MS } else { 2 * FAILED_PAUSE_MS };
            for bid in slot.bids.iter_mut().filter(|bid| bid.peer == ask.peer) {
                bid.paused_until_ms = now_ms + pause;
            }
        }
    }

    /// Returns the origin that supplied the blob's piece hashes, which is at fault if the blob is
    /// corrupt.
    pub(super) fn voucher(&self, blob: u8) -> Option<NodeId> {
        self.vouchers.get(&blob)?.first().copied()
    }

    /// Returns an origin whose piece hashes are being used although another origin announces
    /// different hashes. The caller must drop that origin if the transfer stalls.
    pub(super) fn blocker(&self) -> Option<NodeId> {
        self.offered.iter().find_map(|(piece, slot)| {
            let vouched = self.vouched(piece.blob, slot)?;
            let differs = |bid: &Bid| bid.hash != vouched.hash && self.is_origin(bid.peer);
            slot.bids.iter().any(differs).then_some(vouched.peer)
        })
    }

    /// Returns the next request to send, and marks it as outstanding.
    pub(super) fn next(&mut self, now_ms: u64) -> Option<Ask> {
        if self.peers.values().map(|peer| peer.asked).sum::<usize>() >= ASKED_MAX {
            return None;
        }
        self.choose_vouchers(now_ms);
        let is_free =
            |peer: &Peer| peer.asked < ASKED_PER_PEER_MAX && now_ms >= peer.paused_until_ms;
        if !self.peers.values().any(is_free) {
            return None;
        }
        let open = self.offered.iter().filter(|(_, slot)| !slot.asked);
        let open = open
            .filter_map(|(piece, slot)| Some((*piece, slot, self.vouched(piece.blob, slot)?.hash)));
        // This runs for every incoming offer, so it fully evaluates only pieces that could beat the
        // best candidate so far.
        let mut chosen: Option<(_, _, Ask)> = None;
        for (piece, slot, hash) in open.take(WINDOW_PIECES) {
            let band = (piece.blob, piece.index / BAND_PIECES);
            if chosen.is_some_and(|(first, ..)| first < band) {
                break;
            }
            let rarity = (slot.bids.iter().filter(|bid| bid.hash == hash).count(), slot.lot);
            if chosen.is_none_or(|(_, rarest, _)| rarity < rarest)
                && let Some(ask) = self.best(piece, slot, hash, now_ms)
            {
                chosen = Some((band, rarity, ask));
            }
        }
        let (.., ask) = chosen?;
        self.offered.get_mut(&ask.piece)?.asked = true;
        self.peers.get_mut(&ask.peer)?.asked += 1;
        Some(ask)
    }

    /// Returns a request for the piece to the least busy node that offers it. Relays (nodes that
    /// are still downloading the image) are preferred, to save the origins' bandwidth.
    fn best(&self, piece: Piece, slot: &Slot, hash: PieceHash, now_ms: u64) -> Option<Ask> {
        let mut relayed_ms = u64::MAX;
        let mut least = None;
        for bid in slot.bids.iter().filter(|bid| bid.hash == hash) {
            let Some(peer) = self.peers.get(&bid.peer) else { continue };
            if !peer.origin {
                relayed_ms = relayed_ms.min(bid.since_ms);
            }
            let load = (peer.origin, peer.asked, bid.lot, bid.peer);
            if peer.asked < ASKED_PER_PEER_MAX
                && now_ms >= peer.paused_until_ms.max(bid.paused_until_ms)
                && least.is_none_or(|least| load < least)
            {
                least = Some(load);
            }
        }
        let (origin, .., peer) = least?;
        let spares_origins = relayed_ms != u64::MAX && now_ms < relayed_ms + GRACE_MS;
        (!(origin && spares_origins)).then_some(Ask { peer, piece, hash, scarce: origin })
    }

    fn is_origin(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.origin)
    }

    fn vouched<'a>(&self, blob: u8, slot: &'a Slot) -> Option<&'a Bid> {
        let mut vouchers = self.vouchers.get(&blob)?.iter();
        vouchers.find_map(|voucher| slot.bids.iter().find(|bid| bid.peer == *voucher))
    }

    /// Chooses an origin as the voucher (the source of trusted piece hashes) for each blob that has
    /// no voucher left, or whose vouchers lag behind.
    fn choose_vouchers(&mut self, now_ms: u64) {
        let mut slots = self.offered.iter().take(WINDOW_PIECES);
        let new = slots.find_map(|(piece, slot)| {
            if self.vouched(piece.blob, slot).is_some() {
                return None;
            }
            let bid = slot.bids.iter().find(|bid| self.is_origin(bid.peer))?;
            let mut vouchers = self.vouchers.get(&piece.blob).into_iter().flatten();
            let has_one = vouchers.any(|voucher| self.is_origin(*voucher));
            (!has_one || now_ms >= bid.since_ms + GRACE_MS).then_some((piece.blob, bid.peer))
        });
        if let Some((blob, peer)) = new {
            self.vouchers.entry(blob).or_default().push(peer);
        }
    }
}
