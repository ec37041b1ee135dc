//! Reconciles each volume with its policy and its running operation, and decides when backups are
//! due, including backups of the cluster's state.
//!
//! A pass changes a copy of the volume in stages, each a pure function, and writes it back if it
//! differs. The loop stops tasks, but never creates or places one: the orchestrator replaces them,
//! and the scheduler waits for the volume to open.

mod backups;
mod checks;
mod copies;
mod disks;
mod failover;
mod history;
mod inputs;
mod operation;
mod restore_test;
mod status;

use super::silence::Silence;
use crate::runner::Reconciler;
use crate::volume_feeds::VolumeFeeds;
use disks::Disks;
use inputs::Inputs;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::Operation;
use shoal_model::volume::found::FoundData;
use shoal_model::{NodeId, Task, Volume, VolumeId};
use shoal_rules::cluster::claims::NodeReports;
use shoal_rules::data::volumes::changes::update;
use shoal_rules::data::volumes::placement::companions;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State, slot_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The leader's loop for volumes.
#[derive(Debug, Default)]
pub(super) struct VolumeLoop {
    feeds: VolumeFeeds,
    reports: BTreeMap<NodeId, Arc<NodeReports>>,
    dirty: BTreeSet<VolumeId>,
    /// The volumes with an operation. They wait for each other, so each pass looks at all of them.
    busy: BTreeSet<VolumeId>,
    /// The volumes that ask for copies or snapshots, or have conflicting data. A change of any node
    /// may matter to them.
    copied: BTreeSet<VolumeId>,
    disks: Disks,
    /// When each volume must be planned again.
    alarms: BTreeMap<VolumeId, Duration>,
    silence: Silence,
}

impl VolumeLoop {
    pub(super) fn new(feeds: VolumeFeeds) -> Self {
        Self { feeds, ..Self::default() }
    }

    /// Replaces a node's previous reports with this complete set.
    pub(super) fn hear(&mut self, node_id: NodeId, reports: Arc<NodeReports>) {
        let before = self.reports.remove(&node_id).unwrap_or_default();
        let news = reports.iter().filter(|(id, report)| before.get(*id) != Some(*report));
        self.dirty.extend(news.map(|(id, _)| *id));
        if !reports.is_empty() {
            self.reports.insert(node_id, reports);
        }
    }

    /// Records all the data that a node has found on its disk.
    pub(super) fn hear_found(&mut self, node_id: NodeId, found: Vec<FoundData>) {
        self.disks.hear(node_id, found);
    }

    fn note_task(&mut self, task: &Task, state: &State) {
        self.dirty.extend(task.volumes.iter().map(|used| used.volume_id));
        self.dirty.extend(state.volumes_bound_to(slot_of(task)).map(|volume| volume.id));
    }

    /// Removes and returns the volumes that are due to be planned now.
    fn take_due(&mut self, now: Duration) -> BTreeSet<VolumeId> {
        for (node_id, reports) in self.feeds.take_news() {
            self.hear(node_id, reports);
        }
        for (node_id, found) in self.feeds.take_found() {
            self.hear_found(node_id, found);
        }
        let mut due = std::mem::take(&mut self.dirty);
        due.append(&mut self.busy);
        due.extend(self.alarms.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id));
        for id in &due {
            self.alarms.remove(id);
            self.copied.remove(id);
        }
        due
    }
}

/// Plans the changes to one volume. `failover` is the volume's operation in a failover that begins
/// in this pass, if any.
fn plan_volume(inputs: &Inputs<'_>, stored: &Volume, failover: Option<Operation>) -> Pass {
    let mut volume = stored.clone();
    let mut pass = Pass::default();
    if stored.status.is_discarded {
        status::settle_former(inputs, &mut volume, &mut pass);
        pass.actions.extend((volume != *stored).then(|| update(volume)));
        return pass;
    }
    status::raise_doubt(inputs, &mut volume);
    status::take_reports(inputs, &mut volume);
    status::settle_doubt(inputs, &mut volume);
    status::withdraw_doubt(inputs, &mut volume);
    status::note_group(inputs, &mut volume);
    status::settle_former(inputs, &mut volume, &mut pass);
    failover::arm(inputs, &mut volume);
    if stored.status.operation.is_some() {
        operation::advance(inputs, &mut volume, &mut pass);
    } else if failover.is_some() {
        volume.status.operation = failover;
    } else {
        status::follow_declaration(inputs, &mut volume);
        copies::plan(inputs, &mut volume, &mut pass);
    }
    if stored.status.doubt.is_none() {
        backups::plan(inputs, &mut volume, &mut pass);
        history::record(inputs, stored, &mut volume);
        checks::plan(inputs, &mut volume, &mut pass);
        restore_test::plan(inputs, &mut volume, &mut pass);
    }
    if volume != *stored {
        log_operation(stored, &volume);
        pass.actions.push(update(volume));
    }
    pass
}

/// Schedules another check of the volume after `wait`, unless an earlier alarm is set.
fn set_alarm(
    alarms: &mut BTreeMap<VolumeId, Duration>,
    id: VolumeId,
    now: Moment,
    wait: Option<Duration>,
) {
    if let Some(at) = wait.map(|wait| now.elapsed.saturating_add(wait)) {
        alarms.entry(id).and_modify(|earlier| *earlier = at.min(*earlier)).or_insert(at);
    }
}

