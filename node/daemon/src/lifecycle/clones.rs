//! Keeps this machine out of the cluster while another machine has the same node identity, as after
//! cloning a virtual machine.
//!
//! A clone has all the keys of its original, so peers can't tell the two apart. The clone must
//! therefore exclude itself. A machine that finds itself at a new address requests admission before
//! it starts anything. If it is refused, then or later, it stops everything that a cluster member
//! runs.

use super::context::Context;
use super::error::LifecycleError;
use super::record::{FormerAddress, NodeRecord};
use super::state::{Member, State};
use super::{member, relocation};
use crate::machine::Ports;
use futures_util::FutureExt as _;
use futures_util::future::{join_all, select_ok};
use shoal_agent::disk::AgentRecord;
use shoal_agent::runtime::ContainerPhase;
use shoal_model::cluster::clones::{Admission, AdmitMachine};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::chain;
use shoal_model::primitives::id::BootId;
use shoal_model::rpc::Method;
use shoal_transport::{Expect, call};
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The timeout for one response.
const ANSWER_DEADLINE: Duration = Duration::from_secs(3);
/// How long a machine at a new address keeps requesting admission if it gets no response.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The pause between two queries of a machine that does not yet know whether it is a clone.
const UNDECIDED_PAUSE: Duration = Duration::from_millis(250);
/// The delay between admission requests from a machine that is kept out of the cluster.
const KEPT_OUT_PAUSE: Duration = Duration::from_secs(1);
/// How often a running node checks whether its machine still has the node's address.
const ADDRESS_PERIOD: Duration = Duration::from_secs(4);
/// If the node's session with the leader lasts this long after the machine has lost its old
/// address, the session must be using the new address.
const SESSION_PROOF: Duration = Duration::from_secs(30);
/// How long a node keeps watching its former address. The hosting provider gives that address to
/// another customer sooner or later.
const FORMER_ADDRESS_KEPT: Duration = Duration::from_secs(3_600);

/// The result of the clone check for this machine.
#[derive(Debug, Clone, Copy)]
pub(super) enum MachineOutcome {
    /// A leader has accepted this machine as the node at a new address. The new address is the
    /// machine's source address on its route to the given IP.
    Moved(IpAddr),
    /// This machine is the leader at the given new address, and there is no sign that the node runs
    /// on another machine.
    Unopposed(IpAddr),
    /// The node must use the given address, because the operator has specified it or the machine
    /// has regained it.
    Placed(IpAddr),
    /// This machine has had its new address for long enough to forget the former one.
    Settled,
    Refused,
    /// This machine was kept out of the cluster as a clone, and has since been chosen to act as the
    /// node. The leader sees it at the given address.
    Chosen(IpAddr),
}

/// Runs the clone check at startup. If the machine must stay out of the cluster, returns the boot
/// id that marks it as a clone. If no other machine responds, this machine may start, because the
/// managers may need it for their quorum.
pub(super) async fn check_start(
    node: &Context,
    ports: &dyn Ports,
    record: &mut NodeRecord,
) -> Option<BootId> {
    let mut heard_at = Instant::now();
    while record.mark.is_none() && node.has_moved(record) && heard_at.elapsed() < SILENCE_MAX {
        match ask_anybody(node, ports, record).await {
            Some(Admission::Granted { addr }) => {
                follow_machine(node, record, addr);
                note(node, record);
                return None;
            }
            Some(Admission::Refused) => return Some(node.options.boot),
            Some(Admission::Pending) => heard_at = Instant::now(),
            None => {}
        }
        sleep(UNDECIDED_PAUSE).await;
    }
    let is_unnoted = record.local_addr.is_none() || record.hardware_id != node.hardware_id();
    if is_unnoted && record.mark.is_none() && !node.has_moved(record) {
        node.claim(record);
        note(node, record);
    }
    record.mark
}

