//! Tests release analysis with traffic generated from fixed seeds. Broken releases must be
//! detected, and above all, good ones must not be failed.

mod refusals;

use super::release::{AnalysisResult, Lineup, Release, Rules};
use super::trial::Trial;
use super::watch::{Degree, Watch};
use shoal_model::route::traffic_poll::{BUCKETS, Compared, Counts, Tally, Versions};
use shoal_model::{NodeId, TaskId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

const SEEDS: u64 = 10;
/// The path that probes ask for.
const FRONT_PAGE: usize = 0;
const NEVER: Duration = Duration::MAX;

/// The probability that a version fails a request, given the path and the time in seconds. `None`
/// means that the request hangs.
type Program = fn(usize, u64) -> Option<f64>;
const GOOD: Program = |_, _| Some(0.0);
const FLAKY: Program = |_, _| Some(0.03);
const BROKEN: Program = |_, _| Some(1.0);
const ONE_BAD_PATH: Program = |path, _| Some(if path == 1 { 1.0 } else { 0.0 });
const BAD_FRONT_PAGE: Program = |path, _| Some(if path == FRONT_PAGE { 1.0 } else { 0.0 });
const ALL_BUT_FRONT_PAGE: Program = |path, _| Some(if path == FRONT_PAGE { 0.0 } else { 1.0 });

/// A stream of requests at random times. `None` in a field means any client or any path.
#[derive(Clone, Copy)]
struct Load {
    per_second: f64,
    client: Option<usize>,
    path: Option<usize>,
}

const CROWD: Load = Load { per_second: 30.0, client: None, path: None };
const CURL: Load = Load { per_second: 10.0, client: Some(3), path: Some(FRONT_PAGE) };
const HAMMER: Load = Load { per_second: 200.0, client: Some(3), path: Some(1) };
const SCANNER: Load = Load { per_second: 100.0, client: Some(3), path: None };

#[derive(Clone, Copy)]
struct Site<'a> {
    old: Program,
    new: Program,
    loads: &'a [Load],
    /// The share of the requests that the new version gets.
    percent: u8,
    is_canary: bool,
    promote_after: Option<Duration>,
    nodes: u128,
    /// All clients come through the first node.
    has_one_ingress: bool,
    /// False counts that the last node reports instead of its real ones.
    lie: Option<&'a Versions<Tally>>,
    /// For how long a download from the new version waits for its client.
    held_for: Duration,
    /// For how long no proxy answers.
    away_for: Duration,
}

const UPDATE: Site<'_> = Site {
    old: GOOD,
    new: GOOD,
    loads: &[CROWD],
    percent: 50,
    is_canary: false,
    promote_after: None,
    nodes: 1,
    has_one_ingress: false,
    lie: None,
    held_for: Duration::ZERO,
    away_for: Duration::ZERO,
};
const CANARY: Site<'_> = Site { percent: 10, is_canary: true, ..UPDATE };
const PROMOTING: Site<'_> = Site { promote_after: Some(Duration::from_secs(30)), ..CANARY };

#[test]
fn a_version_that_fails_everything_is_caught_in_seconds_however_small_the_site() {
    let slow = [Load { per_second: 2.0, ..CURL }];
    for (site, seconds) in [
        (UPDATE, 4),
        (Site { loads: &[CURL], ..UPDATE }, 3),
        (Site { loads: &[CURL], percent: 25, nodes: 3, has_one_ingress: true, ..UPDATE }, 5),
        (Site { loads: &slow, ..UPDATE }, 12),
        (Site { loads: &[CROWD, HAMMER], old: ONE_BAD_PATH, ..UPDATE }, 4),
        (CANARY, 6),
        (Site { loads: &[CURL], percent: 100, ..CANARY }, 4),
    ] {
        for run in runs(Site { new: BROKEN, ..site }, 15) {
            assert!(run.failed <= Duration::from_secs(seconds), "{seconds}: {run:?}");
            assert!(site.is_canary || run.went_on == NEVER, "{seconds}: {run:?}");
        }
    }
}

#[test]
fn a_version_that_fails_a_part_is_caught_if_many_see_it_or_probes_confirm_it() {
    let every_fifth: Program = |_, _| Some(0.2);
    for site in [
        Site { new: ALL_BUT_FRONT_PAGE, nodes: 3, ..UPDATE },
        Site { new: every_fifth, old: FLAKY, ..CANARY },
        Site { new: every_fifth, loads: &[CURL], percent: 50, ..CANARY },
        Site { new: |_, second| Some(if second < 100 { 0.0 } else { 1.0 }), ..CANARY },
    ] {
        runs(site, 240).for_each(|run| assert!(run.failed < NEVER, "{run:?}"));
    }
}

