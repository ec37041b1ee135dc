//! A year in the life of a small shop, without faults: nothing may grow, expire or restart.
//!
//! A year has too many heartbeats to simulate. So each day runs normally for a short time from
//! midnight, and then the wall clocks of all machines leap to the next midnight. Calendar-based
//! logic and the leader's control loops see a whole year. A timer that merely sleeps sees only the
//! running time, which adds up to about four hours.
//!
//! `shop` defines the stacks, `day` the timing of a day, and `team` the daily user actions.
//! `evening` has the checks at the end of each day, and `growth` measures and checks the sizes.
//! `wrong_clocks` is a short run of the same shop, with clocks that jump.

mod day;
mod evening;
mod growth;
mod shop;
mod team;
mod wrong_clocks;

use crate::simulation::{Failure, data_roots, network};
use crate::world::{CLIENT, World, host};
use crate::{Trace, node};
use day::{LOOK_PERIOD, PATIENCE, STRETCH_MIN, complete_jobs};
use evening::{DAY, NODES};
use growth::Growth;
use parking_lot::Mutex;
use shoal_api::InitOptions;
use shoal_model::cluster::RaftTicks;
use shoal_model::{ClusterSpec, Timestamp};
use shoal_store::consensus::WallClock as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use team::Team;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The simulated time of one step. It is ten times as long as in a run with faults, because most
/// steps here are idle.
const STEP: Duration = Duration::from_millis(50);

/// The results collected so far in the run.
#[derive(Default)]
struct Diary {
    growth: Growth,
    /// The first breach of each rule. The year goes on, so that one run shows them all.
    breaches: BTreeMap<&'static str, String>,
}

/// Runs a cluster for that many days. Returns a table of the sizes that were measured.
///
/// # Errors
/// Something has grown, has expired, was not done, or has restarted without a cause.
pub fn simulate_days(seed: u64, days: u64, trace: Trace) -> Result<String, Failure> {
    let diary = Arc::new(Mutex::new(Diary::default()));
    let mut what = run(seed, trace, |world| live(world, days, Arc::clone(&diary)))?;
    let diary = diary.lock();
    what.extend(diary.breaches.values().cloned());
    what.extend(diary.growth.findings());
    if what.is_empty() { Ok(diary.growth.to_string()) } else { Err(Failure { seed, what }) }
}

/// Runs the shop while wall clocks jump by a day.
///
/// # Errors
/// A release has not completed, or a container has stopped without one.
pub fn simulate_wrong_clocks(seed: u64, trace: Trace) -> Result<(), Failure> {
    let what = run(seed, trace, wrong_clocks::live)?;
    if what.is_empty() { Ok(()) } else { Err(Failure { seed, what }) }
}

/// Runs the cluster until `life` has ended. Returns what went wrong.
fn run<F: Future<Output = turmoil::Result> + 'static>(
    seed: u64,
    trace: Trace,
    life: impl FnOnce(World) -> F,
) -> Result<Vec<String>, Failure> {
    let directory = data_roots(seed)?;
    let world = World::new(seed, trace, directory.path());
    // The overall time limit can be generous, because each wait within a day has its own limit.
    let mut sim = network(seed, STEP, DAY * 365);
    for number in 1..=NODES {
        let world = world.clone();
        sim.host(host(number), move || run_node(world.clone(), number));
    }
    sim.client(CLIENT, life(world.clone()));
    let what = loop {
        let outcome = sim.step();
        let now = sim.elapsed();
        world.trace().set_now(now);
        for (_, machine) in world.machines() {
            machine.engine.enforce_deadlines(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX));
        }
        let violations = world.trace().violations();
        match outcome {
            Err(err) => break vec![err.to_string()],
            Ok(false) if violations.is_empty() => {}
            Ok(_) => break violations,
        }
    };
    Ok(what)
}

async fn run_node(world: World, number: u64) -> turmoil::Result {
    loop {
        node::run_daemon(&world, number, founding).await;
    }
}

/// All lifetimes and retentions are the defaults. Only the heartbeats are slower, to make a day
/// cheaper.
fn founding() -> InitOptions {
    let spec = ClusterSpec {
        heartbeat_period_ms: 2_000,
        lease_ms: 6_000,
        down_limit_ms: 10_000,
        raft_ticks: RaftTicks { election: 40, heartbeat: 4 },
        ..ClusterSpec::default()
    };
    InitOptions { spec, ..InitOptions::default() }
}

async fn live(world: World, days: u64, diary: Arc<Mutex<Diary>>) -> turmoil::Result {
    shoal_spawn::spawn(complete_jobs(world.clone()));
    let mut team = Team::new(world.clone());
    for day in 0..days {
        let morning = Instant::now();
        world.trace().note(format_args!("day {day} begins"));
        if timeout(PATIENCE, team.work(day)).await.is_err() {
            return Err(format!("on day {day}, the team's work did not end").into());
        }
        sleep_until(morning + STRETCH_MIN).await;
        end_day(&world, day, &diary).await;
        leap_to_midnight(&world);
    }
    Ok(())
}

/// Waits until every rule that has not been violated before holds again, and then measures the
/// sizes.
async fn end_day(world: &World, day: u64, diary: &Mutex<Diary>) {
    let deadline = Instant::now() + PATIENCE;
    let breaches = loop {
        let mut breaches = evening::breaches(world, day);
        breaches.retain(|(rule, _)| !diary.lock().breaches.contains_key(rule));
        if breaches.is_empty() || Instant::now() >= deadline {
            break breaches;
        }
        sleep(LOOK_PERIOD).await;
    };
    let mut diary = diary.lock();
    for (rule, seen) in breaches {
        world.trace().note(format_args!("BREACH {rule}: {seen}"));
        diary.breaches.insert(rule, format!("day {day} breaks the rule that {rule}: {seen}"));
    }
    diary.growth.measure(world);
}

fn leap_to_midnight(world: &World) {
    let now: Timestamp = world.machine(1).clock.now();
    let since_midnight = now.seconds().unsigned_abs() % DAY.as_secs();
    for (_, machine) in world.machines() {
        machine.clock.leap(DAY - Duration::from_secs(since_midnight));
    }
}
