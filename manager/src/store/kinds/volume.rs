//! Volumes: each lives on one node, and slots are bound to it.

use crate::store::indexes::Indexes;
use crate::store::rules::{Rules, invalid};
use crate::store::state::State;
use crate::store::table::{Indexed, Name};
use crate::store::transaction::Transaction;
use shoal_model::command::{ObjectKey, Rejection};
use shoal_model::{NodeId, Volume};

impl Indexed for Volume {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::on_node(self.node_id, &self.name))
    }

    fn add_to(&self, indexes: &mut Indexes) {
        for slot in &self.bound_slots {
            indexes.volumes_by_slot.insert((*slot, self.id));
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        for slot in &self.bound_slots {
            indexes.volumes_by_slot.remove(&(*slot, self.id));
        }
    }

    fn indexed_like(&self, before: &Self) -> bool {
        self.bound_slots == before.bound_slots
    }
}

impl Rules for Volume {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.node_id != before.node_id || self.name != before.name)
            .then_some("its name and its node can't change")
    }

    fn check(&self, state: &State, _before: Option<&Self>) -> Result<(), Rejection> {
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
        let user = state.volume_user(self);
        user.map(|_| "a task uses the volume")
    }
}

impl Transaction<'_> {
    pub(in crate::store) fn set_volumes_materialized(&mut self, node_id: NodeId, names: &[String]) {
        for name in names {
            if let Some(volume) = self.state.volume_by_name(node_id, name) {
                let id = volume.id;
                self.change(id, |volume: &mut Volume| volume.materialized = true);
            }
        }
    }
}
