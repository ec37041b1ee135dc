//! Keeps this machine out of the cluster while another one is its node.
//!
//! A clone has every key of its original, so peers can't tell the two apart. The clone itself
//! therefore holds back: a machine that finds itself at a new address asks before it starts
//! anything, and one that is refused, then or later, stops all that a member runs.

use super::context::Context;
use super::error::LifecycleError;
use super::member;
use super::record::NodeRecord;
use super::state::{Member, State};
use crate::machine::Ports;
use futures_util::FutureExt as _;
use futures_util::future::{join_all, select_ok};
use shoal_agent::agent::SessionState;
use shoal_agent::disk::AgentRecord;
use shoal_agent::runtime::ContainerPhase;
use shoal_model::clones::{Admission, AdmitMachine};
use shoal_model::error::chain;
use shoal_model::id::BootId;
use shoal_model::rpc::Method;
use shoal_transport::{Expect, call};
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest time for one answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(3);
/// How long a machine at a new address goes on asking if nobody answers.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The pause between two questions of a machine that has no verdict yet.
const UNDECIDED_PAUSE: Duration = Duration::from_millis(250);
/// The pause between two questions of a machine that is kept out.
const KEPT_OUT_PAUSE: Duration = Duration::from_secs(1);

/// What has become known about this machine.
#[derive(Debug, Clone, Copy)]
pub(super) enum MachineVerdict {
    /// It is the node, at a new address.
    Moved,
    Refused,
    /// It was kept out, and is the node now. The leader sees it at this address.
    Chosen(IpAddr),
}

/// Returns the machine's mark if it must stay out. If nobody answers, it may start, because the
/// managers may need it for their quorum.
pub(super) async fn check_start(
    node: &Context,
    ports: &dyn Ports,
    record: &mut NodeRecord,
) -> Option<BootId> {
    let mut heard_at = Instant::now();
    while record.mark.is_none() && node.has_moved(record) && heard_at.elapsed() < SILENCE_MAX {
        match ask_anybody(node, ports, record).await {
            Some(Admission::Granted { .. }) => {
                note_address(node, record);
                return None;
            }
            Some(Admission::Refused) => return Some(node.options.boot),
            Some(Admission::Pending) => heard_at = Instant::now(),
            None => {}
        }
        sleep(UNDECIDED_PAUSE).await;
    }
    record.mark
}

