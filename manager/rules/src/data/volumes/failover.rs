//! Plans the failover of a volume, and decides whether the leader may start it automatically.
//!
//! The loop, the conditions, `node what-if` and the status "armed" that users see all call the same
//! function, so they can't disagree.

use super::changes::{backup_as_of, operation};
use super::placement::{REASONS_MAX, UnfitNode, check_storage, check_tasks, mates};
use super::{group, markers, standby_images};
use crate::task::capacity;
use shoal_model::cluster::Heartbeats;
use shoal_model::monitoring::sentence::{Sentence, ToSentence};
use shoal_model::primitives::error::{ReportedError, escaped};
use shoal_model::primitives::fencing;
use shoal_model::sentence;
use shoal_model::spec::OnPartition;
use shoal_model::volume::{DataSource, Operation};
use shoal_model::{Node, NodeId, OperationId, Timestamp, Volume};
use shoal_store::State;
use std::time::Duration;

/// A failover of a volume, together with all other volumes that its tasks need on the same node.
#[derive(Debug)]
pub struct Failover<'a> {
    pub target: NodeId,
    pub parts: Vec<Part<'a>>,
    /// The problems with this failover, worded for the user. A failover with any of them requires
    /// `--force`.
    pub(crate) flaws: Vec<NoFailover>,
}

/// One volume's part of a [`Failover`].
#[derive(Debug)]
pub struct Part<'a> {
    pub volume: &'a Volume,
    source: DataSource,
    /// The snapshot that all volumes in this volume's consistency group have in common.
    snapshot: Option<u128>,
    /// The time of the standby copy that the volume fails over to, if it uses one.
    as_of: Option<Timestamp>,
}

/// Why a volume can't fail over, or would not do so automatically.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_sentence())]
pub enum NoFailover {
    NotAsked,
    HolderRemoved,
    NoTask,
    FenceTooSlow {
        wait: Duration,
    },
    NoQuorum {
        holder: String,
    },
    NoWholeCopy,
    NoUsableCopy {
        reasons: Vec<Self>,
    },
    #[error(transparent)]
    Node(#[from] UnfitNode),
    MateElsewhere {
        name: String,
        node: String,
    },
    NoCopyOnNode {
        name: String,
        node: String,
    },
    NoCopies {
        name: String,
    },
    DifferentInstants {
        one: String,
        other: String,
        node: String,
    },
    Busy {
        name: String,
    },
    MateDoesNotAsk {
        name: String,
    },
    NotFenced {
        task: String,
        name: String,
    },
    NotArmed {
        holder: String,
        name: String,
    },
    CopyTooOld {
        name: String,
    },
    CopyDamaged {
        name: String,
        node: String,
    },
    MissingBind {
        path: String,
        node: String,
    },
    MissingImage {
        name: String,
        node: String,
    },
    DataMissing,
    Reverted {
        name: String,
    },
}

impl NoFailover {
    /// Whether a standby is only missing images, as happens after each release.
    pub fn awaits_images(&self) -> bool {
        match self {
            Self::NoUsableCopy { reasons } => reasons.iter().any(Self::awaits_images),
            other => matches!(other, Self::MissingImage { .. }),
        }
    }
}

impl ToSentence for NoFailover {
    #[expect(clippy::too_many_lines, reason = "one flat table with an arm per variant")]
    fn to_sentence(&self) -> Sentence {
        match self {
            Self::NotAsked => Sentence::public("automatic failover is not enabled for it"),
            Self::HolderRemoved => {
                Sentence::public("its node was removed, possibly while still running")
            }
            Self::NoTask => Sentence::public("no service has a task that needs it"),
            Self::FenceTooSlow { wait } => sentence!(
                "fencing alone takes {wait}, so raise `--failover-within`",
                wait = Sentence::public(format!("{wait:?}"))
            ),
            Self::NoQuorum { holder } => sentence!(
                "the managers would lose quorum without the volume's node `{holder}`; use three \
                 managers or move the volume to a worker",
                holder = Sentence::public(holder)
            ),
            Self::NoWholeCopy => Sentence::public("it has no complete standby copy"),
            Self::NoUsableCopy { reasons } => {
                Sentence::join(reasons.iter().take(REASONS_MAX).map(Self::to_sentence), "; ")
            }
            Self::Node(unfit) => unfit.to_sentence(),
            Self::MateElsewhere { name, node } => sentence!(
                "volume `{name}` is on node `{node}`",
                name = Sentence::name(name),
                node = Sentence::public(node)
            ),
            Self::NoCopyOnNode { name, node } => sentence!(
                "volume `{name}` has no complete standby copy on node `{node}`",
                name = Sentence::name(name),
                node = Sentence::public(node)
            ),
            Self::NoCopies { name } => sentence!(
                "volume `{name}` has no standby copies (add one with `shoal volume update {name} \
                 --copies 1`, or set `--apart` on that volume if the task can start with it empty)",
                name = Sentence::name(name)
            ),
            Self::DifferentInstants { one, other, node } => sentence!(
                "the standby copies of `{one}` and `{other}` on node `{node}` are not from the \
                 same instant",
                one = Sentence::name(one),
                other = Sentence::name(other),
                node = Sentence::public(node)
            ),
            Self::Busy { name } => sentence!(
                "an operation on volume `{name}` is under way",
                name = Sentence::name(name)
            ),
            Self::MateDoesNotAsk { name } => {
                sentence!("volume `{name}` lacks `--failover-within`", name = Sentence::name(name))
            }
            Self::NotFenced { task, name } => sentence!(
                "`{task}` mounts volume `{name}` and is not fenced; set `--on-partition stop` on \
                 its service",
                task = Sentence::name(task),
                name = Sentence::name(name)
            ),
            Self::NotArmed { holder, name } => sentence!(
                "node `{holder}` has not confirmed that it fences the tasks of `{name}`",
                holder = Sentence::public(holder),
                name = Sentence::name(name)
            ),
            Self::CopyTooOld { name } => sentence!(
                "by the time fencing completes, the standby copy of `{name}` would be older than \
                 `--failover-within` allows",
                name = Sentence::name(name)
            ),
            Self::CopyDamaged { name, node } => sentence!(
                "the standby copy of `{name}` on node `{node}` is damaged",
                name = Sentence::name(name),
                node = Sentence::public(node)
            ),
            Self::MissingBind { path, node } => sentence!(
                "its task binds {path}, so create that path on node `{node}`",
                path = Sentence::unmarked(path),
                node = Sentence::public(node)
            ),
            Self::Reverted { name } => sentence!(
                "volume `{name}` has conflicting data, and you must first choose which to use; \
                 see `shoal status`",
                name = Sentence::name(name)
            ),
            Self::MissingImage { name, node } => sentence!(
                "node `{node}` does not have all images of the tasks of `{name}` yet",
                node = Sentence::public(node),
                name = Sentence::name(name)
            ),
            Self::DataMissing => Sentence::public(
                "its node has lost the data but still responds; use `shoal volume failover`",
            ),
        }
    }
}

impl Failover<'_> {
    /// Returns the operation that performs one part of the failover.
    pub fn operation(&self, part: &Part<'_>, id: OperationId, now: Timestamp) -> Operation {
        Operation {
            snapshot: part.snapshot,
            ..operation(id, part.source.clone(), self.target, now)
        }
    }

