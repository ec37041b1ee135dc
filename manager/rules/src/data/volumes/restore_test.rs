//! Decides what a restore test of a volume's backup consists of, and which node runs it. Does no
//! I/O.

use super::commands::{self, HeldCommand, Hook};
use super::group;
use super::placement::{UnfitNode, summary};
use crate::task::{capacity, files};
use shoal_model::volume::Layout;
use shoal_model::volume::feed::{RestoreTestOrder, RestoreTestPart};
use shoal_model::volume::programs::check_programs;
use shoal_model::volume::restore_test::RestoreTest;
use shoal_model::{Node, NodeId, Service, Task, TaskStatus, Volume};
use shoal_store::{RepositoryError, State, check_properties};
use std::cmp::Reverse;

/// Maximum number of backups per volume that the testing node searches for the newest
/// crash-consistent set of all the volumes.
const SNAPSHOTS_MAX: usize = 16;

/// Maximum number of other nodes to try before falling back to the primary node. Each node that is
/// tried receives the credentials.
const OTHER_NODES_MAX: usize = 3;

/// The parts of a restore test.
pub struct Setup<'a> {
    command: &'a str,
    service: &'a Service,
    /// The task that the container is modelled on.
    task: &'a Task,
    /// The volume itself, and then the others of its group that the task mounts.
    pub(crate) volumes: Vec<&'a Volume>,
    parts: Vec<RestoreTestPart>,
}

/// Why a backup can't be tested, or has failed its restore test.
#[derive(Debug, thiserror::Error)]
pub enum RestoreTestError {
    #[error(
        "it has no restore test command: set one with `shoal volume backup {name} --verify \
         COMMAND`"
    )]
    NoCommand { name: String },
    #[error(
        "no task mounts it, so there is no image to run the restore test command in: deploy a \
         service, scale one up, or set `--verify ''`"
    )]
    NoTask,
    #[error(
        "its task also writes volume `{name}`, which is not backed up: back up that volume too, \
         or run `shoal volume update --apart {name}`"
    )]
    MateNotBackedUp { name: String },
    #[error("volume `{name}` has no backup yet")]
    NoBackup { name: String },
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    #[error(transparent)]
    Held(#[from] HeldCommand),
    #[error("no node can run the restore test: {reasons}")]
    NoNode { reasons: String },
    #[error("on node `{node}`: {why}")]
    Failed { node: String, why: String },
}

impl<'a> Setup<'a> {
    /// Returns the test setup for the volume, or a user-facing error that says what is missing.
    pub fn of(state: &'a State, volume: &'a Volume) -> Result<Self, RestoreTestError> {
        let name = &volume.name;
        let command = volume.policy.backup.as_ref().and_then(|policy| policy.verify.as_deref());
        let command = command.ok_or_else(|| RestoreTestError::NoCommand { name: name.clone() })?;
        let (service, task) = model_task(state, volume).ok_or(RestoreTestError::NoTask)?;
        commands::check(state, volume, Hook::Verify)?;
        let volumes = mounted(state, volume, task);
        let parts = volumes.iter().map(|member| part(state, member)).collect::<Result<_, _>>()?;
        Ok(Self { command, service, task, volumes, parts })
    }

    /// Returns the next node to try, or why there is none. Among the nodes with enough free space,
    /// the primary node comes last, because its tasks need its disk and CPUs.
    pub fn next_node(
        &self,
        state: &State,
        restore_test: &RestoreTest,
    ) -> Result<NodeId, RestoreTestError> {
        let is_holder = |id: NodeId| self.volumes.iter().any(|volume| volume.node_id == id);
        let is_left = |node: &&Node| {
            restore_test.unfit.iter().all(|(id, _)| *id != node.id)
                && (restore_test.unfit.len() < OTHER_NODES_MAX || is_holder(node.id))
        };
        let nodes: Vec<&Node> = state.nodes().map(|node| &**node).filter(is_left).collect();
        let able = nodes.iter().filter(|node| self.check(state, node).is_ok());
        let best = able.min_by_key(|node| {
            let has_copy = self
                .volumes
                .iter()
                .any(|volume| volume.whole_copies().any(|(id, _)| id == node.id));
            let concerning = || state.volumes_concerning(node.id);
            let busy =
                concerning().filter(|other| other.status.restore_tests.node_id() == Some(node.id));
            // Prefer nodes to which the test reveals less: a node with a copy already has the data,
            // and a manager already has the credentials.
            let is_trusted = has_copy || node.manager.is_some();
            let is_full = !capacity::fits(state, self.service.id, node.id);
            (
                is_full,
                is_holder(node.id),
                Reverse(is_trusted),
                busy.count(),
                concerning().count(),
                node.id,
            )
        });
        best.map(|node| node.id).ok_or_else(|| {
            // The primary node's reason comes last, and is the most informative.
            let asked = restore_test.unfit.iter().rev();
            let asked = asked.map(|(id, why)| format!("node `{}`: {why}", state.node_name(*id)));
            let unable =
                nodes.iter().filter_map(|node| Some(self.check(state, node).err()?.to_string()));
            RestoreTestError::NoNode { reasons: summary(asked.chain(unable)) }
        })
    }

