//! Rate-limits the Raft writes that one node can cause on the leader, with a token bucket for each
//! node and kind of write.

use parking_lot::Mutex;
use serde::Serialize;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{NodeId, codec};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The burst size: the bytes that a node may write at once in one `Lane` after being idle.
const WRITE_BURST_BYTES: u64 = 2 << 20;

/// Bytes per second that a node may keep writing in one `Lane`.
const WRITE_BYTES_PER_S: u64 = 64 << 10;

/// A kind of write. Each has its own budget, so that busy tasks never delay their node's
/// description.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// The node's description, its volumes, and its announcements of a restart or a shutdown.
    Node,
    /// The statuses of the node's tasks.
    Tasks,
    /// The addresses of the node's standalone containers.
    Attachments,
    /// The states of the volumes that concern the node.
    Volumes,
}

impl Lane {
    /// The minimum number of bytes charged for a write. It is higher for a node object, because
    /// changing one causes work for the control loops and for all other nodes.
    const fn bytes_min(self) -> u64 {
        match self {
            Self::Node => 32 << 10,
            Self::Tasks | Self::Attachments | Self::Volumes => 1 << 10,
        }
    }
}

/// The write budgets of all nodes. They outlive sessions, so reconnecting gains nothing. Clones
/// share them.
#[derive(Debug, Clone, Default)]
pub struct Budgets {
    /// When each bucket will be full again.
    full_at: Arc<Mutex<BTreeMap<(NodeId, Lane), Instant>>>,
}

impl Budgets {
    /// Charges the node's budget for writing `value`. A value of any size is admitted as long as
    /// some budget is left, and may overdraw the budget.
    ///
    /// # Errors
    /// [`ErrorCode::Unavailable`]: nothing is left for now.
    pub(crate) fn admit<T: Serialize + ?Sized>(
        &self,
        node_id: NodeId,
        lane: Lane,
        value: &T,
    ) -> Result<(), RpcError> {
        let now = Instant::now();
        let mut all = self.full_at.lock();
        let full_at = all.entry((node_id, lane)).or_insert(now);
        if full_at.saturating_duration_since(now) >= refill_time(WRITE_BURST_BYTES) {
            let message = "this node sends changes faster than the managers accept: try again";
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        let bytes = codec::encode(value).map_or(codec::VALUE_BYTES_MAX, |bytes| bytes.len());
        *full_at = now.max(*full_at) + refill_time(lane.bytes_min().max(bytes as u64));
        Ok(())
    }
}

const fn refill_time(bytes: u64) -> Duration {
    Duration::from_micros(bytes * 1_000_000 / WRITE_BYTES_PER_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::from_bits(1);

    #[tokio::test(start_paused = true)]
    async fn a_budget_is_spent_for_one_node_and_lane_and_comes_back_with_time() {
        let budgets = Budgets::default();
        let value = "x".repeat(4_090);
        let writes =
            |node, lane| (0..).take_while(|_| budgets.admit(node, lane, &value).is_ok()).count();
        let burst = usize::try_from(WRITE_BURST_BYTES / 4_096).unwrap();
        assert!(writes(NODE, Lane::Tasks).abs_diff(burst) <= 1);
        assert!(writes(NodeId::from_bits(2), Lane::Tasks).abs_diff(burst) <= 1);
        assert_eq!(writes(NODE, Lane::Node), 64);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let per_second = usize::try_from(WRITE_BYTES_PER_S / 4_096).unwrap();
        assert!(writes(NODE, Lane::Tasks).abs_diff(per_second) <= 1);
    }
}
