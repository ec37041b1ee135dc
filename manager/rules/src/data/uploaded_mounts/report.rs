//! Reports each modified copy of an uploaded bind mount, for the services that mount it, or else
//! for its node.

use super::scan::{is_in_use, mounts};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::storage::uploaded_mount::{ProjectCopy, copy_name};
use shoal_model::{NodeId, Service, TaskState};
use shoal_store::{State, holds_node};

/// A modified copy of the files that a service mounts.
pub struct Report<'a> {
    state: &'a State,
    service: &'a Service,
    copy: &'a ProjectCopy,
    /// A task of the service runs on another node, and so does not see what was written.
    is_missed: bool,
}

/// Returns the modified copies of the service's files, the most serious first.
pub fn of_service<'a>(state: &'a State, service: &'a Service) -> Vec<Report<'a>> {
    let report = |copy: &'a ProjectCopy| {
        let is_missed = state.tasks_by_service(service.id).any(|task| {
            holds_node(task)
                && task.desired == TaskState::Running
                && task.node_id != Some(copy.node_id)
        });
        Report { state, service, copy, is_missed }
    };
    let own = written(state).filter(|copy| mounts(&service.spec.task, copy));
    let mut reports: Vec<_> = own.map(report).collect();
    reports.sort_by_key(|report| (!report.is_stranded(), !report.is_missed));
    reports
}

/// Returns the node's local volumes that contain modified copies which no service mounts any more.
pub fn set_aside(state: &State, node_id: NodeId) -> Vec<String> {
    let here = written(state).filter(|copy| copy.node_id == node_id);
    let unused = here.filter(|copy| !state.live_services().any(|it| mounts(&it.spec.task, copy)));
    unused.map(|copy| copy_name(&copy.image)).collect()
}

impl Report<'_> {
    /// Whether the service is running but none of its tasks has the modified files.
    pub fn is_stranded(&self) -> bool {
        self.is_missed && !is_in_use(self.state, self.copy)
    }

    /// Returns a one-line reason, which contains no file name chosen by a task.
    pub fn reason(&self) -> Sentence {
        let effect = if self.is_missed {
            "the service's tasks on other nodes don't see those writes"
        } else {
            "those writes would be lost with the node"
        };
        sentence!(
            "the uploaded bind mount at `{path}` of service `{service}` was written to on node \
             `{node}`, and {effect}",
            path = Sentence::owned(&self.copy.target, self.service.stack()),
            service = Sentence::owned(&self.service.spec.name, self.service.stack()),
            node = Sentence::public(self.state.node_name(self.copy.node_id)),
            effect
        )
    }

    /// Returns advice for the user. It omits the end of the volume's name, which would let a viewer
    /// confirm a guess at the files' content.
    pub fn way_out(&self) -> String {
        let keep = "To keep what was written, move it to a volume: see \"What tasks write\" in the \
             reference on relative bind mounts.";
        if !self.is_missed {
            return keep.to_owned();
        }
        let volume = copy_name(&self.copy.image);
        format!(
            "{keep} To move the tasks to that node, run `shoal svc update --force {}`; this works \
             if the node can run them and they have written nothing on their current nodes. To \
             discard the data, remove the volume `{}…` on that node.",
            self.service.spec.name,
            volume.trim_end_matches(|letter: char| letter.is_ascii_hexdigit())
        )
    }
}

fn written(state: &State) -> impl Iterator<Item = &ProjectCopy> {
    state.project_copies().map(|copy| &**copy).filter(|copy| copy.written.is_some())
}
