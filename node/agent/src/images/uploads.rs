//! Decides which peer requests for image pieces a node serves now, and at what rate. This module
//! does no I/O.

use super::board::ASKED_PER_PEER_MAX;
use shoal_model::NodeId;
use shoal_model::messages::images::{PIECE_BYTES, PieceHash, PieceReply};
use std::collections::VecDeque;

/// The maximum number of concurrent uploads. Each upload shares its receiver's bandwidth with other
/// downloads, so a lower limit would leave an origin's bandwidth unused. A higher limit would delay
/// each piece's arrival at the next relay.
const UPLOADS_MAX: usize = 16;
/// A piece that no relay has is sent a second time only while fewer than this many uploads are
/// running.
const UPLOADS_BESIDE_REPEAT_MAX: usize = 2;
/// How long an upload is remembered. After this time it no longer blocks other uploads, and sending
/// the same piece again does not count as a repeat.
const MEMORY_MS: u64 = 1_500;
/// The longest time that an upload may wait for bandwidth.
const WAIT_MAX_US: u64 = 1_000_000;
/// The burst size of the rate limiter: unused bandwidth accumulates for at most this long. A burst
/// is needed because timers are coarse.
const BURST_US: u64 = 20_000;

/// Tracks the image uploads of one node, across all images.
pub(super) struct Uploads {
    bytes_per_second: u64,
    /// The time at which the bandwidth reserved so far will have been consumed.
    spent_until_us: u64,
    open: Vec<Upload>,
    recent: VecDeque<Upload>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Upload {
    pub(super) peer: NodeId,
    pub(super) hash: PieceHash,
    pub(super) began_us: u64,
}

impl Uploads {
    /// Limits uploads to `bytes_per_second`. Zero means no limit.
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, spent_until_us: 0, open: Vec::new(), recent: VecDeque::new() }
    }

    /// Admits an upload, and returns how many microseconds it must wait before sending. An origin's
    /// bandwidth is reserved for pieces that no other node has yet.
    pub(super) fn admit(&mut self, new: Upload, scarce: bool) -> Result<u64, PieceReply> {
        let now_us = new.began_us;
        let is_fresh = |upload: &Upload| now_us < upload.began_us + MEMORY_MS * 1_000;
        while self.recent.pop_front_if(|upload| !is_fresh(upload)).is_some() {}
        let fresh = self.open.iter().filter(|upload| is_fresh(upload));
        let own = self.open.iter().filter(|upload| upload.peer == new.peer).count();
        let wait_us = self.spent_until_us.saturating_sub(now_us);
        // A peer's next request may arrive before this node notices that its previous upload has
        // ended. Count at most as many uploads per peer as a well-behaved peer would request, so
        // that no single peer can exhaust the limit.
        let counts = |(at, upload): &(usize, &Upload)| {
            let earlier = fresh.clone().take(*at).filter(|it| it.peer == upload.peer);
            upload.peer == new.peer || earlier.count() < ASKED_PER_PEER_MAX
        };
        if fresh.clone().enumerate().filter(counts).count() >= UPLOADS_MAX
            || own >= 2 * ASKED_PER_PEER_MAX
            || wait_us > WAIT_MAX_US
        {
            return Err(PieceReply::Full);
        }
        let is_same = |upload: &Upload| upload.hash == new.hash && upload.peer != new.peer;
        let is_busy = fresh.clone().count() >= UPLOADS_BESIDE_REPEAT_MAX;
        if scarce && (fresh.clone().any(is_same) || (is_busy && self.recent.iter().any(is_same))) {
            return Err(PieceReply::Taken);
        }
        self.open.push(new);
        self.recent.push_back(new);
        Ok(self.spend(now_us))
    }

    /// Reserves the bandwidth for one piece, and returns the microseconds until that bandwidth is
    /// available.
    pub(super) fn spend(&mut self, now_us: u64) -> u64 {
        let wait_us = self.spent_until_us.saturating_sub(now_us);
        let cost_us = (PIECE_BYTES * 1_000_000).checked_div(self.bytes_per_second).unwrap_or(0);
        self.spent_until_us = self.spent_until_us.max(now_us.saturating_sub(BURST_US)) + cost_us;
        wait_us
    }

    pub(super) fn end_all(&mut self) {
        self.open.clear();
    }

    pub(super) fn end(&mut self, upload: Upload) {
        if let Some(at) = self.open.iter().position(|open| *open == upload) {
            self.open.swap_remove(at);
        }
    }
}
