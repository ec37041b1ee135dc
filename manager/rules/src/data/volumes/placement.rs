//! Which nodes can have a volume's data, and run its tasks. Each refusal names the node and says
//! what would help.

use crate::data::colocation::{Groups, NoSpace};
use shoal_model::cluster::node::DiskShortage;
use shoal_model::monitoring::sentence::{Sentence, ToSentence};
use shoal_model::sentence;
use shoal_model::volume::programs::{MissingProgram, lacking_package};
use shoal_model::volume::{BtrfsSupport, DataSource};
use shoal_model::{Node, NodeId, Volume};
use shoal_store::{Misfit, State, check_relation, check_space, slot_of};
use std::collections::BTreeSet;

/// Maximum number of volumes that must stay on one node together.
const COMPANIONS_MAX: usize = 64;

/// Maximum number of reasons for rejecting nodes in one message.
pub(super) const REASONS_MAX: usize = 3;

/// The reason why a node can't host a volume, a standby copy of it, or a restore test of its
/// backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_sentence())]
pub enum UnfitNode {
    Layout {
        node: String,
        lack: &'static str,
    },
    GlobalTask {
        service: String,
        node: String,
    },
    NameTaken {
        node: String,
        name: String,
    },
    OldData {
        node: String,
    },
    Closed {
        node: String,
    },
    NoSpace {
        task: String,
        node: String,
        why: Misfit,
    },
    NoCapacityForGroup {
        group: String,
        node: String,
        why: Box<NoSpace>,
    },
    Silent {
        node: String,
    },
    ShortOfDisk {
        node: String,
        shortage: DiskShortage,
    },
    Drained {
        node: String,
    },
    Constraints {
        node: String,
        service: String,
    },
    Platform {
        node: String,
        service: String,
    },
    TakesNoTasks {
        node: String,
    },
    Forbidden {
        task: String,
        node: String,
        why: Misfit,
    },
    ShortOfMemory {
        node: String,
    },
    #[error(transparent)]
    Program(#[from] MissingProgram),
}

impl ToSentence for UnfitNode {
    fn to_sentence(&self) -> Sentence {
        match self {
            Self::Layout { node, lack } => {
                sentence!("node `{node}` {lack}", node = Sentence::public(node), lack)
            }
            Self::GlobalTask { service, node } => sentence!(
                "the task of the global service `{service}` can't follow it to node `{node}`",
                service = Sentence::name(service),
                node = Sentence::public(node)
            ),
            Self::NameTaken { node, name } => sentence!(
                "node `{node}` has another volume `{name}`",
                node = Sentence::public(node),
                name = Sentence::name(name)
            ),
            Self::OldData { node } => sentence!(
                "node `{node}` has not moved its old data to a retained volume yet",
                node = Sentence::public(node)
            ),
            Self::Closed { node } => sentence!(
                "node `{node}` does not accept tasks: see `shoal node ls`",
                node = Sentence::public(node)
            ),
            Self::NoSpace { task, node, why } => sentence!(
                "`{task}` could not run on node `{node}`: {why}",
                task = Sentence::name(task),
                node = Sentence::public(node),
                why = Sentence::unmarked(why)
            ),
            Self::NoCapacityForGroup { group, node, why } => sentence!(
                "{group}, but node `{node}` can't run them all: {why}",
                group = Sentence::unmarked(group),
                node = Sentence::public(node),
                why = Sentence::unmarked(why)
            ),
            Self::Silent { node } => {
                sentence!("node `{node}` does not respond", node = Sentence::public(node))
            }
            Self::ShortOfDisk { node, shortage } => sentence!(
                "node `{node}` is {shortage}",
                node = Sentence::public(node),
                shortage = Sentence::public(shortage)
            ),
            Self::Drained { node } => {
                sentence!("node `{node}` is drained", node = Sentence::public(node))
            }
            Self::Constraints { node, service } => sentence!(
                "node `{node}` does not satisfy the constraints of service `{service}`",
                node = Sentence::public(node),
                service = Sentence::name(service)
            ),
            Self::Platform { node, service } => sentence!(
                "the image of service `{service}` does not support the platform of node `{node}`",
                service = Sentence::name(service),
                node = Sentence::public(node)
            ),
            Self::TakesNoTasks { node } => {
                sentence!("node `{node}` does not accept tasks", node = Sentence::public(node))
            }
            Self::Forbidden { task, node, why } => sentence!(
                "`{task}` may not run on node `{node}`, as {why}",
                task = Sentence::name(task),
                node = Sentence::public(node),
                why = Sentence::unmarked(why)
            ),
            Self::ShortOfMemory { node } => {
                sentence!("node `{node}` is short of memory", node = Sentence::public(node))
            }
            Self::Program(missing) => Sentence::unmarked(missing),
        }
    }
}

/// Checks that the node can store the volume in the layout that its policy needs.
pub fn check_layout(volume: &Volume, node: &Node) -> Result<(), UnfitNode> {
    if !volume.policy.needs_snapshots() {
        return Ok(());
    }
    let support =
        node.description.as_ref().map(|description| description.volumes.btrfs).unwrap_or_default();
    let lack = match support {
        BtrfsSupport::Native => return Ok(()),
        BtrfsSupport::Image if volume.policy.image_size_bytes().is_some() => return Ok(()),
        BtrfsSupport::Image => {
            "has no btrfs data root, so it stores volumes with standby copies or snapshots in a \
             disk image: set the volume's maximum size with `--size`"
        }
        BtrfsSupport::NoPrograms => {
            "lacks the programs for snapshots and copies: install btrfs-progs there"
        }
        BtrfsSupport::NoKernel => {
            "lacks btrfs or loop devices, which volumes with copies or snapshots need: run `modprobe -a btrfs loop` there"
        }
    };
    Err(UnfitNode::Layout { node: node.display_name(), lack })
}

/// Checks that the node could become the primary node.
pub fn check_storage(state: &State, volume: &Volume, node: &Node) -> Result<(), UnfitNode> {
    check_layout(volume, node)?;
    if node.id == volume.node_id {
        return Ok(());
    }
    let name = &volume.name;
    if let Some(task) = state.volume_tasks(volume.id).find(|task| task.slot == 0) {
        let service = &task.service_name;
        return Err(UnfitNode::GlobalTask { service: service.clone(), node: node.display_name() });
    }
    let rival = state.volume_by_name(node.id, name).or_else(|| state.name_rival(node.id, name));
    if rival.is_some_and(|rival| rival.id != volume.id) {
        return Err(UnfitNode::NameTaken { node: node.display_name(), name: name.clone() });
    }
    if volume
        .status
        .former
        .iter()
        .any(|former| former.node_id == node.id && former.retained_as.is_none())
    {
        let is_silent = state.ready_node(node.id).is_none();
        let node = node.display_name();
        return Err(if is_silent {
            UnfitNode::Silent { node }
        } else {
            UnfitNode::OldData { node }
        });
    }
    Ok(())
}

/// Checks that the volume's tasks could start on the node now.
pub fn check_tasks(state: &State, volume: &Volume, node: &Node) -> Result<(), UnfitNode> {
    if !node.takes_tasks() {
        return Err(UnfitNode::Closed { node: node.display_name() });
    }
    state.volume_claimants(volume).into_iter().try_for_each(|(_, task)| {
        let capacity = if task.needs_network() && node.mesh.is_none() {
            Err(Misfit::OutsideOfMesh)
        } else {
            check_space(state, task, node, None)
        };
        capacity.map_err(|why| UnfitNode::NoSpace {
            task: task.name(),
            node: node.display_name(),
            why,
        })
    })?;
    Groups::new(state).of_volume(volume).iter().try_for_each(|group| {
        group.check_arrival(state, node).map_err(|why| UnfitNode::NoCapacityForGroup {
            group: group.to_string(),
            node: node.display_name(),
            why: Box::new(why),
        })
    })
}

/// Checks that the volume's tasks would violate no `--apart` rule on the node. Once their data is
/// there, such a rule no longer stops them.
pub(crate) fn check_apart(state: &State, volume: &Volume, node: &Node) -> Result<(), UnfitNode> {
    for (service, task) in state.volume_claimants(volume) {
        for rule in state
            .relations(service)
            .iter()
            .filter(|relation| relation.is_rule() && !relation.is_near())
        {
            check_relation(state, rule, node, Some(task)).map_err(|why| UnfitNode::NoSpace {
                task: task.name(),
                node: node.display_name(),
                why,
            })?;
        }
    }
    Ok(())
}

/// Returns the other volumes that must be on the same node as this one, because they are mounted by
/// the same tasks or by co-located services.
pub fn companions<'a>(state: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    let mut groups = Groups::new(state);
    let mut beside = |volume: &Volume| {
        let tasks = state.volume_claimants(volume).into_iter().map(|(_, task)| task);
        let mounted = tasks.flat_map(|task| {
            let bound = state.volumes_bound_to(slot_of(task));
            bound.filter(move |volume| task.spec.mount_of(&volume.name).is_some())
        });
        mounted.map(|it| &**it).chain(groups.volumes_beside(volume)).collect::<Vec<&'a Volume>>()
    };
    let mut found = Vec::new();
    let mut seen = BTreeSet::from([volume.id]);
    let mut open = beside(volume);
    while let Some(next) = open.pop().filter(|_| found.len() < COMPANIONS_MAX) {
        if seen.insert(next.id) {
            found.push(next);
            open.extend(beside(next));
        }
    }
    found
}

