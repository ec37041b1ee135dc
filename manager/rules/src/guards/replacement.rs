//! What happens to a node's data when another machine replaces it. No volume is emptied without the
//! user's confirmation.

use super::nodes::spare_data;
use crate::data::inventory::{self, NodeData};
use crate::data::replica_group;
use crate::data::volumes::changes::backup_as_of;
use crate::data::volumes::failover::{self, Failover};
use crate::data::volumes::placement::mates;
use crate::ingress::dns_lookups::{Lookups, advise_without};
use shoal_model::control::{HeldVolume, Pin, Replacement, Rescue};
use shoal_model::spec::MountKind;
use shoal_model::volume::place::RepositoryLocation;
use shoal_model::{Node, NodeId, Service, ServiceMode, Timestamp, Volume};
use shoal_scheduler::constraint::{self, Key, Operator};
use shoal_store::State;
use std::collections::BTreeSet;
use std::path::Path;

/// Files below these paths belong to the running system, and don't count as data.
const SYSTEM_PATHS: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

/// Returns the plan for replacing the node.
pub fn plan(state: &State, lookups: &Lookups, node: &Node, now: Timestamp) -> Replacement {
    let is_lost = state.ready_node(node.id).is_none();
    let (mut volumes, mut left_behind) = (Vec::new(), Vec::new());
    for data in inventory::on_node(state, node.id) {
        match data {
            NodeData::Volume(it) if !it.materialized || it.is_shared() || it.status.awaits_data => {
            }
            NodeData::Volume(volume) => volumes.push(describe(state, volume, is_lost, now)),
            NodeData::HostPath { path, service } => left_behind.push(format!(
                "service `{service}` would wait for its files: copy `{path}` to the new machine, \
                 and run `shoal node assign-path NODE {path}`"
            )),
            NodeData::Unmanaged(files) if is_lost => left_behind.push(format!(
                "{files} has no standby copy and no backup: if the old machine might still boot, \
                 try that first"
            )),
            NodeData::Unmanaged(files) => {
                left_behind.push(format!("{files} would be lost: {}", files.advice()));
            }
        }
    }
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    let directories = directories(state, node.id);
    let mut notes = notes(state, node.id, &volumes);
    notes.extend(directories.iter().map(|(service, path)| {
        format!("the directory {path}, which service {service} writes to, is NOT copied")
    }));
    notes.extend(
        advise_without(state, lookups, node.id).iter().map(|advice| {
            format!("{}, unless the new machine gets the same address", advice.text())
        }),
    );
    let mut obstacles: Vec<_> = volumes.iter().filter_map(|held| obstacle(held, is_lost)).collect();
    obstacles.extend(volumes.iter().filter_map(|held| damage(state, held)));
    obstacles.extend(directories.iter().map(|(service, path)| {
        format!(
            "service `{service}` would start without its files: copy `{path}` to the new machine"
        )
    }));
    obstacles.extend(left_behind);
    if !is_lost {
        let guests = state.volumes_concerning(node.id);
        obstacles.extend(guests.filter_map(|volume| spare_data(state, volume, node.id, false)));
    }
    let refusal = (!obstacles.is_empty()).then(|| {
        format!(
            "not all of its data would be transferred:\n{}\nUse --force to replace the machine \
             anyway",
            obstacles.join("\n")
        )
    });
    Replacement { is_lost, volumes, pins: pins(state, node), notes, refusal }
}

fn describe(state: &State, volume: &Volume, is_lost: bool, now: Timestamp) -> HeldVolume {
    let used_by = volume.users(state.services().map(|service| &**service));
    let is_bound = volume.bound_slots.iter().any(|key| key.slot > 0);
    let rescue = if !is_bound && !used_by.is_empty() {
        Rescue::PerNode
    } else if !volume.has_local_data() {
        Rescue::Stranded
    } else if is_lost {
        without_holder(state, volume)
    } else {
        Rescue::Move
    };
    let size_bytes = volume.status.size_bytes;
    let member = replica_group::member_loss(state, volume, now).filter(|_| is_lost);
    HeldVolume { id: volume.id, name: volume.name.clone(), used_by, size_bytes, rescue, member }
}

/// Returns the newest data that remains without the primary node. A task's volumes come either all
/// from copies or all from backups.
fn without_holder(state: &State, volume: &Volume) -> Rescue {
    let Some(failover) = best_failover(state, volume) else {
        return last_backup(state, volume).map_or(Rescue::Stranded, |at| Rescue::Restore { at });
    };
    // `None` sorts lowest, so this is `Some` only if every volume has a backup.
    let oldest_backup =
        failover.parts.iter().map(|part| last_backup(state, part.volume)).min().flatten();
    if let Some(at) = last_backup(state, volume).filter(|_| oldest_backup > failover.as_of()) {
        return Rescue::Restore { at };
    }
    let node_id = failover.target;
    match volume.whole_copy_on(node_id).and(failover.as_of()) {
        Some(as_of) => Rescue::Failover { node_id, node: state.node_name(node_id), as_of },
        None => Rescue::Emptied,
    }
}

/// Returns the most recent failover that includes the volume and all other volumes of its tasks,
/// crash-consistent with each other. Any intact copy is preferred over a damaged one.
fn best_failover<'a>(state: &'a State, volume: &'a Volume) -> Option<Failover<'a>> {
    let members = mates(state, volume).into_iter().chain([volume]);
    let places = members.flat_map(|member| member.whole_copies().map(|(node_id, _)| node_id));
    let places: BTreeSet<NodeId> = places.collect();
    let nodes = places.into_iter().filter_map(|node_id| state.ready_node(node_id));
    let failovers = nodes.map(|node| failover::plan(state, volume, node, true));
    failovers
        .filter(|found| failover::check_whole(state, found).is_ok())
        .max_by_key(|found| (found.damaged().is_none(), found.as_of(), found.target))
}

