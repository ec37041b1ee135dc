//! Automatic changes that the leader makes to a service: autoscaling its replicas, and updating its
//! image digest.
//!
//! None of the settings is part of a task's spec, so a change of them replaces no task. See
//! docs/reference/automation.md.

use crate::TaskId;
use crate::codec::Added;
use crate::image::digest::Digest;
use crate::image::reference::Reference;
use crate::primitives::error::printable;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use crate::spec::{Mount, MountKind};
use crate::{ServiceMode, ServiceSpec, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub use crate::spec::autoscale::Autoscale;

/// The maximum number of rolled-back digests that a service remembers. The oldest is dropped first.
pub const ROLLED_BACK_MAX: usize = 32;

/// The maximum number of characters of [`Note::text`].
const NOTE_CHARS_MAX: usize = 600;

/// Asks a node for the resource usage of these tasks. The response omits tasks without a recent
/// sample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadTaskLoads(pub Vec<TaskId>);

impl NodeQuery for ReadTaskLoads {
    const METHOD: Method = Method::TaskLoads;
    type Request = Vec<TaskId>;
    type Frame = Vec<(TaskId, TaskLoad)>;
    type Answer = Vec<(TaskId, TaskLoad)>;

    /// The deadline is short, because the node has the loads in memory.
    fn deadline(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn asks_down_node(&self) -> bool {
        true
    }

    fn request(&self) -> Vec<TaskId> {
        self.0.clone()
    }

    /// Drops duplicate entries, and entries for tasks that were not requested.
    fn check(&self, frame: Self::Frame) -> Result<Self::Answer, RpcError> {
        let loads: BTreeMap<_, _> = frame.into_iter().take(self.0.len()).collect();
        Ok(self.0.iter().filter_map(|id| Some((*id, *loads.get(id)?))).collect())
    }
}

/// One task's resource usage in its node's latest sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskLoad {
    /// CPU usage in thousandths of a CPU: 1,000 is one fully busy CPU.
    pub milli_cpus: u64,
    /// Memory usage, excluding the caches that the kernel can reclaim.
    pub memory_bytes: u64,
    /// How long before the response the sampling period began. A 0.1.0 node does not report this.
    #[serde(default, with = "Added::<9, 280>")]
    pub began_ms_ago: u64,
}

/// The record of the leader's latest automatic actions on a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Automation {
    /// The autoscaler's latest note.
    pub scaling: Option<Note>,
    /// The latest note about automatic image updates.
    pub following: Option<Note>,
    /// The images that the service was rolled back from, oldest first. At most [`ROLLED_BACK_MAX`].
    pub rolled_back: Vec<Digest>,
    /// The latest note about how a new task was handled when no node had enough memory for it.
    #[serde(default, with = "Added::<10, 420>")]
    pub room: Option<Note>,
}

impl Automation {
    /// The note that was written since `before`, if any. A single write never adds two notes.
    pub fn note_since(&self, before: &Self) -> Option<&Note> {
        let scaling = self.scaling.as_ref().filter(|_| self.scaling != before.scaling);
        let room = self.room.as_ref().filter(|_| self.room != before.room);
        scaling.or(room).or(self.following.as_ref().filter(|_| self.following != before.following))
    }

    /// The latest note about autoscaling, and the latest about image updates.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        self.scaling.iter().chain(&self.following)
    }

    /// Records a rollback from the image of `old` to the image of `new`, if the two images differ.
    pub fn note_rollback(&mut self, old: &ServiceSpec, new: &ServiceSpec) {
        let restored = new.image_digest();
        let Some(left) = old.image_digest().filter(|digest| Some(digest) != restored.as_ref())
        else {
            return;
        };
        self.rolled_back.retain(|known| *known != left && Some(known) != restored.as_ref());
        self.rolled_back.push(left);
        if self.rolled_back.len() > ROLLED_BACK_MAX {
            self.rolled_back.remove(0);
        }
    }
}

/// A message for the user that describes an automatic change and its reason, or why no change can
/// be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub at: Timestamp,
    /// One line for the user. It may quote a registry.
    pub text: String,
    /// Whether the note reports a problem that blocks the automation.
    pub is_problem: bool,
}

impl Note {
    /// Creates a note. The text is truncated to its length limit and made free of control
    /// characters.
    pub fn new(at: Timestamp, text: &str, is_problem: bool) -> Self {
        Self { at, text: printable(text, NOTE_CHARS_MAX), is_problem }
    }
}

impl ServiceSpec {
    /// Whether the user has scaled the service to zero.
    pub const fn is_scaled_to_zero(&self) -> bool {
        matches!(self.mode, ServiceMode::Replicated { replicas: 0 })
    }

    /// The number of replicas, if the autoscaler chooses it. A service that was scaled to zero
    /// stays stopped.
    pub fn autoscaled_replicas(&self) -> Option<u64> {
        match self.mode {
            ServiceMode::Replicated { replicas } if replicas > 0 => {
                self.autoscale.and(Some(replicas))
            }
            ServiceMode::Replicated { .. } | ServiceMode::Global => None,
        }
    }

    /// Copies the autoscaler's replica count from the spec `before` into a user's new spec, clamped
    /// to the new range.
    pub fn keep_autoscaled_replicas(&mut self, before: Option<&Self>) {
        if let Some((range, asked)) = self.autoscale.zip(self.autoscaled_replicas()) {
            let kept = before.and_then(Self::autoscaled_replicas).unwrap_or(asked);
            self.mode = ServiceMode::Replicated { replicas: range.nearest(kept) };
        }
    }

    /// The first mount whose data belongs to one task or one node. A new replica would start
    /// without that data, and removing a replica would make its part of the data unavailable.
    pub fn local_data(&self) -> Option<&Mount> {
        self.task.container.mounts.iter().find(|mount| match &mount.kind {
            MountKind::Volume { name, .. } => {
                !name.is_empty() && (!mount.is_shared(&[]) || mount.has_one_writer(true))
            }
            MountKind::Bind { .. } => !mount.read_only && !self.task.binds_no_data(mount),
            MountKind::Tmpfs { .. } => false,
        })
    }

    /// The digest that the image is pinned to.
    pub fn image_digest(&self) -> Option<Digest> {
        Reference::parse(&self.task.container.image).ok()?.digest().cloned()
    }
}
