//! Checks how draining or removing a node affects the data on it, and the clients of its routes.

use crate::Failure;
use crate::data::inventory::{self, NodeData};
use crate::ingress::dns_lookups::{Advice, Fate, Lookups, advise_without};
use crate::ingress::sole_way_in;
use crate::orchestrator::group_waits;
use shoal_model::control::{GroupWait, Review};
use shoal_model::{NodeId, NodeState, Timestamp, Volume};
use shoal_store::State;

/// The volumes on a node that replicas of services are bound to. The task of a global service does
/// not count: it ends with a drain, and has no other node to go to.
pub fn held_volumes(state: &State, id: NodeId) -> impl Iterator<Item = &Volume> {
    let volumes = state.volumes_by_node(id).map(|volume| &**volume);
    volumes.filter(|volume| binds_replicas(state, volume))
}

fn binds_replicas(state: &State, volume: &Volume) -> bool {
    volume.bound_slots.iter().any(|key| key.slot > 0) && !users(state, volume).is_empty()
}

pub(super) fn drain(state: &State, id: NodeId, now: Timestamp) -> Review {
    let node = state.node_name(id);
    let mut lines = String::new();
    let mut warnings = Vec::new();
    for data in inventory::on_node(state, id) {
        match data {
            NodeData::Volume(volume) if !binds_replicas(state, volume) => {}
            NodeData::Volume(volume) => {
                let described = describe(state, volume);
                lines += &format!("  {described}\n");
                warnings.push(format!(
                    "the {described} is on {node}: its tasks stop until the node is activated, or \
                     until `shoal volume move {}` has moved it",
                    volume.name
                ));
            }
            NodeData::HostPath { path, service } => {
                lines += &format!(
                    "  path `{path}` of service `{service}`, which must be moved manually: see \
                     `shoal node assign-path --help`\n"
                );
                warnings.push(format!(
                    "service `{service}` has its data in `{path}` on {node}: its tasks stop until \
                     the node is activated"
                ));
            }
            NodeData::Unmanaged(files) => {
                let advice = files.advice();
                warnings.push(format!(
                    "{files} stays on {node}, and tasks on other nodes start without it: {advice}"
                ));
            }
        }
    }
    // Draining a node that is already down stops no tasks, so it is not refused for that reason.
    let is_down = state.node(id).is_none_or(|node| node.status.state == NodeState::Down);
    let stops_tasks = !lines.is_empty() && !is_down;
    let stop_refusal = stops_tasks.then(|| {
        format!(
            "node `{node}` is not drained, because tasks have their data on it:\n{lines}Use \
             `shoal node drain --move-volumes` to move the data first, or --force to stop these \
             tasks until the node is activated."
        )
    });
    let refusal = match (database_refusal(state, id), stop_refusal) {
        (Some(first), Some(second)) => Some(format!("{first}\n{second}")),
        (first, second) => first.or(second),
    };
    let group_refusal = group_waits::drain_refusal(state, id, now.into());
    let group_waits = group_waits::waits_on(state, id, now.into())
        .into_iter()
        .map(|wait| GroupWait { task: wait.task.name(), reason: wait.describe(state).to_string() });
    Review { refusal, warnings, group_refusal, group_waits: group_waits.collect() }
}

/// Refuses the plan of a drain that would start a database without its data.
pub fn check_drain_keeps_databases(state: &State, id: NodeId) -> Result<(), Failure> {
    database_refusal(state, id).map_or(Ok(()), |why| Err(Failure::precondition(why)))
}

/// Returns the refusal for a drain that would leave a database's files behind. Only a database's
/// anonymous volume blocks a drain, because many images declare a `VOLUME` just for a cache.
fn database_refusal(state: &State, id: NodeId) -> Option<String> {
    let node = state.node(id).filter(|node| !node.is_down())?.display_name();
    let lines = inventory::on_node(state, id).into_iter().filter_map(|data| match data {
        NodeData::Unmanaged(files) if files.is_database() => {
            Some(format!("  {files}: {}\n", files.advice()))
        }
        NodeData::Volume(_) | NodeData::HostPath { .. } | NodeData::Unmanaged(_) => None,
    });
    let lines = String::from_iter(lines);
    (!lines.is_empty()).then(|| {
        format!(
            "node `{node}` is not drained, because a database would start empty on another \
             node:\n{lines}--move-volumes can't move an anonymous volume. With --force the \
             database starts WITHOUT its data, and does not get it back when the node is activated."
        )
    })
}

