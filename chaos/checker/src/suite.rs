//! Which searches and random runs make up a check, and their execution on all cores.

use crate::bounds::Bounds;
use crate::configuration::Configuration;
use crate::expectations::{self, Difference};
use crate::sample::{DISTURBANCES_MAX, Sample};
use crate::search::search;
use parking_lot::Mutex;
use shoal_guarantees::{Mode, Order};
use std::ops::Range;
use std::time::Instant;

/// The random runs of the full check, and how many of them make one job.
const SAMPLES: u64 = 100_000;
const SAMPLES_PER_JOB: u64 = 25_000;

/// A part of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Job {
    /// Visits every state within the bounds.
    Search(Configuration, Bounds),
    /// Makes a random run for each seed.
    Sample(Range<u64>),
}

/// What one or more jobs have done.
#[derive(Debug, Default)]
pub struct Report {
    /// The states that the searches have reached, and the steps between them.
    pub states: usize,
    pub steps: usize,
    pub samples: u64,
    /// The jobs that were cut short by the deadline.
    pub unfinished: Vec<Job>,
    pub differences: Vec<Difference>,
}

/// Every combination of two disturbances, apart from two faults.
pub const fn pairs(node_outages: usize) -> Bounds {
    Bounds::Counts { total: 2, operations: 2, faults: 1, node_outages }
}

/// Every combination of one operation with two faults, and of two operations with one.
pub const fn triples(node_outages: usize) -> Bounds {
    Bounds::Counts { total: 3, operations: 2, faults: 2, node_outages }
}

/// The jobs of `cargo xtask model-check`, which take under 30 minutes on two cores.
///
/// Every configuration is searched with all pairs of disturbances. Configurations with at most two
/// slots are also searched with all triples that have no node outage. A triple with an outage
/// produces a million states or more, so only the smallest configurations get those. Random runs
/// cover the rest. Where the update order must make no difference, only start-first gets triples.
pub fn full_check() -> Vec<Job> {
    let all = Configuration::exhaustive();
    let mut jobs = Vec::from_iter(all.iter().map(|it| Job::Search(*it, pairs(1))));
    jobs.extend(Configuration::groups().map(|it| Job::Search(it, pairs(1))));
    let firsts = (0..SAMPLES).step_by(SAMPLES_PER_JOB as usize);
    jobs.extend(firsts.map(|first| Job::Sample(first..first + SAMPLES_PER_JOB)));
    let distinct =
        all.into_iter().filter(|it| !it.ignores_order() || it.order == Order::StartFirst);
    for it in distinct {
        let one_operation =
            |node_outages| Bounds::Counts { total: 3, operations: 1, faults: 2, node_outages };
        let bounds = match it.mode {
            Mode::Job => vec![triples(2)],
            Mode::Replicated(1) if it.has_volume => vec![triples(0), one_operation(2)],
            Mode::Replicated(1) if it.is_fenced => vec![triples(0), one_operation(1)],
            Mode::Global | Mode::Replicated(_) => vec![triples(0)],
        };
        jobs.extend(bounds.into_iter().map(|bounds| Job::Search(it, bounds)));
    }
    // A listed counterexample that is beyond these bounds gets a search of its own.
    for (configuration, row) in expectations::listed() {
        let covers = |job: &Job| {
            matches!(job, Job::Search(it, bounds)
                if it.listed_name() == configuration.listed_name() && bounds.allow(&row.causes))
        };
        if !jobs.iter().any(covers) {
            jobs.insert(0, Job::Search(configuration, Bounds::Only(row.causes)));
        }
    }
    jobs
}

/// Runs the jobs on `threads` threads, and prints a line for each. None goes on after `deadline`.
pub fn run(jobs: Vec<Job>, threads: usize, deadline: Option<Instant>) -> Report {
    let (jobs, total) = (Mutex::new(jobs.into_iter()), Mutex::new(Report::default()));
    let next = || jobs.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(job) = next() {
                    let report = job.run(deadline);
                    total.lock().add(report);
                }
            });
        }
    });
    total.into_inner()
}

impl Job {
    fn run(&self, deadline: Option<Instant>) -> Report {
        let (begun, mut report) = (Instant::now(), Report::default());
        let (is_finished, result) = match self {
            Self::Search(configuration, bounds) => {
                let outcome = search(*configuration, bounds, deadline);
                (report.states, report.steps) = (outcome.states, outcome.steps);
                let listed = expectations::listed();
                report.differences =
                    expectations::of_search(&listed, (*configuration, bounds), &outcome);
                let found = outcome.findings.len();
                (
                    outcome.is_exhausted,
                    format!("{} states, {found} counterexamples", outcome.states),
                )
            }
            Self::Sample(seeds) => {
                for seed in
                    seeds.clone().take_while(|_| deadline.is_none_or(|at| Instant::now() < at))
                {
                    report.differences.extend(expectations::of_sample(&Sample::run(seed)));
                    report.samples += 1;
                }
                (report.samples == seeds.end - seeds.start, format!("{} runs", report.samples))
            }
        };
        let state = if is_finished { "" } else { ", NOT FINISHED" };
        println!("{self}: {result}, {:.1} s{state}", begun.elapsed().as_secs_f64());
        report.differences.iter().for_each(|difference| println!("  {difference}"));
        report.unfinished.extend((!is_finished).then(|| self.clone()));
        report
    }
}

impl std::fmt::Display for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Search(configuration, bounds) => write!(f, "{configuration} ({bounds})"),
            Self::Sample(Range { start, end }) => write!(
                f,
                "random runs {start} to {} (up to 4 workers, {DISTURBANCES_MAX} operations and \
                 {DISTURBANCES_MAX} faults)",
                end - 1
            ),
        }
    }
}

impl Report {
    fn add(&mut self, other: Self) {
        self.states += other.states;
        self.steps += other.steps;
        self.samples += other.samples;
        self.unfinished.extend(other.unfinished);
        self.differences.extend(other.differences);
    }

    /// Explains the differences, with the steps of the new counterexample that has the fewest
    /// causes. `None` if there are none.
    pub fn failure(&self) -> Option<String> {
        let mut all = Vec::from_iter(&self.differences);
        all.sort_by_key(|difference| difference.finding.causes.len());
        let first = all.iter().find_map(|it| Some(format!("{it}\n{}", it.steps()?)));
        (!all.is_empty()).then(|| {
            format!(
                "{}{} results differ from chaos/expected-counterexamples.txt; they are marked above. \
                 Fix what is new, and remove from the list what is gone",
                first.unwrap_or_default(),
                all.len()
            )
        })
    }
}
