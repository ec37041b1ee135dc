//! `cargo xtask rollouts`: combines operations on a service with faults on real hosts, and checks
//! the running programs against the invariants of `shoal_guarantees`.
//!
//! * `plan` draws a round from its seed, and `round` carries it out with `operations` and `faults`.
//! * `programs` reads from /proc what runs, and `reports` reads from the managers what is wanted.
//!   `observer` combines the two for the invariants.
//! * `client` keeps sending requests, and `timeline` records everything for a person.
//!
//! The seed fixes the plan, but not the timing of the cluster.

mod client;
mod faults;
mod observer;
mod operations;
mod plan;
mod programs;
mod reports;
mod round;
mod timeline;

use super::{Journal, number_from};
use crate::harness::{TestCluster, flow, with_cluster};
use futures_util::FutureExt;
use plan::Plan;
use shoal_guarantees::{Guarantee, expected};
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use timeline::Timeline;

const ROUNDS_DEFAULT: u64 = 5;

/// The results of the rounds so far.
#[derive(Default)]
struct Tally {
    /// For each guarantee, the number of rounds that violated it in a known way.
    known: BTreeMap<Guarantee, u64>,
    failures: Vec<String>,
}

/// Runs the rounds with consecutive seeds, so that any round can be repeated alone.
async fn run_rounds(test: &mut TestCluster, journal: &Journal, first_seed: u64, rounds: u64) {
    flow::import(test).await;
    let mut tally = Tally::default();
    for (number, seed) in (1..=rounds).zip(first_seed..) {
        let plan = Plan::draw(seed);
        let title = format!("round {number} (`cargo xtask rollouts 1 {seed}` repeats it)");
        journal.note(&format!("{title}: {plan}"));
        let timeline = Timeline::new();
        let run = AssertUnwindSafe(round::run(test, &plan, &timeline)).catch_unwind().await;
        if !run.as_ref().is_ok_and(|outcome| outcome.violations.is_empty()) {
            journal.note(&format!("the timeline of round {number}:\n{timeline}"));
        }
        let outcome = match run {
            Ok(outcome) => outcome,
            // The cluster is in an unknown state, so no other round can follow.
            Err(panic) => {
                let reason = panic.downcast_ref::<String>().map_or("", String::as_str);
                tally.failures.push(format!("{title} could not be finished: {reason}"));
                break;
            }
        };
        let disturbances = &outcome.disturbances;
        for violation in &outcome.violations {
            if expected::explains(violation.guarantee, disturbances) {
                journal.note(&format!("known: {violation}"));
                *tally.known.entry(violation.guarantee).or_default() += 1;
            } else {
                journal.note(&format!("NOT KNOWN: {violation}"));
                tally.failures.push(format!("{title}, with {disturbances:?}: {violation}"));
            }
        }
        let (took, requests) = (timeline.now(), outcome.requests);
        journal.note(&format!("round {number} took {took:.0?}, with {disturbances:?}; {requests}"));
    }
    journal.note(&format!("rounds with known violations: {:?}", tally.known));
    assert!(tally.failures.is_empty(), "{}", tally.failures.join("\n"));
}

mod long {
    use super::*;

    #[test]
    fn root_updates_and_failover_keep_their_guarantees_under_random_faults() {
        let rounds = number_from("SHOAL_ROLLOUT_ROUNDS").unwrap_or(ROUNDS_DEFAULT);
        let seed =
            number_from("SHOAL_ROLLOUT_SEED").unwrap_or_else(|| rand::random::<u32>().into());
        let journal = Journal::new(seed);
        journal.note(&format!("cargo xtask rollouts {rounds} {seed}"));
        with_cluster(3, 2, async |test| {
            let run = run_rounds(test, &journal, seed, rounds);
            if let Err(panic) = AssertUnwindSafe(run).catch_unwind().await {
                journal.fail(test, seed, panic).await;
            }
        });
        std::fs::remove_dir_all(&journal.dir).unwrap();
    }
}