fn last_backup(state: &State, volume: &Volume) -> Option<Timestamp> {
    volume.policy.backup.as_ref()?;
    backup_as_of(state, volume)
}

fn obstacle(volume: &HeldVolume, is_lost: bool) -> Option<String> {
    let name = &volume.name;
    if let Some(member) = &volume.member {
        let risk = match volume.rescue {
            Rescue::Failover { .. } | Rescue::Restore { .. } => {
                "would go back to older data than its peers have, which can break a replicated database"
            }
            _ => "has no usable standby copy and no backup",
        };
        return Some(format!(
            "volume `{name}` {risk}. {}. To reset it, add the new machine with `shoal machine add`, \
             reset it with `--node NEW --node-is-off`, and run this command again",
            member.text
        ));
    }
    match volume.rescue {
        Rescue::PerNode => Some(format!(
            "volume `{name}` would start empty, because {} is a global service: to transfer the \
             data, remove the service now, and deploy it again afterwards",
            volume.used_by.join(", ")
        )),
        Rescue::Stranded if is_lost => Some(format!(
            "volume `{name}` has no usable standby copy and no backup: if the old machine might \
             still boot, try that first"
        )),
        Rescue::Stranded => Some(format!(
            "volume `{name}` is on a device or a plugin of that machine, and can't be moved"
        )),
        Rescue::Move | Rescue::Failover { .. } | Rescue::Restore { .. } | Rescue::Emptied => None,
    }
}

/// Returns a warning if the volume would fail over to a damaged copy. Only a person can decide
/// whether that copy is better than an older backup.
fn damage(state: &State, held: &HeldVolume) -> Option<String> {
    let Rescue::Failover { node_id, node, .. } = &held.rescue else { return None };
    let volume = state.volume(held.id)?;
    volume.status.damaged_copies.contains(node_id).then(|| {
        let way_out = failover::way_around_damage(state, volume);
        format!("the copy of volume `{}` on node `{node}` is damaged; {way_out}", held.name)
    })
}

/// Describes the backups that may be lost with the node, and the data that it stores for other
/// nodes' volumes.
fn notes(state: &State, id: NodeId, held: &[HeldVolume]) -> Vec<String> {
    let mut notes = Vec::new();
    for volume in held.iter().filter_map(|held| state.volume(held.id)) {
        if let Some(policy) = &volume.policy.backup
            && let Ok(RepositoryLocation::Directory(path)) =
                RepositoryLocation::parse(&policy.repository.location)
        {
            notes.push(format!(
                "the backups of {} are in the directory {path}, which the new machine must have \
                 too",
                volume.name
            ));
        }
    }
    for volume in state.volumes_concerning(id).filter(|volume| volume.node_id != id) {
        let name = &volume.name;
        let holder = state.node_name(volume.node_id);
        if volume.status.copies.iter().any(|copy| copy.node_id == id) {
            notes.push(format!(
                "it has a standby copy of volume {name}, which is on {holder}: the cluster \
                 creates a new standby copy"
            ));
        } else if volume.status.former.iter().any(|former| former.node_id == id) {
            notes.push(format!("volume {name} is on {holder} already"));
        }
    }
    notes
}

/// The paths of the node that tasks write to, or have written to, each with the name of its
/// service.
fn directories(state: &State, id: NodeId) -> BTreeSet<(String, String)> {
    let services: BTreeSet<_> = state.tasks_by_node(id).map(|task| task.service_id).collect();
    let services = services.into_iter().filter_map(|service_id| state.service(service_id));
    let mut found = BTreeSet::new();
    for service in services.filter(|service| !service.pending_delete) {
        for mount in service.spec.task.container.mounts.iter().filter(|mount| !mount.read_only) {
            if let MountKind::Bind { source, .. } = &mount.kind
                && !is_settled(service, &mount.target)
                && !SYSTEM_PATHS.iter().any(|system| Path::new(source).starts_with(system))
            {
                found.insert((service.spec.name.clone(), source.clone()));
            }
        }
    }
    found
}

/// Whether the bind has a placement rule that prevents any task from starting without its files.
fn is_settled(service: &Service, target: &str) -> bool {
    let mut binds = service.spec.task.host_binds().filter(|bind| bind.target == target);
    let is_global = service.spec.mode == ServiceMode::Global;
    binds.any(|bind| bind.rule.is_some() && !(is_global && bind.pins()))
}

/// Returns the constraints that the node meets through something that its replacement does not
/// inherit: its id, host name, IP or engine labels. Its role and node labels are inherited.
fn pins(state: &State, node: &Node) -> Vec<Pin> {
    let mut pins = Vec::new();
    for service in state.services().filter(|service| !service.pending_delete) {
        let all = constraint::parse(&service.spec.task.placement.constraints).unwrap_or_default();
        for found in all.iter().filter(|found| found.operator == Operator::Equal) {
            let is_own =
                matches!(found.key, Key::Id | Key::Hostname | Key::Ip | Key::EngineLabel(_));
            let has_other = || {
                state
                    .nodes()
                    .any(|other| other.id != node.id && other.takes_tasks() && found.matches(other))
            };
            if is_own && found.matches(node) && !has_other() {
                pins.push(Pin {
                    service: service.spec.name.clone(),
                    constraint: found.to_string(),
                });
            }
        }
    }
    pins
}
