//! Manages all tasks of this node: applies assignments, runs one loop per task, and keeps the
//! record on disk up to date.

use crate::disk::{AgentDisk, AgentRecord, TaskRecord, keeps_configs};
use crate::lease::Grant;
use crate::managers::{Known, Managers};
use crate::runs::first_status;
use crate::runtime::{ContainerPhase, Found, RuntimeError};
use crate::standstill;
use crate::step::merge_assignment;
use crate::task::{Assignment, Driver, Shared};
use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::cluster::Redacted;
use shoal_model::messages::session::{
    AssignmentChange, AssignmentsKind, AssignmentsMessage, HELD_LEASE, NodeVolumes,
};
use shoal_model::secret::TaskFiles;
use shoal_model::spec::{OnPartition, RestartCondition};
use shoal_model::volume::found::Standstill;
use shoal_model::{ContainerId, Task, TaskId, TaskState, TaskStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

/// The wait before retrying a failed removal of a container.
const DISCARD_RETRY: Duration = Duration::from_secs(2);

/// How long a hello or a new description waits for the volume list. The wait is short because it
/// delays heartbeats, and the engine does not respond while it creates or removes a volume, which
/// can take minutes.
const VOLUMES_WAIT_MAX: Duration = Duration::from_millis(300);

/// The most volumes that a node reports. A longer list might not fit into the memory that a manager
/// grants one worker.
const VOLUMES_REPORTED_MAX: usize = 20_000;

/// The status message of a task on a node without live-restore.
const STOPPED_WITH_DAEMON: &str = "stopped with the daemon of its node, which has no live-restore";

/// The status message of a task on a machine that shuts down.
const STOPPED_WITH_MACHINE: &str = "stopped because its machine shut down";

/// Why a node stops the containers of all its tasks.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StopCause {
    /// The daemon is stopping, and live-restore is disabled.
    Daemon,
    /// The machine shuts down.
    Machine,
}

impl StopCause {
    fn message(self) -> &'static str {
        match self {
            Self::Daemon => STOPPED_WITH_DAEMON,
            Self::Machine => STOPPED_WITH_MACHINE,
        }
    }

    /// Whether a stopped task is reported as ended. It then never runs again, and only the managers
    /// can replace it.
    fn ends(self, task: &Task) -> bool {
        match self {
            Self::Daemon => is_always_replaced(task),
            // An unfenced task is not reported as ended. The managers reschedule it on their own,
            // and leave it here if no other node can run it.
            Self::Machine => {
                task.desired > TaskState::Running
                    || (task.on_partition == OnPartition::Stop && is_always_replaced(task))
            }
        }
    }
}

/// The error for a message that does not follow the previous one. A complete set of assignments is
/// then needed again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "assignments are out of sync: the update applies to version {applies_to}, but this node is at \
     version {at}"
)]
pub(crate) struct OutOfSync {
    applies_to: u64,
    at: u64,
}

/// All tasks of this node. Clones share them.
#[derive(Clone)]
pub(crate) struct Tasks(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    state: Mutex<State>,
    managers: Managers,
    tracker: TaskTracker,
    cancel: CancellationToken,
    /// Cancels the tasks' loops. It fires when the agent stops, or earlier.
    cancel_loops: CancellationToken,
}

#[derive(Default)]
struct State {
    tasks: BTreeMap<TaskId, watch::Sender<Assignment>>,
    /// Containers of tasks that are not in the agent's record. They are kept until a complete set
    /// of assignments has arrived.
    unclaimed: BTreeMap<TaskId, Vec<Found>>,
    /// The names of all volumes that existed on this node, or were assigned to its tasks, since the
    /// agent started.
    volumes_seen: BTreeSet<String>,
    /// Registry credentials for each task's image. They are kept only in memory.
    credentials: BTreeMap<TaskId, Redacted<String>>,
    /// Secrets and configs that have arrived ahead of their tasks.
    files: BTreeMap<TaskId, Arc<TaskFiles>>,
    /// Whether a container may still have the extended fencing deadline that the previous daemon
    /// obtained by announcing its restart.
    inherited_deadlines: bool,
    sequence: u64,
    /// The tasks received so far, while a complete set of assignments is arriving in several
    /// messages.
    gathering: Option<BTreeSet<TaskId>>,
    /// The standstill from the last complete set of assignments.
    standstill: Standstill,
}