    /// Returns the first volume that would fail over to a damaged copy.
    pub fn damaged(&self) -> Option<&Volume> {
        let copied = self.parts.iter().filter(|part| part.source == DataSource::Copy);
        copied
            .map(|part| part.volume)
            .find(|volume| volume.status.damaged_copies.contains(&self.target))
    }

    /// Returns the time of the oldest copy that the failover uses.
    pub(crate) fn as_of(&self) -> Option<Timestamp> {
        self.parts.iter().filter_map(|part| part.as_of).min()
    }
}

/// Returns the complete copies with no known damage, each with its node and time. Only these count
/// as protection.
pub fn sound_copies(volume: &Volume) -> impl Iterator<Item = (NodeId, Timestamp)> {
    volume.whole_copies().filter(|(id, _)| !volume.status.damaged_copies.contains(id))
}

/// Returns advice on what the user can do instead of failing over to a damaged copy.
pub fn way_around_damage(state: &State, volume: &Volume) -> String {
    match sound_copies(volume).max_by_key(|(_, as_of)| *as_of) {
        Some((id, _)) => format!("node `{}` has an intact copy", state.node_name(id)),
        None if backup_as_of(state, volume).is_some() => {
            "use `shoal volume restore` to restore a backup instead".to_owned()
        }
        None => format!("only node `{}` has intact data", state.node_name(volume.node_id)),
    }
}

/// Plans the failover of `volume` to `node`. `is_holder_lost` means that none of the data can come
/// from the primary node.
pub fn plan<'a>(
    state: &'a State,
    volume: &'a Volume,
    node: &Node,
    is_holder_lost: bool,
) -> Failover<'a> {
    let mut failover = Failover { target: node.id, parts: Vec::new(), flaws: Vec::new() };
    for member in [volume].into_iter().chain(mates(state, volume)) {
        let is_alone = group::others(state, member).is_empty();
        if member.node_id == node.id && is_alone {
            continue;
        }
        let can_move =
            !is_holder_lost && is_alone && member.id != volume.id && member.newer_copy().is_none();
        match part(state, member, (volume.node_id, node), can_move) {
            Ok(part) => failover.parts.push(part),
            Err(flaw) => failover.flaws.push(flaw),
        }
    }
    failover
}

