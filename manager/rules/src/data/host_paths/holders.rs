//! Finds the host path data on a node, and lets an admin assign a path to another node.

use super::records::PathEdits;
use crate::data::path_reports::PathAnswers;
use crate::{Failure, IdSource};
use shoal_model::NodeId;
use shoal_model::access::allowance::bind_path;
use shoal_model::control::request::AssignPath;
use shoal_model::storage::host_path::{HostPath, PathHolder, PathKind, is_of_system};
use shoal_model::store::command::StoreAction;
use shoal_store::{State, holds_node};
use std::collections::BTreeSet;
use std::path::Path;

/// Returns the host paths whose data pins a service to this node, each with the name of that
/// service.
pub fn held(state: &State, node_id: NodeId) -> BTreeSet<(&str, &str)> {
    let mut found = BTreeSet::new();
    for record in state.host_paths() {
        let here = record.holders.iter().filter(|holder| holder.node_id == node_id);
        for service in here.filter_map(|it| state.service_by_name(it.service.as_deref()?)) {
            let mut binds = service.spec.task.host_binds().filter(|bind| bind.pins());
            let is_used = binds.any(|bind| record.is_at(bind.source) || bind.source.contains("{{"));
            if is_used && !service.pending_delete {
                found.insert((record.path.as_str(), service.spec.name.as_str()));
            }
        }
    }
    found
}

/// Normalises a user-supplied path, and fails if it can't contain data.
pub fn data_path(given: &str) -> Result<String, Failure> {
    bind_path(given).filter(|path| !is_of_system(path)).ok_or_else(|| {
        Failure::invalid(format!(
            "`{}` is not a valid data path: specify the absolute path that a service binds",
            given.escape_debug()
        ))
    })
}

/// Records that the data at a path, and at the paths below it, is on the node. `answers` contains
/// that node's report about the path.
pub fn assignment(
    state: &State,
    request: &AssignPath,
    answers: &PathAnswers,
    ids: &dyn IdSource,
) -> Result<Vec<StoreAction>, Failure> {
    let AssignPath { ref path, node_id, from } = *request;
    check_target(state, request, answers)?;
    let below: Vec<_> =
        state.host_paths().filter(|record| Path::new(&record.path).starts_with(path)).collect();
    let holders = below.iter().flat_map(|record| &record.holders);
    let nodes: BTreeSet<_> = holders.map(|holder| holder.node_id).collect();
    let from = former_holder(state, request, &nodes, from)?;
    let mut edits = PathEdits::new(state, ids);
    edits.note(path, answers);
    if nodes.is_empty() {
        edits.at(path).holders.insert(PathHolder { node_id, service: None, slot: 1 });
    }
    if let Some(from) = from.filter(|from| *from != node_id) {
        for record in below {
            check_unused(state, record, from)?;
            let holders = record.holders.iter().cloned();
            edits.at(&record.path).holders = holders
                .map(|old| if old.node_id == from { PathHolder { node_id, ..old } } else { old })
                .collect();
        }
    }
    Ok(edits.into_actions())
}

fn check_target(state: &State, request: &AssignPath, answers: &PathAnswers) -> Result<(), Failure> {
    let AssignPath { path, node_id, .. } = request;
    let node = state.node_name(*node_id);
    let report = answers.get(node_id).and_then(|reports| reports.get(path));
    Err(Failure::precondition(match report.map(|report| report.kind) {
        Some(PathKind::Files) => return Ok(()),
        Some(PathKind::Special) => format!("`{path}` is a socket or a device, and holds no data"),
        Some(PathKind::Missing) => format!(
            "`{path}` does not exist on node `{node}`: put the data there first, or create an \
             empty directory to start without it"
        ),
        None => {
            format!("node `{node}` has not reported whether it has `{path}`: see `shoal node ls`")
        }
    }))
}

/// Returns the node among `nodes` that gives up the data. A removed node can't be specified by
/// name.
fn former_holder(
    state: &State,
    request: &AssignPath,
    nodes: &BTreeSet<NodeId>,
    named: Option<NodeId>,
) -> Result<Option<NodeId>, Failure> {
    let path = &request.path;
    let is_done = nodes.contains(&request.node_id);
    if let Some(id) = named.filter(|id| !nodes.contains(id) && !is_done) {
        let node = state.node_name(id);
        return Err(Failure::precondition(format!("node `{node}` has no data in `{path}`")));
    }
    let removed = nodes.iter().copied().find(|id| state.node(*id).is_none());
    match named.or(removed) {
        Some(id) => Ok(Some(id)),
        None if is_done => Ok(None),
        None if nodes.len() <= 1 => Ok(nodes.first().copied()),
        None => Err(Failure::precondition(format!(
            "`{path}` has separate data on {}: use `--from` to specify which node's data this is",
            names(state, nodes)
        ))),
    }
}

/// Fails while a task on the node still uses the path. Anything that the task wrote afterwards
/// would be lost at its next start.
fn check_unused(state: &State, record: &HostPath, node_id: NodeId) -> Result<(), Failure> {
    let is_up = state.node(node_id).is_some_and(|node| !node.is_down());
    let user = state.tasks_by_node(node_id).find(|task| {
        let mut binds = task.spec.host_binds();
        is_up && holds_node(task) && binds.any(|bind| bind.pins() && record.is_at(bind.source))
    });
    user.map_or(Ok(()), |task| {
        Err(Failure::precondition(format!(
            "service `{0}` still uses `{1}` on node `{2}`: stop it with `shoal svc scale {0}=0`, \
             and copy the data after that",
            task.service_name,
            record.path,
            state.node_name(node_id)
        )))
    })
}

/// Formats the names of the first few of these nodes for a message.
pub(super) fn names(state: &State, nodes: &BTreeSet<NodeId>) -> String {
    const NAMES_MAX: usize = 4;
    let mut names: Vec<_> = nodes.iter().map(|id| state.place(*id)).collect();
    names.sort();
    names.truncate(NAMES_MAX);
    names.join(", ") + if nodes.len() > NAMES_MAX { " and more" } else { "" }
}
