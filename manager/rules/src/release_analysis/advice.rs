//! Summarises the requests so far for a user who must promote or abort a canary. It is only advice.

use super::statistics::{LARGE_SHARE, failed_share, seems_worse};
use super::trial::has_served_well;
use super::watch::Alarm;
use shoal_model::control::{CanaryHealth, Phase, ServiceProgress};
use shoal_model::route::traffic_poll::Score;

/// Rates the health of a canary. `progress` contains the stable and the canary version, and `alarm`
/// is their service's alarm.
///
/// Reporting a canary as failing takes much less evidence than aborting it, because the report only
/// discourages the user from promoting it.
pub fn canary_health(
    progress: &ServiceProgress,
    score: Score,
    alarm: Option<&Alarm>,
) -> CanaryHealth {
    let fails = matches!(progress.phase, Phase::Failed(_))
        || alarm.is_some_and(|alarm| alarm.route.is_none())
        || failed_share(score.users.new) >= LARGE_SHARE
        || seems_worse(score.users, true);
    let is_ready = progress
        .versions
        .iter()
        .any(|version| version.is_canary && version.ready >= version.desired.max(1));
    if fails {
        CanaryHealth::Failing
    } else if is_ready && alarm.is_none() && has_served_well(score) {
        CanaryHealth::Well
    } else {
        CanaryHealth::Unproven
    }
}

/// Whether the new version fails a large share of its requests or probes, and the old one does not.
/// Its tasks are still ready, so without this check it would look healthy until the analysis has a
/// result.
pub fn is_doubtful(score: Score) -> bool {
    [score.users, score.probes].into_iter().any(|counts| {
        failed_share(counts.new) >= LARGE_SHARE && failed_share(counts.old) < LARGE_SHARE
    })
}

#[cfg(test)]
mod tests {
    use super::super::watch::Degree;
    use super::*;
    use shoal_model::control::CanaryHealth::{Failing, Unproven, Well};
    use shoal_model::control::VersionProgress;
    use shoal_model::route::traffic_poll::{Counts, Versions};

    fn progress(ready: u64) -> ServiceProgress {
        let canary =
            VersionProgress { is_canary: true, desired: 1, ready, ..VersionProgress::default() };
        ServiceProgress { versions: vec![canary], ..ServiceProgress::default() }
    }

    /// Each version's requests are given as sent, served and failed.
    fn score(old: [u64; 3], new: [u64; 3]) -> Score {
        let users =
            Versions { old, new }.map(|&[sent, served, failed]| Counts { sent, served, failed });
        Score { users, ..Score::default() }
    }

    #[test]
    fn a_version_is_doubtful_if_only_it_fails_its_probes() {
        let probed = |old, new| Score { probes: score(old, new).users, ..Score::default() };
        assert!(is_doubtful(probed([9, 9, 0], [9, 0, 9])));
        assert!(!is_doubtful(probed([9, 0, 9], [9, 0, 9])));
        assert!(!is_doubtful(Score::default()));
    }

    #[test]
    fn a_canary_is_well_only_after_enough_good_requests() {
        let good = [500, 500, 0];
        for (old, new, expected) in [
            (good, [0, 0, 0], Unproven),
            (good, [49, 49, 0], Unproven),
            (good, [50, 50, 0], Well),
            (good, [100, 60, 0], Unproven),
            (good, [2, 0, 2], Failing),
            (good, [200, 190, 10], Failing),
            ([500, 0, 500], [50, 0, 50], Failing),
        ] {
            assert_eq!(canary_health(&progress(1), score(old, new), None), expected, "{new:?}");
        }
    }

    #[test]
    fn earlier_good_requests_do_not_excuse_a_canary_that_is_in_trouble_now() {
        let good = score([500, 500, 0], [500, 500, 0]);
        assert_eq!(canary_health(&progress(0), good, None), Unproven);
        let crashed = ServiceProgress { phase: Phase::Failed(String::new()), ..progress(1) };
        assert_eq!(canary_health(&crashed, good, None), Failing);
        let alarm = Alarm { route: None, degree: Degree::Many };
        assert_eq!(canary_health(&progress(1), good, Some(&alarm)), Failing);
    }
}
