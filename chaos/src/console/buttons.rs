//! Simulates the actions that a cloud provider's console offers for machines.

use crate::world::{Machine, World, host};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use turmoil::Sim;

/// Three managers, three workers on which databases may run, and a machine for a clone.
pub(super) const MACHINES: [u64; 7] = [1, 2, 3, 5, 6, 7, SPARE];
/// The machine for a clone. It is switched off at first.
pub(super) const SPARE: u64 = 8;
/// The machine that keeps the snapshot. It never runs, and neither does `BLANK`, which has empty
/// disks.
const SNAPSHOT: u64 = 9;
const BLANK: u64 = 10;

const POLL_PERIOD: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy)]
pub(super) enum Button {
    /// Takes a snapshot of the machine. Only one snapshot exists at a time.
    TakeSnapshot,
    /// Switches the machine off, and gives it the disks of the snapshot.
    Reverted,
    PowerOff,
    /// Starts the daemon, or starts it again.
    Start,
    Delete,
    Disconnect,
    Connect,
}

/// The pending console action and its target machine. Only the code that runs between two
/// simulation steps can carry it out. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(super) struct Console(Arc<Mutex<Option<(Button, u64)>>>);

impl Console {
    /// Requests a console action on machine `number`, and waits until it has been carried out.
    pub(super) async fn press(&self, button: Button, number: u64) {
        *self.0.lock() = Some((button, number));
        while self.0.lock().is_some() {
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    pub(super) fn act(&self, world: &World, sim: &mut Sim<'_>) {
        let Some((button, number)) = self.0.lock().take() else { return };
        world.trace().note(format_args!("FAULT {button:?} node{number}"));
        let copy = |from, to| {
            if let Err(err) = copy_disks(world.machine(from), world.machine(to)) {
                world.trace().violation(format!("failed to copy the disks of node{from}: {err}"));
            }
        };
        let others = MACHINES.into_iter().filter(|other| *other != number).map(host);
        match button {
            Button::TakeSnapshot => copy(number, SNAPSHOT),
            Button::Reverted => {
                power_off(world, sim, number);
                copy(SNAPSHOT, number);
            }
            Button::PowerOff => power_off(world, sim, number),
            Button::Start => {
                world.forget_daemon(number);
                sim.bounce(host(number));
            }
            Button::Delete => {
                power_off(world, sim, number);
                copy(BLANK, number);
                world.forget_identity(number);
            }
            Button::Disconnect => others.for_each(|other| sim.partition(host(number), other)),
            Button::Connect => others.for_each(|other| sim.repair(host(number), other)),
        }
    }
}

fn power_off(world: &World, sim: &mut Sim<'_>, number: u64) {
    world.forget_daemon(number);
    sim.crash(host(number));
    let machine = world.machine(number);
    machine.disk.crash(|| 0);
    machine.engine.crash();
    machine.overlay.crash();
}

fn copy_disks(from: &Machine, to: &Machine) -> io::Result<()> {
    to.disk.copy_from(&from.disk, &from.data_root, &to.data_root);
    to.record.copy_from(&from.record);
    for (own, other) in to.network_records.iter().zip(&from.network_records) {
        own.copy_from(other);
    }
    to.engine.copy_from(&from.engine);
    if to.data_root.exists() {
        fs::remove_dir_all(&to.data_root)?;
    }
    if from.data_root.exists() { copy_tree(&from.data_root, &to.data_root) } else { Ok(()) }
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
