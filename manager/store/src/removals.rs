//! The objects that were removed lately, so that a watch can resume.
//!
//! Every other change can be found later from the version of its object. This list is local to one
//! manager: `apply` never reads it, and snapshots don't include it.

use super::change::{Change, Entity};
use shoal_model::control::WatchKind;
use shoal_model::secret::SecretKind;
use shoal_model::store::command::ObjectKey;
use shoal_model::{ServiceId, Version};
use std::collections::VecDeque;
use std::sync::Arc;

/// How many removals are remembered. Each takes about 100 bytes.
const REMOVALS_MAX: usize = 10_000;

/// The attributes that a watch filters objects by. They remain available after the object is
/// removed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub key: ObjectKey,
    pub kind: WatchKind,
    /// Set for a service and for a task.
    pub service_id: Option<ServiceId>,
    /// The name of the object's stack, which determines who may receive its events.
    pub stack: Option<Arc<str>>,
}

impl Subject {
    /// Returns `None` for the kinds of objects that users don't watch.
    pub fn of(entity: &Entity) -> Option<Self> {
        let (kind, service_id) = match entity {
            Entity::Service(service) => (WatchKind::Service, Some(service.id)),
            // One-off tasks are left out, because watchers count the tasks of a service as its
            // replicas.
            Entity::Task(task) if task.one_off.is_none() => {
                (WatchKind::Task, Some(task.service_id))
            }
            Entity::Node(_) => (WatchKind::Node, None),
            Entity::Network(_) => (WatchKind::Network, None),
            Entity::Volume(_) => (WatchKind::Volume, None),
            Entity::Secret(it) if it.spec.kind == SecretKind::Config => (WatchKind::Config, None),
            Entity::Secret(_) => (WatchKind::Secret, None),
            _ => return None,
        };
        Some(Self { key: entity.key(), kind, service_id, stack: entity.shared_stack() })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// Every removal after this version is in `kept`.
    complete_after: Version,
    /// Oldest first.
    kept: VecDeque<(Version, Subject)>,
}

impl Removals {
    /// Creates the list for a store that begins with a snapshot of this version.
    pub(crate) const fn starting_at(version: Version) -> Self {
        Self { complete_after: version, kept: VecDeque::new() }
    }

    pub(crate) fn note(&mut self, version: Version, change: &Change) {
        let removed = change.before.as_ref().filter(|_| change.after.is_none());
        let Some(subject) = removed.and_then(Subject::of) else { return };
        if self.kept.len() == REMOVALS_MAX
            && let Some((forgotten, _)) = self.kept.pop_front()
        {
            self.complete_after = forgotten;
        }
        self.kept.push_back((version, subject));
    }

    pub(crate) fn after(&self, position: Version) -> Option<Vec<Subject>> {
        let later = self.kept.iter().rev().take_while(|(version, _)| *version > position);
        (position >= self.complete_after)
            .then(|| later.map(|(_, subject)| subject.clone()).collect())
    }
}
