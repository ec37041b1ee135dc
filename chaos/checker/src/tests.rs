//! The checks that CI runs. `cargo xtask model-check` has larger bounds.

use crate::expectations::of_search;
use crate::{
    Bounds, Configuration, DifferenceKind, Finding, Job, counterexample, pairs, run, search,
};
use shoal_guarantees::Disturbance::{Drain, LeaderChange};
use shoal_guarantees::{Disturbance, Guarantee};

fn named(name: &str) -> Configuration {
    Configuration::named(name).unwrap()
}

fn finding(guarantee: Guarantee, causes: &[Disturbance]) -> Finding {
    Finding { guarantee, causes: causes.to_vec() }
}

/// Fails if the jobs find a counterexample that is not listed, or miss one that is.
fn check(jobs: Vec<Job>) {
    let report = run(jobs, 1, None);
    assert!(report.states > 0 || report.samples > 0, "nothing was checked");
    if let Some(failure) = report.failure() {
        panic!("{failure}");
    }
}

#[test]
fn a_search_reports_only_the_smallest_causes() {
    let outcome =
        search(named("3/volume/ungrouped"), &Bounds::Only(vec![Drain, LeaderChange]), None);
    assert!(outcome.is_exhausted);
    assert_eq!(outcome.findings, [finding(Guarantee::GroupKeepsQuorum, &[Drain])]);
}

#[test]
fn a_new_counterexample_and_a_listed_one_that_is_gone_both_differ_from_the_list() {
    let (configuration, bounds) = (named("3/volume/ungrouped"), Bounds::Only(vec![Drain]));
    let outcome = search(configuration, &bounds, None);
    let kinds = |listed: &[Finding]| {
        let listed = Vec::from_iter(listed.iter().map(|row| (configuration, row.clone())));
        Vec::from_iter(
            of_search(&listed, (configuration, &bounds), &outcome).into_iter().map(|it| it.kind),
        )
    };
    let [found, fixed] =
        [Guarantee::GroupKeepsQuorum, Guarantee::UpdateEnds].map(|it| finding(it, &[Drain]));
    assert_eq!(kinds(&[found]), []);
    assert_eq!(kinds(&[fixed]), [DifferenceKind::New, DifferenceKind::Gone]);
}

#[test]
fn a_counterexample_has_the_commands_that_repeat_it() {
    let found = finding(Guarantee::GroupKeepsQuorum, &[Drain]);
    let text = counterexample(named("3/volume/ungrouped"), &found).unwrap();
    let commands =
        Vec::from_iter(text.lines().filter_map(|line| Some(line.split_once(" s $ ")?.1)));
    assert_eq!(commands, ["shoal node drain --detach --force worker1"]);
    assert!(text.ends_with("is stopped while another member is unavailable\n"), "{text}");
}

#[test]
fn every_listed_configuration_exists() {
    for name in shoal_guarantees::expected::all().iter().flat_map(|row| &row.configurations) {
        assert!(name == "simulation" || Configuration::named(name).is_some(), "{name}");
    }
}

mod ci {
    use super::{Bounds, Configuration, Disturbance, Job, check, named, pairs};
    use Disturbance::{
        BrokenMesh, CrashingUpdate, DaemonRestart, Drain, GoodUpdate, LatePlan, LateReport,
        LeaderChange, NodeRemoval, Partition, ScaleDown, SlowerHeartbeats, UnreadyUpdate,
    };

    fn only(name: &str, disturbances: &[Disturbance]) -> Job {
        Job::Search(named(name), Bounds::Only(disturbances.to_vec()))
    }

    #[test]
    fn one_operation_or_fault_in_every_configuration() {
        let one = || Bounds::Counts { total: 1, operations: 1, faults: 1, node_outages: 1 };
        check(Configuration::exhaustive().into_iter().map(|it| Job::Search(it, one())).collect());
    }

    #[test]
    fn all_pairs_in_one_fenced_slot() {
        check(vec![Job::Search(named("start-first/1/fenced"), pairs(1))]);
    }

    #[test]
    fn pairs_without_a_node_outage_in_one_slot() {
        check(Vec::from(
            ["start-first/1", "stop-first/1"].map(|it| Job::Search(named(it), pairs(0))),
        ));
    }

    /// Combinations in which bugs were found, beyond the bounds of the other tests.
    #[test]
    fn known_races() {
        check(vec![
            only("start-first/1", &[CrashingUpdate, Partition]),
            only("start-first/1", &[UnreadyUpdate, Drain]),
            only("start-first/2", &[CrashingUpdate, LateReport]),
            only("stop-first/1", &[GoodUpdate, DaemonRestart]),
            only("stop-first/1", &[LeaderChange, DaemonRestart]),
            only("stop-first/1", &[ScaleDown, Partition, Partition]),
            only("stop-first/2", &[UnreadyUpdate, LeaderChange]),
            only("1/fenced", &[GoodUpdate, LeaderChange, Partition]),
            only("1/fenced", &[NodeRemoval, LeaderChange, Partition]),
            only("1/fenced", &[SlowerHeartbeats, LeaderChange, Partition]),
            only("1/fenced", &[LatePlan, Partition]),
            only("global/volume", &[GoodUpdate, Partition]),
            only("3/volume", &[Drain, Drain]),
            only("3/volume/workers=3", &[CrashingUpdate, Drain]),
            only("3/volume/workers=3", &[GoodUpdate, NodeRemoval]),
            only("start-first/1", &[GoodUpdate, BrokenMesh]),
        ]);
    }

    #[test]
    fn random_runs_of_larger_clusters() {
        // Run 27750 has found a bug in the planner, and the last two runs bugs in the observer.
        let runs = [0..300, 27_750..27_751, 90_006_093..90_006_094, 92_011_678..92_011_679];
        check(runs.map(Job::Sample).into());
    }
}
