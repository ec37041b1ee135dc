//! Volumes. Each has one primary node, which changes only in the switchover step of an operation,
//! when no task can write.

use crate::indexes::Indexes;
use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::{Indexed, Name};
use crate::transaction::Transaction;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::volume::{DataSource, Step};
use shoal_model::{NodeId, Volume};

impl Indexed for Volume {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::on_node(self.node_id, &self.name))
    }

    fn add_to(&self, indexes: &mut Indexes) {
        for slot in &self.bound_slots {
            indexes.volumes_by_slot.insert((*slot, self.id));
        }
        for guest in self.guests() {
            indexes.volumes_by_guest.insert((guest, self.id));
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        for slot in &self.bound_slots {
            indexes.volumes_by_slot.remove(&(*slot, self.id));
        }
        for guest in self.guests() {
            indexes.volumes_by_guest.remove(&(guest, self.id));
        }
    }

    fn indexed_like(&self, before: &Self) -> bool {
        self.bound_slots == before.bound_slots && self.guests() == before.guests()
    }
}

impl Rules for Volume {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        let is_activating = |volume: &Volume| {
            volume
                .status
                .operation
                .as_ref()
                .filter(|operation| operation.step == Step::Activating)
                .map(|operation| operation.id)
        };
        // A record that was recovered may raise its epoch to match the data on its own primary
        // node.
        let catches_up = before.status.doubt.is_some() && self.epoch > before.epoch;
        let stays = self.node_id == before.node_id
            && (self.epoch == before.epoch || catches_up)
            && is_activating(self).is_none_or(|id| is_activating(before) == Some(id));
        if self.name != before.name {
            Some("its name can't change")
        } else if before.status.is_discarded && self.status.operation.is_some() {
            Some("it is being removed with its preview")
        } else if !stays && !is_switch(before, self) {
            Some("its primary node and its epoch change only when an operation switches over")
        } else {
            None
        }
    }

    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let broken = check_tasks(state, self).and(check_names(state, self, before));
        broken.map_err(|reason| invalid(ObjectKey::Volume(self.id), reason))?;
        for slot in &self.bound_slots {
            let bound = state
                .volumes_bound_to(*slot)
                .any(|other| other.id != self.id && other.name == self.name);
            if bound || state.service(slot.service_id).is_none() {
                return Err(invalid(
                    ObjectKey::Volume(self.id),
                    "one of its slots is bound to another volume of that name, or has no service",
                ));
            }
        }
        Ok(())
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        state.volume_removal_obstacle(self)
    }
}

/// Whether the change is the switchover of an operation that has completed all of its earlier
/// steps.
fn is_switch(before: &Volume, after: &Volume) -> bool {
    let (Some(earlier), Some(later)) = (&before.status.operation, &after.status.operation) else {
        return false;
    };
    let last = if earlier.source == DataSource::Holder { Step::Finishing } else { Step::Stopping };
    let mut former = after.status.former.iter();
    (earlier.id, earlier.step, later.step) == (later.id, last, Step::Activating)
        && after.node_id == earlier.target
        && after.epoch > before.epoch
        && after.epoch == before.next_epoch()
        && after.status.awaits_data
        && former.any(|former| (former.node_id, former.epoch) == (before.node_id, before.epoch))
}

/// A rule of the store that a volume would break.
#[derive(Debug, thiserror::Error)]
enum BrokenRule {
    #[error("a task may still be writing to it")]
    Writer,
    #[error("failover is armed only by its policy, and only when all of its tasks are fenced")]
    NotFenced,
    #[error("another volume has data under its name on that node")]
    NameTaken,
}

fn check_tasks(state: &State, volume: &Volume) -> Result<(), BrokenRule> {
    let status = &volume.status;
    let is_past_stop =
        status.operation.as_ref().is_some_and(|operation| operation.step > Step::Stopping);
    if (is_past_stop || status.awaits_data) && state.volume_user(volume).is_some() {
        return Err(BrokenRule::Writer);
    }
    let is_fenced = volume.failover_within().is_some()
        && state.volume_tasks(volume.id).all(|task| task.on_partition == OnPartition::Stop);
    if status.is_failover_armed && !is_fenced {
        return Err(BrokenRule::NotFenced);
    }
    Ok(())
}

/// Checks that the volume's name is free on the node of a new volume, and on the new target node of
/// an operation.
fn check_names(state: &State, volume: &Volume, before: Option<&Volume>) -> Result<(), BrokenRule> {
    let target =
        |volume: &Volume| volume.status.operation.as_ref().map(|operation| operation.target);
    let new_target = target(volume).filter(|id| before.and_then(target) != Some(*id));
    let new_holder = before.is_none().then_some(volume.node_id);
    let is_taken = |node: NodeId| {
        let owner = state.volume_by_name(node, &volume.name);
        owner.or_else(|| state.name_rival(node, &volume.name)).is_some_and(|it| it.id != volume.id)
    };
    if new_holder.into_iter().chain(new_target).any(is_taken) {
        return Err(BrokenRule::NameTaken);
    }
    Ok(())
}

impl Transaction<'_> {
    pub(crate) fn set_volumes_materialized(&mut self, node_id: NodeId, names: &[String]) {
        for name in names {
            // A volume that is waiting for its data is not marked as materialized, because the
            // directory with its name does not contain that data yet.
            if let Some(volume) = self.state.volume_by_name(node_id, name)
                && !volume.status.awaits_data
            {
                let id = volume.id;
                self.change(id, |volume: &mut Volume| volume.materialized = true);
            }
        }
    }
}
