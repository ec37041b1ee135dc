//! Converts a volume that needs snapshots, and chooses the nodes for its copies. A complete copy is
//! removed only when enough other copies are complete.

use super::inputs::Inputs;
use shoal_model::volume::status::StandbyCopy;
use shoal_model::volume::{DataSource, Layout};
use shoal_model::{Availability, Node, NodeId, Service, Volume};
use shoal_rules::Pass;
use shoal_rules::data::colocation::Groups;
use shoal_rules::data::volumes::changes::operation;
use shoal_rules::data::volumes::failover::sound_copies;
use shoal_rules::data::volumes::group;
use shoal_rules::data::volumes::placement::{
    UnfitNode, check_layout, check_storage, companions, lacks_programs, rank, summary,
};
use shoal_rules::task::capacity;
use shoal_rules::task::placement_admits;
use shoal_scheduler::platform_matches;
use std::cmp::Reverse;
use std::time::Duration;

/// How long to wait for a down node that has a complete copy, so that a reboot does not make the
/// primary node send everything again.
const NODE_GRACE: Duration = Duration::from_secs(600);

/// The wait before a failed conversion is tried again. After an attempt that has stopped the tasks,
/// `CONVERSION_RETRY_AFTER_STOP` applies.
const CONVERSION_RETRY: Duration = Duration::from_secs(60);
const CONVERSION_RETRY_AFTER_STOP: Duration = Duration::from_secs(3_600);

/// Why a volume lacks copies or snapshots.
#[derive(Debug, thiserror::Error)]
enum CopiesProblem {
    #[error(transparent)]
    Holder(#[from] UnfitNode),
    #[error(
        "its conversion for snapshots has failed ({why}): run `shoal volume move {name} {holder}` \
         to try again now"
    )]
    Conversion { why: String, name: String, holder: String },
    #[error(
        "no new standby copies are created, because no service defines which nodes may store its \
         data"
    )]
    NoService,
    #[error("nodes are available for only {found} of its {count} standby copies: {why}")]
    TooFewNodes { found: usize, count: usize, why: String },
}

/// Plans the volume's copies. It acts only while the primary node reports that it has the data,
/// because otherwise the copies may be the only data left.
pub(super) fn plan(inputs: &Inputs<'_>, volume: &mut Volume, pass: &mut Pass) {
    if inputs.is_missing(volume) {
        let name = &volume.name;
        let holder = inputs.state.node_name(volume.node_id);
        volume.status.problem = Some(format!(
            "node `{holder}` does not have the volume's data: use `shoal volume adopt`, \
             `failover`, `restore` or `reset`, or remove the volume from the cluster state with \
             `shoal volume rm --cluster {name}@{holder}`"
        ));
        return;
    }
    if !volume.policy.needs_snapshots() {
        volume.status.problem = None;
        return;
    }
    let count = volume.policy.copies.as_ref().map_or(0, |copies| usize::from(copies.count));
    let is_held = inputs.held(volume).is_some() && !volume.status.awaits_data;
    let Some(holder) = inputs.state.ready_node(volume.node_id).filter(|_| is_held) else { return };
    let done = match volume.status.layout {
        Layout::Directory => convert(inputs, volume, holder, pass),
        Layout::Btrfs => choose(inputs, volume, count, pass),
    };
    volume.status.problem = done.err().map(|err| err.to_string()).or_else(|| {
        let why = inputs.held(volume)?.freeze_problem.as_ref()?;
        Some(format!(
            "its standby copies were not captured together with those of its consistency group: \
             {why}"
        ))
    });
}

fn convert(
    inputs: &Inputs<'_>,
    volume: &mut Volume,
    holder: &Node,
    pass: &mut Pass,
) -> Result<(), CopiesProblem> {
    check_layout(volume, holder)?;
    if let Some(last) = volume
        .status
        .last_operation
        .as_ref()
        .filter(|operation| operation.source == DataSource::Holder)
    {
        let wait =
            if last.stopped_for.is_zero() { CONVERSION_RETRY } else { CONVERSION_RETRY_AFTER_STOP };
        let left = wait.saturating_sub(inputs.moment.age(last.at));
        if !left.is_zero() {
            pass.wake_after(left);
            let why = last.error.as_deref().unwrap_or("its data is still a plain directory");
            return Err(CopiesProblem::Conversion {
                why: why.to_owned(),
                name: volume.name.clone(),
                holder: holder.display_name(),
            });
        }
    }
    volume.status.operation =
        Some(operation(inputs.new_id(), DataSource::Holder, holder.id, inputs.now));
    Ok(())
}