#[test]
fn an_update_does_not_go_on_while_a_slow_trickle_of_requests_speaks_against_it() {
    let loads = [Load { per_second: 3.0, ..CROWD }];
    let site = Site { new: ALL_BUT_FRONT_PAGE, loads: &loads, percent: 25, ..UPDATE };
    for run in runs(site, 50) {
        assert!(run.failed < NEVER && run.last_went_on < Duration::from_secs(10), "{run:?}");
    }
}

#[test]
fn a_version_that_hangs_fails_but_one_that_listens_before_it_has_loaded_is_waited_for() {
    let hangs: Program = |_, _| None;
    let loads_slowly: Program = |_, second| (second >= 20).then_some(0.0);
    let small = Site { loads: &[CURL], nodes: 3, has_one_ingress: true, ..UPDATE };
    for run in runs(Site { new: hangs, ..small }, 40) {
        assert!(run.failed < NEVER && run.went_on == NEVER, "{run:?}");
    }
    runs(Site { new: hangs, ..CANARY }, 40).for_each(|run| assert!(run.failed < NEVER, "{run:?}"));
    for run in runs(Site { new: loads_slowly, ..small }, 40) {
        assert!(run.failed == NEVER && (20..25).contains(&run.went_on.as_secs()), "{run:?}");
    }
    for run in runs(Site { old: hangs, new: hangs, ..small }, 55) {
        assert!(run.failed == NEVER && run.went_on < NEVER, "{run:?}");
    }
}

#[test]
fn a_version_that_hangs_on_all_but_its_front_page_fails_unless_it_recovers() {
    let pages_hang: Program = |path, _| (path == FRONT_PAGE).then_some(0.0);
    let loads = [Load { per_second: 4.0, ..CROWD }];
    for run in runs(Site { new: pages_hang, loads: &loads, percent: 25, nodes: 3, ..UPDATE }, 50) {
        assert!(run.failed < NEVER && run.last_went_on < Duration::from_secs(12), "{run:?}");
    }
    let pages_load: Program = |path, second| (path < 4 || second >= 20).then_some(0.0);
    let one_path_hangs: Program = |path, _| (path != 1).then_some(0.0);
    let popular_path = [CROWD, Load { client: None, ..HAMMER }];
    for site in [
        Site { new: pages_load, ..UPDATE },
        Site { new: pages_hang, old: pages_hang, ..UPDATE },
        Site { new: one_path_hangs, loads: &popular_path, ..UPDATE },
        Site { new: pages_hang, loads: &[SCANNER], ..UPDATE },
    ] {
        for run in runs(site, 55) {
            assert!(run.failed == NEVER && run.last_went_on.as_secs() == 55, "{run:?}");
        }
    }
}

#[test]
fn a_download_that_nobody_reads_fails_no_good_release_and_saves_no_bad_one() {
    let blocked: Program = |_, second| (second >= 60).then_some(0.0);
    let held = Site { held_for: Duration::from_secs(60), ..UPDATE };
    for site in [held, Site { nodes: 3, ..held }, Site { is_canary: true, ..held }] {
        for run in runs(Site { new: blocked, ..site }, 65) {
            assert_eq!(run.failed, NEVER, "{run:?}");
            assert!(site.is_canary || (60..65).contains(&run.went_on.as_secs()), "{run:?}");
        }
    }
    for (site, seconds) in [
        (Site { new: BROKEN, ..held }, 4),
        (Site { new: |_, _| None, ..held }, 95),
        (Site { new: |_, _| None, held_for: NEVER, ..held }, 215),
    ] {
        for run in runs(site, seconds) {
            assert!(run.failed < NEVER && run.went_on == NEVER, "{run:?}");
        }
    }
}

#[test]
fn an_update_waits_for_a_proxy_that_is_away_but_not_for_ever() {
    let away = Site { away_for: Duration::from_secs(100), ..UPDATE };
    for run in runs(Site { new: BROKEN, ..away }, 105) {
        assert!(run.failed < NEVER && run.went_on == NEVER, "{run:?}");
    }
    for (site, second) in [(away, 100), (Site { nodes: 0, ..away }, 180)] {
        for run in runs(site, second + 3) {
            assert!((second..second + 3).contains(&run.went_on.as_secs()), "{run:?}");
        }
    }
}