/// Plans a volume on shared storage, a device or a plugin. The only policy that such a volume
/// supports is a single writer.
fn plan_foreign(inputs: &Inputs<'_>, stored: &Volume) -> Option<StoreAction> {
    let mut volume = stored.clone();
    status::follow_declaration(inputs, &mut volume);
    (volume != *stored && !volume.policy.needs_local_data()).then(|| update(volume))
}

fn log_operation(before: &Volume, after: &Volume) {
    let step = |volume: &Volume| volume.status.operation.as_ref().map(|operation| operation.step);
    if step(before) != step(after) {
        let outcome = after.status.last_operation.as_ref().filter(|_| step(after).is_none());
        let err = outcome.and_then(|outcome| outcome.error.as_deref());
        let volume = after.name.as_str();
        let node_id = after.node_id;
        let epoch = after.epoch;
        tracing::info!(volume, %node_id, epoch, step = ?step(after), quote = err, "an operation on a volume has advanced");
    }
}

impl Reconciler for VolumeLoop {
    const NAME: &'static str = "volumes";
    const LOOKS_FOR_CAPACITY: bool = true;

    async fn wakeup(&mut self) {
        self.feeds.reports_changed().await;
    }

    fn reset(&mut self, state: &State) {
        self.disks.reset(state);
        self.dirty = state.volumes().map(|volume| volume.id).collect();
    }

    fn note(&mut self, change: &Change, state: &State) {
        self.disks.note(change);
        match change.newest() {
            Some(Entity::Volume(volume)) => {
                self.dirty.insert(volume.id);
                let before = change.before.as_ref().and_then(Entity::as_volume);
                if before
                    .is_some_and(|old| old.status.backups.checks != volume.status.backups.checks)
                {
                    self.dirty.extend(checks::sharers(state, volume).iter().map(|other| other.id));
                }
                self.dirty.extend(&volume.status.together);
                self.dirty.extend(companions(state, volume).iter().map(|other| other.id));
            }
            Some(Entity::Task(task)) => self.note_task(task, state),
            Some(Entity::Service(service))
                if service.spec.task.named_volumes().next().is_some() =>
            {
                state.tasks_by_service(service.id).for_each(|task| self.note_task(task, state));
            }
            // A first backup waits for the end of a deployment.
            Some(Entity::Stack(stack)) => {
                let own = state.volumes().filter(|volume| {
                    volume.policy.backup.is_some() && volume.stack() == Some(stack.name.as_str())
                });
                self.dirty.extend(own.map(|volume| volume.id));
            }
            Some(Entity::Node(node)) => {
                self.dirty.extend(state.volumes_concerning(node.id).map(|volume| volume.id));
                self.dirty.extend(&self.copied);
            }
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        let mut due = self.take_due(now.elapsed);
        let down_for = self.silence.watch(state, now.elapsed);
        let inputs = Inputs {
            state,
            now: now.wall,
            moment: now,
            down_for: &down_for,
            reports: &self.reports,
            ids,
        };
        let mut failovers = BTreeMap::new();
        for volume in due.iter().filter_map(|id| state.volume(*id)) {
            let mut own = Pass::default();
            if !failovers.contains_key(&volume.id) {
                failovers.extend(failover::begin(&inputs, volume, &mut own));
            }
            set_alarm(&mut self.alarms, volume.id, now, own.wake_after);
        }
        due.extend(failovers.keys());
        // A conflict on one volume applies to its whole group.
        let behind = due.iter().filter_map(|id| state.volume(*id));
        let behind = behind.filter(|volume| inputs.newer_copy(volume).is_some());
        let groups: Vec<_> = behind.flat_map(|volume| &volume.status.together).collect();
        due.extend(groups);
        let mut refenced = BTreeMap::new();
        let mut actions = Vec::new();
        for volume in due.iter().filter_map(|id| state.volume(*id)) {
            if !volume.has_local_data() {
                actions.extend(plan_foreign(&inputs, volume));
                continue;
            }
            let tasks = state.volume_tasks(volume.id);
            refenced.extend(
                tasks.filter_map(|task| Some((task.id, failover::refenced(&inputs, task)?))),
            );
            let own = plan_volume(&inputs, volume, failovers.remove(&volume.id));
            actions.extend(own.actions);
            set_alarm(&mut self.alarms, volume.id, now, own.wake_after);
            self.busy.extend(volume.status.operation.as_ref().map(|_| volume.id));
            if volume.policy.needs_snapshots() || volume.status.doubt.is_some() {
                self.copied.insert(volume.id);
            }
        }
        backups::take_groups_along(&inputs, &mut actions);
        actions.extend(self.disks.plan(state));
        // These updates write whole tasks, so they must come before any other action that changes a
        // task's version.
        let refenced =
            refenced.into_values().map(|it| StoreAction::Update(Object::Task(Box::new(it))));
        let wake_after = self.alarms.values().min().map(|at| at.saturating_sub(now.elapsed));
        let mut pass = Pass { actions: refenced.chain(actions).collect(), wake_after };
        backups::plan_cluster(&inputs, &mut pass);
        pass
    }
}