fn part<'a>(
    state: &'a State,
    volume: &'a Volume,
    (holder, node): (NodeId, &Node),
    can_move: bool,
) -> Result<Part<'a>, NoFailover> {
    let name = &volume.name;
    if volume.node_id != holder {
        return Err(NoFailover::MateElsewhere {
            name: name.clone(),
            node: state.node_name(volume.node_id),
        });
    }
    check_storage(state, volume, node)?;
    let copy = volume.whole_copy_on(node.id).filter(|_| !can_move);
    let source = match copy {
        Some(_) => DataSource::Copy,
        None if can_move => DataSource::Holder,
        None if volume.policy.copies.is_some() => {
            return Err(NoFailover::NoCopyOnNode { name: name.clone(), node: node.display_name() });
        }
        None if volume.policy.apart => DataSource::Empty,
        None => return Err(lacks_copies(volume)),
    };
    let instant = instant(state, volume, node.id).filter(|_| source == DataSource::Copy);
    let as_of = instant.map(|(_, as_of)| as_of).or(copy.and_then(|copy| copy.as_of));
    Ok(Part { volume, source, snapshot: instant.map(|(snapshot, _)| snapshot), as_of })
}

/// Returns the error for a volume without copies that blocks the failover of its co-located
/// volumes, with a suggested fix.
pub fn lacks_copies(volume: &Volume) -> NoFailover {
    let name = &volume.name;
    NoFailover::NoCopies { name: name.clone() }
}

/// Returns the newest snapshot that the node has for every volume in this volume's consistency
/// group, and its time. Also returns `None` for a volume that is in no group.
///
/// A primary node sends a group's volumes one after the other, so this is the newest snapshot of
/// the last volume sent.
pub fn instant(state: &State, volume: &Volume, node_id: NodeId) -> Option<(u128, Timestamp)> {
    let others = Some(group::others(state, volume)).filter(|others| !others.is_empty())?;
    let copies = others.into_iter().chain([volume]).map(|member| member.whole_copy_on(node_id));
    let copies = copies.collect::<Option<Vec<_>>>()?;
    let newest = copies.iter().filter_map(|copy| Some((copy.as_of?, *copy.snapshots.first()?)));
    let is_common = |id: &u128| copies.iter().all(|copy| copy.snapshots.contains(id));
    let (_, snapshot) = newest.clone().filter(|(_, id)| is_common(id)).max()?;
    let (as_of, _) = newest.filter(|(_, id)| *id == snapshot).min()?;
    Some((snapshot, as_of))
}

/// Checks that the failover leaves no volume behind, and that each consistency group is
/// crash-consistent.
pub(crate) fn check_whole(state: &State, failover: &Failover<'_>) -> Result<(), NoFailover> {
    if let Some(flaw) = failover.flaws.first() {
        return Err(flaw.clone());
    }
    for part in failover.parts.iter().filter(|part| part.snapshot.is_none()) {
        if let Some(other) = group::others(state, part.volume).first() {
            return Err(NoFailover::DifferentInstants {
                one: part.volume.name.clone(),
                other: other.name.clone(),
                node: state.node_name(failover.target),
            });
        }
    }
    Ok(())
}

/// The failover that the leader starts automatically once the primary node is lost and fencing has
/// completed, or why there is none. While that node is up, this assumes that it is lost now.
pub fn automatic<'a>(
    state: &'a State,
    volume: &'a Volume,
    now: Timestamp,
) -> Result<Failover<'a>, NoFailover> {
    let within = volume.failover_within().ok_or(NoFailover::NotAsked)?;
    let holder = state.node(volume.node_id).ok_or(NoFailover::HolderRemoved)?;
    let wait = fence_wait(state, volume)?;
    if within <= wait {
        return Err(NoFailover::FenceTooSlow { wait });
    }
    let mut due = now;
    if !holder.is_down() {
        if volume.status.is_data_missing {
            return Err(NoFailover::DataMissing);
        }
        check_quorum(state, holder)?;
        due = now.plus(wait);
    }
    let mut usable = Vec::new();
    let mut reasons = Vec::new();
    for (node_id, _) in volume.whole_copies() {
        match unattended(state, volume, node_id, due) {
            Ok(failover) => usable.push(failover),
            Err(reason) if reasons.contains(&reason) => {}
            Err(reason) => reasons.push(reason),
        }
    }
    let best = usable.into_iter().max_by_key(|failover| {
        // Free space is only an estimate, so it only breaks ties between equally recent copies.
        let volumes = failover.parts.iter().map(|part| part.volume);
        (failover.as_of(), capacity::fits_users(state, volumes, failover.target), failover.target)
    });
    best.ok_or(if reasons.is_empty() {
        NoFailover::NoWholeCopy
    } else {
        NoFailover::NoUsableCopy { reasons }
    })
}

