//! Finds the largest packet that reaches a peer. It reads no clock: callers pass the time in.
//!
//! Routers on the path may silently drop packets that are too large for them. So full-size probes
//! are sent alongside the small ones. If the small probes are answered and the large ones are not,
//! smaller sizes are tried.

use std::time::Duration;

/// Sizes of IP packets in the mesh that are tried, in bytes. The last one is IPv6's minimum for
/// every path.
const SIZES: [u32; 4] = [1_420, 1_380, 1_340, 1_280];
/// The largest size that is tried. The mesh adds 80 bytes to each packet, and most paths have an
/// MTU of 1,500.
pub const SIZE_MAX: u32 = SIZES[0];
/// The number of consecutive unanswered probes after which the next smaller size is used.
const TRIES: u32 = 3;
/// Time between two probes of an unconfirmed size; also the timeout for an answer.
const DOUBT_PERIOD: Duration = Duration::from_secs(1);
/// Time between two probes of a size that got through.
const CERTAIN_PERIOD: Duration = Duration::from_secs(5);
/// A larger size is tried again after this time.
const LARGER_AFTER: Duration = Duration::from_secs(60);

/// The search for the path MTU to one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SizeSearch {
    /// The index in `SIZES` of the size in use.
    at: usize,
    unanswered: u32,
    next_at: Duration,
    larger_at: Duration,
    /// The sequence number of the probe under way, and the index of its size in `SIZES`.
    open: Option<(u64, usize)>,
}

impl SizeSearch {
    pub(super) fn new(now: Duration) -> Self {
        Self { at: 0, unanswered: 0, next_at: now, larger_at: now + LARGER_AFTER, open: None }
    }

    /// Resumes the search from a size that an earlier search found.
    pub(super) fn resume(&mut self, size: u32) {
        self.at = SIZES.iter().position(|known| *known == size).unwrap_or(0);
    }

    /// The size in use.
    pub(super) fn size(&self) -> u32 {
        SIZES[self.at]
    }

    /// Returns the size for probe number `sequence`, if one is due. The peer must be known to
    /// answer small probes.
    pub(super) fn due(&mut self, now: Duration, sequence: u64) -> Option<u32> {
        if now < self.next_at {
            return None;
        }
        match self.open.take() {
            Some((_, place)) if place == self.at => self.unanswered += 1,
            _ => {}
        }
        if self.unanswered >= TRIES && self.at + 1 < SIZES.len() {
            self.at += 1;
            self.unanswered = 0;
            self.larger_at = now + LARGER_AFTER;
        }
        let tries_larger = self.at > 0 && now >= self.larger_at;
        if tries_larger {
            self.larger_at = now + LARGER_AFTER;
        }
        let place = self.at - usize::from(tries_larger);
        self.open = Some((sequence, place));
        self.next_at = now + DOUBT_PERIOD;
        Some(SIZES[place])
    }

    /// Records a response. Returns whether `sequence` is the outstanding probe, whose size is then
    /// confirmed.
    pub(super) fn answered(&mut self, now: Duration, sequence: u64) -> bool {
        let Some((_, place)) = self.open.take_if(|(open, _)| *open == sequence) else {
            return false;
        };
        self.at = place;
        self.unanswered = 0;
        self.next_at = now + CERTAIN_PERIOD;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the search for `seconds`, over a simulated path that delivers packets of up to `width`
    /// bytes.
    fn run(search: &mut SizeSearch, from: u64, seconds: u64, width: u32) {
        for tick in from * 10..(from + seconds) * 10 {
            let now = Duration::from_millis(tick * 100);
            if let Some(size) = search.due(now, tick)
                && size <= width
            {
                assert!(search.answered(now, tick));
            }
        }
    }

    #[test]
    fn sizes_follow_the_path_down_and_up_again() {
        let mut search = SizeSearch::new(Duration::ZERO);
        run(&mut search, 0, 20, 1_500);
        assert_eq!(search.size(), 1_420);
        run(&mut search, 20, 15, 1_350);
        assert_eq!(search.size(), 1_340);
        run(&mut search, 35, 30, 1_350);
        assert_eq!(search.size(), 1_340, "a larger one is tried, and not taken");
        run(&mut search, 65, 200, 1_500);
        assert_eq!(search.size(), 1_420);
        run(&mut search, 265, 60, 100);
        assert_eq!(search.size(), 1_280, "there is nothing below");
    }

    #[test]
    fn single_losses_change_nothing() {
        let mut search = SizeSearch::new(Duration::ZERO);
        for second in 0..100 {
            let now = Duration::from_secs(second);
            if search.due(now, second).is_some() && second % 3 != 0 {
                search.answered(now, second);
            }
        }
        assert_eq!(search.size(), 1_420);
    }
}