/// Waits for a verdict that changes something for a machine in this state.
pub(super) async fn next_verdict(node: &Context, state: &State) -> MachineVerdict {
    match state {
        State::Active(member, _) => tokio::select! {
            biased;
            () = member.agent.refused_as_clone() => MachineVerdict::Refused,
            verdict = verdict_on_address(node, member) => verdict,
        },
        State::KeptOut(ports, record) => loop {
            // The leader takes the question as proof that no task runs here.
            if stop_tasks(node).await
                && let Some(Admission::Granted { addr }) =
                    ask_leader(node, &**ports, record, false).await
            {
                return MachineVerdict::Chosen(addr);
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

/// For a machine that has started at a new address without an answer.
async fn verdict_on_address(node: &Context, member: &Member) -> MachineVerdict {
    let record = NodeRecord::load(&node.options.data_root).ok().flatten();
    let Some(record) = record.filter(|record| node.has_moved(record)) else {
        return pending().await;
    };
    while !matches!(*member.agent.session_state().borrow(), SessionState::Open { .. }) {
        if ask_original(node, &*member.ports, &record).await.is_some() {
            return MachineVerdict::Refused;
        }
        sleep(UNDECIDED_PAUSE).await;
    }
    MachineVerdict::Moved
}

/// Records that the node is at the machine's present address. Without that, it only asks again.
pub(super) fn note_address(node: &Context, record: &mut NodeRecord) {
    record.local_addr = node.local_address(record.advertise);
    if let Err(err) = record.save(&node.options.data_root) {
        tracing::warn!(err = %chain(&err), "failed to record the new address of this machine");
    }
}

/// Stops a starting or active node, and enters [`State::KeptOut`]. No data is removed.
pub(super) async fn keep_out(
    node: &Context,
    mut record: NodeRecord,
    mark: BootId,
) -> Result<(), LifecycleError> {
    tracing::error!(%mark, "another machine is this node; staying out of the cluster");
    if record.mark.replace(mark).is_none()
        && let Err(err) = record.save(&node.options.data_root)
    {
        tracing::error!(err = %chain(&err), "failed to record that this machine is kept out");
    }
    member::stop(node).await;
    node.machine.remove_overlay().await;
    stop_tasks(node).await;
    let identity = node.files.identity.load()?;
    let identity = identity.ok_or_else(|| node.files.identity.missing_certificate())?;
    let ports = member::open_ports(node, record.listen, identity.key(), Some(identity.clone()))?;
    node.state.set(State::KeptOut(ports, Arc::new(record)));
    Ok(())
}

/// Makes this machine the node, without a mark. It is then [`State::Pending`]. Others reach it
/// at `addr`, unless it has the node's advertised address.
pub(super) async fn let_in(
    node: &Context,
    mut record: NodeRecord,
    addr: IpAddr,
) -> Result<(), LifecycleError> {
    if node.has_moved(&record) {
        record.advertise.set_ip(addr);
        record.data_path_addr = None;
        record.local_addr = node.local_address(record.advertise);
    }
    record.mark = None;
    record.save(&node.options.data_root)?;
    tracing::warn!(advertise = %record.advertise, "this machine is the node now");
    member::stop(node).await;
    Ok(())
}

/// Stops the containers of tasks, each within its grace period. Returns whether none runs any more.
async fn stop_tasks(node: &Context) -> bool {
    let runtime = node.machine.runtime();
    let Ok(found) = runtime.found().await else { return false };
    let running = found.iter().filter(|it| matches!(it.phase, ContainerPhase::Running(_)));
    let stops: Vec<_> = running.map(|it| runtime.stop(it.container_id)).collect();
    join_all(stops).await.iter().all(Result::is_ok)
}

/// The first answer, from the leader or from the original.
pub(super) async fn ask_anybody(
    node: &Context,
    ports: &dyn Ports,
    record: &NodeRecord,
) -> Option<Admission> {
    tokio::select! {
        biased;
        Some(answer) = ask_original(node, ports, record) => Some(answer),
        Some(answer) = ask_leader(node, ports, record, false) => Some(answer),
        else => None,
    }
}

/// Looks for another machine with this key at the node's advertised address. That needs no leader.
async fn ask_original(node: &Context, ports: &dyn Ports, record: &NodeRecord) -> Option<Admission> {
    let own = ports.identity().current()?;
    let expect = Expect::Node(own.node_id(), Some(own.peer().public_key_digest));
    let calls = ports.calls();
    let asked = call(&*calls, record.advertise, expect, Method::Boot, &(), ANSWER_DEADLINE);
    let boot: BootId = asked.await.ok()?;
    (boot != node.options.boot).then_some(Admission::Refused)
}

/// Asks all known managers at once. Only the leader answers.
pub(super) async fn ask_leader(
    node: &Context,
    ports: &dyn Ports,
    record: &NodeRecord,
    is_leaving: bool,
) -> Option<Admission> {
    let disk = node.machine.agent_disk(&node.files.agent_folder());
    let known = AgentRecord::load(&*disk).await.unwrap_or_default().managers;
    let managers = [&known, &record.managers].into_iter().find(|list| !list.is_empty())?;
    let request = AdmitMachine { boot: node.options.boot, mark: record.mark, is_leaving };
    let calls = ports.calls();
    let mut asked = Vec::new();
    for peer in managers {
        let (addr, expect) = (peer.addr, Expect::listed(peer));
        asked.push(
            call(&*calls, addr, expect, Method::AdmitMachine, &request, ANSWER_DEADLINE).boxed(),
        );
    }
    let (answer, _) = select_ok(asked).await.ok()?;
    Some(answer)
}
