//! One node's session: answers the node's heartbeats, receives its reports, and sends it its
//! assignments.

use super::admission;
use super::assignments;
use super::backlog::Backlog;
use super::gate_loop;
use super::leases::{Renewal, SessionLease, Unanswered};
use super::outbox::{Outbox, Pending};
use super::term::Term;
use super::writer::Report;
use crate::role_manager::manager_peers;
use crate::write_budget::Lane;
use futures_util::future::{BoxFuture, OptionFuture};
use shoal_model::cluster::clones::Admission;
use shoal_model::cluster::level;
use shoal_model::cluster::node::{NodeDescription, NodeState, NodeStatus};
use shoal_model::cluster::{CloudMetadata, Heartbeats, Trust};
use shoal_model::messages::session::{AssignmentsMessage, ManagerMessage, NodeMessage};
use shoal_model::primitives::id::BootId;
use shoal_model::rpc::RpcError;
use shoal_model::store::command::StoreAction;
use shoal_model::{NodeId, SessionId, Task};
use shoal_rules::cluster::claims::{Checked, Reporter, yield_to_rivals};
use shoal_rules::cluster::clones::Applicant;
use shoal_store::consensus::ProposeError;
use shoal_store::{State, role_now};
use shoal_transport::{Peer, PeerIdentity, RpcReceiver, RpcSender, RpcStream, StreamError};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// How long to wait for the first frame of a session, the node's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that accepts no message for this long is considered gone.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Shortest time between two sets of changes. The first change after a pause is sent at once; later
/// ones within this period are batched.
const CHANGES_PERIOD: Duration = Duration::from_millis(4);

/// The batch number that stands for a hold request in the backlog of batches that are waiting to be
/// stored. A node numbers its status batches from 1, so they never collide with this number.
const HOLD_BATCH: u64 = u64::MAX;

