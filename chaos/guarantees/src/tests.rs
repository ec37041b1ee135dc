//! Tests each invariant with a run that violates it and a similar run that does not.

use crate::Guarantee as G;
use crate::expected::{self, includes};
use crate::{
    Behavior, Contact, Disturbance, FailureAction, Limits, Mode, Monitor, Node, Observation, Order,
    Phase, Process, Rollout, Service, StopCause, Version,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// Runs a script on a service that wants version 1 on nodes 1 to 3, and compares the violations.
///
/// Steps are separated by `;`, and each is followed by an observation. A task is named
/// `SLOT.VERSION@NODE`. Version 8 crashes, and versions 7 and 9 never get ready.
fn check(script: &str, expected: &[G]) {
    let limits = Limits { reaction: Duration::from_secs(1), replacement: Duration::from_secs(5) };
    let (mut monitor, mut seen) = (Monitor::new(limits), first_observation());
    let mut found = Vec::new();
    for step in script.split(';') {
        let words = Vec::from_iter(step.split_whitespace());
        match words.as_slice() {
            ["settled"] => found.extend(monitor.settled(&seen)),
            [verb, task] if task.contains('@') => change_task(&mut seen, verb, task),
            words => change_cluster(&mut seen, words),
        }
        found.extend(monitor.observe(&seen));
    }
    let found = BTreeSet::from_iter(found.iter().map(|violation| violation.guarantee));
    assert_eq!(Vec::from_iter(found), expected, "{script}");
}

fn first_observation() -> Observation {
    let node = |number| Node {
        number,
        contact: Contact::Connected,
        is_eligible: true,
        is_declared_down: false,
        is_drain_overdue: false,
        is_unreachable: false,
    };
    Observation {
        now: Duration::ZERO,
        service: Service {
            mode: Mode::Replicated(1),
            order: Order::StopFirst,
            parallelism: 1,
            failure_action: FailureAction::Rollback,
            is_fenced: false,
            has_volume: false,
            version: version(1),
            rollout: Rollout::None,
        },
        has_leader: true,
        failover_time: Duration::from_secs(16),
        nodes: (1..=3).map(node).collect(),
        processes: Vec::new(),
        unreported_exits: Vec::new(),
    }
}

const fn version(number: u64) -> Version {
    let behavior = match number {
        8 => Behavior::Crashes,
        7 | 9 => Behavior::NeverReady,
        _ => Behavior::Good,
    };
    Version { number, behavior }
}

fn change_cluster(seen: &mut Observation, words: &[&str]) {
    let number = words.get(1).map_or(0, |word| word.parse::<u64>().unwrap());
    let (service, node) = (&mut seen.service, &mut seen.nodes[(number as usize + 2) % 3]);
    match words[0] {
        "start-first" => service.order = Order::StartFirst,
        "fenced" => service.is_fenced = true,
        "volume" => service.has_volume = true,
        "job" => service.mode = Mode::Job,
        "replicas" => service.mode = Mode::Replicated(number),
        "update" => (service.version, service.rollout) = (version(number), Rollout::InProgress),
        "completed" => service.rollout = Rollout::Completed,
        "pause" => service.rollout = Rollout::PausedByUser,
        "cut" => node.contact = Contact::Lost,
        "down" => (node.contact, node.is_declared_down) = (Contact::Lost, true),
        "heal" => (node.contact, node.is_declared_down) = (Contact::Connected, false),
        "drain" => node.is_eligible = false,
        "unreachable" => node.is_unreachable = true,
        "unreported" => seen.unreported_exits.push(number),
        "reported" => seen.unreported_exits.clear(),
        "leader" => seen.has_leader = number > 0,
        "wait" => seen.now += Duration::from_secs(number),
        other => panic!("not a step: {other}"),
    }
}

fn change_task(seen: &mut Observation, verb: &str, name: &str) {
    let numbers = Vec::from_iter(name.split(['.', '@']).map(|it| it.parse::<u64>().unwrap()));
    let [slot, number, node] = numbers[..] else { panic!("not a task: {name}") };
    let task = u128::from(slot * 100 + number * 10 + node);
    let index = seen.processes.iter().position(|it| it.task == task).unwrap_or_else(|| {
        seen.processes.push(Process {
            task,
            node,
            slot,
            version: version(number),
            phase: Phase::Starting,
            is_in_rotation: false,
            gets_connections: false,
            has_open_request: false,
        });
        seen.processes.len() - 1
    });
    let process = &mut seen.processes[index];
    match verb {
        "start" => {}
        "answer" => process.phase = Phase::Serving,
        "serve" => (process.phase, process.is_in_rotation) = (Phase::Serving, true),
        "leave" => process.is_in_rotation = false,
        "connect" => process.gets_connections = true,
        "request" => process.has_open_request = true,
        "stop" => {
            (process.phase, process.is_in_rotation) = (Phase::Stopping(StopCause::Requested), false)
        }
        "exit" => drop(seen.processes.remove(index)),
        other => panic!("not a step: {other}"),
    }
}

#[test]
fn a_fenced_slot_or_one_with_a_volume_runs_once_even_if_a_node_is_down() {
    let twice = "serve 1.1@1; down 1; start 1.1@2";
    check(twice, &[]);
    check(&format!("fenced; {twice}"), &[G::FencedSlotRunsOnce]);
    check(&format!("volume; {twice}"), &[G::VolumeHasOneWriter]);
    check("fenced; serve 1.1@1; down 1; exit 1.1@1; start 1.1@2", &[]);
}

#[test]
fn a_job_runs_at_most_once() {
    check("job; start 1.1@1; exit 1.1@1", &[]);
    check("job; start 1.1@1; exit 1.1@1; start 1.1@2", &[G::JobRunsAtMostOnce]);
}

#[test]
fn stop_first_overlaps_only_until_a_returning_node_has_reacted() {
    let update = "serve 1.1@1; update 2; stop 1.1@1";
    check(&format!("{update}; exit 1.1@1; start 1.2@2"), &[]);
    check(&format!("{update}; start 1.2@2"), &[G::StopFirstDoesNotOverlap]);
    let returned = "serve 1.1@1; update 2; leave 1.1@1; down 1; start 1.2@2; wait 2; heal 1";
    check(&format!("{returned}; wait 1; stop 1.1@1; wait 2"), &[]);
    check(&format!("{returned}; wait 2"), &[G::StopFirstDoesNotOverlap]);
}

#[test]
fn a_task_that_was_given_up_stops_when_its_node_returns() {
    let returned = "serve 1.1@1; down 1; leave 1.1@1; serve 1.1@2; request 1.1@1; heal 1";
    check(&format!("{returned}; stop 1.1@1; wait 2"), &[]);
    check(&format!("{returned}; wait 2"), &[G::GivenUpTaskStops]);
}

#[test]
fn a_task_is_not_stopped_while_it_has_clients() {
    let leaving = "serve 1.1@1; update 2; leave 1.1@1";
    check(&format!("{leaving}; request 1.1@1; stop 1.1@1"), &[G::OpenRequestsFinish]);
    let blip = "connect 1.1@1; request 1.1@1; down 1; heal 1; stop 1.1@1";
    check(&format!("{leaving}; {blip}"), &[G::ConnectionsDrainBeforeStop]);
    let restarted = "exit 1.1@1; answer 1.1@1; connect 1.1@1; heal 1; stop 1.1@1";
    check(&format!("serve 1.1@1; down 1; {restarted}"), &[]);
    check(&format!("serve 1.1@1; cut 1; {restarted}"), &[G::ConnectionsDrainBeforeStop]);
}

#[test]
fn a_wanted_task_is_stopped_only_by_scaling() {
    check("serve 1.1@1; stop 1.1@1", &[G::NoNeedlessStop]);
    check("serve 1.1@1; replicas 0; replicas 1; stop 1.1@1", &[]);
}

#[test]
fn start_first_stops_a_task_only_once_its_replacement_has_served() {
    let drain = "start-first; serve 1.1@1; drain 1";
    check(&format!("{drain}; start 1.1@2; stop 1.1@1"), &[G::PlannedWorkKeepsCapacity]);
    check(&format!("{drain}; serve 1.1@2; stop 1.1@1"), &[]);
    check(&format!("{drain}; serve 1.1@2; exit 1.1@2; stop 1.1@1"), &[]);
    check(&format!("{drain}; drain 2; drain 3; stop 1.1@1"), &[]);
}

#[test]
fn stop_first_empties_no_more_slots_than_its_parallelism() {
    let first = "replicas 2; serve 1.1@1; serve 2.1@2; update 2; stop 1.1@1; exit 1.1@1";
    check(&format!("{first}; serve 1.2@1; stop 2.1@2"), &[]);
    check(&format!("{first}; start 1.2@1; stop 2.1@2"), &[G::PlannedWorkKeepsCapacity]);
}

#[test]
fn a_bad_version_spares_the_last_good_task() {
    let update = "serve 1.1@1; update 8";
    check(&format!("{update}; stop 1.1@1"), &[]);
    let served = format!("start-first; {update}; serve 1.8@2; stop 1.1@1");
    check(&served, &[G::BadVersionSparesLastGoodTask]);
    let first =
        "replicas 2; serve 1.1@1; serve 2.1@2; update 8; stop 1.1@1; exit 1.1@1; serve 1.8@1";
    check(first, &[]);
    check(&format!("{first}; stop 2.1@2"), &[G::BadVersionSparesLastGoodTask]);
    // A scaling to zero takes it too, even if the service is scaled up again before it stops.
    let beside = format!("start-first; {update}; serve 1.8@2");
    let stops = "stop 1.8@2; stop 1.1@1";
    check(&format!("{beside}; replicas 0; leave 1.1@1; leave 1.8@2; replicas 2; {stops}"), &[]);
    check(
        &format!("{beside}; leave 1.1@1; leave 1.8@2; {stops}"),
        &[G::PlannedWorkKeepsCapacity, G::BadVersionSparesLastGoodTask],
    );
    // A drain that has no node to move to takes the spared task, after or before the update's stop.
    let both = "replicas 2; serve 1.1@1; serve 2.1@2; update 8";
    let drain = "drain 2; drain 3; cut 1; leave 2.1@2; stop 2.1@2; heal 1";
    check(&format!("{both}; leave 1.1@1; {drain}; stop 1.1@1"), &[]);
    let spared = &[G::BadVersionSparesLastGoodTask];
    check(&format!("{both}; {drain}; leave 1.1@1; stop 1.1@1"), spared);
}

#[test]
fn a_successor_may_be_discarded_while_the_loss_of_the_old_task_is_unreported() {
    let lost = "start-first; serve 1.1@1; update 2; cut 1; exit 1.1@1; serve 1.2@2; update 3";
    check(&format!("{lost}; unreported 1; leave 1.2@2; stop 1.2@2"), &[]);
    check(&format!("{lost}; down 1; leave 1.2@2; stop 1.2@2"), &[G::PlannedWorkKeepsCapacity]);
}

#[test]
fn a_group_loses_no_second_member() {
    let group = "volume; replicas 3; serve 1.1@1; serve 2.1@2; serve 3.1@3; update 2";
    check(&format!("{group}; leave 1.1@1; stop 1.1@1"), &[]);
    check(&format!("{group}; down 3; exit 3.1@3; leave 1.1@1; stop 1.1@1"), &[G::GroupKeepsQuorum]);
    // The managers learn of a node's death only after the node timeout.
    let died = format!("{group}; cut 3; exit 3.1@3");
    check(&format!("{died}; leave 1.1@1; stop 1.1@1"), &[]);
    check(&format!("{died}; down 3; leave 1.1@1; stop 1.1@1"), &[G::GroupKeepsQuorum]);
    let died = "volume; replicas 2; serve 1.1@1; serve 2.1@2; update 2; cut 2; exit 2.1@2";
    let grown = format!("{died}; replicas 3; serve 3.2@3");
    check(&format!("{grown}; leave 1.1@1; stop 1.1@1"), &[]);
    check(&format!("{grown}; down 2; leave 1.1@1; stop 1.1@1"), &[G::GroupKeepsQuorum]);
    // They learn of a crash from the report of the member's node.
    let crashed = format!("{group}; exit 3.1@3; unreported 3");
    check(&format!("{crashed}; leave 1.1@1; reported; stop 1.1@1"), &[]);
    check(&format!("{crashed}; reported; leave 1.1@1; stop 1.1@1"), &[G::GroupKeepsQuorum]);
}

#[test]
fn an_update_is_complete_only_if_a_good_version_has_replaced_the_old_one() {
    let (first, lie) = ("start-first; serve 1.1@1", &[G::ReportedOutcomeIsTrue]);
    check(&format!("{first}; update 2; serve 1.2@2; leave 1.1@1; completed"), &[]);
    check(&format!("{first}; update 2; serve 1.2@2; completed"), lie);
    check(&format!("{first}; update 8; serve 1.8@2; leave 1.1@1; completed"), lie);
    check(&format!("{first}; update 9; down 1; exit 1.1@1; update 1; completed"), lie);
}

#[test]
fn a_slot_that_an_earlier_bad_update_has_taken_need_not_serve_after_a_failure() {
    let both = "volume; replicas 2; serve 1.1@1; serve 2.1@2";
    let next = "update 7; exit 2.1@2; start 2.7@2; heal 1; start 1.9@1; wait 17; wait 6";
    check(&format!("{both}; update 9; stop 1.1@1; exit 1.1@1; start 1.9@1; down 1; {next}"), &[]);
    check(&format!("{both}; down 1; exit 1.1@1; {next}"), &[G::FailoverRestoresCapacity]);
}

#[test]
fn a_lost_node_excuses_a_shortage_for_one_failover_time() {
    let (lost, both) =
        ("serve 1.1@1; cut 1; exit 1.1@1", [G::EmptySlotIsFilled, G::FailoverRestoresCapacity]);
    check(&format!("{lost}; wait 17; wait 5"), &[]);
    check(&format!("{lost}; wait 17; wait 6"), &both);
    check(&format!("{lost}; wait 17; start 1.1@2; wait 6"), &both[1..]);
    check(&format!("{lost}; wait 9; leader 0; leader 1; wait 9; wait 6"), &[]);
    let replaced = format!("{lost}; wait 18; serve 1.1@2; leader 0; leader 1");
    check(&format!("{replaced}; update 2; stop 1.1@2; exit 1.1@2; wait 6"), &both[..1]);
}

#[test]
fn an_update_may_try_its_version_in_all_members_that_were_not_serving() {
    let group = "volume; replicas 3; serve 1.1@1; serve 2.1@2; serve 3.1@1";
    let (lost, tried) = ("exit 1.1@1; exit 3.1@1", "start 1.9@1; start 3.9@1; wait 17; wait 6");
    check(&format!("{group}; {lost}; update 9; {tried}"), &[]);
    check(&format!("{group}; update 9; {lost}; {tried}"), &[G::FailoverRestoresCapacity]);
}

#[test]
fn a_settled_service_runs_its_replicas_of_one_good_version() {
    check("serve 1.1@1; settled", &[]);
    check("start 1.1@1; settled", &[G::ReplicasConverge]);
    check("serve 1.1@1; serve 2.1@2; settled", &[G::ReplicasConverge]);
    check("serve 1.1@1; update 2; settled", &[G::UpdateEnds]);
    check("serve 1.1@1; update 9; pause; settled", &[]);
    check("serve 1.1@1; update 9; settled", &[G::UpdateEnds, G::BadVersionIsRolledBack]);
}

#[test]
fn causes_are_compared_with_their_counts() {
    use Disturbance::{Drain, Reboot};
    assert!(includes(&[Reboot, Drain, Reboot], &[Reboot, Reboot]));
    assert!(!includes(&[Drain, Reboot], &[Reboot, Reboot]));
}

/// The book has a row for each guarantee, which says `no` exactly if a counterexample is listed.
#[test]
fn the_book_says_which_guarantees_hold() {
    let page = include_str!("../../../docs/reference/guarantees.md");
    let rows = page.lines().filter_map(|line| {
        let name = line.strip_prefix("| `")?.split('`').next()?;
        Some((name.to_owned(), line.ends_with("| yes |")))
    });
    let listed = expected::all();
    let holds = |it: G| (it.to_string(), !listed.iter().any(|row| row.guarantee == it));
    assert_eq!(Vec::from_iter(rows), G::ALL.map(holds));
}

#[test]
fn a_reachable_task_is_not_stopped_for_one_that_was_never_reachable() {
    let (update, end) = ("start-first; serve 1.1@1; update 2", "leave 1.1@1; stop 1.1@1");
    check(&format!("{update}; unreachable 2; serve 1.2@2; {end}"), &[G::ReachableTaskStays]);
    check(&format!("{update}; serve 1.2@2; unreachable 2; {end}"), &[]);
    check(&format!("{update}; unreachable 1; unreachable 2; serve 1.2@2; {end}"), &[]);
}