#[test]
fn what_earlier_tasks_have_left_unanswered_while_they_started_is_no_reason_for_a_warning() {
    let release = Release { spec_version: 2, started_at: Timestamp(0), is_canary: false };
    let mut trial = Trial::new(release, 0);
    let node = NodeId::from_bits(1);
    let answered = |served: u64, sent: u64| {
        let counts = Counts { sent, served, failed: 0 };
        Tally { clients: [counts; BUCKETS], paths: [counts; BUCKETS], probes: Counts::default() }
    };
    // The first new task takes 20 s to start. When the wait ends, the third task is still starting,
    // while two others are serving.
    for (second, new_tasks, new) in [(0, 1, answered(0, 10)), (55, 3, answered(2, 3))] {
        let now = Duration::from_secs(second);
        let ids = Versions { old: 0..1, new: 1..1 + new_tasks };
        let tasks = ids.map(|ids| ids.clone().map(TaskId::from_bits).collect());
        trial.line_up(Lineup { tasks, percent: 0 }, now);
        let tallies = Versions { old: answered(10, 10), new };
        let serial = trial.comparison().serial;
        trial.add(
            node,
            &Compared { serial, is_visited: true, tallies, ..Compared::default() },
            now,
        );
    }
    let rules = Some(Rules { promote_after: None });
    let outcome = trial.assess(rules, &BTreeSet::from([node]), Duration::from_secs(55));
    assert_eq!(outcome, AnalysisResult::NoObjection);
}

#[test]
fn a_good_update_waits_only_until_it_is_known_to_be_good() {
    let slow = [Load { per_second: 0.5, ..CURL }];
    for (loads, millis) in [(&[][..], 800), (&[CROWD], 1_800), (&slow, 2_000)] {
        for run in runs(Site { loads, ..UPDATE }, 5) {
            assert!(run.went_on <= Duration::from_millis(millis), "{run:?}");
            assert!(!loads.is_empty() || run.probes <= 16, "{run:?}");
        }
    }
}

#[test]
fn an_update_of_a_site_without_clients_is_evaluated_by_probes() {
    let hangs: Program = |_, _| None;
    let loads_slowly: Program = |_, second| (second >= 45).then_some(0.0);
    let warms_up: Program = |_, second| Some(if second < 20 { 1.0 } else { 0.0 });
    for nodes in [1, 3] {
        let quiet = Site { loads: &[], nodes, ..UPDATE };
        for run in [BROKEN, hangs].into_iter().flat_map(|new| runs(Site { new, ..quiet }, 70)) {
            assert!(run.failed < NEVER && run.went_on == NEVER, "{run:?}");
        }
        for (old, new, seconds) in [
            (BROKEN, BROKEN, 1),
            (hangs, hangs, 3),
            (BROKEN, GOOD, 1),
            (GOOD, loads_slowly, 50),
            (GOOD, warms_up, 25),
        ] {
            for run in runs(Site { old, new, ..quiet }, 70) {
                assert!(run.failed == NEVER && run.went_on.as_secs() <= seconds, "{run:?}");
            }
        }
    }
}

#[test]
fn a_suspicion_that_probes_cannot_settle_costs_about_one_probe_a_second() {
    let site = Site { new: ALL_BUT_FRONT_PAGE, loads: &[SCANNER], nodes: 3, ..UPDATE };
    runs(site, 20).for_each(|run| assert!(run.probes <= 3 * (16 + 24), "{run:?}"));
}

#[test]
fn equal_versions_and_faults_of_both_fail_no_release() {
    let half: Program = |_, _| Some(0.5);
    let dies: Program = |_, second| Some(if second < 3 { 0.02 } else { 1.0 });
    let hangs: Program = |_, second| (second < 3).then_some(0.02);
    let pages_hang: Program = |path, second| (second < 3 || path == FRONT_PAGE).then_some(0.02);
    let pages_die: Program =
        |path, second| Some(if second < 3 || path == FRONT_PAGE { 0.02 } else { 1.0 });
    for (old, new) in [
        (FLAKY, FLAKY),
        (half, half),
        (BROKEN, BROKEN),
        (dies, dies),
        (hangs, dies),
        (pages_hang, pages_die),
    ] {
        for site in [UPDATE, CANARY, Site { loads: &[CURL], ..CANARY }] {
            for run in runs(Site { old, new, ..site }, 40) {
                assert_eq!(run.failed, NEVER, "{run:?}");
                assert!(run.went_on <= Duration::from_secs(16), "{run:?}");
            }
        }
    }
}

