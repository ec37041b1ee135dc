//! The lifecycle's transitions: create a cluster, join, resume and leave. The caller runs one at a
//! time.

use super::address::{self, CONTROL_PORT};
use super::clones::{self, MachineOutcome};
use super::context::Context;
use super::error::LifecycleError;
use super::record::{NodeRecord, RecordError};
use super::state::{KEPT_OUT, Member, Role, State};
use super::{leaving, member, recovery, role};
use crate::machine::Ports;
use shoal_agent::agent::SessionState;
use shoal_api::{InitOptions, JoinOptions};
use shoal_manager::Start;
use shoal_manager::manager::{FoundingRequest, found};
use shoal_model::cluster::{CloudMetadata, DEFAULT_DATA_PATH_PORT, UnlockKey};
use shoal_model::control::CertificateResponse;
use shoal_model::messages::session::{ManagerMessage, ManagerPeer};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{ClusterSpec, NodeId, NodeRole};
use shoal_transport::join::{AnonymousConnector, JoinError, is_foreign, readmit};
use shoal_transport::{CallError, Expect, Identity, JoinToken, NodeKey};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longest time for one manager to answer a join.
const JOIN_DEADLINE: Duration = Duration::from_secs(20);
/// How long a join keeps retrying while the managers have no leader.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(5);
const ELECTION_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn init(node: &Arc<Context>, options: InitOptions) -> Result<NodeId, RpcError> {
    if options.force_new_cluster && !matches!(*node.state.get(), State::Alone) {
        succeed_original(node, &options).await?;
        return recovery::force_new_cluster(node, &options).await;
    }
    from_alone(node, try_init(node, options)).await
}

/// Lets a clone of a manager replace its original, which no longer responds. This applies if the
/// clone is kept out of the cluster, or if it is a manager at a new address that no node has
/// reached.
async fn succeed_original(node: &Arc<Context>, options: &InitOptions) -> Result<(), RpcError> {
    let state = node.state.get();
    let stored = NodeRecord::load(&node.options.data_root).ok().flatten();
    let (ports, record) = match (&*state, &stored) {
        (State::KeptOut(ports, record), _) => (ports, &**record),
        (State::Active(member, Role::Manager(manager)), Some(record))
            if node.has_moved(record) && !manager.is_reached() =>
        {
            (&member.ports, record)
        }
        _ => return Ok(()),
    };
    if ports.identity().current().is_none_or(|own| own.role() != NodeRole::Manager) {
        return Err(kept_out());
    }
    if clones::ask_anybody(node, &**ports, record).await.is_some() {
        let text = "this machine is a clone, and its cluster still responds: use `shoal node \
             choose` on a manager, or shut down the original machine if it is the only manager";
        return Err(RpcError::new(ErrorCode::FailedPrecondition, text));
    }
    let record = NodeRecord::clone(record);
    // The state is dropped first, because the ports are released only once nothing refers to them.
    drop(state);
    let (_, advertise) =
        address::choose(&node.options, &options.listen_addr, &options.advertise_addr, &[])
            .map_err(LifecycleError::from)?;
    let present = node.address_for(advertise.ip()).filter(|_| options.advertise_addr.is_empty());
    clones::let_in(node, record, present.unwrap_or(advertise.ip())).await?;
    if let Err(error) = try_resume(node).await {
        strand(node, &error).await;
        return Err(error.into());
    }
    Ok(())
}

/// Applies the result of the clone check, unless this machine has left the cluster meanwhile. The
/// caller must then call [`resume`].
pub(super) async fn obey(node: &Context, result: MachineOutcome) {
    let is_active = node.state.get().member().is_some();
    let is_kept_out = matches!(*node.state.get(), State::KeptOut(..));
    let outcome = match (result, NodeRecord::load(&node.options.data_root)) {
        (MachineOutcome::Refused, Ok(Some(record))) if is_active => {
            clones::keep_out(node, record, node.options.boot).await
        }
        (MachineOutcome::Chosen(addr), Ok(Some(record))) if is_kept_out => {
            clones::let_in(node, record, addr).await
        }
        (MachineOutcome::Refused | MachineOutcome::Chosen(_), Err(err)) => Err(err.into()),
        (_, Ok(Some(record))) if is_active => {
            return clones::settle_address(node, record, result).await;
        }
        _ => Ok(()),
    };
    if let Err(error) = outcome {
        strand(node, &error).await;
    }
}