/// Waits for a clone check result that affects a machine in this state.
pub(super) async fn next_outcome(node: &Context, state: &State) -> MachineOutcome {
    match state {
        State::Active(member, _) => tokio::select! {
            biased;
            () = member.agent.refused_as_clone() => MachineOutcome::Refused,
            ip = named_address(node) => MachineOutcome::Placed(ip),
            outcome = outcome_on_address(node, member) => outcome,
        },
        State::KeptOut(ports, record) => loop {
            // The tasks are stopped first, because the leader takes a request for admission as
            // proof that no task runs here.
            if stop_tasks(node).await
                && let Some(Admission::Granted { addr }) =
                    ask_leader(node, &**ports, record, false).await
            {
                return MachineOutcome::Chosen(addr);
            }
            sleep(KEPT_OUT_PAUSE).await;
        },
        State::Alone
        | State::Pending
        | State::Starting(..)
        | State::Stranded(_)
        | State::Locked => pending().await,
    }
}

async fn named_address(node: &Context) -> IpAddr {
    let mut named = node.directions.own.subscribe();
    let ip = named.wait_for(Option::is_some).await.ok().and_then(|ip| *ip);
    match ip {
        Some(ip) => ip,
        None => pending().await,
    }
}

async fn outcome_on_address(node: &Context, member: &Member) -> MachineOutcome {
    let Ok(Some(record)) = NodeRecord::load(&node.options.data_root) else {
        return pending().await;
    };
    tokio::select! {
        biased;
        outcome = watch_former_address(node, member, record.former) => outcome,
        outcome = watch_address(node, member, &record) => outcome,
    }
}

/// Waits for the result of the clone check. This applies to a machine that started at a new address
/// without a response from the cluster, or whose address changes while it runs.
async fn watch_address(node: &Context, member: &Member, record: &NodeRecord) -> MachineOutcome {
    // If the machine has lost the specific listen address in the record, its ports were opened on a
    // different address, so the node is misplaced.
    let listen = record.listen.ip();
    let is_misplaced = !listen.is_unspecified() && node.has_moved(record);
    // The first iteration does not wait for a response, because `check_start` has already waited
    // long enough for one.
    let mut patience = Duration::ZERO;
    loop {
        if node.has_moved(record) {
            let outcome = tokio::select! {
                biased;
                outcome = await_answer(node, member, record) => Some(outcome),
                outcome = await_silence(node, record, patience) => outcome,
            };
            if let Some(outcome) = outcome {
                return outcome;
            }
        } else if is_misplaced {
            return MachineOutcome::Placed(record.advertise.ip());
        }
        patience = SILENCE_MAX;
        shoal_spawn::beat::pause(ADDRESS_PERIOD).await;
    }
}

async fn await_answer(node: &Context, member: &Member, record: &NodeRecord) -> MachineOutcome {
    let began = Instant::now();
    loop {
        match (ask_anybody(node, &*member.ports, record).await, member.leader_addr()) {
            (Some(Admission::Refused), _) => return MachineOutcome::Refused,
            (Some(Admission::Granted { addr }), _) => return MachineOutcome::Moved(addr),
            // The leader's version is too old to support `AdmitMachine`, so a session that has
            // lasted this long counts as admission.
            (None, Some(leader)) if began.elapsed() > SESSION_PROOF => {
                return MachineOutcome::Moved(leader.ip());
            }
            (Some(Admission::Pending) | None, _) => sleep(UNDECIDED_PAUSE).await,
        }
    }
}

/// Waits until this machine may adopt its new address because no other machine has responded. The
/// wait lasts at least `patience`, or `SILENCE_MAX` behind a NAT. Returns `None` if the machine
/// regains its old address, or has no address at all.
async fn await_silence(
    node: &Context,
    record: &NodeRecord,
    patience: Duration,
) -> Option<MachineOutcome> {
    let began = Instant::now();
    // An advertised NAT address may still route to this machine. In that case the node's own leader
    // responds at that address, so always allow time for its response.
    let patience = if record.advertises_own_address() { patience } else { SILENCE_MAX };
    loop {
        let ip = node.address_for(record.advertise.ip()).filter(|_| node.has_moved(record))?;
        if record.may_listen_on(ip)
            && began.elapsed() >= patience
            && relocation::is_unopposed(node, record).await
        {
            return Some(MachineOutcome::Unopposed(ip));
        }
        sleep(UNDECIDED_PAUSE).await;
    }
}

