//! The measured memory of nodes and services. It is used only to rank nodes, never to reject one.

use crate::request::TaskRequest;
use shoal_model::{NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;

/// The memory that one placement pass can allocate to tasks, in bytes.
#[derive(Debug, Clone, Default)]
pub struct MemoryBudget {
    /// The spare memory of each node. A node that is not listed counts as having enough memory for
    /// everything.
    spare: BTreeMap<NodeId, i64>,
    needs: BTreeMap<ServiceId, i64>,
    /// The memory charged for each placement, so that it can be refunded if the placement is
    /// undone.
    taken: BTreeMap<TaskId, (NodeId, i64)>,
}

impl MemoryBudget {
    /// Creates a budget from each node's spare memory, which may be negative.
    pub fn new(spare: BTreeMap<NodeId, i64>) -> Self {
        Self { spare, ..Self::default() }
    }

    /// Sets how much memory each further task of the service needs.
    pub fn set_need(&mut self, service_id: ServiceId, bytes: i64) {
        self.needs.insert(service_id, bytes);
    }

    /// Increases the node's spare memory by `bytes`.
    pub fn credit(&mut self, node_id: NodeId, bytes: i64) {
        self.spare.entry(node_id).and_modify(|spare| *spare = spare.saturating_add(bytes));
    }

    /// Whether the tasks placed on the node need more than its spare memory.
    pub fn is_overdrawn(&self, node_id: NodeId) -> bool {
        self.spare.get(&node_id).is_some_and(|spare| *spare < 0)
    }

    /// Returns the node's memory shortfall for one more task of the service, or zero if it has
    /// enough memory.
    pub fn lack(&self, service_id: ServiceId, node_id: NodeId) -> i64 {
        let spare = self.spare.get(&node_id);
        spare.map_or(0, |spare| self.need(service_id).saturating_sub(*spare).max(0))
    }

    pub(crate) fn take(&mut self, request: &TaskRequest, node_id: NodeId) {
        let need = self.need(request.service_id);
        if need > 0 {
            self.credit(node_id, -need);
            self.taken.insert(request.task_id, (node_id, need));
        }
    }

    pub(crate) fn give_back(&mut self, task_id: TaskId) {
        if let Some((node_id, need)) = self.taken.remove(&task_id) {
            self.credit(node_id, need);
        }
    }

    fn need(&self, service_id: ServiceId) -> i64 {
        self.needs.get(&service_id).copied().unwrap_or(0)
    }
}
