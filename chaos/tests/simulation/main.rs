//! Runs of the simulation.
//!
//! CI runs a fixed range of small schedules, those in `chaos/schedules`, and one large seed.
//! `cargo xtask simulate` runs the ignored tests, which search, shrink and repeat. A repeated run
//! prints each event with `SHOAL_TRACE=1`, and the logs of all nodes with `SHOAL_LOG=debug`.

#![expect(clippy::unwrap_used, reason = "a test ends at what it did not expect")]

mod entropy;
mod schedules;
mod seeds;

use shoal_chaos::small::{self, Schedule};
use shoal_chaos::{Failure, Trace, simulate, simulate_console};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

/// The large seeds that have found a bug. CI runs the first, and the long suite the others.
const SEEDS: &[u64] = &[
    // A node got its original name back, and a placement constraint then kept a database away from
    // its data.
    1000,
    // A task was stopped without a drain, because its node had just come back.
    1_798_837_975_890,
    // A crash rolls an acknowledged update back.
    1_798_837_975_892,
    // A task was stopped while a node that was leaving still sent it connections.
    1_798_844_955_538,
    // A deposed leader made a node remove a task that the new leader had started on it.
    1_798_946_375_109,
    // A manager that was catching up made all nodes forget the other managers.
    1_799_029_050_577,
    // A volume failed over to a node that a placement constraint excluded once it got its name
    // back, and nobody moved the volume.
    1_799_039_179_314,
    // A new leader allowed connection draining for a replaced task, so its node restarted the task
    // alongside its replacement.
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
        // Skip the console scenario for the fixed seeds to save time, because it has a test of its
        // own.
        if !SEEDS.contains(&seed) && seed != SEED_TWICE {
            simulate_console(seed, trace)?;
        }
        Ok(summary)
    });
    println!("seed {seed}: {summary:?}");
}

#[test]
#[ignore = "needs a length: `cargo xtask simulate large MINUTES`"]
fn new_seeds_find_nothing() {
    seeds::check_all(new_seeds(), cores());
}

#[test]
#[ignore = "needs a length: `cargo xtask simulate MINUTES`"]
fn new_schedules_find_nothing() {
    let findings = schedules::search(new_seeds(), number("SHOAL_CORES").unwrap_or_else(cores));
    findings.shrink_failures();
    findings.check();
}

#[test]
#[ignore = "needs a schedule: `cargo xtask simulate replay SEED|FILE`"]
fn one_schedule() {
    let schedule = schedules::named();
    print!("{schedule}");
    let report = run_schedule(schedule.clone());
    println!("{report}");
    assert_eq!(schedules::evaluate(&schedule, &report), None);
}

#[test]
#[ignore = "needs a schedule: `cargo xtask simulate shrink SEED|FILE GUARANTEE`"]
fn one_schedule_is_shrunk() {
    let (schedule, rule) = (schedules::named(), std::env::var("SHOAL_GUARANTEE").unwrap());
    let report = schedules::run(&schedule);
    let breach = report.breaches.iter().find(|breach| breach.rule == rule);
    schedules::shrink_and_save(schedule, breach.expect("the schedule violates that guarantee"));
}

/// The process that [`schedules::run`] starts.
#[test]
#[ignore = "a part of `cargo xtask simulate`, and of the tests that run schedules"]
fn child_process() {
    let schedule = std::io::read_to_string(std::io::stdin()).unwrap().parse().unwrap();
    println!("{}{}", schedules::REPORT, serde_json::json!(run_schedule(schedule)));
}

mod ci {
    use super::{SEEDS, number, run, schedules, seeds};
    use shoal_chaos::small::draw;
    use shoal_chaos::{simulate_console, simulate_wrong_clocks};

    #[test]
    fn small_schedules_reach_every_feature_and_break_no_guarantee() {
        // Canaries are rare, so the last three seeds are chosen to have one.
        schedules::search((0..80).chain([110, 111, 150]), 2).check();
    }

    #[test]
    fn saved_schedules_have_their_expected_results() {
        schedules::check_saved();
    }

    #[test]
    fn one_schedule_twice_is_the_same_run() {
        let first = schedules::run(&draw(1));
        assert!(first.simulated_ms > 0, "{first}");
        assert_eq!(first, schedules::run(&draw(1)));
    }

    #[test]
    fn nothing_is_lost_and_everything_converges_after_faults() {
        seeds::check_all(SEEDS[..1].iter().copied(), 1);
    }

    #[test]
    fn clones_and_disks_that_go_back_make_no_second_writer_and_lose_no_newer_data() {
        // With this seed, a task started on data that a node had from an earlier period as the
        // primary node.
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
    use super::{SEED_TWICE, SEEDS, number, run, seeds};
    use shoal_chaos::simulate_days;

    #[test]
    fn large_seeds_that_have_found_a_bug_pass() {
        seeds::check_all(SEEDS[1..].iter().copied(), 2);
    }

    #[test]
    fn one_large_seed_twice_is_the_same_run() {
        assert_eq!(seeds::run(SEED_TWICE).unwrap(), seeds::run(SEED_TWICE).unwrap());
    }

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

/// Yields seeds that no run has had, for `SHOAL_MINUTES`. `SHOAL_SEED` sets the first one.
fn new_seeds() -> impl Iterator<Item = u64> + Send {
    let length = Duration::from_mins(number("SHOAL_MINUTES").expect("SHOAL_MINUTES is set"));
    // Take the first seed from the clock, because this process's random numbers are deterministic.
    let now = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let begun = Instant::now();
    (number("SHOAL_SEED").unwrap_or(now)..).take_while(move |_| begun.elapsed() < length)
}

fn cores() -> usize {
    thread::available_parallelism().unwrap().get()
}

/// Runs a schedule. A panic in any task ends the process, as it would end a real daemon.
fn run_schedule(schedule: Schedule) -> small::Report {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(101);
    }));
    run(move |trace| Ok(small::run(&schedule, trace)))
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
