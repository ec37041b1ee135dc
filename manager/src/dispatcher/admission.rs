//! Detects whether a node is already running on a machine other than the one that connects with its
//! key.

use super::term::Term;
use crate::write_budget::Lane;
use shoal_model::NodeId;
use shoal_model::cluster::clones::{Admission, AdmitMachine};
use shoal_model::cluster::level;
use shoal_model::store::command::{Object, StoreAction};
use shoal_rules::Failure;
use shoal_rules::cluster::clones::{self, Applicant, Presence};
use shoal_store::State;
use shoal_transport::PeerIdentity;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long one call waits for a decision. An agent waits twice as long for its welcome.
const OUTCOME_WAIT_MAX: Duration = Duration::from_secs(1);
const OUTCOME_POLL_PERIOD: Duration = Duration::from_millis(20);

/// Decides whether to admit a machine. The node's own machine is admitted immediately.
pub(super) async fn decide(
    term: &Term,
    node_id: NodeId,
    applicant: Applicant,
) -> Result<Admission, Failure> {
    let look =
        |roll_call| evaluate(term, &term.context.store.view(), node_id, applicant, roll_call);
    if let granted @ Admission::Granted { .. } = look(None)? {
        return Ok(granted);
    }
    // Rejecting a machine stops its tasks, so the decision must not be based on a stale view.
    term.context.fresh_view().await?;
    let roll_call = Some(term.call_roll(node_id));
    let end = Instant::now() + OUTCOME_WAIT_MAX;
    loop {
        let answer = look(roll_call)?;
        if answer != Admission::Pending || Instant::now() >= end {
            return Ok(answer);
        }
        sleep(OUTCOME_POLL_PERIOD).await;
    }
}

/// Tells a machine without a session whether it may act as its node. A machine that was rejected
/// before has a [mark](AdmitMachine::mark), and is listed in the node's object so that an operator
/// can choose it.
pub(super) async fn answer(
    term: &Term,
    caller: &PeerIdentity,
    addr: IpAddr,
    request: AdmitMachine,
) -> Result<Admission, Failure> {
    let (context, node_id) = (&term.context, caller.node_id);
    let state = context.fresh_view().await?;
    let node = state.node(node_id).filter(|it| it.public_key_digest == caller.public_key_digest);
    let node = node.ok_or_else(|| Failure::not_found("node", node_id))?;
    let applicant = Applicant { boot: request.boot, mark: request.mark, addr };
    if request.mark.is_none() {
        return decide(term, node_id, applicant).await;
    }
    let answer = evaluate(term, &state, node_id, applicant, None)?;
    if state.feature_level() >= level::V0_3
        && let Some(next) = clones::noted(node, request, addr, answer)
    {
        // The store rejects this write if the node has changed in the meantime, for example because
        // another machine was chosen for it.
        let action = StoreAction::Update(Object::Node(Box::new(next)));
        context.budgets.admit(node_id, Lane::Node, &action)?;
        context.propose(vec![action]).await?;
    }
    Ok(answer)
}

fn evaluate(
    term: &Term,
    state: &State,
    node_id: NodeId,
    applicant: Applicant,
    roll_call: Option<u64>,
) -> Result<Admission, Failure> {
    let node = state.node(node_id).ok_or_else(|| Failure::not_found("node", node_id))?;
    let live = term.live.lock();
    let session = live.sessions.get(&node_id);
    let presence = Presence {
        session: session.and_then(|session| Some((session.boot?, session.ip))),
        silence: live.liveness.unexcused_silence(node_id, Instant::now()),
        has_answered: session.zip(roll_call).is_some_and(|(it, number)| it.answered >= number),
    };
    drop(live);
    Ok(clones::evaluate(state, node, applicant, presence))
}
