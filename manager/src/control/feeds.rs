//! The leader's information about the nodes' networks that is not in the store.

use super::handler::{Call, Handler};
use shoal_model::control::NodeNetworkView;
use shoal_model::control::request::{NetworkCheck, RotateNetworkKeys};
use shoal_model::network::WireGuardDescription;
use shoal_model::rpc::ErrorCode;
use shoal_model::{Node, NodeId, NodeState};
use shoal_rules::Failure;
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long nodes may take to make new keys.
const KEYS_WAIT: Duration = Duration::from_secs(10);
/// How often the leader checks whether the nodes have their new keys.
const KEYS_PERIOD: Duration = Duration::from_millis(50);
/// The request is resent to a node that has not created a key within this time.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(3);

impl Handler for NetworkCheck {
    async fn handle(self, call: Call<'_>) -> Result<Vec<NodeNetworkView>, Failure> {
        let Call { context, state, .. } = call;
        context.netfeeds.nodes(state).ok_or_else(starting)
    }
}

impl Handler for RotateNetworkKeys {
    /// Nodes create their own keys and report them. The request is resent if the daemon was
    /// exiting, or had just started and had no feed yet.
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { node_id } = self;
        let Call { context, state, .. } = call;
        if let Some(node_id) = node_id
            && state.node(node_id).is_none()
        {
            let message = format!("node `{node_id}` not found");
            return Err(Failure::new(ErrorCode::NotFound, message));
        }
        let wanted = nodes_to_ask(state, node_id);
        let mut asked: BTreeMap<NodeId, Instant> = BTreeMap::new();
        let deadline = Instant::now() + KEYS_WAIT;
        loop {
            let view = context.store.view();
            let same = |id: &NodeId| keys_of(&view, *id) == keys_of(state, *id);
            let waiting: BTreeSet<NodeId> = wanted.iter().copied().filter(same).collect();
            let now = Instant::now();
            if waiting.is_empty() {
                return Ok(());
            }
            if now >= deadline {
                return Err(no_new_key(state, &waiting));
            }
            for id in waiting {
                let lately = asked.get(&id).is_some_and(|at| now < *at + ASK_AGAIN_AFTER);
                if !lately {
                    let by_feed = context.netfeeds.rotate_keys(Some(id)).ok_or_else(starting)?;
                    asked.extend(by_feed.into_iter().map(|id| (id, now)));
                }
            }
            tokio::time::sleep(KEYS_PERIOD).await;
        }
    }
}

fn keys_of(state: &State, node_id: NodeId) -> Option<&WireGuardDescription> {
    let node = state.node(node_id)?;
    node.description.as_ref()?.wireguard.as_ref()
}

/// The nodes that are asked for new keys: the one that is named, or all that are ready and have an
/// overlay.
fn nodes_to_ask(state: &State, node_id: Option<NodeId>) -> BTreeSet<NodeId> {
    let able = |node: &&Arc<Node>| {
        let described = node.description.as_ref();
        node.status.state == NodeState::Ready
            && described.is_some_and(|described| described.wireguard.is_some())
    };
    match node_id {
        Some(node_id) => BTreeSet::from([node_id]),
        None => state.nodes().filter(able).map(|node| node.id).collect(),
    }
}

fn no_new_key(state: &State, unreached: &BTreeSet<NodeId>) -> Failure {
    let names: Vec<String> = unreached
        .iter()
        .map(|id| match state.node(*id) {
            Some(node) => format!("`{}`", node.display_name()),
            None => format!("`{id}`"),
        })
        .collect();
    let message = format!(
        "no new key was received from {} after {} s (not connected, or no overlay network); the \
         other nodes have rotated their keys",
        names.join(", "),
        KEYS_WAIT.as_secs()
    );
    Failure::new(ErrorCode::FailedPrecondition, message)
}

fn starting() -> Failure {
    Failure::new(
        ErrorCode::Unavailable,
        "this manager has just become the leader and is not serving networks yet",
    )
}