    fn check(&self, state: &State, node: &Node) -> Result<(), UnfitNode> {
        let description = node.description.as_ref().filter(|_| node.takes_tasks());
        let description =
            description.ok_or_else(|| UnfitNode::TakesNoTasks { node: node.display_name() })?;
        for (_, task) in self.volumes.iter().flat_map(|volume| state.volume_claimants(volume)) {
            let allowed = check_properties(task, node);
            allowed.map_err(|why| UnfitNode::Forbidden {
                task: task.name(),
                node: node.display_name(),
                why,
            })?;
        }
        self.parts.iter().try_for_each(|part| check_programs(node, &part.repository.location))?;
        match description.disk_shortage {
            Some(shortage) => Err(UnfitNode::ShortOfDisk { node: node.display_name(), shortage }),
            None if description.is_short_of_memory => {
                Err(UnfitNode::ShortOfMemory { node: node.display_name() })
            }
            None => Ok(()),
        }
    }
}

/// Returns the instructions for the node, if it is the one that runs the volume's restore test.
pub(crate) fn order(state: &State, volume: &Volume, node_id: NodeId) -> Option<RestoreTestOrder> {
    let running = volume.status.restore_tests.running.as_ref();
    let id = running.filter(|running| running.node_id == Some(node_id))?.id;
    let Setup { command, service, task, parts, .. } = Setup::of(state, volume).ok()?;
    Some(RestoreTestOrder {
        id,
        command: command.to_owned(),
        task: Task { status: TaskStatus::default(), ..task.clone() },
        registry_auth: service.login_for(&task.spec.container.image),
        files: files::of_task(state, task, &mut 0),
        parts,
        backup_space_bytes: backup_space_bytes(state, node_id),
    })
}

/// The tasks whose images the node needs for its restore tests.
pub fn tasks_on(state: &State, node_id: NodeId) -> impl Iterator<Item = &Task> {
    let volumes = state.volumes_concerning(node_id);
    let verified =
        volumes.filter(move |volume| volume.status.restore_tests.node_id() == Some(node_id));
    verified.filter_map(|volume| Some(model_task(state, volume)?.1))
}

/// Returns the task that is most likely the database: among the non-job tasks that write this
/// volume, the one that writes the most other volumes.
fn model_task<'a>(state: &'a State, volume: &Volume) -> Option<(&'a Service, &'a Task)> {
    state.volume_claimants(volume).into_iter().min_by_key(|(service, task)| {
        let written = task.spec.named_volumes().filter(|name| task.spec.writes(name)).count();
        let declares = service.spec.volumes.contains_key(&volume.name);
        let fit = (task.spec.writes(&volume.name), !task.of_job, written, declares);
        (Reverse(fit), service.meta.created_at, task.slot)
    })
}

fn mounted<'a>(state: &'a State, volume: &'a Volume, task: &Task) -> Vec<&'a Volume> {
    let others = group::others(state, volume).into_iter();
    let mut volumes = vec![volume];
    for other in others.filter(|other| task.spec.mount_of(&other.name).is_some()) {
        if volumes.iter().all(|known| known.name != other.name) {
            volumes.push(other);
        }
    }
    volumes
}

fn part(state: &State, volume: &Volume) -> Result<RestoreTestPart, RestoreTestError> {
    let name = &volume.name;
    let policy = volume
        .policy
        .backup
        .as_ref()
        .ok_or_else(|| RestoreTestError::MateNotBackedUp { name: name.clone() })?;
    let last = volume.status.backups.last_success.as_ref();
    let last = last.ok_or_else(|| RestoreTestError::NoBackup { name: name.clone() })?;
    let known = volume.backup_history().known.into_iter().rev().take(SNAPSHOTS_MAX);
    Ok(RestoreTestPart {
        volume: name.clone(),
        repository: policy.repository.clone(),
        credentials: state.volume_credentials(&policy.repository)?,
        snapshots: known.map(|backup| backup.snapshot).collect(),
        size_bytes: last.made.size_bytes,
    })
}

/// Returns the disk space that the node needs for temporary copies of the largest group that it
/// backs up without snapshots.
fn backup_space_bytes(state: &State, node_id: NodeId) -> u64 {
    let copied_bytes = |volume: &Volume| {
        let is_frozen =
            volume.policy.backup.as_ref().is_some_and(|policy| !policy.pause_max.is_zero());
        let is_copied = is_frozen && volume.status.layout == Layout::Directory;
        volume.status.size_bytes.filter(|_| is_copied).unwrap_or(0)
    };
    let of_group = |volume: &Volume| {
        let others = volume.status.together.iter().filter_map(|id| state.volume(*id));
        others.map(|other| copied_bytes(other)).fold(copied_bytes(volume), u64::saturating_add)
    };
    state.volumes_by_node(node_id).map(|volume| of_group(volume)).max().unwrap_or(0)
}