#[test]
fn one_client_one_path_or_one_lying_node_fails_no_release() {
    let lie = Versions { old: flood(u64::MAX, 0), new: flood(0, u64::MAX) };
    let front_page_hammer = [CROWD, Load { path: Some(FRONT_PAGE), ..HAMMER }];
    let popular_path = [CROWD, Load { client: None, ..HAMMER }];
    for base in [UPDATE, Site { percent: 50, ..CANARY }] {
        for site in [
            Site { new: ONE_BAD_PATH, loads: &[HAMMER], ..base },
            Site { new: ONE_BAD_PATH, loads: &popular_path, ..base },
            Site { new: BAD_FRONT_PAGE, loads: &front_page_hammer, ..base },
            Site { new: ALL_BUT_FRONT_PAGE, loads: &[SCANNER], nodes: 3, ..base },
            Site { nodes: 2, lie: Some(&lie), ..base },
            Site { nodes: 3, lie: Some(&lie), loads: &[], ..base },
        ] {
            for run in runs(site, 20) {
                assert_eq!(run.failed, NEVER, "{run:?}");
                assert!(run.went_on <= Duration::from_secs(16), "{run:?}");
            }
        }
    }
}

#[test]
fn a_node_that_lies_and_then_withdraws_fails_no_release() {
    let release = Release { spec_version: 2, started_at: Timestamp(0), is_canary: true };
    let mut trial = Trial::new(release, 0);
    let tasks = Versions { old: 1, new: 2 }.map(|id| BTreeSet::from([TaskId::from_bits(*id)]));
    let now = Duration::ZERO;
    trial.line_up(Lineup { tasks, percent: 10 }, now);
    let tallies = Versions { old: flood(100, 0), new: flood(0, 100) };
    let lie = Compared {
        serial: trial.comparison().serial,
        is_visited: true,
        tallies,
        ..Compared::default()
    };
    let [honest, liar] = [1, 2].map(NodeId::from_bits);
    for nodes in [BTreeSet::from([honest, liar]), BTreeSet::from([honest])] {
        trial.add(liar, &lie, now);
        let outcome = trial.assess(Some(Rules { promote_after: None }), &nodes, now);
        assert_eq!(outcome, AnalysisResult::NoObjection);
    }
}

#[test]
fn a_canary_is_promoted_after_its_time_if_it_has_had_enough_requests_and_is_no_worse() {
    for site in [
        PROMOTING,
        Site { old: FLAKY, new: FLAKY, ..PROMOTING },
        Site { loads: &[CURL], nodes: 3, has_one_ingress: true, ..PROMOTING },
    ] {
        for run in runs(site, 600) {
            assert!(run.proven >= Duration::from_secs(30) && run.proven < NEVER, "{run:?}");
        }
    }
    let lie = Versions { old: flood(1_000, 0), new: flood(1_000, 0) };
    let good_flood = [CROWD, Load { path: Some(FRONT_PAGE), ..HAMMER }];
    for site in [
        Site { loads: &[], ..PROMOTING },
        Site { old: BROKEN, new: BROKEN, ..PROMOTING },
        Site { new: ALL_BUT_FRONT_PAGE, loads: &good_flood, ..PROMOTING },
        Site { new: BAD_FRONT_PAGE, loads: &[HAMMER], ..PROMOTING },
        Site { new: |path, _| (path < BUCKETS / 2).then_some(0.0), ..PROMOTING },
        Site { new: BROKEN, nodes: 2, lie: Some(&lie), ..PROMOTING },
    ] {
        runs(site, 60).for_each(|run| assert_eq!(run.proven, NEVER, "{run:?}"));
    }
}

#[test]
fn a_failing_route_raises_an_alarm_within_half_a_minute_and_ends_it_when_it_is_repaired() {
    let outage: Program = |_, second| Some(if second < 60 { 1.0 } else { 0.0 });
    let of_database: Program =
        |path, second| Some(if second < 60 && path != FRONT_PAGE { 1.0 } else { 0.0 });
    for (program, load) in [(outage, Load { per_second: 1.5, ..CURL }), (of_database, CROWD)] {
        for seed in 0..SEEDS {
            let alarms = alarms(program, &[load], seed);
            assert!(alarms[30..60].iter().all(|alarm| *alarm == Some(Degree::Most)), "{alarms:?}");
            assert!(alarms[90..].iter().all(Option::is_none), "{alarms:?}");
        }
    }
}