/// Restores a cluster from a backup, with this node as its only manager.
pub(super) async fn restore(
    node: &Arc<Context>,
    mut state: shoal_store::State,
    options: &InitOptions,
) -> Result<NodeId, RpcError> {
    let (clock, ids) = (node.machine.wall_clock(), node.machine.ids());
    let is_sealed = node.files.keys.unlock_key().is_some();
    shoal_manager::manager::renew_backup(&mut state, is_sealed, &*clock, &*ids)
        .map_err(LifecycleError::Recovery)?;
    if node.state.get().member().is_some() {
        return recovery::restore_in_place(node, state, options).await;
    }
    from_alone(node, try_restore(node, state, options)).await
}

async fn try_restore(
    node: &Arc<Context>,
    state: shoal_store::State,
    options: &InitOptions,
) -> Result<NodeId, LifecycleError> {
    let (listen, advertise) =
        address::choose(&node.options, &options.listen_addr, &options.advertise_addr, &[])?;
    let data_path_addr = address::data_path(&options.data_path_addr)?;
    let key = node.files.identity.load_or_make_key()?;
    let (plan, identity) =
        recovery::plan(node, state, &key, advertise, options.availability).await?;
    let ports = member::open_ports(node, listen, &key, Some(identity.clone()))?;
    node.files.identity.store(&identity)?;
    recovery::write(node, &plan)?;
    let mut record = NodeRecord::new(listen, advertise, plan.certificate.managers);
    record.data_path_port = plan.certificate.data_path_port;
    record.data_path_addr = data_path_addr;
    node.claim(&mut record);
    record.save(&node.options.data_root)?;
    role::start_manager(node, &*ports, identity.node_id(), advertise, Start::Join(Vec::new()))
        .await?;
    member::start(node, ports, &identity, record).await?;
    Ok(identity.node_id())
}

/// Runs `founding` on a node that is in no cluster, and undoes it if it fails.
async fn from_alone(
    node: &Arc<Context>,
    founding: impl Future<Output = Result<NodeId, LifecycleError>>,
) -> Result<NodeId, RpcError> {
    if !matches!(*node.state.get(), State::Alone) {
        return Err(already_a_member());
    }
    node.state.set(State::Pending);
    let founded = founding.await;
    if founded.is_err() {
        member::stop(node).await;
        undo(node).await?;
    }
    Ok(founded?)
}

/// Cleans up after an `init` or `join` that failed, perhaps after its overlay had started.
async fn undo(node: &Context) -> Result<(), LifecycleError> {
    node.machine.remove_overlay().await;
    become_alone(node, node.files.undo())
}

async fn try_init(node: &Arc<Context>, options: InitOptions) -> Result<NodeId, LifecycleError> {
    let (listen, advertise) =
        address::choose(&node.options, &options.listen_addr, &options.advertise_addr, &[])?;
    let data_path_addr = address::data_path(&options.data_path_addr)?;
    let key = node.files.identity.load_or_make_key()?;
    let data_path_port = options.spec.data_path_port.or(Some(DEFAULT_DATA_PATH_PORT));
    let cloud_metadata = options.spec.cloud_metadata.or(Some(CloudMetadata::Closed));
    let request = FoundingRequest {
        signing_request_der: key.signing_request()?,
        advertise,
        availability: options.availability,
        spec: ClusterSpec { data_path_port, cloud_metadata, ..options.spec },
        signing_ca: options.signing_ca,
    };
    let founding = found(&request, &*node.machine.wall_clock(), &*node.machine.ids())?;
    let identity = Identity::from_response(key.clone(), &founding.certificate)?;
    let node_id = identity.node_id();
    let ports = member::open_ports(node, listen, &key, Some(identity.clone()))?;
    node.files.identity.store(&identity)?;
    role::start_manager(node, &*ports, node_id, advertise, Start::Found(founding.first)).await?;
    // The record is saved after the cluster's first Raft entries, and before any write that a user
    // can make.
    let mut record = NodeRecord::new(listen, advertise, founding.certificate.managers);
    record.data_path_port = founding.certificate.data_path_port;
    record.data_path_addr = data_path_addr;
    node.claim(&mut record);
    record.save(&node.options.data_root)?;
    member::start(node, ports, &identity, record).await?;
    Ok(node_id)
}

pub(super) async fn join(node: &Arc<Context>, options: JoinOptions) -> Result<(), RpcError> {
    let state = node.state.get();
    let stranded = match &*state {
        State::Active(member, _) => return reconnect(member, &options).await,
        State::Alone => None,
        State::KeptOut(..) => return Err(kept_out()),
        State::Stranded(reason) => Some(reason.clone()),
        State::Pending | State::Starting(..) | State::Locked => {
            return Err(already_a_member());
        }
    };
    node.state.set(State::Pending);
    let joined = try_join(node, &options, stranded.is_some()).await;
    if joined.is_err() {
        member::stop(node).await;
        match stranded {
            // A stranded node's files are not cleaned up, because they predate this attempt and may
            // contain the only copy of a cluster's Raft log.
            Some(reason) => node.state.set(State::Stranded(reason)),
            None => undo(node).await?,
        }
    }
    Ok(joined?)
}

