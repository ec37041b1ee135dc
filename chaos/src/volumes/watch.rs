//! Lets the databases write, and checks that no volume has two writers or loses a write.

use crate::world::World;
use shoal_model::{Task, Volume, VolumeId};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time between two writes of a database.
const WRITE_PERIOD: Duration = Duration::from_millis(20);

/// An operation that is cancelled may still stop its tasks for this long, because the leader had
/// decided that before.
const CANCELLATION_LAG: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct VolumeWatch {
    /// The node and the volume of each running container of a database.
    writers: Vec<(u64, String)>,
    next_write: Duration,
    /// The volumes that have an operation.
    busy: BTreeSet<VolumeId>,
    /// The summary of each volume that was last written to the trace.
    outlines: BTreeMap<VolumeId, String>,
    /// When each volume's last operation ended.
    ended_at: BTreeMap<VolumeId, Duration>,
}

impl VolumeWatch {
    /// Checks that two containers never run on one database's volume at the same time, on any
    /// nodes.
    pub(crate) fn look_at_containers(&mut self, world: &World) {
        self.writers.clear();
        for (number, machine) in world.machines() {
            for name in machine.engine.written_volumes() {
                if !world.with_catalog(|catalog| catalog.is_database(&name)) {
                    continue;
                }
                if let Some((other, _)) = self.writers.iter().find(|(_, known)| *known == name) {
                    let rule =
                        format!("volume `{name}` has writers on node{other} and node{number}");
                    world.trace().violation(rule);
                }
                self.writers.push((number, name));
            }
        }
    }

    pub(crate) fn look_at_store(&mut self, world: &World, state: &State, now: Duration) {
        for volume in state.volumes() {
            let outline = outline(world, volume);
            if self.outlines.insert(volume.id, outline.clone()).as_ref() != Some(&outline) {
                world.trace().note(format_args!("volume `{}`: {outline}", volume.name));
            }
        }
        let mut busy = BTreeSet::new();
        for volume in state.volumes().filter(|volume| volume.status.operation.is_some()) {
            world.with_catalog(|catalog| catalog.note_switch(volume));
            busy.insert(volume.id);
        }
        self.ended_at.extend(self.busy.difference(&busy).map(|id| (*id, now)));
        self.busy = busy;
    }

    /// Whether an operation on one of the task's volumes is a reason to stop it now.
    pub(crate) fn stops(&self, task: &Task, now: Duration) -> bool {
        task.volumes.iter().any(|used| {
            let ended_at = self.ended_at.get(&used.volume_id);
            self.busy.contains(&used.volume_id)
                || ended_at.is_some_and(|at| now <= *at + CANCELLATION_LAG)
        })
    }

    /// Makes each running database write, if a write is due.
    pub(crate) fn write(&mut self, world: &World, now: Duration) {
        if now < self.next_write {
            return;
        }
        self.next_write = now + WRITE_PERIOD;
        for (number, name) in &self.writers {
            let written = world.machine(*number).engine.with_volumes(|disk| {
                let volume = disk.local.get_mut(name).ok_or("it is gone")?;
                world.with_catalog(|catalog| catalog.write(name, volume))
            });
            match written {
                Ok(reached) => reached.into_iter().for_each(|milestone| world.reach(milestone)),
                Err(why) => world.trace().violation(format!("node{number} writes `{name}`: {why}")),
            }
        }
    }
}

/// Checks that newer data is never overwritten by older data.
pub(crate) fn check_newer_data(world: &World) {
    let Some(newer) = world.with_catalog(|catalog| catalog.newer.clone()) else { return };
    let is_kept = world.machines().any(|(_, machine)| {
        machine.engine.with_volumes(|disk| disk.contents().any(|data| newer.contains(&data.0)))
    });
    if !is_kept {
        world.trace().violation(format!("no disk has the newer writes {newer:?} any more"));
    }
}

/// Returns a summary of a volume's state for the trace.
fn outline(world: &World, volume: &Volume) -> String {
    let number = |id| world.number_of(id).unwrap_or(0);
    let copies: Vec<u64> = volume.whole_copies().map(|(id, _)| number(id)).collect();
    let operation = volume.status.operation.as_ref().map(|one| (one.step, number(one.target)));
    format!(
        "epoch {} on node{}, copies on {copies:?}, armed: {}, operation: {operation:?}",
        volume.epoch,
        number(volume.node_id),
        volume.status.is_failover_armed
    )
}

/// The volumes whose operation has not ended, or whose former data is not yet kept as a retained
/// volume.
pub(crate) fn unwell(state: &State) -> Vec<String> {
    let unsettled = state.volumes().filter(|volume| {
        let status = &volume.status;
        status.operation.is_some()
            || status.former.iter().any(|former| former.retained_as.is_none())
    });
    unsettled.map(|volume| format!("volume `{}` is {:?}", volume.name, volume.status)).collect()
}
