//! The command line of the model checker. `cargo xtask model-check` builds and runs it.

use shoal_checker::{
    Bounds, Configuration, Job, counterexample, full_check, pairs, run, search, triples,
};
use shoal_guarantees::Disturbance;
use std::process::ExitCode;
use std::time::{Duration, Instant};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The time after which the full check gives up its remaining searches.
const FULL_CHECK_MAX: Duration = Duration::from_secs(29 * 60);

const USAGE: &str = "\
usage: cargo xtask model-check                            the full check
       cargo xtask model-check pairs [CONFIGURATION…]     all pairs of disturbances, in a few minutes
       cargo xtask model-check CONFIGURATION              all triples of one configuration, however long that takes
       cargo xtask model-check CONFIGURATION DISTURBANCE… print the shortest counterexamples with these disturbances
       cargo xtask model-check sample FIRST COUNT         random runs with other seeds

A configuration is named like `start-first/2`, `stop-first/global/fenced/volume` or `job`.";

fn main() -> ExitCode {
    let args = Vec::from_iter(std::env::args().skip(1));
    let words = Vec::from_iter(args.iter().map(String::as_str));
    let outcome = match words.as_slice() {
        [] => Some(check(full_check(), Some(Instant::now() + FULL_CHECK_MAX))),
        ["sample", first, count] => {
            first.parse::<u64>().ok().zip(count.parse().ok()).and_then(|(first, count)| {
                let seeds = first..first.checked_add(count).filter(|_| count > 0)?;
                Some(check(vec![Job::Sample(seeds)], None))
            })
        }
        ["pairs", names @ ..] => {
            let all: Option<Vec<_>> = match names {
                [] => Some(Configuration::exhaustive()),
                _ => names.iter().map(|name| Configuration::named(name)).collect(),
            };
            all.map(|all| {
                check(all.into_iter().map(|it| Job::Search(it, pairs(1))).collect(), None)
            })
        }
        [name] => {
            Configuration::named(name).map(|it| check(vec![Job::Search(it, triples(2))], None))
        }
        [name, kinds @ ..] => {
            let kinds = kinds.iter().map(|kind| Disturbance::named(kind)).collect();
            Configuration::named(name).zip(kinds).map(|(it, kinds)| show(it, kinds))
        }
    };
    outcome.unwrap_or_else(|| {
        eprintln!("{USAGE}\nThe disturbances are: {}", Bounds::Only(Disturbance::ALL.to_vec()));
        ExitCode::from(2)
    })
}

fn check(jobs: Vec<Job>, deadline: Option<Instant>) -> ExitCode {
    let (begun, cores) =
        (Instant::now(), std::thread::available_parallelism().map_or(1, usize::from));
    let report = run(jobs, cores, deadline);
    println!(
        "\n{} states, {} steps and {} random runs in {} s",
        report.states,
        report.steps,
        report.samples,
        begun.elapsed().as_secs()
    );
    report.unfinished.iter().for_each(|job| println!("not finished in time: {job}"));
    println!("Not exhausted: whatever exceeds the bounds above, and clusters of over two workers.");
    report.failure().map_or(ExitCode::SUCCESS, |failure| {
        eprintln!("\n{failure}");
        ExitCode::FAILURE
    })
}

fn show(configuration: Configuration, disturbances: Vec<Disturbance>) -> ExitCode {
    let outcome = search(configuration, &Bounds::Only(disturbances), None);
    for finding in &outcome.findings {
        let steps = counterexample(configuration, finding).unwrap_or_default();
        println!("{} | {}\n{steps}", finding.guarantee, Bounds::Only(finding.causes.clone()));
    }
    println!("{} states, {} counterexamples", outcome.states, outcome.findings.len());
    ExitCode::SUCCESS
}
