//! Answers the heartbeats that a node sends outside its session stream, under the same conditions
//! as those in the stream.

use super::leases::{Unanswered, is_refused};
use super::term::Term;
use shoal_model::NodeId;
use shoal_model::messages::session::{LeaseProlonged, ProlongLease};
use shoal_model::rpc::{ErrorCode, RpcError};

pub(super) async fn answer(
    term: &Term,
    node_id: NodeId,
    ProlongLease { session_id }: ProlongLease,
) -> Result<LeaseProlonged, RpcError> {
    let refusal = |reason: &str| RpcError::new(ErrorCode::Unavailable, reason);
    let boot = term.live.lock().sessions.get(&node_id).and_then(|session| session.boot);
    if term.is_replaced(node_id, boot) || !term.record_contact(node_id, session_id) {
        return Err(refusal("the session has ended"));
    }
    let heartbeat = Unanswered::one();
    let confirmed = heartbeat.confirmed(&*term.context.consensus);
    if term.cancel.run_until_cancelled(confirmed).await.is_none() {
        return Err(refusal("this manager is not the leader any more"));
    }
    let is_going_down = term.is_going_down(node_id);
    let state = term.context.store.view();
    if is_refused(&state, node_id, is_going_down) {
        term.revival.notify_one();
        return Err(refusal("the node is still marked as down"));
    }
    let fence_timeout_ms = state.heartbeats().fence_timeout.as_millis();
    Ok(LeaseProlonged { fence_timeout_ms: u64::try_from(fence_timeout_ms).unwrap_or(u64::MAX) })
}
