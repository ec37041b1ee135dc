//! A database on a small cluster whose owner uses the provider's console: machines are cloned, and
//! disks are reverted to snapshots.
//!
//! The volume must never have two writers, and a clone must never get a session. No write may find
//! older data than the owner has chosen, and the newer data must stay on some disk.
//!
//! The `buttons` module implements the console's actions, and `owner` is the simulated user who
//! triggers them.

mod buttons;
mod owner;

use crate::simulation::{Failure, data_roots, network};
use crate::volumes::watch::{VolumeWatch, check_newer_data};
use crate::world::{CLIENT, World, host};
use crate::{Trace, node};
use buttons::{Console, MACHINES, SPARE};
use shoal_agent::agent::SessionState;
use shoal_store::check_invariants;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(10);
/// Longest simulated time of a run. Each scenario has a limit of its own.
const DURATION: Duration = Duration::from_secs(3_600);

/// Runs every scenario once, in an order and with further faults that follow from the seed.
///
/// # Errors
/// A rule was broken, or a scenario did not finish.
pub fn simulate_console(seed: u64, trace: Trace) -> Result<(), Failure> {
    let directory = data_roots(seed)?;
    let world = World::new(seed, trace, directory.path());
    let mut sim = network(seed, STEP, DURATION);
    for number in MACHINES {
        let world = world.clone();
        sim.host(host(number), move || node::run(world.clone(), number));
    }
    sim.crash(host(SPARE));
    let console = Console::default();
    sim.client(CLIENT, owner::run(world.clone(), console.clone()));
    let mut watch = VolumeWatch::default();
    let mut seen = 0;
    loop {
        let outcome = sim.step();
        console.act(&world, &mut sim);
        let now = sim.elapsed();
        world.trace().set_now(now);
        for (_, machine) in world.machines() {
            machine.engine.enforce_deadlines(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX));
        }
        if let Some(state) = world.newest().filter(|state| state.version().0 > seen) {
            seen = state.version().0;
            watch.look_at_store(&world, &state, now);
            for broken in check_invariants(&state) {
                world.trace().violation(format!("version {seen}: {broken}"));
            }
        }
        watch.look_at_containers(&world);
        watch.write(&world, now);
        check_newer_data(&world);
        check_sessions(&world);
        let what = world.trace().violations();
        match outcome {
            Err(err) => return Err(Failure { seed, what: vec![err.to_string()] }),
            Ok(_) if !what.is_empty() => return Err(Failure { seed, what }),
            Ok(true) => return Ok(()),
            Ok(false) => {}
        }
    }
}

/// Checks that a cloned machine gets no session with the leader unless the owner has chosen it.
fn check_sessions(world: &World) {
    let Some(clone) = world.with_plan(|plan| plan.unchosen_clone) else { return };
    let Some(agent) = world.agent(clone) else { return };
    if matches!(*agent.session_state().borrow(), SessionState::Open { .. }) {
        world.trace().violation(format!("the clone node{clone} has a session"));
    }
}