/// Returns the volume as it is shown to users: with the result of [`automatic`], and with any
/// conflict between the disks and its record.
pub fn with_outcome(state: &State, volume: &Volume, now: Timestamp) -> Volume {
    let mut shown = volume.clone();
    shown.status.failover_outcome = volume
        .failover_within()
        .map(|_| automatic(state, volume, now).map(drop).map_err(|err| ReportedError::of(&err)));
    if let Some(warning) =
        markers::warning(state, volume).filter(|_| volume.status.operation.is_none())
    {
        shown.status.problem = Some(format!("{}: {}", warning.reason, warning.fix));
    }
    shown
}

/// Returns the failover to this node, if it would need no confirmation at the time `due`.
fn unattended<'a>(
    state: &'a State,
    volume: &'a Volume,
    node_id: NodeId,
    due: Timestamp,
) -> Result<Failover<'a>, NoFailover> {
    let silent = || UnfitNode::Silent { node: state.node_name(node_id) };
    let node = state.ready_node(node_id).ok_or_else(silent)?;
    let failover = plan(state, volume, node, true);
    check_whole(state, &failover)?;
    if let Some(damaged) = failover.damaged() {
        return Err(NoFailover::CopyDamaged {
            name: damaged.name.clone(),
            node: node.display_name(),
        });
    }
    for part in &failover.parts {
        check_part(state, part, due)?;
        check_tasks(state, part.volume, node)?;
        if let Some((_, path)) =
            part.volume.status.missing_binds.iter().find(|(id, _)| *id == node_id)
        {
            return Err(NoFailover::MissingBind { path: escaped(path), node: node.display_name() });
        }
        if standby_images::missing(part.volume, node_id).next().is_some() {
            let name = part.volume.name.clone();
            return Err(NoFailover::MissingImage { name, node: node.display_name() });
        }
    }
    Ok(failover)
}

fn check_part(state: &State, part: &Part<'_>, due: Timestamp) -> Result<(), NoFailover> {
    let volume = part.volume;
    let name = &part.volume.name;
    if volume.status.operation.is_some() {
        return Err(NoFailover::Busy { name: name.clone() });
    }
    if volume.newer_copy().is_some() {
        return Err(NoFailover::Reverted { name: name.clone() });
    }
    let Some(within) = volume.failover_within() else {
        if !volume.policy.apart {
            return Err(NoFailover::MateDoesNotAsk { name: name.clone() });
        }
        let mut tasks = state.volume_tasks(volume.id);
        return match tasks.find(|task| task.on_partition != OnPartition::Stop) {
            Some(task) => Err(NoFailover::NotFenced { task: task.name(), name: name.clone() }),
            None => Ok(()),
        };
    };
    if !volume.status.is_failover_armed {
        let holder = state.node_name(volume.node_id);
        return Err(NoFailover::NotArmed { holder, name: name.clone() });
    }
    if part.as_of.is_none_or(|as_of| due.since(as_of) > within) {
        return Err(NoFailover::CopyTooOld { name: name.clone() });
    }
    Ok(())
}

/// Returns the time from the loss of the primary node until the leader may fail over. The standby
/// copies grow older during this wait.
fn fence_wait(state: &State, volume: &Volume) -> Result<Duration, NoFailover> {
    let Heartbeats { fence_timeout, down_limit, .. } = state.heartbeats();
    // When heartbeats are slowed down, the node timeout is extended. That extra time does not count
    // towards the fencing delay, so add it here. See `DownNodes`.
    let fence = fence_timeout + fencing::MARGIN + (down_limit - down_limit / state.slowdown());
    let waits = state.volume_claimants(volume).into_iter().map(|(service, _)| {
        service.spec.down_limit_ms.map_or(fence, |limit| fence.max(Duration::from_millis(limit)))
    });
    waits.max().ok_or(NoFailover::NoTask)
}

/// Checks that the managers keep their quorum. Only a leader can fail over, and there is no leader
/// without a majority of the managers.
fn check_quorum(state: &State, holder: &Node) -> Result<(), NoFailover> {
    let managers = state.nodes_in_raft().count();
    let left = state.nodes_in_raft().filter(|node| node.id != holder.id && !node.is_down()).count();
    if holder.manager.is_none() || left > managers / 2 {
        return Ok(());
    }
    Err(NoFailover::NoQuorum { holder: holder.display_name() })
}