/// Returns the warnings about a node's removal, which are shown to the user after the removal.
pub(super) fn removal_warnings(state: &State, lookups: &Lookups, id: NodeId) -> Vec<String> {
    let formers = state.cluster().into_iter().flat_map(|cluster| &cluster.former_managers);
    let tokens = formers.filter(|former| former.node_id == id).flat_map(|former| {
        let root = state.access_port().map(|_| {
            "the node also had the key of the access port's root certificate: if you don't trust \
             the machine, run `shoal access open --new-root`, and have all users log in again"
                .to_owned()
        });
        [format!("the join tokens were rotated: {}", former.advice())].into_iter().chain(root)
    });
    let data = inventory::on_node(state, id).into_iter().filter_map(|data| match data {
        NodeData::Volume(volume) => binds_replicas(state, volume).then(|| {
            format!(
                "the {} was on that node: its tasks wait for `shoal volume failover`, `restore` or `reset`",
                describe(state, volume)
            )
        }),
        NodeData::HostPath { path, service } => Some(format!(
            "service `{service}` had its data in `{path}` on that node: its tasks wait until you \
             put the data on another node and run `shoal node assign-path NODE {path}`"
        )),
        NodeData::Unmanaged(files) => {
            Some(format!("{files} was on that node: tasks on other nodes start without it"))
        }
    });
    let users = sole_way_in(state, id)
        .map(|reason| format!("clients can no longer reach the sites, because {reason}"));
    let records = advise_without(state, lookups, id).into_iter().map(|advice| advice.text());
    tokens.chain(data).chain(users).chain(records).collect()
}

/// Refuses to remove the last working node that a host name resolves to.
pub(super) fn records_refusal(state: &State, lookups: &Lookups, id: NodeId) -> Option<String> {
    let mut all = advise_without(state, lookups, id);
    all.retain(|it| it.is_total && it.stale.values().any(|owner| owner.fate == Fate::Up));
    (!all.is_empty()).then(|| {
        format!(
            "{}\nChange the DNS records first, and wait until the old records' TTL has passed. \
             With --force, these sites are down until then",
            Vec::from_iter(all.iter().map(Advice::text)).join("\n")
        )
    })
}

/// Returns a refusal that lists what would be lost with the node's machine. If `purge` is true, the
/// machine's data is deleted too.
pub(super) fn machine_refusal(state: &State, id: NodeId, purge: bool) -> Option<String> {
    if state.nodes().all(|node| node.id == id) {
        let refusal = "it is the last node: removing it deletes the cluster's services and secrets. Use \
                       --force to do that";
        return Some(refusal.to_owned());
    }
    if let Some(refusal) = state.volumes().find_map(|volume| spare_data(state, volume, id, purge)) {
        return Some(refusal);
    }
    if let Some(reason) = sole_way_in(state, id) {
        return Some(format!(
            "clients could no longer reach the sites, because {reason}: fix that, or use --force"
        ));
    }
    let (mut volumes, mut lines) = (Vec::new(), Vec::new());
    for data in inventory::on_node(state, id) {
        match data {
            // Ignore a volume to which no slot is bound, such as that of a global or removed
            // service, unless a purge would delete its data.
            NodeData::Volume(volume) if !purge && volume.bound_slots.is_empty() => {}
            NodeData::Volume(volume) => volumes.push(format!("`{}`", volume.name)),
            NodeData::HostPath { path, service } => lines.push(format!(
                "service `{service}` keeps its data on it, in `{path}`: copy that to another node \
                 and run `shoal node assign-path NODE {path}`, or use --force"
            )),
            NodeData::Unmanaged(files) => {
                lines.push(format!("{files} would be lost: {}, or use --force", files.advice()));
            }
        }
    }
    lines.extend((!volumes.is_empty()).then(|| {
        format!(
            "services keep their data on it, in the volumes {}: move each with `shoal volume move \
             NAME@{}`, or use --force",
            volumes.join(", "),
            state.node_name(id)
        )
    }));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Refuses a change that would lose a standby copy or earlier data of `volume` on the node `id`, if
/// that data may still be needed.
pub(super) fn spare_data(
    state: &State,
    volume: &Volume,
    id: NodeId,
    purge: bool,
) -> Option<String> {
    let has_copy = volume.whole_copies().any(|(node_id, _)| node_id == id);
    let is_safe_elsewhere = !volume.status.awaits_data
        && volume.node_id != id
        && state.ready_node(volume.node_id).is_some();
    let way_out = if has_copy && !is_safe_elsewhere {
        "has a standby copy on that node, which may be its only remaining data: use `shoal volume \
         failover`"
    } else if purge && volume.status.former.iter().any(|former| former.node_id == id) {
        "has earlier data in a retained volume on that node: remove the retained volume with \
         `shoal volume rm` on the machine"
    } else {
        return None;
    };
    Some(format!("volume `{}` {way_out}, or use --force", volume.name))
}

fn describe(state: &State, volume: &Volume) -> String {
    format!("volume `{}` of {}", volume.name, users(state, volume).join(", "))
}

fn users(state: &State, volume: &Volume) -> Vec<String> {
    volume.users(state.services().map(|service| &**service))
}