#[test]
fn no_alarm_begins_after_the_outage_has_ended() {
    let outage: Program = |_, second| Some(if second < 8 { 1.0 } else { 0.0 });
    let alarms = alarms(outage, &[Load { per_second: 50.0, ..CROWD }], 0);
    assert!(alarms.iter().all(Option::is_none), "{alarms:?}");
}

#[test]
fn good_probes_do_not_lower_the_degree_of_an_alarm() {
    let alarms = alarms(ALL_BUT_FRONT_PAGE, &[Load { per_second: 1.0, ..CROWD }], 0);
    let first = alarms.iter().flatten().next();
    assert_eq!(first, Some(&Degree::Most), "{alarms:?}");
}

#[test]
fn an_alarm_lasts_while_the_only_client_still_fails_on_several_paths() {
    let half_repaired: Program =
        |path, second| Some(if second < 40 || path != FRONT_PAGE { 1.0 } else { 0.0 });
    let alarms = alarms(half_repaired, &[SCANNER], 0);
    assert!(alarms[30..].iter().all(Option::is_some), "{alarms:?}");
}

#[test]
fn a_site_with_few_clients_that_fails_them_all_raises_an_alarm() {
    for seed in 0..SEEDS {
        let alarms = alarms(BROKEN, &[Load { per_second: 0.1, ..CROWD }], seed);
        assert!(alarms[100..].iter().all(Option::is_some), "{alarms:?}");
    }
}

#[test]
fn an_alarm_ends_when_clients_are_served_again_although_the_front_page_still_fails() {
    let repaired: Program =
        |path, second| Some(if second < 40 || path == FRONT_PAGE { 1.0 } else { 0.0 });
    let alarms = alarms(repaired, &[Load { per_second: 0.3, client: None, path: Some(1) }], 0);
    assert!(alarms[40].is_some() && alarms[100..].iter().all(Option::is_none), "{alarms:?}");
}

#[test]
fn a_short_outage_and_one_bad_path_do_not_add_up_to_an_alarm() {
    let both: Program = |path, second| Some(if second < 3 || path == 1 { 1.0 } else { 0.0 });
    let alarms = alarms(both, &[CROWD, Load { client: None, ..HAMMER }], 0);
    assert!(alarms.iter().all(Option::is_none), "{alarms:?}");
}

#[test]
fn a_bad_path_a_scanner_a_quiet_night_or_a_short_outage_raises_no_alarm() {
    let restart: Program = |_, second| Some(if second < 3 { 1.0 } else { 0.0 });
    for (program, loads) in [
        (ONE_BAD_PATH, &[HAMMER][..]),
        (ONE_BAD_PATH, &[CROWD, Load { client: None, ..HAMMER }]),
        (BAD_FRONT_PAGE, &[CROWD, Load { path: Some(FRONT_PAGE), ..HAMMER }]),
        (ALL_BUT_FRONT_PAGE, &[SCANNER]),
        (BROKEN, &[]),
        (ALL_BUT_FRONT_PAGE, &[Load { per_second: 0.02, ..CROWD }]),
        (FLAKY, &[CROWD]),
        (restart, &[CROWD]),
    ] {
        for seed in 0..SEEDS {
            let alarms = alarms(program, loads, seed);
            assert!(alarms.iter().all(Option::is_none), "{alarms:?}");
        }
    }
}

/// The time at which each analysis result first appeared.
#[derive(Debug)]
struct Run {
    went_on: Duration,
    /// The last time at which the result allowed an update to continue.
    last_went_on: Duration,
    failed: Duration,
    proven: Duration,
    probes: u64,
}

fn runs(site: Site<'_>, seconds: u64) -> impl Iterator<Item = Run> {
    (0..SEEDS).map(move |seed| run(site, Duration::from_secs(seconds), Dice(seed)))
}

