//! The nodes' memory measurements. Each manager requests them and keeps them locally, so they are
//! never written to Raft. See docs/reference/capacity.md.

use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use crate::{NodeId, ServiceId, TaskId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Reported amounts are capped at 64 TiB, so that their sums can't overflow.
const BYTES_MAX: i64 = 1 << 46;

/// The maximum number of tasks of one reading.
const TASKS_MAX: usize = 10_000;

/// The maximum number of builds in one reading.
pub const BUILDS_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 512;

/// All memory readings that one manager has collected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Readings {
    /// The last reading of each node that is not down.
    pub nodes: BTreeMap<NodeId, Arc<MemoryReading>>,
    /// The memory that one task of each service needs, in bytes. A service's value is kept even
    /// while none of its tasks runs.
    pub needs: BTreeMap<ServiceId, i64>,
}

/// The memory of one node and of its running tasks, at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryReading {
    pub total_bytes: i64,
    /// The memory still available to programs, including the caches that the kernel would drop.
    pub available_bytes: i64,
    pub tasks: BTreeMap<TaskId, TaskMemory>,
    /// The bytes that the node's latest builds have needed, by the repository of their image.
    #[serde(default, with = "crate::codec::Added::<10, 640>")]
    pub builds: BTreeMap<String, i64>,
}

/// The memory of one running task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskMemory {
    /// The memory that the task uses, without the caches that the kernel can drop.
    pub bytes: i64,
    /// Whether the task's container has only just started, so that its memory use may still be
    /// growing.
    pub is_warming_up: bool,
}

/// Asks a node for a [`MemoryReading`].
#[derive(Debug, Clone, Copy)]
pub struct ReadMemory;

impl NodeQuery for ReadMemory {
    const METHOD: Method = Method::Memory;
    type Request = ();
    type Frame = MemoryReading;
    type Answer = MemoryReading;

    fn deadline(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) {}

    fn check(&self, frame: MemoryReading) -> Result<MemoryReading, RpcError> {
        let total_bytes = frame.total_bytes.clamp(0, BYTES_MAX);
        let tasks =
            frame.tasks.into_iter().take(TASKS_MAX).map(|(id, task)| {
                (id, TaskMemory { bytes: task.bytes.clamp(0, total_bytes), ..task })
            });
        let available_bytes = frame.available_bytes.clamp(0, total_bytes);
        let builds = frame.builds.into_iter().filter(|(name, _)| name.len() <= NAME_BYTES_MAX);
        let builds = builds
            .take(BUILDS_MAX)
            .map(|(name, bytes)| (name, bytes.clamp(0, total_bytes)))
            .collect();
        Ok(MemoryReading { total_bytes, available_bytes, tasks: tasks.collect(), builds })
    }
}