fn choose(
    inputs: &Inputs<'_>,
    volume: &mut Volume,
    count: usize,
    pass: &mut Pass,
) -> Result<(), CopiesProblem> {
    let (mut good, mut poor): (Vec<_>, Vec<_>) =
        volume.status.copies.iter().cloned().partition(|copy| is_good(inputs, volume, copy, pass));
    let meeting = meeting_nodes(inputs, volume, &good);
    // Prefer copies on nodes that the whole group can fail over to. Copies on other nodes are
    // replaced.
    good.sort_by_key(|copy| {
        (!meeting.contains(&copy.node_id), Reverse(volume.copy_rank(copy.node_id)))
    });
    let in_place = good.iter().filter(|copy| meeting.contains(&copy.node_id)).count();
    if !meeting.is_empty() {
        let kept = in_place + count.saturating_sub(meeting.len());
        poor.extend(good.drain(kept.min(good.len())..));
    }
    let mut lack = Ok(());
    if good.len() < count && volume.bound_slots.is_empty() && !volume.used_by.is_empty() {
        lack = Err(CopiesProblem::NoService);
    } else if good.len() < count {
        let is_free = |node: &Node| {
            node.id != volume.node_id && good.iter().chain(&poor).all(|it| it.node_id != node.id)
        };
        let free = inputs.state.nodes().filter(|node| is_free(node));
        let (mut able, unable): (Vec<_>, Vec<_>) =
            free.map(|node| (node, check_new(inputs, volume, node))).partition(|it| it.1.is_ok());
        let others = companions(inputs.state, volume);
        able.sort_by_cached_key(|(node, _)| {
            // After a failover the tasks and the backups have to go on at this node, so nodes with
            // enough disk space and with the programs for backups are preferred.
            let mut all = others.iter().copied().chain([&*volume]);
            let is_full = !capacity::fits_users(inputs.state, all.clone(), node.id);
            let ends_backups = all.any(|member| lacks_programs(member, &DataSource::Copy, node));
            (!meeting.contains(&node.id), ends_backups, is_full, rank(inputs.state, &others, node))
        });
        let new = able.iter().map(|(node, _)| StandbyCopy {
            node_id: node.id,
            as_of: None,
            problem: None,
            snapshots: Vec::new(),
            serial: None,
            images: Vec::new(),
        });
        good.extend(new.take(count - good.len()));
        if good.len() < count {
            let present = poor.iter().filter_map(|copy| inputs.state.node(copy.node_id));
            let present = present.filter_map(|node| check_new(inputs, volume, node).err());
            let why = summary(present.chain(unable.into_iter().filter_map(|it| it.1.err())));
            lack = Err(CopiesProblem::TooFewNodes { found: good.len(), count, why });
        }
    }
    good.sort_by_key(|copy| Reverse(volume.copy_rank(copy.node_id)));
    good.truncate(count);
    poor.retain(|copy| copy.as_of.is_some());
    poor.sort_by_key(|copy| Reverse(volume.copy_rank(copy.node_id)));
    let sound = sound_copies(volume).filter(|(id, _)| good.iter().any(|copy| copy.node_id == *id));
    poor.truncate(count - sound.count());
    good.append(&mut poor);
    good.sort_by_key(|copy| copy.node_id);
    volume.status.copies = good;
    lack
}

/// Returns the nodes on which the volume's whole group should have its copies, limited to the nodes
/// that can hold a copy of this volume. They are the nodes of the member with the most copies,
/// which itself chooses freely.
fn meeting_nodes(inputs: &Inputs<'_>, volume: &Volume, good: &[StandbyCopy]) -> Vec<NodeId> {
    let weight =
        |member: &Volume| (member.policy.copies.as_ref().map(|copies| copies.count), member.id);
    let mut others = group::others(inputs.state, volume);
    others.extend(Groups::new(inputs.state).volumes_beside(volume));
    let first = others.into_iter().max_by_key(|other| weight(other));
    let Some(first) = first.filter(|first| weight(first) > weight(volume)) else {
        return Vec::new();
    };
    let is_possible = |id: &NodeId| {
        let is_able =
            |node: &Node| node.id != volume.node_id && check_new(inputs, volume, node).is_ok();
        good.iter().any(|copy| copy.node_id == *id)
            || inputs.state.node(*id).is_some_and(|node| is_able(node))
    };
    first.status.copies.iter().map(|copy| copy.node_id).filter(is_possible).collect()
}

/// Whether a copy is on a node to which the volume could fail over, now or soon.
fn is_good(inputs: &Inputs<'_>, volume: &Volume, copy: &StandbyCopy, pass: &mut Pass) -> bool {
    let grace = if copy.as_of.is_some() { NODE_GRACE } else { Duration::ZERO };
    match inputs.grace_left(copy.node_id, grace) {
        Some(Duration::ZERO) => return false,
        Some(left) => pass.wake_after(left),
        None => {}
    }
    inputs.state.node(copy.node_id).is_some_and(|node| check_node(inputs, volume, node).is_ok())
}

fn check_new(inputs: &Inputs<'_>, volume: &Volume, node: &Node) -> Result<(), UnfitNode> {
    check_node(inputs, volume, node)?;
    match node.disk_shortage() {
        _ if !inputs.answers(node.id) => Err(UnfitNode::Silent { node: node.display_name() }),
        Some(shortage) => Err(UnfitNode::ShortOfDisk { node: node.display_name(), shortage }),
        None => Ok(()),
    }
}

/// Checks that the node may store a copy of the volume. A node must not receive the data of a
/// service that may not run on it.
fn check_node(inputs: &Inputs<'_>, volume: &Volume, node: &Node) -> Result<(), UnfitNode> {
    if node.spec.availability == Availability::Drain {
        return Err(UnfitNode::Drained { node: node.display_name() });
    }
    if let Some(service) =
        services(inputs, volume).find(|it| !placement_admits(node, &it.spec.task.placement))
    {
        let has_platform = platform_matches(&service.spec.task.placement.platforms, node);
        let node = node.display_name();
        let service = service.spec.name.clone();
        return Err(if has_platform {
            UnfitNode::Constraints { node, service }
        } else {
            UnfitNode::Platform { node, service }
        });
    }
    check_storage(inputs.state, volume, node)
}

fn services<'a>(
    inputs: &Inputs<'a>,
    volume: &'a Volume,
) -> impl Iterator<Item = &'a Service> + use<'a> {
    let state = inputs.state;
    let groups = Groups::new(state).of_volume(volume);
    let linked: Vec<_> = groups.iter().flat_map(|group| group.services()).collect();
    let bound = volume.bound_slots.iter().filter_map(move |slot| state.service(slot.service_id));
    bound.map(|service| &**service).chain(linked)
}
