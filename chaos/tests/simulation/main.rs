//! Runs of the simulation.
//!
//! CI repeats [`SEEDS`], and `cargo xtask simulate MINUTES` draws new ones. `cargo xtask simulate
//! seed SEED` repeats one run: with `SHOAL_TRACE=1` it prints each event, and with
//! `SHOAL_LOG=debug` the logs of all nodes.

#![expect(clippy::unwrap_used, reason = "a test ends at what it did not expect")]

mod entropy;
mod seeds;

use shoal_chaos::{Failure, Trace, simulate, simulate_console};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

/// The seeds that CI runs, however long they take. A seed that has found a fault joins them.
const SEEDS: &[u64] = &[
    // A node got its name back, and that barred a database from its data.
    1000,
    // A task was stopped without a drain, because its node had just come back.
    1_798_837_975_890,
    // A crash rolls an acknowledged update back.
    1_798_837_975_892,
    // A task was stopped while a node that was leaving still sent it connections.
    1_798_844_955_538,
    // A deposed leader had a node remove the task that its successor had started there.
    1_798_946_375_109,
    // A manager that was catching up made all nodes forget the other managers.
    1_799_029_050_577,
    // A volume failed over to a node that had got its barred name back, and nobody moved it.
    1_799_039_179_314,
    // A new leader let a replaced task drain, so its node started it again beside its replacement.
    1_799_062_361_018,
];

/// The seed that is run twice.
const SEED_TWICE: u64 = 8;

#[test]
#[ignore = "needs a seed: `cargo xtask simulate seed SEED`"]
fn one_seed() {
    let seed = number("SHOAL_SEED").expect("SHOAL_SEED is set");
    let summary = run(move |trace| {
        let summary = simulate(seed, trace.clone())?;
        // CI has a test of its own for the console, and so spares its fixed seeds that time.
        if !SEEDS.contains(&seed) && seed != SEED_TWICE {
            simulate_console(seed, trace)?;
        }
        Ok(summary)
    });
    println!("seed {seed}: {summary:?}");
}

#[test]
#[ignore = "needs a length: `cargo xtask simulate MINUTES`"]
fn new_seeds_find_nothing() {
    let length = Duration::from_mins(number("SHOAL_MINUTES").expect("SHOAL_MINUTES is set"));
    // This process has no randomness, so the clock gives the first seed.
    let first = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let begun = Instant::now();
    let cores = thread::available_parallelism().unwrap().get();
    seeds::check_all((first..).take_while(|_| begun.elapsed() < length), cores);
}

mod ci {
    use super::{SEED_TWICE, SEEDS, number, run, seeds};
    use shoal_chaos::{simulate_console, simulate_wrong_clocks};

    #[test]
    fn nothing_is_lost_and_everything_converges_after_faults() {
        seeds::check_all(SEEDS.iter().copied(), 2);
    }

    #[test]
    fn one_seed_twice_is_the_same_run() {
        assert_eq!(seeds::run(SEED_TWICE).unwrap(), seeds::run(SEED_TWICE).unwrap());
    }

    #[test]
    fn clones_and_disks_that_go_back_make_no_second_writer_and_lose_no_newer_data() {
        // With this seed, a task started on data that a node had from an earlier time as holder.
        let seed = number("SHOAL_SEED").unwrap_or(1_798_863_216_744);
        run(move |trace| simulate_console(seed, trace));
    }

    #[test]
    fn clocks_that_jump_by_a_day_stop_no_task_and_hold_up_no_release() {
        let seed = number("SHOAL_SEED").unwrap_or(1);
        run(move |trace| simulate_wrong_clocks(seed, trace));
    }
}

mod long {
    use super::{number, run};
    use shoal_chaos::simulate_days;

    #[test]
    fn in_a_year_nothing_grows_expires_or_restarts() {
        let seed = number("SHOAL_SEED").unwrap_or(1);
        let days = number("SHOAL_DAYS").unwrap_or(365);
        println!("{}", run(move |trace| simulate_days(seed, days, trace)));
    }
}

/// The value of a variable of the environment, if it is set.
fn number<T: std::str::FromStr>(variable: &str) -> Option<T> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is not a number: `{text}`")))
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
