//! The agent's interface to the node's overlay.

use crate::saved_network::SavedNetwork;
use async_trait::async_trait;
use shoal_model::messages::netstate::NetState;
use shoal_model::route::proxy::ProxyReport;
use shoal_model::route::traffic_poll::{TrafficPoll, TrafficPollAnswer};
use shoal_model::{NodeId, TaskId, Version};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A failure of an overlay operation. A retry may succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SinkError {
    /// The error with all its causes, for the log.
    pub reason: String,
}

/// Applies the managers' network state to the node.
#[async_trait]
pub trait NetworkSink: Send + Sync + 'static {
    /// Applies `state`, and returns the version that is then in force.
    async fn apply(&self, state: Arc<NetState>) -> Result<Version, SinkError>;

    /// Passes the routing part of a state from the leader to the node's proxy, and returns once the
    /// proxy uses it. A state loaded from disk has no routing part.
    async fn route(&self, _state: Arc<NetState>) -> Result<(), SinkError> {
        Ok(())
    }

    /// Returns the tasks that are out of rotation but still have open requests from the proxy.
    /// `None` if there may be such tasks, but the proxy does not identify them.
    async fn draining(&self) -> Option<BTreeSet<TaskId>> {
        Some(BTreeSet::new())
    }

    /// The state of the node's proxy; `None` if it runs none.
    async fn proxy_report(&self) -> Option<ProxyReport> {
        None
    }

    /// Returns the response of the node's proxy to the leader's traffic poll, or `None` if the node
    /// runs no proxy.
    async fn traffic_poll(&self, _traffic_poll: TrafficPoll) -> Option<TrafficPollAnswer> {
        None
    }

    /// Waits until the set of peers that do not respond to this node's probes differs from `known`,
    /// and returns the new set.
    async fn suspects(&self, _known: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        std::future::pending().await
    }

    /// Notes that every node with a live lease has applied this version.
    async fn confirmed(&self, version: Version);

    /// Sets whether the node has a lease with the managers.
    async fn lease(&self, live: bool);

    /// Generates a new key, which is distributed to peers before it is used.
    async fn rotate_key(&self) -> Result<(), SinkError>;
}

/// The agent's dependencies for keeping the node's network up to date.
pub struct AgentNetwork {
    pub sink: Arc<dyn NetworkSink>,
    pub saved: SavedNetwork,
}
