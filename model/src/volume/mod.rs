//! Volumes: where data lives.

pub mod credentials;
pub mod earlier;
pub mod feed;
mod mounting;
pub mod place;
pub mod programs;
pub mod restore;
pub mod sharing;
#[cfg(test)]
mod tests;

pub use crate::storage::support::{BtrfsSupport, Programs, VolumePlugin, VolumeSupport};
pub use crate::storage::{catalog, checks, found, history, policy, restore_test, status};
pub use mounting::declaration;
pub use policy::{
    BackupPolicy, CopyPolicy, Protection, Repository, Retention, Snapshots, VolumePolicy,
};
pub use status::{DataSource, Fate, Layout, Operation, Step, VolumeStatus};

use crate::spec::MountKind;
use crate::{Labels, Meta, NodeId, Service, ServiceId, ServiceMode, TaskSpec, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum length of [`Volume::used_by`].
pub const USED_BY_MAX: usize = 64;

/// Identifies a replica's slot in a service. For a global service, the slot number is 0 and the
/// node identifies the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotKey {
    pub service_id: ServiceId,
    /// Slot number from 1.
    pub slot: u64,
}

/// A slot's user-visible name, such as `db.1`. It stays the same when the service is removed and
/// created again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotName {
    pub service: String,
    pub slot: u64,
}

/// A named volume. Several nodes may each have a separate volume with the same name, as with a
/// global service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub id: VolumeId,
    pub meta: Meta,
    /// The volume's name, which is unique on its node.
    pub name: String,
    /// The primary node: the only node whose tasks may write the data.
    pub node_id: NodeId,
    /// The volume's epoch. It starts at 1, and increases with each [`Operation`] that replaces the
    /// data or changes the primary node.
    pub epoch: u64,
    /// `local`, or the name of a plugin.
    pub driver: String,
    /// Set by the user.
    pub labels: Labels,
    pub options: Labels,
    /// See [`Self::is_shared`].
    pub shared: bool,
    /// The slots that are bound to this volume. Their tasks run only on the volume's node.
    pub bound_slots: BTreeSet<SlotKey>,
    /// Whether the node has reported that the volume's directory exists. From then on, a task that
    /// finds the directory missing is rejected, instead of silently getting an empty one.
    pub materialized: bool,
    /// The slots that have used the volume, oldest first, including slots of removed services.
    pub used_by: Vec<SlotName>,
    pub policy: VolumePolicy,
    /// The policy that the volume's services last declared in [`crate::ServiceSpec::volumes`]. A
    /// declaration is applied only when it changes, so that it does not undo settings made with the
    /// user's commands.
    pub declared: VolumePolicy,
    pub status: VolumeStatus,
    /// Set by the store. Read it with [`Self::stack`].
    #[serde(default, with = "crate::codec::Added::<9, 634>")]
    pub stack: crate::RecordedStack,
}

/// The reason why a slot that is not bound to a volume yet must use an existing volume. Stronger
/// reasons are listed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// A slot of the same name has used the volume.
    SameSlot,
    /// A slot of another service is bound to the volume.
    InUse,
    /// A slot of a removed service has used the volume, or the volume was restored from a backup
    /// before any slot used it.
    LeftBehind,
    /// Only the name matches: no slot is known to have used the volume, as with the volumes of a
    /// global service.
    SameName,
}

impl Volume {
    /// A volume in its first epoch, which no slot has used yet.
    pub fn new(id: VolumeId, name: String, node_id: NodeId) -> Self {
        Self {
            id,
            meta: Meta::default(),
            name,
            node_id,
            epoch: 1,
            driver: "local".to_owned(),
            labels: Labels::new(),
            options: Labels::new(),
            shared: false,
            bound_slots: BTreeSet::new(),
            materialized: false,
            used_by: Vec::new(),
            policy: VolumePolicy::default(),
            declared: VolumePolicy::default(),
            status: VolumeStatus::default(),
            stack: crate::RecordedStack::Pending,
        }
    }

    /// The stack that the volume belongs to.
    pub fn stack(&self) -> Option<&str> {
        self.stack.name(&self.labels)
    }

