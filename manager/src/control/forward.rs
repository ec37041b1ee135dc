//! Executes a request locally if this manager is the leader, and otherwise forwards it to the
//! leader.

use super::answer::Answer;
use crate::context::Context;
use crate::quorum;
use futures_util::future::BoxFuture;
use shoal_model::access::Actor;
use shoal_model::control::{ControlRequest, ControlResponse, ForwardedRequest};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::printable;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{Author, NodeId, NodeRole};
use shoal_rules::access::Gate;
use shoal_rules::cluster::quorum::outage;
use shoal_rules::requests::admission::{check_level, check_senders};
use shoal_rules::{Effect, Failure, rpc_error};
use shoal_store::State;
use shoal_store::consensus::Leadership;
use shoal_transport::{Connector, Expect, RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a request waits for a leader before it fails.
pub const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

/// The timeout for the first frame of the leader's response to a short request.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(20);

/// The pause between two attempts while no new leader is known.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The error message for a retried request that can't tell whether its first attempt took effect.
const OVERTAKEN: &str = "the leader's response was lost, and the object has changed since; inspect \
     it, and repeat the change if it is missing";

/// The control API of this manager. Clones share it.
#[derive(Clone)]
pub struct ControlApi {
    pub(super) context: Context,
    connector: Arc<dyn Connector>,
    /// The node that this manager runs on.
    node_id: NodeId,
}

impl std::fmt::Debug for ControlApi {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControlApi").finish_non_exhaustive()
    }
}

impl ControlApi {
    /// Reaches the leader through `connector` when this manager does not lead.
    pub fn new(context: Context, connector: Arc<dyn Connector>, node_id: NodeId) -> Self {
        Self { context, connector, node_id }
    }

    /// Handles a request from the node `caller`. During a leader change, it waits for the new
    /// leader.
    ///
    /// # Errors
    /// The error contains the whole chain of causes, worded for the user.
    pub async fn answer(
        &self,
        caller: NodeId,
        request: ControlRequest,
    ) -> Result<Answer, RpcError> {
        self.send(caller, None, request).await
    }

