//! One run from one seed: a quiet phase, faults, recovery, and the final checks.

use crate::checks::{Watch, killed_without_a_lease, unwell};
use crate::faults::Faults;
use crate::milestone::Milestone;
use crate::volumes::user::{self as databases, Database};
use crate::world::{CLIENT, NODES, World, host};
use crate::{Trace, client, ingress_nodes, node, operator, rebalancing, stacks};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_model::TaskState;
use std::time::Duration;
use tempfile::TempDir;
use turmoil::Sim;

/// Simulated time without a fault before the first one.
const QUIET: Duration = Duration::from_secs(5);
/// The number of faults that are injected before recovery begins, in addition to the [`CHANGES`].
const FAULTS: usize = 36;
/// Every run makes these changes, each at the time of a random fault.
const CHANGES: [fn(&mut Faults); 6] = [
    Faults::swap_roles,
    Faults::swap_roles,
    Faults::replace_worker,
    Faults::age_certificates,
    Faults::add_ingress_node,
    Faults::damage_log,
];
/// Milliseconds between two faults.
const BETWEEN_FAULTS_MS: std::ops::Range<u64> = 50..2_000;
/// Simulated time after the faults in which the users must reach every [`Milestone`]. The leader
/// may wait for a time that a wrong clock has put minutes into the future.
const FINISHING: Duration = Duration::from_secs(300);
/// The simulated time in which the cluster must then converge. It allows for an update that has
/// just begun, and replaces the tasks of all nodes one at a time.
const HEALING: Duration = Duration::from_secs(120);
/// How long the cluster must stay converged.
const CALM: Duration = Duration::from_secs(5);
/// The final check is retried for this long, because a scheduled job never stops writing, so a log
/// entry may be in flight.
const LAST_LOOK: Duration = Duration::from_millis(200);
/// Messages that may wait in a simulated socket.
const SOCKET_MESSAGES: usize = 1 << 14;
/// Simulated time of one step: messages that arrive during it are delivered with the next one.
const STEP: Duration = Duration::from_millis(5);
/// Longest simulated time of a run.
const DURATION: Duration = Duration::from_secs(600);

/// The summary of a successful run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// A hash of all events in the run.
    pub trace_hash: u64,
    /// The number of events in the trace.
    pub events: u64,
    pub elapsed: Duration,
    /// How many of the [`Milestone`]s were reached while the faults lasted. The others were reached
    /// afterwards.
    pub reached_under_faults: usize,
    /// Simulated time from the end of the faults until all was well.
    pub healed_within: Duration,
}

/// A run that has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {what:#?}")]
pub struct Failure {
    pub seed: u64,
    /// Rules that were broken, or conditions that never recovered.
    pub what: Vec<String>,
}

struct Run<'s> {
    seed: u64,
    sim: Sim<'s>,
    world: World,
    watch: Watch,
    faults: Faults,
}

impl Run<'_> {
    fn fail<T>(&self, what: Vec<String>) -> Result<T, Failure> {
        self.note_pending_tasks();
        let seed = self.seed;
        Err(Failure { seed, what })
    }

    /// Ends the trace with the tasks that find no node, because they often explain a failure.
    fn note_pending_tasks(&self) {
        let Some(state) = self.world.newest() else { return };
        for task in state.tasks().filter(|task| task.status.state == TaskState::Pending) {
            self.world.trace().note(format_args!("`{}` waits: {}", task.name(), task.status.err));
        }
    }

    /// Runs the simulation for `time`, and runs all checks after each step.
    fn advance(&mut self, time: Duration) -> Result<(), Failure> {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.faults.follow_outages(&mut self.sim);
            self.faults.follow_damage(&mut self.sim);
            if let Err(err) = self.sim.step() {
                return self.fail(vec![err.to_string()]);
            }
            let now = self.sim.elapsed();
            self.world.trace().set_now(now);
            let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
            for (number, machine) in self.world.machines() {
                let killed = machine.engine.enforce_deadlines(now_ns);
                killed_without_a_lease(&self.world, number, &killed, now_ns);
            }
            self.watch.look(&self.world, now);
            let violations = self.world.trace().violations();
            if !violations.is_empty() {
                return self.fail(violations);
            }
        }
        Ok(())
    }

    /// Runs the simulation until `unwell` reports no problem, for at most about `limit`. Returns
    /// how long that took.
    fn converge(
        &mut self,
        limit: Duration,
        unwell: fn(&World) -> Vec<String>,
    ) -> Result<Duration, Failure> {
        let healed = self.sim.elapsed();
        loop {
            self.advance(Duration::from_millis(100))?;
            let took = self.sim.elapsed() - healed;
            let unwell = unwell(&self.world);
            if unwell.is_empty() {
                return Ok(took);
            }
            if took > limit {
                return self.fail(unwell);
            }
        }
    }
}