    /// Returns the volume that a task's mount creates on a node with these plugins.
    pub fn for_task(
        id: VolumeId,
        name: &str,
        node_id: NodeId,
        spec: &TaskSpec,
        plugins: &[VolumePlugin],
    ) -> Self {
        let mut volume = Self::new(id, name.to_owned(), node_id);
        if let Some(mount) = spec.mount_of(name)
            && let MountKind::Volume { options, labels, .. } = &mount.kind
        {
            volume.driver = mount.plugin().map_or(volume.driver, str::to_owned);
            (volume.options, volume.labels) = (options.clone(), labels.clone());
            volume.shared = mount.is_shared(plugins);
        }
        volume
    }

    /// Returns the volume's current users among `services`: first the bound slots, such as `db.1`,
    /// and then the services that use the volume without a bound slot.
    pub fn users<'a>(&self, services: impl IntoIterator<Item = &'a Service>) -> Vec<String> {
        // A name with placeholders is matched by the text before the first of them.
        let is_named = |name: &str| match name.split_once("{{") {
            Some((start, _)) => self.name.starts_with(start),
            None => name == self.name,
        };
        let mut slots = Vec::new();
        let mut unbound = Vec::new();
        for service in services {
            let spec = &service.spec;
            // A slot stays bound after its service has dropped the mount, so only services that
            // still mount the volume count.
            if service.pending_delete || !spec.task.named_volumes().any(is_named) {
                continue;
            }
            let own = self.bound_slots.iter().filter(|key| key.service_id == service.id);
            let replicas = own.filter(|key| key.slot > 0);
            slots.extend(replicas.map(|key| format!("{}.{}", spec.name, key.slot)));
            let has_used = self.used_by.iter().any(|slot| slot.service == spec.name);
            if spec.mode == ServiceMode::Global || (self.is_shared() && has_used) {
                unbound.push(spec.name.clone());
            }
        }
        slots.extend(unbound);
        slots
    }

    /// Whether the data is on storage that all nodes can reach. If so, this object represents one
    /// node's access to that storage, and binds no slot.
    pub fn is_shared(&self) -> bool {
        self.shared
    }

    /// Whether the data is in the primary node's data root, so that it can be moved, copied and
    /// backed up.
    pub fn has_local_data(&self) -> bool {
        !self.shared
            && sharing::is_local_driver(&self.driver)
            && !self.options.contains_key("device")
    }

    /// Whether new tasks are blocked from the volume, because of an operation or because its record
    /// is not trusted.
    pub fn is_closed(&self) -> bool {
        let closes = |operation: &Operation| {
            operation.step > Step::Staging || operation.is_holder_off || !self.materialized
        };
        self.status.awaits_data
            || self.status.doubt.is_some()
            || self.status.operation.as_ref().is_some_and(closes)
    }

    /// Whether the volume's tasks are neither started nor stopped, because the volume's data is
    /// conflicting. This state ends when an operation started by the operator needs to stop the
    /// tasks.
    pub fn stands_still(&self) -> bool {
        let is_stopping = self
            .status
            .operation
            .as_ref()
            .is_some_and(|operation| operation.step == Step::Stopping);
        self.status.doubt.is_some() && !is_stopping
    }

    /// The standby that has newer data than the primary node, until the operator has chosen between
    /// them.
    pub const fn newer_copy(&self) -> Option<NodeId> {
        match self.status.doubt {
            Some(found::Doubt::Reverted(standby)) => Some(standby),
            _ => None,
        }
    }

    /// Returns the epoch that will begin when the current operation switches to the new data.
    pub fn next_epoch(&self) -> u64 {
        let named = self.status.operation.as_ref().and_then(|operation| operation.next_epoch);
        named.unwrap_or(0).max(self.epoch.saturating_add(1))
    }

    /// The nodes that have a copy or former data, are the target of the operation, or run a restore
    /// test. The primary node may be among them.
    pub fn guests(&self) -> BTreeSet<NodeId> {
        let copies = self.status.copies.iter().map(|copy| copy.node_id);
        let former = self.status.former.iter().map(|former| former.node_id);
        let target = self.status.operation.as_ref().map(|operation| operation.target);
        copies.chain(former).chain(target).chain(self.status.restore_tests.node_id()).collect()
    }

    /// Returns the volume's backups that the cluster knows of. This includes the last backup even
    /// if it predates backup histories.
    pub fn backup_history(&self) -> history::BackupHistory {
        let mut history = self.status.history.clone();
        if let Some(last) = &self.status.backups.last_success {
            history.is_partial |= history.known.is_empty();
            history.add(last.into());
        }
        history
    }

    /// Returns the interval between restore tests of the volume's backups, or `None` if the volume
    /// has no restore tests.
    pub fn restore_test_period(&self) -> Option<Duration> {
        let policy = self.policy.backup.as_ref().filter(|policy| policy.verify.is_some())?;
        Some(policy.verify_every.unwrap_or(restore_test::VERIFY_EVERY_DEFAULT))
    }

    /// Returns the nodes that have a complete standby copy, each with the time of that copy.
    pub fn whole_copies(&self) -> impl Iterator<Item = (NodeId, Timestamp)> {
        self.status.copies.iter().filter_map(|copy| Some((copy.node_id, copy.as_of?)))
    }

    /// Returns the sort key of a node's complete copy for a failover. Greater is better: an
    /// undamaged copy beats a damaged copy, and then the newer copy wins.
    pub fn copy_rank(&self, node_id: NodeId) -> Option<(bool, Timestamp)> {
        let is_sound = !self.status.damaged_copies.contains(&node_id);
        Some((is_sound, self.whole_copy_on(node_id)?.as_of?))
    }

    /// Returns the standby copy on this node, if it is complete.
    pub fn whole_copy_on(&self, node_id: NodeId) -> Option<&status::StandbyCopy> {
        self.status.copies.iter().find(|copy| copy.node_id == node_id && copy.as_of.is_some())
    }

    /// Returns the maximum age of a copy for automatic failover. `None` if automatic failover is
    /// disabled.
    pub fn failover_within(&self) -> Option<Duration> {
        self.policy.copies.as_ref()?.failover_within
    }

    /// Whether an operation has supplied the volume's data, or is about to. If so, the user
    /// deliberately manages the volume, and it is more than a directory created for a task.
    pub fn is_made_on_purpose(&self) -> bool {
        self.epoch > 1 || self.status.awaits_data
    }

    /// Returns the layout in which an operation's target node must store the data.
    pub fn wanted_layout(&self) -> Layout {
        if self.policy.needs_snapshots() { Layout::Btrfs } else { Layout::Directory }
    }

    /// Whether a slot of this service is bound to the volume.
    pub fn is_bound_to(&self, service_id: ServiceId) -> bool {
        let slot = |slot| SlotKey { service_id, slot };
        self.bound_slots.range(slot(u64::MIN)..=slot(u64::MAX)).next().is_some()
    }

    fn claim_of(&self, slot: SlotKey, service: &str) -> Option<Claim> {
        if self.shared || self.options.get("type").is_some_and(|kind| kind == "tmpfs") {
            None
        } else if self.used_by.iter().any(|it| it.slot == slot.slot && it.service == service) {
            Some(Claim::SameSlot)
        } else if self.is_bound_to(slot.service_id) {
            None
        } else if !self.bound_slots.is_empty() {
            Some(Claim::InUse)
        } else if !self.used_by.is_empty() || self.is_made_on_purpose() {
            Some(Claim::LeftBehind)
        } else {
            Some(Claim::SameName)
        }
    }
}

/// Returns the existing volumes that a slot must choose from, with the reason. `None` if the slot
/// may get a new, empty volume.
///
/// `volumes` are all volumes in the cluster that have the same name, and `service` is the name of
/// the slot's service. The slot must not be bound to any of them. See
/// docs/explanations/task-model.md, "Volumes".
pub fn claimed<'a>(
    volumes: impl Iterator<Item = &'a Volume> + Clone,
    slot: SlotKey,
    service: &str,
) -> Option<(Claim, Vec<&'a Volume>)> {
    let best = volumes.clone().filter_map(|volume| volume.claim_of(slot, service)).min()?;
    // A global service has a volume on every node. Requiring a slot to use one of those volumes
    // would keep a service from scaling up. So once the service is bound to one of them, its other
    // slots may get new volumes.
    if best == Claim::SameName && volumes.clone().any(|volume| volume.is_bound_to(slot.service_id))
    {
        return None;
    }
    Some((best, volumes.filter(|volume| volume.claim_of(slot, service) == Some(best)).collect()))
}