/// Returns the other volumes that must be handled together with this one: its [`companions`], and
/// its consistency group, which outlives the services.
pub fn mates<'a>(state: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    let mut all = companions(state, volume);
    all.extend(super::group::others(state, volume));
    all.sort_by_key(|mate| mate.id);
    all.dedup_by_key(|mate| mate.id);
    all
}

/// Returns how many of `companions` are on the node, have a copy there, or are being moved to it.
pub(crate) fn company(companions: &[&Volume], node: NodeId) -> usize {
    let is_there = |volume: &Volume| {
        volume.node_id == node
            || volume.status.copies.iter().any(|copy| copy.node_id == node)
            || volume.status.operation.as_ref().is_some_and(|operation| operation.target == node)
    };
    companions.iter().filter(|companion| is_there(companion)).count()
}

/// Whether the node is known to lack a program that it needs to get the data from `source`, or to
/// back the volume up.
pub fn lacks_programs(volume: &Volume, source: &DataSource, node: &Node) -> bool {
    let written = volume.policy.backup.as_ref().map(|policy| &policy.repository);
    let read = match source {
        DataSource::Backup { repository, .. } => Some(repository),
        DataSource::Holder | DataSource::Copy | DataSource::Empty | DataSource::Local(_) => None,
    };
    written
        .into_iter()
        .chain(read)
        .any(|repository| lacking_package(node, &repository.location).is_some())
}

/// Returns a sort key for how suitable a node is for more data. Lower is better.
pub fn rank(state: &State, companions: &[&Volume], node: &Node) -> impl Ord + use<> {
    let company = company(companions, node.id);
    let load = state.volumes_concerning(node.id).count();
    (std::cmp::Reverse(company), node.disk_shortage().is_some(), load, node.id)
}

/// Summarises the first few reasons why nodes were rejected.
pub fn summary(reasons: impl Iterator<Item: ToString>) -> String {
    let first: Vec<_> = reasons.take(REASONS_MAX).map(|reason| reason.to_string()).collect();
    if first.is_empty() { "add a node".to_owned() } else { first.join("; ") }
}
