//! Tests whether the failure rates of two versions differ significantly.

use shoal_model::route::traffic_poll::{Counts, Versions};

/// The minimum number of failed requests for a release to be rolled back.
const FAILURES_MIN: u64 = 8;

/// The minimum number of unanswered requests that count against a version. A single one may come
/// from a client that disconnected immediately.
const UNANSWERED_MIN: u64 = 2;

/// The G statistic that is reached by chance about once in 250,000 comparisons. The threshold is
/// this high because each release is tested many times.
const CERTAIN: f64 = 20.0;

/// The G statistic that is reached by chance about once in 40 comparisons.
const LIKELY: f64 = 4.0;

/// A failure rate that is never normal.
pub(super) const LARGE_SHARE: f64 = 0.25;

/// The minimum failure rate at which a canary can be aborted. Half this rate is enough to block a
/// promotion.
const CANARY_SHARE_MIN: f64 = 0.02;

/// The share of the requests that have failed, from 0 to 1. It is 0 if there were none.
pub(super) fn failed_share(counts: Counts) -> f64 {
    counts.failed as f64 / counts.total().max(1) as f64
}

/// Returns the same counts, with every unanswered request counted as failed.
pub(super) fn at_worst(counts: Counts) -> Counts {
    Counts { failed: counts.total() - counts.served, ..counts }
}

/// Whether the new version fails clearly more than the old one. For an update it must also fail
/// most requests.
///
/// A request that the old version has not answered counts as failed. When a database dies, the old
/// version often hangs on its open connections, while the new one fails at once.
pub(super) fn is_clearly_worse(counts: Versions<Counts>, is_canary: bool) -> bool {
    let Versions { old, new } = counts;
    let old = at_worst(old);
    let share_min = if is_canary { CANARY_SHARE_MIN } else { 0.5 };
    new.failed >= FAILURES_MIN
        && failed_share(new) > share_min
        && failed_share(new) > 2.0 * failed_share(old)
        && g_statistic(old, new) >= CERTAIN
}

/// Whether the new version's acceptance rate is at most a fifth of the old version's. Here,
/// rejected requests count as failed. A scanner that both versions reject does not change that
/// ratio.
pub(super) fn accepts_far_less(counts: Versions<Counts>) -> bool {
    let accepted = counts.map(|counts| 1.0 - failed_share(*counts));
    counts.old.served > 0 && accepted.new <= accepted.old / 5.0
}

/// Whether `accepts_far_less` holds, with enough requests to rule chance out.
pub(super) fn clearly_accepts_far_less(counts: Versions<Counts>) -> bool {
    accepts_far_less(counts)
        && counts.new.failed >= FAILURES_MIN
        && g_statistic(counts.old, counts.new) >= CERTAIN
}

/// Whether these shares would fail an update, if there were enough requests to rule chance out.
pub(super) fn fails_most_unlike_old(counts: Versions<Counts>) -> bool {
    let share = failed_share(counts.new);
    share > 0.5 && share > 2.0 * failed_share(at_worst(counts.old))
}

/// Whether the new version leaves a large share of its requests without any answer, unlike the old
/// one.
pub(super) fn leaves_unanswered(counts: Versions<Counts>) -> bool {
    let Versions { old, new } = counts;
    let share = unanswered_share(new);
    new.total() - new.ended() >= UNANSWERED_MIN
        && share >= LARGE_SHARE
        && old.served > 0
        && share > 2.0 * failed_share(at_worst(old))
}

/// The share of the requests that are still open, or whose clients have left, from 0 to 1.
pub(super) fn unanswered_share(counts: Counts) -> f64 {
    (counts.total() - counts.ended()) as f64 / counts.total().max(1) as f64
}

/// Whether the new version may be worse than the old one. Such a version is examined further, and
/// is not promoted.
pub(super) fn seems_worse(counts: Versions<Counts>, is_canary: bool) -> bool {
    let Versions { old, new } = counts;
    let is_above = failed_share(new) > failed_share(old) + CANARY_SHARE_MIN / 2.0;
    // Beside a canary that gets 100% of the traffic, the old version has no requests to compare
    // with, so skip the significance test.
    let is_likely = old.total() == 0 || g_statistic(old, new) >= LIKELY;
    is_above && (failed_share(new) >= LARGE_SHARE || (is_canary && is_likely))
}

/// The likelihood-ratio test for two shares. Unlike a z-test, it does not overrate a few failures
/// in a small sample.
fn g_statistic(old: Counts, new: Counts) -> f64 {
    let failed = old.failed as f64 + new.failed as f64;
    let pooled = failed / (old.total() as f64 + new.total() as f64).max(1.0);
    let term = |seen: u64, expected: f64| {
        if seen == 0 || expected <= 0.0 { 0.0 } else { seen as f64 * (seen as f64 / expected).ln() }
    };
    let terms = |counts: Counts| {
        let total = counts.total() as f64;
        term(counts.failed, total * pooled)
            + term(counts.total() - counts.failed, total * (1.0 - pooled))
    };
    2.0 * (terms(old) + terms(new))
}
