//! Whether a request may be executed at all: by the role of its node, and by the feature level.

use crate::{Failure, level_refusal};
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::codec::{self, CodecError};
use shoal_model::control::ControlRequest;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{NodeId, NodeRole};
use shoal_store::{State, role_now};

/// Checks that a manager forwarded the request, and that its caller has the `needed` role. `own` is
/// the leader, which trusts itself.
pub fn check_senders(
    state: &State,
    own: NodeId,
    forwarder: NodeId,
    (caller, needed): (NodeId, NodeRole),
) -> Result<(), Failure> {
    for (id, needed) in [(forwarder, NodeRole::Manager), (caller, needed)] {
        let role = state.node(id).map(|node| role_now(node));
        if id != own && role != Some(needed) && role != Some(NodeRole::Manager) {
            let what = if needed == NodeRole::Manager { "manager" } else { "node" };
            let message = format!("node `{id}` is not a {what} of this cluster");
            return Err(Failure::new(ErrorCode::PermissionDenied, message));
        }
    }
    Ok(())
}

/// Rejects requests and settings that some node does not support. That node may be the leader,
/// which then could not decode the request.
pub fn check_level(state: &State, request: &ControlRequest) -> Result<(), RpcError> {
    let agreed = state.feature_level();
    if agreed.max(managers_level(state, request)) < request.feature_level() {
        return Err(level_refusal(state, "this command", request.feature_level()));
    }
    if agreed < FEATURE_LEVEL
        && let Err(CodecError::NeedsLevel { level }) = codec::encode_at(agreed, request)
    {
        return Err(level_refusal(state, "a setting", level));
    }
    Ok(())
}

/// For a restore, returns the lowest feature level among the managers that are up; for other
/// requests, zero. A restore stores nothing new, so only the leader has to understand it. It must
/// not wait for a lost node to be upgraded.
fn managers_level(state: &State, request: &ControlRequest) -> u32 {
    if !matches!(request, ControlRequest::RestoreVolumes(_)) {
        return 0;
    }
    let managers = state.nodes().filter(|node| node.manager.is_some() && !node.is_down());
    managers.map(|node| shoal_model::cluster::level::of_node(node)).min().unwrap_or(0)
}
