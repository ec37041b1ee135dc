//! Rules about the states of a task.

use shoal_model::spec::{Protocol, PublishMode};
use shoal_model::volume::SlotKey;
use shoal_model::{Task, TaskState, TaskStatus};

/// Whether the task occupies its node: it is assigned to the node, and not known to have ended. A
/// global task that is still waiting for its node occupies nothing yet.
pub fn holds_node(task: &Task) -> bool {
    task.node_id.is_some()
        && task.status.state >= TaskState::Assigned
        && !task.status.state.is_terminal()
}

/// Whether the task is waiting for the scheduler to assign it to a node.
pub(crate) fn is_unassigned(task: &Task) -> bool {
    task.status.state < TaskState::Assigned && task.desired <= TaskState::Running
}

/// Whether the task may be deleted at once, because it is unwanted and runs nowhere.
pub(crate) fn is_removable(task: &Task) -> bool {
    task.desired == TaskState::Remove && !holds_node(task)
}

/// Whether managers may set `state` as a task's desired state.
pub(crate) const fn is_desired_state(state: TaskState) -> bool {
    matches!(state, TaskState::Ready | TaskState::Running | TaskState::Shutdown | TaskState::Remove)
}

/// Whether `next` is a step forward from the desired state `now`.
pub fn forwards_desired(now: TaskState, next: TaskState) -> bool {
    is_desired_state(next) && next > now
}

/// The fixed host ports that the task occupies on its node.
pub(crate) fn host_ports(task: &Task) -> impl Iterator<Item = (Protocol, u16)> {
    task.ports
        .iter()
        .filter(|port| port.mode == PublishMode::Host && port.published != 0)
        .map(|port| (port.protocol, port.published))
}

/// Whether a report replaces the stored status. The observed state only moves forward; a terminal
/// state is final, so that freed resources stay free; `remove` is never observed. A report of the
/// same state updates the details.
pub fn accepts_report(stored: &TaskStatus, report: &TaskStatus) -> bool {
    if report.state == TaskState::Remove {
        return false;
    }
    if stored.state.is_terminal() {
        return report.state == stored.state && report != stored;
    }
    report.state >= stored.state && report != stored
}

/// Whether a status report shows progress in the task's first startup. Reports from a crashing or
/// flapping task never count as progress.
pub(crate) fn advances(stored: &TaskStatus, report: &TaskStatus) -> bool {
    let is_pulling =
        report.state == TaskState::Preparing && report.pulled_bytes > stored.pulled_bytes;
    let is_further = report.state > stored.state || (report.ready && !stored.ready);
    (is_pulling || is_further) && !report.state.is_terminal() && report.has_had_no_fault()
}

/// The slot that the task fills.
pub const fn slot_of(task: &Task) -> SlotKey {
    SlotKey { service_id: task.service_id, slot: task.slot }
}