impl Tasks {
    pub(crate) fn new(shared: Arc<Shared>, managers: Managers, cancel: CancellationToken) -> Self {
        Self(Arc::new(Inner {
            shared,
            managers,
            state: Mutex::new(State::default()),
            tracker: TaskTracker::new(),
            cancel_loops: cancel.child_token(),
            cancel,
        }))
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Resumes from the record on disk and the containers that actually run.
    pub(crate) async fn resume(&self, record: AgentRecord) -> Result<(), RuntimeError> {
        let mut by_task: BTreeMap<TaskId, Vec<Found>> = BTreeMap::new();
        for found in self.0.shared.runtime.found().await? {
            by_task.entry(found.task_id).or_default().push(found);
        }
        let mut state = self.lock();
        if !by_task.is_empty() {
            state.inherited_deadlines = true;
            let replace = self.clone().replace_inherited_deadlines();
            self.0.tracker.spawn(self.0.cancel.clone().run_until_cancelled_owned(replace).boxed());
        }
        for task_id in self.0.shared.runtime.file_holders() {
            by_task.entry(task_id).or_default();
        }
        self.0.managers.replace(record.managers, record.managers_as_of);
        for kept in record.tasks {
            let found = by_task.remove(&kept.task.id).unwrap_or_default();
            info!(task_id = %kept.task.id, containers = found.len(), "task resumed");
            let assignment = Assignment {
                must_wait: !kept.task.volumes.is_empty(),
                task: Arc::new(kept.task),
                forgotten: kept.forgotten,
                registry_auth: None,
                files: kept.configs,
            };
            self.spawn(&mut state, assignment, Some(kept.status), found);
        }
        state.unclaimed = by_task;
        self.arrange(&state);
        Ok(())
    }

    /// Sets whether each task with volumes may start. Does nothing while a set of assignments is
    /// still arriving, because only a complete set shows which tasks are unknown to the leader.
    fn arrange(&self, state: &State) {
        if state.gathering.is_none() {
            standstill::arrange(&state.standstill, &state.tasks, &self.0.shared.reports);
        }
    }

    pub(crate) fn has_inherited_deadlines(&self) -> bool {
        self.lock().inherited_deadlines
    }

    async fn replace_inherited_deadlines(self) {
        let mut renewals = self.0.shared.lease.subscribe();
        let replaced =
            async { while renewals.changed().await.is_ok() && !self.pass_lease_on().await {} };
        tokio::select! {
            () = replaced => {}
            // After this time, all inherited deadlines have expired.
            () = tokio::time::sleep(HELD_LEASE) => {}
        }
        self.lock().inherited_deadlines = false;
    }

    /// Handles the response to a heartbeat that may have overtaken pending assignments. A lease
    /// that is still valid is extended, because no task is replaced while its node's lease lasts.
    /// An expired lease must not be renewed this way, because that would start tasks that may be
    /// running elsewhere by now.
    pub(crate) async fn prolong_lease(&self, asked_at_ns: u64, fence_timeout: Duration) {
        let Shared { lease, clock, .. } = &*self.0.shared;
        if lease.is_alive(clock.boottime_ns()) {
            lease.renew(asked_at_ns, fence_timeout);
        } else if lease.grant().is_none() {
            // This daemon has had no lease yet. The running containers are still covered by the
            // previous daemon's lease, so only their deadlines are extended.
            self.pass_deadline_on(Some(Grant::new(asked_at_ns, fence_timeout).kill_at_ns)).await;
        }
    }

    /// Sets the fencing deadline of every fenced container to that of the lease. Returns false if
    /// any container might still have a different deadline.
    pub(crate) async fn pass_lease_on(&self) -> bool {
        self.pass_deadline_on(None).await
    }

    async fn pass_deadline_on(&self, without_lease: Option<u64>) -> bool {
        let Shared { runtime, lease, .. } = &*self.0.shared;
        let Ok(mut containers) = runtime.found().await else {
            return false;
        };
        containers.retain(|found| matches!(found.phase, ContainerPhase::Running(_)));
        let mut complete = true;
        for Found { task_id, container_id, .. } in containers {
            let policy =
                self.lock().tasks.get(&task_id).map(|task| task.borrow().task.on_partition);
            complete &= match (policy, lease.deadline().or(without_lease)) {
                (Some(OnPartition::Keep), _) => true,
                (Some(OnPartition::Stop), Some(until)) => {
                    runtime.renew(container_id, until).await.is_ok()
                }
                (None, _) | (_, None) => false,
            };
        }
        complete
    }

    /// Extends the containers' deadlines after each lease renewal. This takes over the job from the
    /// tasks' loops.
    pub(crate) async fn keep_passing_lease_on(&self) -> ! {
        let mut renewals = self.0.shared.lease.subscribe();
        loop {
            self.pass_lease_on().await;
            if renewals.changed().await.is_err() {
                std::future::pending::<!>().await;
            }
        }
    }

    /// Ends the loops of all tasks, and takes the tasks out of rotation. The loops would otherwise
    /// restart the containers that the daemon is about to stop.
    pub(crate) fn abandon(&self) {
        self.0.cancel_loops.cancel();
        self.change_live_statuses(|_, status| status.ready = false);
    }

    /// After [`Self::abandon`], reports as stopped each task that has no container in a phase
    /// accepted by `may_run`. A task is reported as ended only if the managers are reachable and
    /// certain to replace it. Any other task stays active, so that the next daemon can restart it
    /// without the managers.
    pub(crate) async fn report_stopped(
        &self,
        cause: StopCause,
        managers_listen: bool,
        may_run: fn(&ContainerPhase) -> bool,
    ) {
        let Ok(found) = self.0.shared.runtime.found().await else { return };
        let running = found.iter().filter(|found| may_run(&found.phase));
        let running: BTreeSet<_> = running.map(|found| found.task_id).collect();
        let now = self.0.shared.clock.now();
        self.change_live_statuses(|task, status| {
            if running.contains(&task.id) {
                return;
            }
            if status.message != cause.message() {
                (status.ready, status.at) = (false, now);
                cause.message().clone_into(&mut status.message);
                status.container.iter_mut().for_each(|container| container.pid = 0);
            }
            if managers_listen && cause.ends(task) {
                status.state = TaskState::Shutdown;
            }
        });
    }

    fn change_live_statuses(&self, change: impl Fn(&Task, &mut TaskStatus)) {
        let Shared { reports, dirty, .. } = &*self.0.shared;
        for (id, assignment) in &self.lock().tasks {
            let Some(old) = reports.get(*id).filter(|report| !report.state.is_terminal()) else {
                continue;
            };
            let mut status = old.clone();
            change(&assignment.borrow().task, &mut status);
            if status != old {
                reports.set(*id, status);
                dirty.notify_one();
            }
        }
    }

    fn spawn(
        &self,
        state: &mut State,
        assignment: Assignment,
        status: Option<shoal_model::TaskStatus>,
        found: Vec<Found>,
    ) {
        let id = assignment.task.id;
        let shared = Arc::clone(&self.0.shared);
        let status = status.unwrap_or_else(|| first_status(&assignment.task, shared.clock.now()));
        let (sender, receiver) = watch::channel(assignment);
        state.tasks.insert(id, sender);
        let (driver, stale) = Driver::new(shared, receiver, status, found);
        for container_id in stale {
            self.discard(container_id);
        }
        let tasks = self.clone();
        let run = driver.run(move |id| tasks.may_forget(id));
        let cancel = self.0.cancel_loops.clone();
        self.0.tracker.spawn(async move { cancel.run_until_cancelled(run).await }.boxed());
    }

    /// Forgets a task that has nothing left on this node. Returns false if it was assigned again in
    /// the meantime.
    fn may_forget(&self, id: TaskId) -> bool {
        let mut state = self.lock();
        let forgotten = state.tasks.get(&id).is_none_or(|sender| sender.borrow().forgotten);
        if forgotten {
            state.tasks.remove(&id);
            state.credentials.remove(&id);
            self.0.shared.reports.forget(id);
            self.arrange(&state);
            self.0.shared.dirty.notify_one();
        }
        forgotten
    }

    /// Prepares for a new session, whose first message starts a complete set of assignments.
    pub(crate) fn begin_session(&self) {
        let mut state = self.lock();
        state.gathering = None;
        state.files.clear();
    }

    /// Applies a message. Returns true if it was the last one of a complete set.
    pub(crate) fn apply(&self, message: AssignmentsMessage) -> Result<bool, OutOfSync> {
        let mut state = self.lock();
        let AssignmentsMessage { kind, applies_to, results_in, changes, more, standstill } =
            message;
        let continues = kind == AssignmentsKind::Incremental || state.gathering.is_some();
        if continues && applies_to != state.sequence {
            let at = state.sequence;
            return Err(OutOfSync { applies_to, at });
        }
        state.sequence = results_in;
        if kind == AssignmentsKind::Complete && state.gathering.is_none() {
            state.gathering = Some(BTreeSet::new());
            state.standstill = standstill;
        }
        for change in changes {
            match change {
                AssignmentChange::UpdateTask(task) => {
                    if let Some(gathering) = &mut state.gathering {
                        gathering.insert(task.id);
                    }
                    self.update(&mut state, *task);
                }
                AssignmentChange::RemoveTask(id) => forget(&state, id),
                AssignmentChange::Files { task_ids, files } => {
                    let files = Arc::new(files);
                    state.files.extend(task_ids.into_iter().map(|id| (id, Arc::clone(&files))));
                }
                AssignmentChange::RegistryAuth { task_id, auth } => {
                    state.credentials.insert(task_id, auth);
                }
            }
        }
        let completed = match state.gathering.take() {
            Some(wanted) if !more => {
                self.drop_others(&mut state, &wanted);
                true
            }
            gathering => {
                state.gathering = gathering;
                false
            }
        };
        self.arrange(&state);
        drop(state);
        self.0.shared.dirty.notify_one();
        Ok(completed)
    }

    fn update(&self, state: &mut State, mut task: Task) {
        let id = task.id;
        let known = state.tasks.get(&id).map(|sender| sender.borrow().clone());
        if standstill::holds(&state.standstill, &task) {
            // The new assignment may be outdated, so a known task keeps its previous assignment. It
            // only receives its files again, in case a reboot has removed them.
            let Some(known) = known.as_ref().filter(|known| !known.forgotten) else { return };
            task = Task::clone(&known.task);
        }
        let volumes = task.volumes.iter().map(|used| used.name.clone());
        state.volumes_seen.extend(volumes);
        if let Some(known) = &known {
            task = merge_assignment(&known.task, task);
        }
        let assignment = Assignment {
            must_wait: known.map_or(!task.volumes.is_empty(), |known| known.must_wait),
            task: Arc::new(task),
            forgotten: false,
            registry_auth: state.credentials.get(&id).cloned(),
            files: state.files.remove(&id),
        };
        match state.tasks.get(&id) {
            Some(sender) => {
                sender.send_replace(assignment);
            }
            None => {
                let found = state.unclaimed.remove(&id).unwrap_or_default();
                self.spawn(state, assignment, None, found);
            }
        }
    }

    /// Drops the tasks that a complete set does not list.
    fn drop_others(&self, state: &mut State, wanted: &BTreeSet<TaskId>) {
        let is_kept = |sender: &watch::Sender<Assignment>| {
            standstill::keeps(&state.standstill, &sender.borrow().task)
        };
        let others =
            state.tasks.iter().filter(|(id, sender)| !wanted.contains(id) && !is_kept(sender));
        let unwanted: Vec<_> = others.map(|(id, _)| *id).collect();
        for id in unwanted {
            forget(state, id);
        }
        for (task_id, containers) in std::mem::take(&mut state.unclaimed) {
            let runtime = Arc::clone(&self.0.shared.runtime);
            self.0.tracker.spawn(async move { runtime.drop_files(task_id).await }.boxed());
            for found in containers {
                warn!(%task_id, container_id = %found.container_id, "removing an orphaned container");
                self.discard(found.container_id);
            }
        }
    }

    /// Drops every task, because no task of the cluster may run here any more.
    pub(crate) fn drop_all(&self) {
        let mut state = self.lock();
        state.gathering = None;
        state.standstill = Standstill::default();
        self.drop_others(&mut state, &BTreeSet::new());
        drop(state);
        self.0.shared.dirty.notify_one();
    }

    /// Stops and removes a container in the background, retrying until it is gone.
    fn discard(&self, id: ContainerId) {
        let shared = Arc::clone(&self.0.shared);
        let cancel = self.0.cancel.clone();
        self.0.tracker.spawn(async move {
            let discard = async {
                loop {
                    let gone = async {
                        shared.runtime.stop(id).await?;
                        shared.runtime.remove(id).await
                    };
                    match gone.await {
                        Ok(()) => return,
                        Err(err) => {
                            warn!(container_id = %id, err = %err, "failed to remove a container")
                        }
                    }
                    tokio::time::sleep(DISCARD_RETRY).await;
                }
            };
            cancel.run_until_cancelled(discard).await
        }.boxed());
    }

    pub(crate) fn managers(&self) -> &Managers {
        &self.0.managers
    }

    /// Returns the volumes on this node, or none if the engine is busy. That is safe: the managers
    /// draw no conclusion from an omitted volume, and the session's periodic listing reports it
    /// later.
    pub(crate) async fn volumes_unless_busy(&self) -> NodeVolumes {
        tokio::time::timeout(VOLUMES_WAIT_MAX, self.volumes()).await.unwrap_or_default()
    }

    /// The volumes on this node.
    pub(crate) async fn volumes(&self) -> NodeVolumes {
        let runtime = &self.0.shared.runtime;
        let now = self.0.shared.clock.now();
        // Query the removed volumes first, so that a volume that is created between the two calls
        // counts as present.
        let known = async {
            let removed = runtime.removed_volumes(now).await?;
            let present: BTreeSet<_> = runtime.volumes().await?.into_iter().collect();
            Ok::<_, RuntimeError>((removed, present))
        };
        match known.await {
            Ok((removed, present)) => {
                let mut state = self.lock();
                state.volumes_seen.extend(present.iter().cloned());
                // Only volumes that were reported before are reported as removed, because anonymous
                // volumes are constantly created and removed with their containers.
                let removed = removed.into_iter().collect::<BTreeSet<_>>();
                let is_shown =
                    |name: &String| state.volumes_seen.contains(name) && !present.contains(name);
                let removed = removed.into_iter().filter(is_shown).collect();
                let mut present = Vec::from_iter(present);
                if present.len() > VOLUMES_REPORTED_MAX {
                    // The managers only need the volumes of tasks. Anonymous volumes have the
                    // longest names, so they are left out first.
                    present.sort_by_key(String::len);
                    present.truncate(VOLUMES_REPORTED_MAX);
                    present.sort();
                }
                NodeVolumes { present, removed }
            }
            Err(err) => {
                warn!(err = %err, "failed to list this node's volumes");
                NodeVolumes::default()
            }
        }
    }

    /// Ids of the tasks that this node knows of.
    pub(crate) fn ids(&self) -> Vec<TaskId> {
        self.lock().tasks.keys().copied().collect()
    }

    fn record(&self) -> AgentRecord {
        let state = self.lock();
        let reports = &self.0.shared.reports;
        let tasks = state
            .tasks
            .iter()
            .map(|(id, sender)| {
                let assignment = sender.borrow().clone();
                TaskRecord {
                    status: reports.get(*id).unwrap_or_else(|| assignment.task.status.clone()),
                    task: Task::clone(&assignment.task),
                    forgotten: assignment.forgotten,
                    configs: assignment.files.filter(|_| keeps_configs(&assignment.task)),
                }
            })
            .collect();
        let Known { list: managers, as_of: managers_as_of } = self.0.managers.known();
        AgentRecord { tasks, managers, managers_as_of }
    }

    /// Writes the record to disk whenever something has changed. When cancelled, writes it one last
    /// time.
    pub(crate) async fn keep_on_disk(&self, disk: Arc<dyn AgentDisk>) {
        let mut managers = self.0.managers.subscribe();
        loop {
            let ending = tokio::select! {
                _ = managers.changed() => false,
                () = self.0.shared.dirty.notified() => false,
                () = self.0.cancel.cancelled() => true,
            };
            if let Err(err) = self.record().save(&*disk).await {
                error!(err = &err as &dyn std::error::Error, "failed to save the assignments");
            }
            if ending {
                return;
            }
        }
    }

    /// Waits until every task's loop has ended. The containers keep running.
    pub(crate) async fn ended(&self) {
        self.0.tracker.close();
        self.0.tracker.wait().await;
    }
}

/// Whether the task is replaced no matter how it ends, by a successor that does not need this node.
fn is_always_replaced(task: &Task) -> bool {
    let policy = &task.spec.restart;
    let restarts = policy.condition == RestartCondition::Any && policy.attempts_max().is_none();
    restarts && !task.of_job && task.slot != 0 && task.volumes.is_empty()
}

fn forget(state: &State, id: TaskId) {
    if let Some(sender) = state.tasks.get(&id) {
        let is_held = standstill::holds(&state.standstill, &sender.borrow().task);
        sender.send_modify(|assignment| assignment.forgotten |= !is_held);
    }
}