/// Gives the current managers' addresses to a member that can't reach any manager it knows. The
/// member keeps its id and its tasks.
async fn reconnect(member: &Member, options: &JoinOptions) -> Result<(), RpcError> {
    let is_searching = *member.agent.session_state().borrow() == SessionState::Searching;
    let own = member.ports.identity().current().filter(|_| is_searching);
    let own = own.ok_or_else(already_a_member)?;
    let calls = member.ports.calls();
    let known = member.managers();
    for remote in &options.remote_addrs {
        for addr in address::look_up(remote, CONTROL_PORT).await.map_err(LifecycleError::from)? {
            // The manager at this address is trusted because the user has specified the address, as
            // in a first join.
            match managers_at(&*calls, addr, &own).await {
                Ok(managers) if managers.iter().all(|manager| known.contains(manager)) => {}
                Ok(managers) => {
                    tracing::warn!(%addr, "trusting the list of managers received from this \
                         address");
                    member.agent.trust_managers(managers);
                    return Ok(());
                }
                Err(err) => {
                    tracing::warn!(%addr, err = %chain(&err), "failed to get a list of managers \
                         from this address")
                }
            }
        }
    }
    Err(already_a_member())
}

/// Fetches the list of managers from the manager at `addr`, which must have the same root CA as
/// this node.
async fn managers_at(
    calls: &dyn AnonymousConnector,
    addr: SocketAddr,
    own: &Identity,
) -> Result<Vec<ManagerPeer>, JoinError> {
    let err = match readmit(calls, (addr, Expect::AnyManager), own, JOIN_DEADLINE).await {
        Ok((_, response)) => return Ok(response.managers),
        Err(err) => err,
    };
    // Readmission may have failed because no leader can be elected without this node's vote. So
    // open a session instead: a manager that is not the leader responds with its list of managers.
    let redirect = async {
        calls.open(addr, Expect::AnyManager, Method::Session).await.ok()?.recv().await.ok()?
    };
    match tokio::time::timeout(JOIN_DEADLINE, redirect).await {
        Ok(Some(ManagerMessage::Managers(managers, _))) => Ok(managers),
        _ => Err(err),
    }
}

async fn try_join(
    node: &Arc<Context>,
    options: &JoinOptions,
    stranded: bool,
) -> Result<(), LifecycleError> {
    let token: JoinToken = options.token.0.parse()?;
    let managers = look_up_managers(options).await?;
    let (listen, advertise) =
        address::choose(&node.options, &options.listen_addr, &options.advertise_addr, &managers)?;
    let data_path_addr = address::data_path(&options.data_path_addr)?;
    let key = node.files.identity.load_or_make_key()?;
    // The ports are opened first, so that a node that can't open them does not use up the token.
    let ports = match member::open_ports(node, listen, &key, None) {
        Ok(ports) => ports,
        Err(err) => {
            refuse_foreign_token(node, &token, &managers).await?;
            return Err(err.into());
        }
    };
    let (identity, response) = ask_to_join(&*ports, &token, &key, &managers, options).await?;
    let node_id = identity.node_id();
    if !response.managers.iter().any(|peer| peer.node_id == node_id) {
        // The node is not a Raft member of this cluster, so any log on its disk belongs to another
        // membership.
        node.files.forget_raft()?;
    }
    ports.identity().swap(Some(identity.clone()));
    node.files.identity.store(&identity)?;
    let mut record = NodeRecord::new(listen, advertise, response.managers.clone());
    record.data_path_port = response.data_path_port;
    record.data_path_addr = data_path_addr;
    node.claim(&mut record);
    record.save(&node.options.data_root)?;
    if stranded {
        come_back(node, ports, &identity, record).await?;
        node.state.get().member().inspect(|member| member.agent.trust_managers(response.managers));
        return Ok(());
    }
    if identity.role() == NodeRole::Manager {
        role::start_manager(node, &*ports, node_id, advertise, Start::Join(response.managers))
            .await?;
    }
    member::start(node, ports, &identity, record).await
}