    /// Answers a request that `actor` has made to this node's API. The Raft entries of a change
    /// name that user and this node.
    ///
    /// # Errors
    /// As [`Self::answer`].
    pub fn answer_user(
        &self,
        actor: Actor,
        request: ControlRequest,
    ) -> BoxFuture<'_, Result<Answer, RpcError>> {
        Box::pin(self.send(self.node_id, Some(actor), request))
    }

    async fn send(
        &self,
        caller: NodeId,
        actor: Option<Actor>,
        request: ControlRequest,
    ) -> Result<Answer, RpcError> {
        let (user, credential) =
            actor.map_or((None, None), |actor| (Some(actor.name), actor.credential));
        let mut request = ForwardedRequest { caller, user, repeated: false, request, credential };
        let state = self.context.store.view();
        if is_guard(&request.request) && state.feature_level() < request.request.feature_level() {
            let answer = self.execute_on(&state, self.node_id, request).await;
            return answer.map_err(|failure| failure.error);
        }
        check_level(&state, &request.request)?;
        drop(state);
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        let mut leadership = self.context.consensus.leadership();
        loop {
            let current = leadership.borrow_and_update().clone();
            let attempt = match &current {
                Leadership::Leader { .. } => self.execute(self.node_id, request.clone()).await,
                Leadership::Follower { leader: Some(peer) } => {
                    self.forward(peer, &request, &mut leadership).await
                }
                Leadership::Follower { leader: None } => Err(no_leader()),
                Leadership::Stopped { reason } => {
                    let message = format!("the manager of this node has stopped: {reason}");
                    return Err(RpcError::new(ErrorCode::Unavailable, message));
                }
            };
            let failure = match attempt {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            match failure.effect {
                Effect::None if request.repeated && failure.error.code == ErrorCode::Conflict => {
                    // The newer change that this attempt conflicts with may have been made on top
                    // of the earlier attempt, so the outcome is unknown.
                    return Err(unknown(OVERTAKEN).error);
                }
                Effect::None => return Err(self.diagnosed(failure.error, request.repeated).await),
                Effect::NoneYet => {}
                Effect::Unknown => request.repeated = true,
            }
            if Instant::now() >= deadline {
                return Err(self.diagnosed(final_error(failure.error), request.repeated).await);
            }
            if *leadership.borrow() == current {
                wait_for_change(&mut leadership, deadline).await;
            }
        }
    }

    /// Replaces the symptom of a lost quorum, such as a timeout, by its cause. `was_sent`: a leader
    /// may have got the request.
    async fn diagnosed(&self, error: RpcError, was_sent: bool) -> RpcError {
        if !matches!(error.code, ErrorCode::Unavailable | ErrorCode::OutcomeUnknown) {
            return error;
        }
        let members = self.context.consensus.members();
        let state = self.context.store.view();
        let members = quorum::probe(&*self.connector, members, self.node_id).await;
        let Some(mut message) = outage(&members, |id| state.node_name(id)) else {
            return error;
        };
        if was_sent {
            message.push_str(
                ". If this request was a change, it may still take effect when the managers are \
                 back",
            );
        }
        RpcError::new(error.code, message)
    }

    /// Answers a request that the manager `forwarder` has passed on. A non-leader replies that it
    /// does not lead, and the sender keeps looking.
    ///
    /// # Errors
    /// As [`Self::answer`].
    pub async fn answer_forwarded(
        &self,
        forwarder: NodeId,
        forwarded: ForwardedRequest,
    ) -> Result<Answer, RpcError> {
        let answer = self.execute(forwarder, forwarded).await;
        answer.map_err(|failure| forwarded_error(&failure))
    }

    async fn execute(
        &self,
        forwarder: NodeId,
        forwarded: ForwardedRequest,
    ) -> Result<Answer, Failure> {
        let state = self.context.fresh_view().await?;
        self.execute_on(&state, forwarder, forwarded).await
    }

    /// Checks permissions against the same state that the request is executed on. The request may
    /// have waited for a leader, and its `forwarder` may not know of a demotion yet.
    async fn execute_on(
        &self,
        state: &State,
        forwarder: NodeId,
        forwarded: ForwardedRequest,
    ) -> Result<Answer, Failure> {
        let ForwardedRequest { caller, user, repeated, request, credential } = forwarded;
        let needed = if is_of_any_node(&request) { NodeRole::Worker } else { NodeRole::Manager };
        check_senders(state, self.node_id, forwarder, (caller, needed))?;
        let access =
            state.access_of(credential, self.context.clock.now()).map_err(RpcError::from)?;
        // Record `forwarder` as the author's node, because the transport has authenticated it.
        // `caller` is only that node's claim.
        let author = user.map(|user| Author {
            user: printable(&user, Author::USER_CHARS_MAX),
            node_id: forwarder,
            node_name: if credential.is_some() {
                String::new()
            } else {
                state.node_name(forwarder)
            },
            deployer: credential
                .filter(|_| !access.is_admin())
                .and_then(|id| Some(state.credential(id)?.identity_id)),
        });
        let mut context = Context { author: author.map(Arc::new), ..self.context.clone() };
        if !access.is_admin() {
            match Gate::open(state, &access, &request) {
                Ok(gate) => context.gate = Some(Arc::new(gate)),
                Err(refusal) if repeated && Gate::finds_it_done(&request, &refusal) => {
                    return Ok(Answer::Local(vec![ControlResponse::Done].into_iter()));
                }
                Err(refusal) => return Err(refusal),
            }
        }
        let outcome = context.execute(state, caller, &access, credential, request, repeated).await;
        let frames = match (&context.gate, outcome) {
            (None, outcome) => outcome?,
            (Some(gate), Ok(frames)) => gate.answer(state, frames)?,
            (Some(gate), Err(failure)) => return Err(gate.failure(&context.store.view(), failure)),
        };
        Ok(Answer::Local(frames.into_iter()))
    }

    /// Opens calls to other managers.
    pub(crate) fn connector(&self) -> &dyn Connector {
        &*self.connector
    }

    async fn forward(
        &self,
        leader: &ManagerPeer,
        request: &ForwardedRequest,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> Result<Answer, Failure> {
        let expect = Expect::exactly(leader);
        let opened = self.connector.open(leader.addr, expect, Method::ControlForward);
        // A connection attempt to a dead leader hangs, and the next leader is elected long before
        // it times out.
        let opened = tokio::select! {
            opened = opened => opened,
            _ = leadership.wait_for(|now| !is_led_by(now, leader)) => return Err(no_leader()),
        };
        let mut stream = opened.map_err(|err| Failure {
            error: rpc_error(ErrorCode::Unavailable, &err),
            effect: Effect::NoneYet,
            sentence: None,
        })?;
        let first = async {
            let travel = stream.send_within(ANSWER_WAIT_MAX, request).await?;
            stream.finish().await?;
            // Allow one transfer time per manager: the request's content is sent to the leader,
            // which replicates it to each of the others.
            let trips = u32::try_from(self.context.consensus.members().len()).unwrap_or(1);
            let answer = stream.recv::<Result<ControlResponse, RpcError>>();
            Ok::<_, StreamError>(timeout(ANSWER_WAIT_MAX + travel * trips, answer).await)
        };
        let deposed = leadership.wait_for(|now| !is_led_by(now, leader));
        let received = tokio::select! {
            received = first => received.map_err(|err| lost(&err))?,
            _ = deposed => return Err(unknown("the leader changed while the request was under way")),
        };
        match received {
            Ok(Ok(Some(Ok(response)))) => Ok(remote(response, stream)),
            Ok(Ok(Some(Err(error)))) => Err(from_leader(error)),
            Ok(Ok(None)) => Err(lost(&StreamError::Truncated)),
            Ok(Err(err)) => Err(lost(&err)),
            Err(_) => Err(unknown("the leader did not respond in time")),
        }
    }
}

/// Whether the request only asks for refusals and warnings, or about stacks and previews. During an
/// upgrade the leader may not support such a request, but the user's command must still work. So
/// until the cluster reaches the request's feature level, this manager responds from its own copy
/// of the store.
const fn is_guard(request: &ControlRequest) -> bool {
    matches!(
        request,
        ControlRequest::ReviewChange(_)
            | ControlRequest::ReviewService(_)
            | ControlRequest::ReviewNewVolumes(_)
            | ControlRequest::ListHeldVolumes(_)
            | ControlRequest::ListPreviews(_)
            | ControlRequest::ListStacks(_)
            | ControlRequest::GetStackBasis(_)
            | ControlRequest::GetVariables(_)
            | ControlRequest::PlanReplacement(_)
    )
}

/// Requests that any node may make, about itself only ([`Method::Attach`]).
pub(super) const fn is_of_any_node(request: &ControlRequest) -> bool {
    matches!(
        request,
        ControlRequest::AttachContainer(_)
            | ControlRequest::DetachContainer(_)
            | ControlRequest::LeaveForShutdown(_)
    )
}

fn remote(first: ControlResponse, stream: RpcStream) -> Answer {
    Answer::Remote { next: Some(first), stream: Box::new(stream) }
}

fn is_led_by(now: &Leadership, leader: &ManagerPeer) -> bool {
    match now {
        Leadership::Follower { leader: Some(peer) } => peer.node_id == leader.node_id,
        Leadership::Follower { leader: None }
        | Leadership::Leader { .. }
        | Leadership::Stopped { .. } => false,
    }
}

fn forwarded_error(failure: &Failure) -> RpcError {
    match failure.effect {
        Effect::None | Effect::Unknown => failure.error.clone(),
        Effect::NoneYet => RpcError::new(ErrorCode::NotLeader, failure.error.message.clone()),
    }
}

fn from_leader(error: RpcError) -> Failure {
    let effect = match error.code {
        ErrorCode::NotLeader => Effect::NoneYet,
        ErrorCode::OutcomeUnknown => Effect::Unknown,
        ErrorCode::InvalidArgument
        | ErrorCode::NotFound
        | ErrorCode::AlreadyExists
        | ErrorCode::Conflict
        | ErrorCode::FailedPrecondition
        | ErrorCode::PermissionDenied
        | ErrorCode::ResourceExhausted
        | ErrorCode::Unavailable
        | ErrorCode::Internal => Effect::None,
    };
    Failure { error, effect, sentence: None }
}

fn lost(err: &StreamError) -> Failure {
    Failure {
        error: rpc_error(ErrorCode::OutcomeUnknown, err),
        effect: Effect::Unknown,
        sentence: None,
    }
}

fn unknown(reason: &str) -> Failure {
    Failure {
        error: RpcError::new(
            ErrorCode::OutcomeUnknown,
            format!("the outcome of the change is unknown: {reason}"),
        ),
        effect: Effect::Unknown,
        sentence: None,
    }
}

fn no_leader() -> Failure {
    Failure {
        error: RpcError::new(
            ErrorCode::Unavailable,
            "the cluster has no leader: a majority of managers must be up and able to reach each \
             other",
        ),
        effect: Effect::NoneYet,
        sentence: None,
    }
}

/// Turns `NotLeader` into `Unavailable`. The caller reached a manager that found no leader, so the
/// address that it used is not at fault.
fn final_error(error: RpcError) -> RpcError {
    match error.code {
        ErrorCode::NotLeader => RpcError::new(
            ErrorCode::Unavailable,
            format!(
                "no leader was found within {} s: {}",
                LEADER_WAIT_MAX.as_secs(),
                error.message
            ),
        ),
        ErrorCode::InvalidArgument
        | ErrorCode::NotFound
        | ErrorCode::AlreadyExists
        | ErrorCode::Conflict
        | ErrorCode::FailedPrecondition
        | ErrorCode::PermissionDenied
        | ErrorCode::ResourceExhausted
        | ErrorCode::Unavailable
        | ErrorCode::Internal
        | ErrorCode::OutcomeUnknown => error,
    }
}

/// Waits until leadership changes, or a moment has passed.
async fn wait_for_change(leadership: &mut watch::Receiver<Leadership>, deadline: Instant) {
    let end = deadline.min(Instant::now() + RETRY_PAUSE);
    match timeout_at(end, leadership.changed()).await {
        Ok(Ok(())) | Err(_) => {}
        // Consensus has shut down, so leadership won't change again. Sleep for the pause; the
        // caller's deadline ends the retries.
        Ok(Err(_)) => tokio::time::sleep_until(end).await,
    }
}