/// Why a session ended early.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    /// The stream broke.
    #[error("the session stream failed")]
    Stream(#[from] StreamError),
    /// The node broke the protocol.
    #[error("{0}")]
    Protocol(&'static str),
    /// The node sent a message that was rejected entirely.
    #[error(transparent)]
    Refused(#[from] RpcError),
    /// No majority has confirmed that this manager leads.
    #[error("this manager may not be the leader any more")]
    Unconfirmed(#[source] ProposeError),
}

struct Active {
    term: Arc<Term>,
    node_id: NodeId,
    id: SessionId,
    addr: SocketAddr,
    boot: Option<BootId>,
    outbox: Arc<Outbox>,
    sender: RpcSender,
    /// Number of the last assignments message.
    sequence: u64,
    changes_sent_at: Option<Instant>,
    backlog: Backlog,
    /// The roots that the node trusts, according to its last description.
    trust: Option<Trust>,
    /// The heartbeat period and the timeouts that were last sent to the node.
    sent_heartbeats: Option<Heartbeats>,
    /// Whether the node was last told to block access to the cloud's metadata service.
    sent_closed_metadata: bool,
    lease: SessionLease,
    /// The wait that the node has asked for with [`NodeMessage::AwaitDrained`].
    draining: Option<BoxFuture<'static, bool>>,
    unanswered: Unanswered,
}

/// Whether the session continues or ends.
enum Flow {
    Continue,
    End,
}

pub(super) async fn run(term: Arc<Term>, peer: Peer, mut stream: RpcStream) {
    let Some(identity) = peer.identity else {
        return;
    };
    let node_id = identity.node_id;
    if let Some(farewell) = refusal(&term, &identity).await {
        debug!(%node_id, ?farewell, "a session of an unknown node was refused");
        return dismiss(node_id, stream, &farewell).await;
    }
    let hello = tokio::time::timeout(HELLO_TIMEOUT, stream.recv::<NodeMessage>()).await;
    let hello = hello.ok().and_then(|hello| check(&term, node_id, hello.ok()??).ok());
    let Some(NodeMessage::Hello { description, volumes }) = hello.map(Checked::into_inner) else {
        debug!(%node_id, "a session did not start with a hello message");
        return;
    };
    let state = term.context.store.view();
    if let Some(reason) = level::refusal(description.feature_level_max, state.feature_level()) {
        record_refusal(&term, node_id, *description, &reason);
        return dismiss(node_id, stream, &ManagerMessage::Closed(reason)).await;
    }
    let boot = description.boot;
    let applicant = boot.map(|boot| Applicant { boot, mark: None, addr: peer.addr.ip() });
    if let Some(farewell) = refusal_of_machine(&term, node_id, applicant).await {
        return dismiss(node_id, stream, &farewell).await;
    }
    let (sender, receiver) = stream.split();
    let (id, outbox) = term.open(node_id, peer.addr.ip(), boot);
    let is_going_down = term.is_going_down(node_id);
    let mut active = Active {
        node_id,
        id,
        addr: peer.addr,
        boot,
        outbox,
        sender,
        sequence: 0,
        changes_sent_at: None,
        backlog: Backlog::new(node_id, peer.addr.ip()),
        trust: description.trust.clone(),
        sent_heartbeats: None,
        sent_closed_metadata: false,
        lease: SessionLease::new(&term.context.store.view(), node_id, is_going_down),
        draining: None,
        unanswered: Unanswered::default(),
        term: Arc::clone(&term),
    };
    // Drop the view of the store now. Otherwise it would keep the current version of every object
    // in memory for as long as the session lasts.
    drop(state);
    active.backlog.describe(description, volumes);
    active.write_backlog();
    let result = active.serve(receiver).await;
    term.close(node_id, id);
    match result {
        Ok(()) => debug!(%node_id, "session ended"),
        Err(err) => {
            debug!(%node_id, err = &err as &dyn std::error::Error, "session failed");
        }
    }
}

/// Returns the response to a caller whose id and key match no node. A newly elected leader may not
/// have applied the node's join yet, and a node that is told it was removed ends all its tasks. So
/// the removal is announced only after a majority has confirmed this leader's view.
async fn refusal(term: &Term, caller: &PeerIdentity) -> Option<ManagerMessage> {
    let context = &term.context;
    let knows = || {
        let state = context.store.view();
        state
            .node(caller.node_id)
            .is_some_and(|node| node.public_key_digest == caller.public_key_digest)
    };
    if knows() {
        return None;
    }
    match context.consensus.read_barrier().await {
        Ok(()) => (!knows()).then_some(ManagerMessage::Removed),
        Err(err) => Some(ManagerMessage::Closed(err.to_string())),
    }
}

/// Returns the response to a machine that has the node's key, but may not act as the node. A daemon
/// that is too old to report its boot id can't be distinguished from another machine.
async fn refusal_of_machine(
    term: &Term,
    node_id: NodeId,
    applicant: Option<Applicant>,
) -> Option<ManagerMessage> {
    match admission::decide(term, node_id, applicant?).await {
        Ok(Admission::Granted { .. }) => None,
        Ok(Admission::Refused) => Some(ManagerMessage::Cloned),
        Ok(Admission::Pending) => Some(ManagerMessage::Closed(
            "the node may still be running on another machine".to_owned(),
        )),
        Err(failure) => Some(ManagerMessage::Closed(failure.error.message)),
    }
}

fn closes_cloud_metadata(state: &State) -> bool {
    state
        .cluster()
        .is_some_and(|cluster| cluster.spec.cloud_metadata == Some(CloudMetadata::Closed))
}

/// Validates a message from a node. Every message passes through here before it is used.
fn check(term: &Term, node_id: NodeId, it: NodeMessage) -> Result<Checked<NodeMessage>, RpcError> {
    let state = &*term.context.store.view();
    let now = term.context.clock.now();
    Reporter { state, node_id, now }.check(it)
}

/// Shows in `info` and `node inspect` why the node has no session. Only the watchdog may declare it
/// down.
fn record_refusal(term: &Term, node_id: NodeId, description: NodeDescription, reason: &str) {
    let state = term.context.store.view();
    let Some(node) = state.node(node_id) else {
        return;
    };
    // The status is written only for a node that is already down or has a hold. Otherwise this
    // write could undo the watchdog's decision.
    let settled = node.status.state == NodeState::Down || node.hold_until.is_some();
    if settled && node.status.message != reason {
        let claim = (description, node.status.addr.as_str());
        let description =
            Some(yield_to_rivals(&state, node, claim, term.context.clock.now()).into());
        let status = NodeStatus { message: reason.to_owned(), ..node.status.clone() };
        let action = StoreAction::SetNodeStatus { node_id, status, description };
        if term.context.budgets.admit(node_id, Lane::Node, &action).is_ok() {
            warn!(%node_id, reason, "a node is too old for this cluster");
            term.writer.report(Report { actions: vec![action], ack: None });
        }
    }
}

async fn dismiss(node_id: NodeId, mut stream: RpcStream, farewell: &ManagerMessage) {
    if let Err(err) = stream.send(farewell).await.and(stream.finish().await) {
        debug!(%node_id, err = &err as &dyn std::error::Error, "the node disconnected before it \
             was notified");
    }
    // A node reads the rejection only after it has sent its whole hello, which may be larger than
    // its flow control window.
    if let Ok((mut rest, _write)) = stream.into_bytes().await {
        let mut sink = tokio::io::sink();
        drop(tokio::time::timeout(HELLO_TIMEOUT, tokio::io::copy(&mut rest, &mut sink)).await);
    }
}

impl Active {
    async fn serve(&mut self, mut receiver: RpcReceiver) -> Result<(), SessionError> {
        self.welcome().await?;
        let cancel = self.term.cancel.clone();
        let outbox = Arc::clone(&self.outbox);
        loop {
            tokio::select! {
                message = receiver.recv::<NodeMessage>() => match message? {
                    Some(message) => {
                        let message = check(&self.term, self.node_id, message)?;
                        if let Flow::End = self.take(message).await? {
                            return Ok(());
                        }
                    }
                    None => return Ok(()),
                },
                () = outbox.filled() => {
                    if let Flow::End = self.flush().await? {
                        return Ok(());
                    }
                }
                Some(is_drained) = OptionFuture::from(self.draining.as_mut()) => {
                    self.draining = None;
                    if is_drained {
                        self.send(&ManagerMessage::Drained).await?;
                    }
                }
                () = self.unanswered.confirmed(&*self.term.context.consensus) => self.renew_lease().await?,
                () = cancel.cancelled() => {
                    let reason = "this manager is not the leader any more";
                    return self.send(&ManagerMessage::Closed(reason.to_owned())).await;
                }
            }
        }
    }

    /// Sends the opening messages: the session's settings and the node's complete assignments.
    async fn welcome(&mut self) -> Result<(), SessionError> {
        let state = self.term.context.store.view();
        self.send_terms(&state).await?;
        let managers = manager_peers(&state);
        self.send(&ManagerMessage::Managers(managers, state.version())).await?;
        // The node may have been connected to a newer leader that this one does not know of yet.
        // Stale assignments would make it remove the tasks that only the newer leader has given it.
        // The session's settings were sent before this check, because the node waits only a second
        // for them.
        if let Err(err) = self.term.context.consensus.read_barrier().await {
            self.send(&ManagerMessage::Closed(err.to_string())).await?;
            return Err(SessionError::Unconfirmed(err));
        }
        let state = self.term.context.store.view();
        self.send_role(&state).await?;
        if state.node(self.node_id).is_some() {
            self.send_complete(&state).await?;
        }
        Ok(())
    }

    /// Tells the node its heartbeat period, its fence timeout, and whether tasks reach the cloud's
    /// metadata service.
    async fn send_terms(&mut self, state: &State) -> Result<(), SessionError> {
        let Heartbeats { period, fence_timeout, .. } =
            *self.sent_heartbeats.insert(state.heartbeats());
        self.sent_closed_metadata = closes_cloud_metadata(state);
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.send(&ManagerMessage::Welcome {
            session_id: self.id,
            heartbeat_period_ms: millis(period),
            fence_timeout_ms: millis(fence_timeout),
            slowdown: state.slowdown(),
            closes_cloud_metadata: self.sent_closed_metadata,
        })
        .await
    }

    /// Sends the messages that are queued in the outbox. Their contents are read from the newest
    /// view of the store, so that the node never receives older state after newer state.
    async fn flush(&mut self) -> Result<Flow, SessionError> {
        if let Some(sent_at) = self.changes_sent_at {
            tokio::time::sleep_until(sent_at + CHANGES_PERIOD).await;
        }
        let Pending { tasks, complete, managers, role, acks, roll_call, closed } =
            self.outbox.take();
        let is_going_down = self.term.is_going_down(self.node_id);
        let state = self.term.context.store.view();
        if let Some(reason) = closed {
            let farewell = match state.node(self.node_id) {
                Some(_) => ManagerMessage::Closed(reason),
                None => ManagerMessage::Removed,
            };
            self.send(&farewell).await?;
            return Ok(Flow::End);
        }
        if let Some(number) = roll_call {
            self.send(&ManagerMessage::RollCall(number)).await?;
        }
        if complete {
            self.send_complete(&state).await?;
        } else if !tasks.is_empty() {
            let holds = |task: &Task| self.term.holds(&state, task);
            let messages =
                assignments::incremental(&state, self.node_id, tasks, self.sequence, &holds);
            self.send_assignments(messages).await?;
        }
        for batch in acks {
            if batch != HOLD_BATCH {
                self.send(&ManagerMessage::StatusesAck { batch }).await?;
            } else if state.node(self.node_id).is_some_and(|node| {
                node.hold_until.is_some() && node.status.state == NodeState::Ready
            }) && self.prepare_lease(&state, is_going_down).await?
            {
                self.send(&ManagerMessage::Held).await?;
            }
        }
        if managers {
            let managers = manager_peers(&state);
            self.send(&ManagerMessage::Managers(managers, state.version())).await?;
        }
        if role {
            self.send_role(&state).await?;
        }
        Ok(Flow::Continue)
    }

    async fn send_role(&mut self, state: &State) -> Result<(), SessionError> {
        if let (Some(trust), Some(cluster)) = (&self.trust, state.cluster())
            && *trust != cluster.trust()
        {
            self.send(&ManagerMessage::Renew).await?;
        }
        match state.node(self.node_id) {
            Some(node) => {
                let role = role_now(node);
                self.send(&ManagerMessage::Role(role)).await
            }
            None => Ok(()),
        }
    }

    async fn send_complete(&mut self, state: &State) -> Result<(), SessionError> {
        let holds = |task: &Task| self.term.holds(state, task);
        let messages = assignments::complete(state, self.node_id, self.sequence, &holds);
        self.send_assignments(messages).await
    }

    async fn send_assignments(
        &mut self,
        messages: Vec<AssignmentsMessage>,
    ) -> Result<(), SessionError> {
        for message in messages {
            let sequence = message.results_in;
            self.send(&ManagerMessage::Assignments(message)).await?;
            self.sequence = sequence;
        }
        self.changes_sent_at = Some(Instant::now());
        Ok(())
    }

    async fn send(&mut self, message: &ManagerMessage) -> Result<(), SessionError> {
        self.sender.send_within(SEND_TIMEOUT, message).await?;
        Ok(())
    }

    async fn take(&mut self, message: Checked<NodeMessage>) -> Result<Flow, SessionError> {
        if !self.term.record_contact(self.node_id, self.id) {
            // This session was replaced. Flush the outbox, which contains the reason for closing
            // it, and end.
            return self.flush().await.map(|_| Flow::End);
        }
        match message.into_inner() {
            NodeMessage::Hello { .. } => {
                return Err(SessionError::Protocol(
                    "received a second hello message in one session",
                ));
            }
            NodeMessage::Heartbeat { .. } if self.term.is_replaced(self.node_id, self.boot) => {
                // The agent learns the decision when it asks for its next session.
                self.outbox.close("another machine was chosen for this node".to_owned());
            }
            NodeMessage::Present(number) => self.term.record_answer(self.node_id, self.id, number),
            NodeMessage::Heartbeat { sequence } => {
                self.unanswered.push(sequence);
                self.renew_lease().await?;
            }
            NodeMessage::Statuses { batch, statuses } => {
                self.backlog.statuses(&self.term.context.store.view(), batch, statuses);
            }
            NodeMessage::Describe { description, volumes } => {
                if self.trust != description.trust {
                    self.trust.clone_from(&description.trust);
                    self.outbox.role();
                }
                self.backlog.describe(description, volumes);
            }
            NodeMessage::Hold { duration_ms } => {
                self.backlog.hold(Duration::from_millis(duration_ms))
            }
            NodeMessage::Resync => self.outbox.complete(),
            NodeMessage::AwaitDrained => {
                self.draining = Some(gate_loop::drained(&self.term.context, self.node_id));
            }
            NodeMessage::Goodbye => {
                self.goodbye();
                return Ok(Flow::End);
            }
        }
        self.write_backlog();
        Ok(Flow::Continue)
    }

    /// Renews the node's lease, if that is safe. The node repeats a heartbeat that gets no answer.
    async fn renew_lease(&mut self) -> Result<(), SessionError> {
        let is_going_down = self.term.is_going_down(self.node_id);
        let state = self.term.context.store.view();
        if self.sent_heartbeats != Some(state.heartbeats())
            || self.sent_closed_metadata != closes_cloud_metadata(&state)
        {
            self.send_terms(&state).await?;
        }
        if state.node(self.node_id).is_some_and(|node| node.status.state != NodeState::Ready) {
            self.term.revival.notify_one();
        }
        let is_granted = self.prepare_lease(&state, is_going_down).await?;
        if let Some(sequence) = self.unanswered.take_confirmed(&*self.term.context.consensus)
            && is_granted
        {
            self.send(&ManagerMessage::HeartbeatAck { sequence }).await?;
        }
        Ok(())
    }

    /// Returns whether the node may get a lease, after sending the assignments that must precede
    /// it. Each message that grants a lease needs this.
    async fn prepare_lease(
        &mut self,
        state: &State,
        is_going_down: bool,
    ) -> Result<bool, SessionError> {
        let renewal = self.lease.heartbeat(state, self.node_id, is_going_down);
        if renewal == Renewal::AfterAssignments {
            self.send_complete(state).await?;
        }
        Ok(renewal != Renewal::Refused)
    }

    /// Passes as much of the backlog to the writer as the node's write budget allows.
    fn write_backlog(&mut self) {
        let context = &self.term.context;
        let state = context.store.view();
        let Some(node) = state.node(self.node_id) else {
            return;
        };
        let described = self.backlog.due_description(context, &state, node);
        let mut is_queued = self.report(described, None);
        if let Some((hold, begins)) = self.backlog.due_hold(context, node) {
            is_queued &= self.report(vec![hold], begins.then_some(HOLD_BATCH));
        }
        if !is_queued {
            // The description or the hold could not be queued. The session is closed, so that the
            // node repeats them in its next one.
            self.outbox.close("this manager is overloaded".to_owned());
        }
        let (statuses, batch) = self.backlog.due_statuses(context);
        if !self.report(statuses, batch) {
            self.backlog.drop_statuses();
        }
    }

    /// Queues the actions for the writer. Returns false if its queue is full.
    fn report(&self, actions: Vec<StoreAction>, batch: Option<u64>) -> bool {
        if actions.is_empty() {
            if let Some(batch) = batch {
                self.outbox.ack(batch);
            }
            return true;
        }
        let ack = batch.map(|batch| (Arc::clone(&self.outbox), batch));
        self.term.writer.report(Report { actions, ack })
    }

    /// If the node has no write budget left, its shutdown notice is not recorded. It is then
    /// declared down once it has been unreachable for the node timeout.
    fn goodbye(&self) {
        let node_id = self.node_id;
        let status = NodeStatus {
            state: NodeState::Disconnected,
            message: "the node signed off".to_owned(),
            addr: self.addr.ip().to_string(),
        };
        let action = StoreAction::SetNodeStatus { node_id, status, description: None };
        if self.term.context.budgets.admit(node_id, Lane::Node, &action).is_ok() {
            info!(%node_id, "node signed off");
            let mut live = self.term.live.lock();
            live.liveness.signed_off(node_id, Instant::now());
            self.report(vec![action], None);
        }
    }
}
