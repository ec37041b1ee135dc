//! Decides which machine acts as a node when several clones have the node's key.
//!
//! A machine is rejected only with proof: either another machine responded after this one made its
//! request, or the operator has chosen another machine. A missing response proves nothing, and only
//! makes the machine wait for a limited time.

use crate::{Failure, arguments};
use shoal_model::Node;
use shoal_model::cluster::clones::{
    Admission, AdmitMachine, Choice, OTHER_MACHINES_MAX, OtherMachine,
};
use shoal_model::cluster::level;
use shoal_model::control::request::ChooseMachine;
use shoal_model::messages::session::HELD_LEASE;
use shoal_model::primitives::fencing;
use shoal_model::primitives::id::BootId;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{Object, StoreAction};
use shoal_store::State;
use std::net::IpAddr;
use std::time::Duration;

/// A machine that wants to act as a node.
#[derive(Debug, Clone, Copy)]
pub struct Applicant {
    pub boot: BootId,
    /// See [`AdmitMachine::mark`].
    pub mark: Option<BootId>,
    pub addr: IpAddr,
}

/// What the leader knows about the machine that has acted as the node so far.
#[derive(Debug, Clone, Copy)]
pub struct Presence {
    /// The boot id and the address of the node's open session.
    pub session: Option<(BootId, IpAddr)>,
    pub silence: Duration,
    /// Whether the open session responded to a liveness check that was sent after the applicant's
    /// request.
    pub has_answered: bool,
}

/// Whether `applicant` may act as `node` now.
pub fn evaluate(state: &State, node: &Node, applicant: Applicant, presence: Presence) -> Admission {
    let granted = Admission::Granted { addr: applicant.addr };
    let after = |wait| if presence.silence >= wait { granted } else { Admission::Pending };
    let after_death = || after(time_to_die(state, node));
    let has = |choice| node.other_machines.iter().any(|other| other.choice == choice);
    match node.choice_about(applicant.mark.unwrap_or(applicant.boot)) {
        Some(Choice::Chosen) if has(Choice::Stopping) => return after_death(),
        Some(Choice::Chosen) => return granted,
        Some(Choice::Open | Choice::Stopping | Choice::Rejected) => return Admission::Refused,
        None if has(Choice::Chosen) => return Admission::Refused,
        None => {}
    }
    let (addr, is_marked) = match (presence.session.or(stored_machine(node)), applicant.mark) {
        (Some((boot, _)), _) if boot == applicant.boot => return granted,
        (None, None) => return granted,
        (present, mark) => (present.map(|(_, addr)| addr), mark.is_some()),
    };
    if is_marked {
        // Below feature level `V0_3` the operator can't choose a machine, so a machine marked as a
        // clone may take over a node that is down. Otherwise that node would stay down for ever.
        let is_heir = state.feature_level() < level::V0_3 && node.is_down();
        return if is_heir { after_death() } else { Admission::Refused };
    }
    let is_at_same_addr = addr == Some(applicant.addr);
    let gets_raft_log = node.manager.as_ref().is_some_and(|it| it.addr.ip() == applicant.addr);
    let mut own_addresses = node.description.iter().flat_map(|it| &it.local_addresses);
    if gets_raft_log && !is_at_same_addr {
        // Admit the machine at once: it has the manager's address, so only it can be the manager,
        // and the quorum may depend on it.
        granted
    } else if presence.has_answered {
        Admission::Refused
    } else if !is_at_same_addr && !own_addresses.any(|own| *own == applicant.addr) {
        after_death()
    } else if presence.session.is_some() {
        // This is probably a quick reboot. Wait briefly anyway, in case two machines are behind one
        // NAT.
        after(state.heartbeats().period.saturating_mul(2))
    } else {
        granted
    }
}

/// Returns how long the node's machine must be unreachable before it counts as dead and has stopped
/// all fenced tasks.
fn time_to_die(state: &State, node: &Node) -> Duration {
    let times = state.heartbeats();
    let is_fenced = state
        .tasks_by_node(node.id)
        .any(|task| task.on_partition == OnPartition::Stop && task.occupies_node());
    let held = (node.hold_until.is_some() && !node.is_down()).then_some(HELD_LEASE);
    let lease = held.max(is_fenced.then_some(times.fence_timeout));
    times.down_limit.max(lease.unwrap_or_default().saturating_add(fencing::MARGIN))
}

