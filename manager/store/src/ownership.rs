//! Records which stack owns each service, task, network, secret and volume. The owner is recorded
//! when the object is created, or once during the upgrade for older objects.
//!
//! Updates never change the recorded stack, so a later write can't invalidate an authorization
//! check on the object.

use super::change::Entity;
use super::state::State;
use shoal_model::volume::DataSource;
use shoal_model::{RecordedStack, Volume, is_named_after};
use std::sync::Arc;

impl Entity {
    /// The stack of the object. `None` if it has none, and for all kinds that belong to the whole
    /// cluster.
    pub fn stack(&self) -> Option<&str> {
        match self {
            Self::Service(service) => service.stack(),
            Self::Task(task) => task.stack(),
            Self::Network(network) => network.stack(),
            Self::Secret(secret) => secret.stack(),
            Self::Volume(volume) => volume.stack(),
            Self::Stack(stack) => Some(&stack.name),
            Self::StackPart(part) => Some(&part.stack),
            Self::StackVariables(variables) => Some(&variables.stack),
            _ => None,
        }
    }

    /// Returns the recorded stack name as a shared `Arc`, which avoids copying the string.
    pub(crate) fn shared_stack(&self) -> Option<Arc<str>> {
        match self.record()? {
            RecordedStack::In(name) => Some(Arc::clone(name)),
            RecordedStack::Outside | RecordedStack::Pending => None,
        }
    }

    fn record(&self) -> Option<&RecordedStack> {
        match self {
            Self::Service(service) => Some(&service.stack),
            Self::Task(task) => Some(&task.stack),
            Self::Network(network) => Some(&network.stack),
            Self::Secret(secret) => Some(&secret.stack),
            Self::Volume(volume) => Some(&volume.stack),
            _ => None,
        }
    }

    fn set_record(&mut self, record: RecordedStack) {
        match self {
            Self::Service(service) => Arc::make_mut(service).stack = record,
            Self::Task(task) => Arc::make_mut(task).stack = record,
            Self::Network(network) => Arc::make_mut(network).stack = record,
            Self::Secret(secret) => Arc::make_mut(secret).stack = record,
            Self::Volume(volume) => Arc::make_mut(volume).stack = record,
            _ => {}
        }
    }
}

impl State {
    /// Sets the stack of an object that is about to be written: the stack already recorded in the
    /// store, or else its initial stack.
    pub(crate) fn keep_stack(&self, entity: &mut Entity) {
        if entity.record().is_none() {
            return;
        }
        let record = match self.get(entity.key()) {
            _ if !self.records_stacks() => RecordedStack::Pending,
            Some(before) => self.first_record(&before),
            None => self.first_record(entity),
        };
        entity.set_record(record);
    }

    /// Records the stacks of objects created before feature level 9. The objects keep their
    /// versions and watchers are not notified, so no task restarts and no client's update becomes
    /// stale.
    pub(crate) fn record_all_stacks(&mut self) {
        // The kinds are ordered so that services come before the tasks and volumes that derive
        // their stack from them.
        for mut entity in self.entities() {
            if entity.record() == Some(&RecordedStack::Pending) {
                entity.set_record(self.first_record(&entity));
                self.put(entity);
            }
        }
    }

    pub(crate) fn records_stacks(&self) -> bool {
        self.feature_level() >= shoal_model::cluster::level::V0_2
    }

    fn first_record(&self, entity: &Entity) -> RecordedStack {
        match (entity, entity.record()) {
            (_, Some(record @ (RecordedStack::In(_) | RecordedStack::Outside))) => record.clone(),
            // A task belongs to its service's stack. The labels of its container are free text, so
            // they are ignored.
            (Entity::Task(task), _) => {
                RecordedStack::of(self.service(task.service_id).and_then(|service| service.stack()))
            }
            (Entity::Volume(volume), _) => RecordedStack::of(self.stack_for_volume(volume)),
            _ => RecordedStack::of(entity.stack()),
        }
    }

    /// Determines the stack of a volume that has no recorded stack yet. A volume that was restored,
    /// adopted or found on a disk has no label, and joins the stack of the other volumes with its
    /// name. If there are none, it joins a stack that it is named after, provided that a service of
    /// that stack mounts it, or that it is restored from a backup of one of that stack's volumes.
    pub fn stack_for_volume<'a>(&'a self, volume: &'a Volume) -> Option<&'a str> {
        let of_namesake = || {
            let mut named = self.volumes().filter(|other| other.name == volume.name);
            named.find_map(|other| other.stack())
        };
        let of_user = || {
            let users = self.live_services().filter(|service| {
                volume.is_bound_to(service.id)
                    || service.spec.task.named_volumes().any(|name| name == volume.name)
            });
            let source = volume.status.operation.as_ref().map(|operation| &operation.source);
            let origin = match source {
                Some(DataSource::Backup { choice, .. }) => {
                    choice.volume_id.and_then(|id| self.volume(id)?.stack())
                }
                Some(_) | None => None,
            };
            let stacks = users.filter_map(|service| service.stack()).chain(origin);
            // The longest stack name wins, because `shop_eu_data` is named after both `shop` and
            // `shop_eu`.
            stacks
                .filter(|stack| is_named_after(&volume.name, stack))
                .max_by_key(|stack| stack.len())
        };
        volume.stack().or_else(of_namesake).or_else(of_user)
    }
}