/// The addresses to join through. A name that can't be looked up is an error only if no other
/// address is left.
async fn look_up_managers(options: &JoinOptions) -> Result<Vec<SocketAddr>, LifecycleError> {
    let mut managers = Vec::new();
    let mut failure = LifecycleError::NoRemote;
    for remote in &options.remote_addrs {
        match address::look_up(remote, CONTROL_PORT).await {
            Ok(found) => managers.extend(found),
            Err(err) => failure = err.into(),
        }
    }
    if managers.is_empty() { Err(failure) } else { Ok(managers) }
}

/// Rejects a token that belongs to another cluster. As in Docker, this error takes precedence over
/// a port that is in use.
async fn refuse_foreign_token(
    node: &Context,
    token: &JoinToken,
    managers: &[SocketAddr],
) -> Result<(), LifecycleError> {
    for &addr in managers {
        let Some(caller) = node.machine.spare_caller(addr) else { continue };
        if is_foreign(&*caller, addr, token).await {
            return Err(LifecycleError::Join { addr, err: Box::new(JoinError::ForeignToken) });
        }
    }
    Ok(())
}

async fn ask_to_join(
    ports: &dyn Ports,
    token: &JoinToken,
    key: &NodeKey,
    managers: &[SocketAddr],
    options: &JoinOptions,
) -> Result<(Identity, CertificateResponse), LifecycleError> {
    let calls = ports.calls();
    let availability = options.availability;
    // `Unavailable` also indicates an election, because a follower returns it when its leader has
    // just died.
    let is_election = |error: &RpcError| {
        use ErrorCode::{NotLeader, OutcomeUnknown, Unavailable};
        matches!(error.code, NotLeader | OutcomeUnknown | Unavailable)
    };
    let start = Instant::now();
    loop {
        let mut failure = LifecycleError::NoRemote;
        let mut is_electing = false;
        for &addr in managers {
            let err =
                match shoal_transport::join(&*calls, addr, token, key, availability, JOIN_DEADLINE)
                    .await
                {
                    Ok(joined) => return Ok(joined),
                    Err(err) => err,
                };
            is_electing |=
                matches!(&err, JoinError::Call(CallError::Remote(it)) if is_election(it));
            failure = LifecycleError::Join { addr, err: Box::new(err) };
        }
        // Retrying is safe, because requests with the same key get the same node and consume the
        // token only once.
        if !is_electing || start.elapsed() >= ELECTION_WAIT_MAX {
            return Err(failure);
        }
        sleep(ELECTION_PAUSE).await;
    }
}