/// Watches the node's former address after a move. The original machine may still appear at that
/// address, a slow interface may restore the address on this machine, and other nodes may still be
/// calling it.
async fn watch_former_address(
    node: &Context,
    member: &Member,
    former: Option<FormerAddress>,
) -> MachineOutcome {
    let Some(FormerAddress { addr, is_presumed_off }) = former else { return pending().await };
    let began = Instant::now();
    let pause = || sleep((began.elapsed() / 10).clamp(UNDECIDED_PAUSE, ADDRESS_PERIOD));
    let calling = async {
        while began.elapsed() < FORMER_ADDRESS_KEPT {
            relocation::call_back(node).await;
            pause().await;
        }
    };
    let watching = async {
        while !node.has_address(addr.ip()) {
            if is_presumed_off && ask_original(node, &*member.ports, addr).await.is_some() {
                return MachineOutcome::Refused;
            }
            pause().await;
        }
        MachineOutcome::Placed(addr.ip())
    };
    tokio::select! {
        biased;
        outcome = watching => outcome,
        () = calling => MachineOutcome::Settled,
    }
}

/// Applies the result of the clone check to an active node's address. If this requires restarting
/// the node, its state becomes [`State::Pending`], and its tasks keep running.
pub(super) async fn settle_address(
    node: &Context,
    mut record: NodeRecord,
    outcome: MachineOutcome,
) {
    let before = record.advertise;
    match outcome {
        MachineOutcome::Moved(peer) => follow_machine(node, &mut record, peer),
        MachineOutcome::Unopposed(ip) => {
            relocation::move_to(node, &mut record, ip);
            let is_alone = node.state.manager().is_some_and(|it| it.managers().len() == 1);
            record.former.iter_mut().for_each(|former| former.is_presumed_off = is_alone);
            record.moved_at = is_alone.then(|| node.machine.wall_clock().now());
        }
        MachineOutcome::Placed(ip) => {
            relocation::move_to(node, &mut record, ip);
            record.moved_at = None;
        }
        MachineOutcome::Settled => record.former = None,
        MachineOutcome::Refused | MachineOutcome::Chosen(_) => return,
    }
    let must_restart = record.advertise != before || matches!(outcome, MachineOutcome::Placed(_));
    if note(node, &record) && must_restart {
        if node.state.get().member().is_some_and(|member| member.leader_addr().is_some()) {
            member::announce_restart(node).await;
        }
        member::stop(node).await;
        node.directions.own.send_replace(None);
    }
}

/// Updates the record with the machine's source address on its route to `peer`. An advertised NAT
/// address stays as the user configured it.
fn follow_machine(node: &Context, record: &mut NodeRecord, peer: IpAddr) {
    match node.address_for(peer).filter(|ip| record.may_listen_on(*ip)) {
        Some(ip) if record.advertises_own_address() && node.has_moved(record) => {
            relocation::move_to(node, record, ip);
        }
        _ => node.claim(record),
    }
}

/// Saves the record, and returns whether that worked. A failure only makes the machine ask for
/// admission again.
fn note(node: &Context, record: &NodeRecord) -> bool {
    if let Err(err) = record.save(&node.options.data_root) {
        tracing::warn!(err = %chain(&err), "failed to record the new address of this machine");
        return false;
    }
    true
}

/// Stops a starting or active node, and enters [`State::KeptOut`]. No data is removed.
pub(super) async fn keep_out(
    node: &Context,
    mut record: NodeRecord,
    mark: BootId,
) -> Result<(), LifecycleError> {
    tracing::error!(%mark, "another machine has this node's identity; staying out of the cluster");
    if let Some(former) = record.former.take().filter(|former| former.is_presumed_off) {
        record.advertise = former.addr;
        record.local_addr = Some(former.addr.ip());
    }
    if record.mark.replace(mark).is_none()
        && let Err(err) = record.save(&node.options.data_root)
    {
        tracing::error!(err = %chain(&err), "failed to record that this machine is excluded from \
             the cluster");
    }
    member::stop(node).await;
    node.machine.remove_overlay().await;
    stop_tasks(node).await;
    let identity = node.files.identity.load()?;
    let identity = identity.ok_or_else(|| node.files.identity.missing_certificate())?;
    let ports = member::reopen_ports(node, record.listen, &identity)?;
    node.state.set(State::KeptOut(ports, Arc::new(record)));
    Ok(())
}

