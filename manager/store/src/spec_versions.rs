//! Tracks the version at which each node and service got its current spec.
//!
//! Every status change gives an object a new version. Such changes don't conflict with a user's
//! spec update, so the update is accepted. This information is local to one manager, and `apply`
//! never reads it. When it is missing, for example after a snapshot, only the newest version is
//! accepted.

use super::change::{Change, Entity};
use shoal_model::Version;
use shoal_model::store::command::ObjectKey;
use std::collections::BTreeMap;

/// Contains entries only for objects whose last change did not modify their spec.
#[derive(Debug, Default)]
pub(crate) struct SpecVersions(BTreeMap<ObjectKey, Version>);

impl SpecVersions {
    pub(crate) fn note(&mut self, change: &Change) {
        let unchanged_since = match (&change.before, &change.after) {
            (Some(Entity::Node(old)), Some(Entity::Node(new))) => {
                (old.spec == new.spec).then_some(old.meta.version)
            }
            (Some(Entity::Service(old)), Some(Entity::Service(new))) => {
                let same = old.spec == new.spec && old.previous_spec == new.previous_spec;
                // A user's spec does not overwrite the autoscaler's replica count, so a change to
                // that count is not a conflict.
                let scaling = &new.automation.scaling;
                let is_autoscaled = scaling.is_some() && *scaling != old.automation.scaling;
                (same || is_autoscaled).then_some(old.meta.version)
            }
            _ => None,
        };
        if let Some(version) = unchanged_since {
            self.0.entry(change.key).or_insert(version);
        } else {
            self.0.remove(&change.key);
        }
    }

    pub(crate) fn same_spec(&self, key: ObjectKey, read: Version, stored: Version) -> bool {
        read == stored || self.0.get(&key).is_some_and(|since| (*since..stored).contains(&read))
    }
}