/// Makes one attempt to rejoin the node's cluster, and returns whether to retry.
pub(super) async fn resume(node: &Arc<Context>) -> ControlFlow<()> {
    // Check the state again, because the user may have joined or left a cluster since the previous
    // attempt.
    if !matches!(*node.state.get(), State::Pending | State::Stranded(_)) {
        return ControlFlow::Break(());
    }
    let Err(error) = try_resume(node).await else {
        return ControlFlow::Break(());
    };
    strand(node, &error).await;
    if error.may_pass() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

async fn strand(node: &Context, error: &LifecycleError) {
    member::stop(node).await;
    let text = format!("{}{}", chain(error), error.way_back());
    tracing::error!(err = %text, "failed to return to the cluster");
    node.state.set(State::Stranded(text));
}

/// Unseals the keys of a locked node. The caller must then call [`resume`].
pub(super) fn unlock(node: &Context, key: &UnlockKey) -> Result<(), RpcError> {
    if !matches!(*node.state.get(), State::Locked) {
        return Err(RpcError::new(ErrorCode::Conflict, "swarm is not locked"));
    }
    node.files.keys.unlock(key).map_err(LifecycleError::Seal)?;
    node.state.set(State::Pending);
    Ok(())
}

async fn try_resume(node: &Arc<Context>) -> Result<(), LifecycleError> {
    if node.files.keys.is_locked() {
        if matches!(NodeRecord::load(&node.options.data_root), Ok(None)) {
            return become_alone(node, node.files.wipe());
        }
        tracing::warn!("this manager is locked: unlock it with `shoal swarm unlock`");
        node.state.set(State::Locked);
        return Ok(());
    }
    let Some(identity) = node.files.identity.load()? else {
        if node.files.has_record() {
            return Err(node.files.identity.missing_certificate().into());
        }
        node.state.set(State::Alone);
        return Ok(());
    };
    let record = match NodeRecord::load(&node.options.data_root) {
        Err(err) if err.is_damage() => Some(rebuild_record(node, &err)?),
        loaded => loaded?,
    };
    let Some(mut record) = record else {
        return become_alone(node, node.files.discard());
    };
    let ports = member::reopen_ports(node, record.listen, &identity)?;
    if let Some(mark) = clones::check_start(node, &*ports, &mut record).await {
        drop(ports);
        return clones::keep_out(node, record, mark).await;
    }
    come_back(node, ports, &identity, record).await
}

/// Resumes an existing membership. The node runs its tasks even if its manager fails to start. The
/// role loop then retries starting the manager.
async fn come_back(
    node: &Arc<Context>,
    ports: Arc<dyn Ports>,
    identity: &Identity,
    record: NodeRecord,
) -> Result<(), LifecycleError> {
    if identity.role() == NodeRole::Manager {
        // The manager starts with an empty list of peers, because the list from the join may name
        // former managers. The role loop passes on the agent's list of managers.
        let start = Start::Join(Vec::new());
        let started =
            role::start_manager(node, &*ports, identity.node_id(), record.advertise, start);
        if let Err(err) = started.await {
            node.state.set_role(Role::FailedManager(role::explain(&err)));
        }
    }
    member::start(node, ports, identity, record).await
}

/// Rebuilds the record of addresses from the daemon's options. A node is not identified by its
/// address, so the managers treat a wrong guess as a change of address. The agent keeps its own
/// list of managers.
fn rebuild_record(node: &Context, damage: &RecordError) -> Result<NodeRecord, LifecycleError> {
    let (listen, advertise) = address::choose(&node.options, "", "", &[])?;
    tracing::error!(
        err = %chain(damage),
        %listen,
        %advertise,
        "this node's address record is unusable; rebuilding it from the daemon's options"
    );
    let mut record = NodeRecord::new(listen, advertise, Vec::new());
    record.data_path_port = node.files.last_mesh_port();
    record.save(&node.options.data_root)?;
    Ok(record)
}

pub(super) async fn leave(node: &Context, force: bool) -> Result<(), RpcError> {
    let state = node.state.get();
    if let State::Stranded(reason) = &*state {
        if !force {
            let text = format!(
                "this node could not return to its cluster ({reason}): use --force to discard \
                 its membership"
            );
            return Err(RpcError::new(ErrorCode::FailedPrecondition, text));
        }
        // The node can't notify the cluster, so it only removes its tasks locally.
        leaving::remove_tasks(node).await;
    } else if let State::KeptOut(ports, record) = &*state {
        if !force {
            return Err(kept_out());
        }
        // Leaving `State::KeptOut` ends the machine's repeated requests for admission, which would
        // put it on the leader's list of clones again.
        node.state.set(State::Starting(ports.clone(), Role::Worker));
        clones::ask_leader(node, &**ports, record, true).await;
        leaving::remove_tasks(node).await;
        member::stop(node).await;
    } else if matches!(*state, State::Locked) {
        if !force {
            let text = "Swarm is encrypted and locked. Please unlock it first or use `--force` to \
                 ignore this message.";
            return Err(RpcError::new(ErrorCode::FailedPrecondition, text));
        }
        leaving::remove_tasks(node).await;
    } else if force && matches!(*state, State::Alone) {
        // A node that has lost both its certificate and its record starts outside any cluster, but
        // still has its tasks and networks.
        if node.files.has_leftovers() {
            leaving::remove_tasks(node).await;
        } else if !node.machine.remove_overlay().await {
            let text = "This node is not part of a swarm";
            return Err(RpcError::new(ErrorCode::Unavailable, text));
        }
    } else {
        let member = state.require_member()?;
        // Even a manager that is not running needs `force` to leave, because it still counts
        // towards the quorum.
        if !force && leaving::stays_manager(node, &member).await {
            let text = "this node is a manager: demote it first with `shoal node demote self`, or use \
                 --force, which leaves the cluster without quorum unless a majority of its \
                 managers remains";
            return Err(RpcError::new(ErrorCode::FailedPrecondition, text));
        }
        leaving::empty(node, &member).await;
        member::stop(node).await;
    }
    node.machine.remove_overlay().await;
    node.machine.release_volumes().await;
    Ok(become_alone(node, node.files.wipe())?)
}

/// Sets the node's state after its files were deleted. If `deleted` is an error, the node becomes
/// stranded, so that `leave --force` can retry.
fn become_alone(node: &Context, deleted: Result<(), LifecycleError>) -> Result<(), LifecycleError> {
    node.state.set(match &deleted {
        Ok(()) => State::Alone,
        Err(err) => State::Stranded(chain(err)),
    });
    deleted
}

fn kept_out() -> RpcError {
    RpcError::new(ErrorCode::FailedPrecondition, KEPT_OUT)
}

fn already_a_member() -> RpcError {
    let text = "this node is already part of a cluster: leave it first with `shoal leave`";
    RpcError::new(ErrorCode::FailedPrecondition, text)
}
