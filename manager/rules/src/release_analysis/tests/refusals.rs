//! Generated traffic for versions that refuse requests.

use super::{CROWD, CURL, Dice, FRONT_PAGE, HAMMER, Load, SCANNER};
use crate::release_analysis::release::{AnalysisResult, Lineup, Release, Rules};
use crate::release_analysis::trial::Trial;
use shoal_model::route::traffic_poll::{
    Compared, Counts, Reception, Receptions, Refusal, Tally, Versions,
};
use shoal_model::{NodeId, TaskId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// The status that a version answers. 301 stands for a redirect to the same address.
type Program = fn(Ask) -> u16;
const GOOD: Program = |_| 200;
const API: Program = |ask| if ask.path == FRONT_PAGE { 404 } else { 200 };

/// How long a new task runs before its update can end.
const MIN_HEALTHY_TIME: Duration = Duration::from_secs(5);
const TRICKLE: Load = Load { per_second: 0.2, ..CROWD };

#[derive(Clone, Copy)]
struct Ask {
    path: usize,
    /// `None` for a probe.
    client: Option<usize>,
    second: u64,
    node: u128,
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    stops_first: bool,
    nodes: u128,
}

const SETUPS: [Setup; 4] = [
    Setup { stops_first: false, nodes: 1 },
    Setup { stops_first: false, nodes: 3 },
    Setup { stops_first: true, nodes: 3 },
    Setup { stops_first: true, nodes: 1 },
];

#[test]
fn a_version_that_refuses_everything_fails_in_either_order_with_or_without_clients() {
    for loads in [&[][..], &[CURL], &[CROWD]] {
        check(&SETUPS, loads, GOOD, |_| 400, Err(10));
        check(&SETUPS, loads, GOOD, |_| 301, Err(10));
        check(&SETUPS, loads, GOOD, |_| 403, Err(18));
        check(&SETUPS, loads, GOOD, |_| 404, Err(38));
        check(&SETUPS, loads, API, |_| 421, Err(10));
    }
}

#[test]
fn clients_show_the_refusals_that_the_front_page_does_not() {
    let both = &SETUPS[..2];
    check(both, &[CROWD], API, |_| 403, Err(15));
    check(both, &[CROWD], GOOD, |ask| if ask.path == FRONT_PAGE { 200 } else { 400 }, Err(12));
    check(both, &[CROWD], GOOD, |ask| if ask.path == 1 { 200 } else { 400 }, Err(12));
}

#[test]
fn a_new_login_removed_pages_and_a_slow_start_fail_no_release() {
    for loads in [&[][..], &[TRICKLE], &[CROWD, HAMMER]] {
        check(&SETUPS, loads, GOOD, |ask| if ask.path == FRONT_PAGE { 200 } else { 403 }, Ok(6));
        check(&SETUPS, loads, GOOD, |ask| if ask.path % 2 == 0 { 200 } else { 404 }, Ok(6));
        check(&SETUPS, loads, GOOD, |ask| if ask.second < 20 { 404 } else { 200 }, Ok(26));
    }
    check(&SETUPS, &[CROWD], GOOD, |ask| if ask.path == 1 { 200 } else { 403 }, Ok(10));
    check(&SETUPS, &[CROWD, Load { path: Some(FRONT_PAGE), ..HAMMER }], GOOD, API, Ok(6));
    check(&SETUPS, &[CURL], GOOD, |ask| if ask.client.is_some() { 200 } else { 403 }, Ok(6));
}

#[test]
fn scanners_refusals_of_both_versions_and_a_lying_node_fail_no_release() {
    let scanned: Program = |ask| if ask.client == SCANNER.client { 404 } else { 200 };
    let attacked: Program = |ask| if ask.client.is_some() && ask.second > 0 { 400 } else { 200 };
    for loads in [&[][..], &[SCANNER, TRICKLE], &[CROWD]] {
        for program in [GOOD, API, scanned, attacked, |_| 400] {
            check(&SETUPS, loads, program, program, Ok(20));
        }
        check(&SETUPS[1..3], loads, GOOD, |ask| if ask.node == 0 { 400 } else { 200 }, Ok(20));
    }
    check(&SETUPS, &[SCANNER], GOOD, attacked, Ok(20));
}

/// Simulates an update in each setup. `expected` is the second by which it must have succeeded
/// (`Ok`) or failed (`Err`).
#[track_caller]
fn check(setups: &[Setup], loads: &[Load], old: Program, new: Program, expected: Result<u64, u64>) {
    for (seed, setup) in (0..).zip(setups) {
        let found = release(*setup, loads, Versions { old, new }, Dice(seed));
        let is_right = found.is_ok() == expected.is_ok() && found <= expected;
        assert!(is_right, "{found:?} with {setup:?}, {} loads and seed {seed}", loads.len());
    }
}

/// Simulates an update: the old version serves alone until release analysis lets the new one start.
fn release(
    setup: Setup,
    loads: &[Load],
    programs: Versions<Program>,
    mut dice: Dice,
) -> Result<u64, u64> {
    let release = Release { spec_version: 2, started_at: Timestamp(0), is_canary: false };
    let mut trial = Trial::new(release, 0);
    let nodes = BTreeSet::from_iter((0..setup.nodes).map(NodeId::from_bits));
    let mut serves = Versions { old: true, new: false };
    let mut now = Duration::ZERO;
    loop {
        assert!(now.as_secs() < 120, "the update never ends");
        let tasks =
            serves.map(|serves| BTreeSet::from_iter(serves.then_some(TaskId::from_bits(1))));
        trial.line_up(Lineup { tasks, percent: 0 }, now);
        let has_both = serves.old && serves.new;
        match trial.assess(Some(Rules { promote_after: None }), &nodes, now) {
            AnalysisResult::Failed(_) => return Err(now.as_secs()),
            AnalysisResult::Probing => {}
            AnalysisResult::Pending if has_both => {}
            _ if !serves.new => {
                serves = Versions { old: !setup.stops_first, new: true };
                continue;
            }
            _ if now >= MIN_HEALTHY_TIME => return Ok(now.as_secs()),
            _ => {}
        }
        let step = Duration::from_millis(if now.as_secs() < 1 { 200 } else { 1_000 });
        let is_probed = trial.orders_probes(now);
        let seconds = step.as_secs_f64() / setup.nodes as f64 / if has_both { 2.0 } else { 1.0 };
        for node in 0..setup.nodes {
            let probe = Ask { path: FRONT_PAGE, client: None, second: now.as_secs(), node };
            let mut count = |serves: bool, program: Program| Receptions {
                front: (serves && is_probed).then(|| reception(program(probe))),
                ..visit(program, if serves { loads } else { &[] }, seconds, probe, &mut dice)
            };
            let receptions = Versions {
                old: count(serves.old, programs.old),
                new: count(serves.new, programs.new),
            };
            let tallies =
                if has_both { receptions.map(without_failures) } else { Versions::default() };
            let serial = trial.comparison().serial;
            let answer = Compared {
                is_held: false,
                serial,
                is_visited: !loads.is_empty(),
                tallies,
                receptions,
            };
            trial.add(NodeId::from_bits(node), &answer, now + step);
        }
        now += step;
    }
}

fn visit(program: Program, loads: &[Load], seconds: f64, at: Ask, dice: &mut Dice) -> Receptions {
    let mut all = Receptions::default();
    for load in loads {
        let mut left = seconds * load.per_second + dice.roll().ln();
        while left > 0.0 {
            let client = load.client.unwrap_or_else(|| dice.bucket());
            let path = load.path.unwrap_or_else(|| dice.bucket());
            let mut counts = Counts { sent: 1, served: 1, failed: 0 };
            if let Reception::Refused(how) =
                reception(program(Ask { path, client: Some(client), ..at }))
            {
                *all.refusals.entry(how).or_default() += 1;
                counts = Counts { sent: 1, served: 0, failed: 1 };
            }
            all.users.clients[client] = all.users.clients[client].plus(counts);
            all.users.paths[path] = all.users.paths[path].plus(counts);
            left += dice.roll().ln();
        }
    }
    all
}

fn reception(status: u16) -> Reception {
    match status {
        200 => Reception::Accepted,
        301 => Reception::Refused(Refusal::Loop),
        _ => Reception::Refused(Refusal::Status(status)),
    }
}

/// Converts the requests to the counts that failure detection uses, with every request counted as
/// served.
fn without_failures(receptions: &Receptions) -> Tally {
    let served = |sent: u64| Counts { sent, served: sent, failed: 0 };
    Tally {
        clients: receptions.users.clients.map(|counts| served(counts.sent)),
        paths: receptions.users.paths.map(|counts| served(counts.sent)),
        probes: served(if receptions.front.is_some() { 4 } else { 0 }),
    }
}
