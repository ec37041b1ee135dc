//! Records the stack of each service, task, network, secret and volume: when it is created, and
//! once at the upgrade.
//!
//! No update changes a record. That is why a check of who may touch an object can't be outdated by
//! a later write.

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

    /// The recorded stack, without a copy of its name.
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
    /// Gives an object that is about to be written the record that it has in the store, or else its
    /// first one.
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

    /// Records the stacks of the objects from before feature level 9. They keep their versions, and
    /// no watcher hears of it, so no task restarts and no client's update becomes stale.
    pub(crate) fn record_all_stacks(&mut self) {
        // The order of the kinds puts services before the tasks and volumes that follow them.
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

    /// The stack of a volume that has no record yet. A volume that was restored, adopted or found
    /// on a disk has no label. It then follows the volumes of its name. Without any, it joins a
    /// stack that it is named after, if a service of that stack mounts it, or if it gets a backup
    /// of a volume of that stack.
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