/// Lets this machine take over the node's identity, and clears the mark that identifies it as a
/// clone. The state becomes [`State::Pending`]. Other nodes then reach the machine at `addr`,
/// unless it already has the node's advertised address.
pub(super) async fn let_in(
    node: &Context,
    mut record: NodeRecord,
    addr: IpAddr,
) -> Result<(), LifecycleError> {
    if node.has_moved(&record) {
        relocation::move_to(node, &mut record, addr);
    }
    record.mark = None;
    record.moved_at = None;
    record.save(&node.options.data_root)?;
    tracing::warn!(advertise = %record.advertise, "this machine has taken over the node's \
         identity");
    member::stop(node).await;
    Ok(())
}

/// Stops the task containers, each within its grace period. Returns whether all of them have
/// stopped.
async fn stop_tasks(node: &Context) -> bool {
    let runtime = node.machine.runtime();
    let Ok(found) = runtime.found().await else { return false };
    let running = found.iter().filter(|it| matches!(it.phase, ContainerPhase::Running(_)));
    let stops: Vec<_> = running.map(|it| runtime.stop(it.container_id)).collect();
    join_all(stops).await.iter().all(Result::is_ok)
}

/// Queries both the leader and the original machine, and returns the first response.
pub(super) async fn ask_anybody(
    node: &Context,
    ports: &dyn Ports,
    record: &NodeRecord,
) -> Option<Admission> {
    tokio::select! {
        biased;
        Some(answer) = ask_original(node, ports, record.advertise) => Some(answer),
        Some(answer) = ask_leader(node, ports, record, false) => Some(answer),
        else => None,
    }
}

/// Checks whether another machine with this node's key responds at one of the node's addresses.
/// This works without a leader.
pub(super) async fn ask_original(
    node: &Context,
    ports: &dyn Ports,
    addr: SocketAddr,
) -> Option<Admission> {
    let own = ports.identity().current()?;
    let expect = Expect::Node(own.node_id(), Some(own.peer().public_key_digest));
    let calls = ports.calls();
    let asked = call(&*calls, addr, expect, Method::Boot, &(), ANSWER_DEADLINE);
    let boot: BootId = asked.await.ok()?;
    (boot != node.options.boot).then_some(Admission::Refused)
}

/// Requests admission from all known managers concurrently. Only the leader responds.
pub(super) async fn ask_leader(
    node: &Context,
    ports: &dyn Ports,
    record: &NodeRecord,
    is_leaving: bool,
) -> Option<Admission> {
    let managers = known_managers(node, record).await;
    if managers.is_empty() {
        return None;
    }
    let own = ports.identity().current()?.node_id();
    let request = AdmitMachine { boot: node.options.boot, mark: record.mark, is_leaving };
    let calls = ports.calls();
    let mut asked = Vec::new();
    for peer in &managers {
        // A clone that was the leader for a while has stored its own address in this node's peer
        // entry. So the advertised address is used instead to reach the original.
        let addr = if peer.node_id == own { record.advertise } else { peer.addr };
        let expect = Expect::listed(peer);
        asked.push(
            call(&*calls, addr, expect, Method::AdmitMachine, &request, ANSWER_DEADLINE).boxed(),
        );
    }
    let (answer, _) = select_ok(asked).await.ok()?;
    Some(answer)
}

async fn known_managers(node: &Context, record: &NodeRecord) -> Vec<ManagerPeer> {
    if let Some(member) = node.state.get().member() {
        return member.managers();
    }
    let disk = node.machine.agent_disk(&node.files.agent_directory());
    let known = AgentRecord::load(&*disk).await.unwrap_or_default().managers;
    if known.is_empty() { record.managers.clone() } else { known }
}
