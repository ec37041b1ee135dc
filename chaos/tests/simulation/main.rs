//! Runs of the simulation: each seed in a process of its own, so that nothing of one run reaches another.
//!
//! `SHOAL_SEED=7 cargo test -p shoal-chaos --test simulation one_seed -- --nocapture` repeats one run, with
//! `SHOAL_TRACE=1` event by event, with `SHOAL_LOG=debug` and the logs of everything. `SHOAL_SEEDS=1..500` runs many;
//! by default no new seed is begun when [`BUDGET`] is spent. How many runs that makes depends on the machine; nothing
//! within a run does.

#![expect(clippy::unwrap_used, reason = "a test ends at what it did not expect")]

mod entropy;

use parking_lot::Mutex;
use shoal_chaos::{Failure, Trace, simulate, simulate_days, simulate_wrong_clocks};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

/// The seeds covered by default.
const SEEDS: Range<u64> = 1..8;

/// Real time after which no new seed is begun by default.
const BUDGET: Duration = Duration::from_secs(20);

/// Runs at a time.
const PROCESSES: usize = 2;

/// The seed that is run twice.
const SEED_TWICE: u64 = 8;

fn chosen_seed() -> Option<u64> {
    let text = std::env::var("SHOAL_SEED").ok()?;
    Some(text.parse().expect("SHOAL_SEED is a number"))
}

/// The seeds to run, and for how long.
fn seeds() -> (Range<u64>, Duration) {
    let Ok(text) = std::env::var("SHOAL_SEEDS") else {
        return (SEEDS, BUDGET);
    };
    let (first, end) = text.split_once("..").expect("SHOAL_SEEDS is `first..end`");
    (first.parse().unwrap()..end.parse().unwrap(), Duration::MAX)
}

/// Runs seeds one after the other; those that failed.
fn work(seeds: &Mutex<Range<u64>>, begun: Instant, budget: Duration) -> Vec<u64> {
    let mut failed = Vec::new();
    while begun.elapsed() < budget {
        let next = seeds.lock().next();
        let Some(seed) = next else { break };
        match finish(seed, spawn(seed)) {
            Ok(line) => println!("{line}"),
            Err(text) => {
                println!("{text}");
                failed.push(seed);
            }
        }
    }
    failed
}

/// Runs on its own thread, because a thread seeds the order of its hash maps only once.
fn run<T: Send + 'static>(
    simulate: impl FnOnce(Trace) -> Result<T, Failure> + Send + 'static,
) -> T {
    let trace = match std::env::var_os("SHOAL_TRACE") {
        Some(_) => Trace::printed(),
        None => Trace::default(),
    };
    if let Ok(filter) = std::env::var("SHOAL_LOG") {
        tracing_subscriber::fmt()
            .with_max_level(LevelFilter::TRACE)
            .with_writer(std::io::stderr)
            .without_time()
            .finish()
            .with(filter.parse::<Targets>().unwrap())
            .init();
    }
    let simulation = thread::spawn(move || simulate(trace));
    simulation.join().unwrap().unwrap_or_else(|failure| panic!("{failure}"))
}

/// The other tests run this one in a new process for each seed. Without a seed it does nothing.
#[test]
fn one_seed() {
    let Some(seed) = chosen_seed() else { return };
    let summary = run(move |trace| simulate(seed, trace));
    println!("seed {seed}: {summary:?}");
}

#[test]
fn in_a_year_nothing_grows_expires_or_restarts() {
    let seed = chosen_seed().unwrap_or(1);
    let days = std::env::var("SHOAL_DAYS").map_or(365, |text| text.parse().unwrap());
    println!("{}", run(move |trace| simulate_days(seed, days, trace)));
}

#[test]
fn clocks_that_jump_by_a_day_stop_no_task_and_hold_up_no_release() {
    let seed = chosen_seed().unwrap_or(1);
    run(move |trace| simulate_wrong_clocks(seed, trace));
}

fn spawn(seed: u64) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "one_seed", "--nocapture"])
        .env("SHOAL_SEED", seed.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// The output of a seed's run: the line with its summary, or everything.
fn finish(seed: u64, child: Child) -> Result<String, String> {
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    // With only one thread, the test harness begins the same line with the test's name.
    let start = format!("seed {seed}: ");
    let line = text.lines().find_map(|line| line.get(line.find(&start)?..));
    match line {
        Some(line) if output.status.success() => Ok(line.to_owned()),
        _ => Err(text + &String::from_utf8_lossy(&output.stderr)),
    }
}

#[test]
fn nothing_is_lost_and_everything_converges_after_faults() {
    if chosen_seed().is_some() {
        return;
    }
    let (seeds, budget) = seeds();
    let seeds = Mutex::new(seeds);
    let begun = Instant::now();
    let failures: Vec<u64> = thread::scope(|scope| {
        let workers: Vec<_> =
            (0..PROCESSES).map(|_| scope.spawn(|| work(&seeds, begun, budget))).collect();
        let failed = workers.into_iter().map(|worker| worker.join().unwrap());
        failed.flatten().collect()
    });
    assert!(failures.is_empty(), "seeds {failures:?} failed; SHOAL_SEED=<seed> repeats one");
}

#[test]
fn one_seed_twice_is_the_same_run() {
    if chosen_seed().is_some() {
        return;
    }
    let first = spawn(SEED_TWICE);
    let second = spawn(SEED_TWICE);
    let first = finish(SEED_TWICE, first).unwrap();
    let second = finish(SEED_TWICE, second).unwrap();
    assert_eq!(first, second);
}