/// Polls the site at the pace of the leader's loop, until a result ends the release.
fn run(site: Site<'_>, limit: Duration, mut dice: Dice) -> Run {
    let release = Release { spec_version: 2, started_at: Timestamp(0), is_canary: site.is_canary };
    let mut trial = Trial::new(release, 0);
    let tasks = Versions { old: 1, new: 2 }.map(|id| BTreeSet::from([TaskId::from_bits(*id)]));
    trial.expects_proxy = true;
    let mut now = Duration::ZERO;
    trial.line_up(Lineup { tasks, percent: site.percent }, now);
    let nodes = BTreeSet::from_iter((0..site.nodes).map(NodeId::from_bits));
    let mut run =
        Run { went_on: NEVER, last_went_on: now, failed: NEVER, proven: NEVER, probes: 0 };
    while now < limit && run.failed.min(run.proven) == NEVER {
        let step = Duration::from_millis(if trial.is_urgent(now) { 200 } else { 1_000 });
        let is_probed = trial.orders_probes(now);
        for node in (0..site.nodes).filter(|_| now >= site.away_for) {
            let tallies = match site.lie {
                Some(lie) if node + 1 == site.nodes => lie.clone(),
                _ => count(site, node, is_probed, (now, step), &mut dice),
            };
            let is_visited = !site.loads.is_empty() || site.lie.is_some();
            let answer = Compared {
                serial: trial.comparison().serial,
                is_visited,
                is_held: node == 0 && now < site.held_for,
                tallies,
                ..Compared::default()
            };
            trial.add(NodeId::from_bits(node), &answer, now + step);
        }
        now += step;
        match trial.assess(Some(Rules { promote_after: site.promote_after }), &nodes, now) {
            AnalysisResult::NoObjection | AnalysisResult::Unconfirmed(_) => {
                run.went_on = run.went_on.min(now);
                run.last_went_on = now;
            }
            AnalysisResult::Pending | AnalysisResult::Probing => {}
            AnalysisResult::Failed(_) => run.failed = now,
            AnalysisResult::Proven(_) => run.proven = now,
        }
    }
    Run { probes: trial.score().probes.new.sent, ..run }
}

/// Simulates the request counts of one node for one poll.
fn count(
    site: Site<'_>,
    node: u128,
    is_probed: bool,
    (now, step): (Duration, Duration),
    dice: &mut Dice,
) -> Versions<Tally> {
    let part = match site.has_one_ingress {
        true => f64::from(node == 0),
        false => 1.0 / site.nodes as f64,
    };
    let new_part = f64::from(site.percent) / 100.0;
    let mut tally = |program, share: f64| {
        tally(
            program,
            site.loads,
            step.mul_f64(part * share),
            if is_probed { 4 } else { 0 },
            now,
            dice,
        )
    };
    Versions { old: tally(site.old, 1.0 - new_part), new: tally(site.new, new_part) }
}

/// The alarm of a route in each second of two minutes.
fn alarms(program: Program, loads: &[Load], seed: u64) -> Vec<Option<Degree>> {
    let mut dice = Dice(seed);
    let mut watch = Watch::default();
    let step = Duration::from_secs(1);
    let mut look = |second: u64| {
        let now = Duration::from_secs(second);
        let is_probed = second.is_multiple_of(2) && watch.wants_probes(now);
        watch.add(&tally(program, loads, step, u8::from(is_probed), now, &mut dice), now + step);
        watch.assess(now + step)
    };
    (0..120).map(&mut look).collect()
}

/// Simulates the requests that `loads` send within `span`, and returns their counts.
fn tally(
    program: Program,
    loads: &[Load],
    span: Duration,
    probes: u8,
    now: Duration,
    dice: &mut Dice,
) -> Tally {
    let ask = |path: usize, dice: &mut Dice| {
        let has_failed = program(path, now.as_secs()).map(|chance| dice.roll() < chance);
        let served = u64::from(has_failed == Some(false));
        Counts { sent: 1, served, failed: u64::from(has_failed == Some(true)) }
    };
    let mut tally = Tally::default();
    for load in loads {
        let mut left = span.as_secs_f64() * load.per_second + dice.roll().ln();
        while left > 0.0 {
            let client = load.client.unwrap_or_else(|| dice.bucket());
            let path = load.path.unwrap_or_else(|| dice.bucket());
            let counts = ask(path, dice);
            tally.clients[client] = tally.clients[client].plus(counts);
            tally.paths[path] = tally.paths[path].plus(counts);
            left += dice.roll().ln();
        }
    }
    tally.probes = (0..probes).map(|_| ask(FRONT_PAGE, dice)).sum();
    tally
}

/// Returns a tally with the same counts for every client, every path and the probes.
fn flood(served: u64, failed: u64) -> Tally {
    let counts = Counts { sent: served.max(failed), served, failed };
    Tally { clients: [counts; BUCKETS], paths: [counts; BUCKETS], probes: counts }
}

/// A SplitMix64 random number generator.
struct Dice(u64);

impl Dice {
    /// A number from 0 to below 1.
    fn roll(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn bucket(&mut self) -> usize {
        (self.roll() * BUCKETS as f64) as usize
    }
}
