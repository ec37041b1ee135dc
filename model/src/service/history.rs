//! The earlier specs of a service.

use crate::codec::Added;
use crate::{Author, IdentityId, ServiceMode, ServiceSpec, Timestamp, codec};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of earlier versions that a service keeps.
const VERSIONS_MAX: usize = 10;

/// The maximum encoded size of a service's earlier versions, which are included in every write of
/// the service. The last completed version is kept even if it alone is larger.
const BYTES_MAX: usize = 64 << 10;

/// The version history of a spec. Changing only the replica count or the registry credentials does
/// not create a version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct History {
    /// How many versions came before the current one.
    pub replaced: u64,
    /// When the current version was created. `None` for the first version.
    pub changed_at: Option<Timestamp>,
    /// Who made the current version. The store sets it from the Raft entry.
    pub author: Option<Arc<Author>>,
    /// Oldest first.
    pub earlier: Vec<SpecVersion>,
    /// Set by the store if the last user to change the spec was not an admin. It is preserved
    /// across versions that the cluster creates itself, and versions that only update a secret's
    /// data.
    #[serde(default, with = "Added::<9, 801>")]
    pub deployer: Option<IdentityId>,
    /// The [`SpecVersion::number_in_stack`] of the current version.
    #[serde(default, with = "Added::<10, 450>")]
    pub number_in_stack: Option<u64>,
    /// Whether the current version came from a rollback. It is set only by a later change that
    /// creates no version, such as scaling, because such a change may clear the service's update
    /// status.
    #[serde(default, with = "Added::<11, 50>")]
    pub is_rollback: bool,
}

/// One version of a spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpecVersion {
    /// The version's internal number, starting at 1 for each service. Users see
    /// [`Self::shown_number`] instead.
    pub number: u64,
    pub created_at: Timestamp,
    /// The user who created the version. `None` if the cluster created it, as in an automatic
    /// rollback.
    pub author: Option<Arc<Author>>,
    pub rollout: Rollout,
    /// The spec, without its registry credentials.
    pub spec: Arc<ServiceSpec>,
    /// The version's number in the sequence that a stack and its services share. A deployment uses
    /// its own number, a rollback of the service reuses the number of the version it restores, and
    /// any other change takes the next free one.
    #[serde(default, with = "Added::<10, 451>")]
    pub number_in_stack: Option<u64>,
}

impl SpecVersion {
    /// Returns the version number that users see and pass to commands.
    pub fn shown_number(&self) -> u64 {
        self.number_in_stack.unwrap_or(self.number)
    }
}

/// How far a version was rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Rollout {
    Completed,
    Unfinished,
    Paused,
    /// The version was rolled back automatically.
    Failed,
}

impl History {
    /// The [`SpecVersion::shown_number`] of the current version.
    pub fn shown_number(&self) -> u64 {
        self.number_in_stack.unwrap_or(self.replaced + 1)
    }

    /// The newest earlier version that reached every task.
    pub fn last_completed(&self) -> Option<&SpecVersion> {
        self.earlier.iter().rfind(|version| version.rollout == Rollout::Completed)
    }

    /// Adds the version that is replaced at `now`. The last completed version is always kept,
    /// because `abort` needs it.
    pub fn push(&mut self, version: SpecVersion, now: Timestamp) {
        (self.replaced, self.changed_at, self.author) = (version.number, Some(now), None);
        (self.number_in_stack, self.is_rollback) = (None, false);
        self.earlier.push(version);
        let bytes =
            |all: &[SpecVersion]| codec::encode(all).map_or(usize::MAX, |bytes| bytes.len());
        while self.earlier.len() > VERSIONS_MAX || bytes(&self.earlier) > BYTES_MAX {
            if self.forget_oldest().is_none() {
                break;
            }
        }
    }

    /// Removes and returns the oldest version, skipping the last completed version.
    pub fn forget_oldest(&mut self) -> Option<SpecVersion> {
        let needed = self.last_completed().map(|version| version.number);
        let oldest = self.earlier.iter().position(|it| Some(it.number) != needed)?;
        Some(self.earlier.remove(oldest))
    }
}

/// Returns the spec that restores `version`. It has the replica count of `current`, and the
/// registry login of `current` if the registry is the same. `version` keeps its own count in two
/// cases: if it has local data and `current` is autoscaled, or if the count of `current` would add
/// writers to data that only `version` writes, with at most one replica.
pub fn restored(version: &ServiceSpec, current: &ServiceSpec) -> ServiceSpec {
    let (then, today) = (&version.task, &current.task);
    let adds_writers = matches!(version.mode, ServiceMode::Replicated { replicas: 0 | 1 })
        && matches!(current.mode, ServiceMode::Replicated { replicas: 2.. })
        && (then.written_volumes().any(|name| !today.writes(name))
            || then.written_paths().any(|path| !today.writes_path(path)));
    let keeps_count =
        adds_writers || (current.autoscale.is_some() && version.local_data().is_some());
    let mode = if keeps_count { &version.mode } else { &current.mode }.clone();
    let registry_auth = crate::spec::registry_login::for_image(&then.container.image, [current]);
    ServiceSpec { mode, registry_auth, ..version.clone() }
}