fn stored_machine(node: &Node) -> Option<(BootId, IpAddr)> {
    Some((node.description.as_ref()?.boot?, node.status.addr.parse().ok()?))
}

/// Returns the node updated with what was learned from a request from `addr` and the response to
/// it, or `None` if nothing changed.
///
/// Only a machine that is marked as a clone is recorded, so a delayed message from an earlier boot
/// raises no alarm.
pub fn noted(node: &Node, request: AdmitMachine, addr: IpAddr, answer: Admission) -> Option<Node> {
    let mark = request.mark?;
    let mut next = node.clone();
    let others = &mut next.other_machines;
    if request.is_leaving {
        others.retain(|other| other.mark != mark);
    } else if let Admission::Granted { .. } = answer {
        others.retain(|other| other.mark != mark);
        others.iter_mut().for_each(note_stopped);
        next.description.iter_mut().for_each(|it| it.boot = Some(request.boot));
        next.status.addr = addr.to_string();
    } else if let Some(known) = others.iter_mut().find(|other| other.mark == mark) {
        known.addr = addr;
        note_stopped(known);
    } else {
        add(others, OtherMachine { mark, addr, choice: Choice::Open });
    }
    (next != *node).then_some(next)
}

fn note_stopped(machine: &mut OtherMachine) {
    if machine.choice == Choice::Stopping {
        machine.choice = Choice::Rejected;
    }
}

/// Adds a machine to the list. If the list is full, the oldest rejected machine is dropped; its
/// clone mark still prevents its admission.
fn add(others: &mut Vec<OtherMachine>, machine: OtherMachine) {
    if others.len() >= OTHER_MACHINES_MAX {
        let Some(old) = others.iter().position(|it| it.choice == Choice::Rejected) else { return };
        others.remove(old);
    }
    others.push(machine);
}

/// Lists a node's machines, the active one first, with the identifiers that [`choose`] accepts. The
/// identifier is the address, or the id if several machines have that address.
pub fn machines(node: &Node) -> Vec<(String, BootId)> {
    let acting = stored_machine(node).filter(|(boot, _)| node.choice_about(*boot).is_none());
    let others = node.other_machines.iter().map(|other| (other.mark, other.addr));
    let all: Vec<_> = acting.into_iter().chain(others).collect();
    let named = all.iter().map(|&(id, addr)| {
        let is_shared = all.iter().any(|other| other.0 != id && other.1 == addr);
        (if is_shared { id.to_string() } else { addr.to_string() }, id)
    });
    named.collect()
}

/// Selects one machine to act as the node, and rejects the others.
pub fn choose(state: &State, request: &ChooseMachine) -> Result<Vec<StoreAction>, Failure> {
    let ChooseMachine { node_id, machine } = request;
    let node = state.node(*node_id).ok_or_else(|| Failure::not_found("node", *node_id))?;
    let name = node.display_name();
    let all = machines(node);
    let Some(&(_, id)) = all.iter().find(|(word, _)| word == machine) else {
        let known: Vec<_> = all.iter().map(|(word, _)| word.as_str()).collect();
        return Err(Failure::precondition(format!(
            "node `{name}` has no machine `{machine}`: choose one of these: {}",
            known.join(", ")
        )));
    };
    let stays = matches!(node.choice_about(id), None | Some(Choice::Stopping));
    if !stays && node.manager.is_some() {
        let way = if state.nodes_in_raft().count() > 1 {
            format!("run `shoal node demote {}` first", arguments::node(state, node))
        } else {
            format!(
                "power off the current machine, and run `shoal init --force-new-cluster` on \
                 {machine}"
            )
        };
        return Err(Failure::precondition(format!(
            "node `{name}` is a manager, and its other machine has an outdated cluster state: \
             {way}"
        )));
    }
    let mut next = Node::clone(node);
    let others = &mut next.other_machines;
    others.retain(|other| !stays || other.mark != id);
    for other in others.iter_mut().filter(|other| other.choice != Choice::Stopping) {
        other.choice = if other.mark == id { Choice::Chosen } else { Choice::Rejected };
    }
    if let Some((mark, addr)) = stored_machine(node)
        && !stays
        && node.choice_about(mark).is_none()
    {
        add(others, OtherMachine { mark, addr, choice: Choice::Stopping });
    }
    Ok(vec![StoreAction::Update(Object::Node(Box::new(next)))])
}

#[cfg(test)]
mod tests;