/// The milestones that the run has not reached, and the users who are still at work.
fn unfinished(world: &World) -> Vec<String> {
    let missing = Milestone::ALL.into_iter().filter(|milestone| !world.has_reached(*milestone));
    let missing = missing.map(|milestone| format!("{milestone:?} was not reached"));
    let busy = world.busy_users().into_iter().map(|name| format!("user `{name}` has not finished"));
    missing.chain(busy).collect()
}

/// Runs all users on one host.
async fn run_users(world: World) -> turmoil::Result {
    world.spawn_user("services", client::run(world.clone()));
    world.spawn_user("stacks", stacks::run_user(world.clone()));
    world.spawn_user("rebalancing", rebalancing::run_user(world.clone()));
    world.spawn_user("entrance", ingress_nodes::run_user(world.clone()));
    for database in Database::ALL {
        world.spawn_user(database.name(), databases::run(world.clone(), database));
    }
    operator::run(world).await;
    Ok(())
}

/// A directory for the real files of all nodes.
pub(crate) fn data_roots(seed: u64) -> Result<TempDir, Failure> {
    tempfile::tempdir().map_err(|err| Failure {
        seed,
        what: vec![format!("failed to create the data roots: {err}")],
    })
}

/// A simulated network without hosts, whose time passes in steps of `step` for `duration` at most.
pub(crate) fn network<'s>(seed: u64, step: Duration, duration: Duration) -> Sim<'s> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .enable_random_order()
        .tick_duration(step)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(10))
        .tcp_capacity(SOCKET_MESSAGES)
        .simulation_duration(duration)
        .build()
}

/// Runs one seed. `trace` collects what happens.
///
/// # Errors
/// A rule was broken, a [`Milestone`] was not reached, or the cluster did not become well after the
/// faults.
pub fn simulate(seed: u64, trace: Trace) -> Result<Summary, Failure> {
    let directory = data_roots(seed)?;
    let world = World::new(seed, trace, directory.path());
    let mut sim = network(seed, STEP, DURATION);
    for number in 1..=NODES {
        let world = world.clone();
        sim.host(host(number), move || node::run(world.clone(), number));
    }
    let users = world.clone();
    sim.host(CLIENT, move || run_users(users.clone()));
    let faults = Faults::new(world.clone(), StdRng::seed_from_u64(seed));
    let mut run = Run { seed, sim, world: world.clone(), watch: Watch::default(), faults };
    run.advance(QUIET)?;
    let changes = CHANGES.map(|change| (run.faults.random().random_range(0..FAULTS), change));
    for round in 0..FAULTS {
        run.faults.inject(&mut run.sim);
        for (_, change) in changes.iter().filter(|(at, _)| *at == round) {
            change(&mut run.faults);
        }
        let pause = run.faults.random().random_range(BETWEEN_FAULTS_MS);
        run.advance(Duration::from_millis(pause))?;
    }
    world.trace().note(format_args!("all faults end"));
    world.end_faults();
    run.faults.heal(&mut run.sim);
    let reached = Milestone::ALL.into_iter().filter(|milestone| world.has_reached(*milestone));
    let reached_under_faults = reached.count();
    let healed_within = run.converge(FINISHING, unfinished)? + run.converge(HEALING, unwell)?;
    run.advance(CALM)?;
    run.converge(LAST_LOOK, unwell)?;
    if world.registers().is_empty() {
        return run.fail(vec!["nothing was written".to_owned()]);
    }
    Ok(Summary {
        trace_hash: world.trace().hash(),
        events: world.trace().events(),
        elapsed: run.sim.elapsed(),
        reached_under_faults,
        healed_within,
    })
}
