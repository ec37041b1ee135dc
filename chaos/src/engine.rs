//! Containers that only exist in memory: they take time to make, start and stop, and die at their
//! deadline.
//!
//! A container outlives its daemon, as one under a shim does, and its deadline is enforced whether
//! the daemon lives or not. It does not outlive its machine.

use crate::Trace;
use crate::clock::elapsed;
use crate::program::Execution;
use crate::volume_disk::{Content, LocalVolume, VolumeDisk};
use async_trait::async_trait;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_agent::runtime::{
    ContainerChange, ContainerPhase, Exit, Finding, Found, Health, Running,
};
use shoal_agent::{RuntimeError, TaskRuntime};
use shoal_model::primitives::fencing;
use shoal_model::secret::TaskFile;
use shoal_model::spec::OnPartition;
use shoal_model::spec::probe::{Check, ProbeKind};
use shoal_model::task::priority::MemoryKill;
use shoal_model::{ContainerId, ServiceId, Task, TaskId, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The milliseconds that it takes to prepare an image.
const PREPARE_MS: Range<u64> = 5..300;
/// The milliseconds that it takes to create or start a container.
const START_MS: Range<u64> = 2..30;
/// The milliseconds that a program takes to exit after its stop signal. This is often longer than a
/// lease.
const STOP_MS: Range<u64> = 1..5_000;
/// One preparation in this many fails with a transient error.
const PREPARE_FAILS_ONE_IN: u64 = 50;

/// How a node ends a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Stop,
    /// The container is removed by force, as when the node leaves its cluster while no manager
    /// responds.
    Removal,
}

/// A container.
#[derive(Debug, Clone)]
pub struct Container {
    pub task_id: TaskId,
    pub service_id: ServiceId,
    pub slot: u64,
    /// Must not run without a lease.
    pub fenced: bool,
    pub phase: ContainerPhase,
    /// The state of the container's simulated program. With `None`, the program serves as soon as
    /// it starts, and takes a random time to stop.
    pub(crate) execution: Option<Execution>,
    /// The names of the volumes that it mounts.
    volumes: Vec<String>,
    /// Whether the container may write to any of its volumes.
    writes: bool,
    deadline: Option<Deadline>,
    created: Timestamp,
}

/// The fencing times of a container, in nanoseconds, as its shim keeps them.
#[derive(Debug, Clone, Copy)]
struct Deadline {
    /// `None` once the stop signal was sent. The program ignores it, which is the worst case for a
    /// second copy.
    signal_at: Option<u64>,
    kill_at: u64,
}

impl Deadline {
    fn new(kill_at: u64) -> Self {
        let grace = fencing::grace(Duration::from_nanos(kill_at.saturating_sub(boottime_ns())));
        let signal_at = kill_at - u64::try_from(grace.as_nanos()).unwrap_or(0);
        Self { signal_at: Some(signal_at), kill_at }
    }
}

impl Container {
    /// Whether it has a process.
    pub fn is_running(&self) -> bool {
        matches!(self.phase, ContainerPhase::Running(_))
    }

    /// Whether fencing has sent the stop signal.
    pub(crate) fn is_being_fenced(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline.signal_at.is_none())
    }
}

#[derive(Debug, Default)]
struct State {
    containers: BTreeMap<ContainerId, Container>,
    made: u64,
    reboots: u64,
    /// Tasks whose running container was stopped or removed since [`FakeEngine::take_stops`].
    stops: Vec<(TaskId, Ending)>,
    /// Counts starts and ends, and the changes of each [`Execution`].
    changes: u64,
    /// How many containers of each service have started.
    starts: BTreeMap<ServiceId, u64>,
    /// The time by which all container starts in progress will have finished.
    starting_until: Duration,
}

/// The engine of one machine. Clones share it.
#[derive(Debug, Clone)]
pub struct FakeEngine {
    node: u64,
    state: Arc<watch::Sender<State>>,
    volumes: Arc<Mutex<VolumeDisk>>,
    random: Arc<Mutex<StdRng>>,
    trace: Trace,
}

impl FakeEngine {
    /// An engine without containers.
    pub fn new(node: u64, seed: u64, trace: Trace) -> Self {
        Self {
            node,
            state: Arc::new(watch::Sender::new(State::default())),
            volumes: Arc::default(),
            random: Arc::new(Mutex::new(StdRng::seed_from_u64(seed))),
            trace,
        }
    }

    /// Whether a container start is in progress. The agent can't cancel a start.
    pub(crate) fn is_starting(&self, now: Duration) -> bool {
        now <= self.state.borrow().starting_until
    }

    fn draw(&self, range: Range<u64>) -> u64 {
        let mut random = self.random.lock();
        random.random_range(range)
    }

    async fn spend(&self, range: Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.draw(range))).await;
    }

    /// All containers.
    pub fn containers(&self) -> Vec<Container> {
        self.state.borrow().containers.values().cloned().collect()
    }

    pub(crate) fn with_volumes<T>(&self, act: impl FnOnce(&mut VolumeDisk) -> T) -> T {
        act(&mut self.volumes.lock())
    }

    /// The volumes that running containers write, once for each container.
    pub(crate) fn written_volumes(&self) -> Vec<String> {
        let state = self.state.borrow();
        let running = state.containers.values().filter(|one| one.is_running());
        running.filter(|one| one.writes).flat_map(|one| one.volumes.clone()).collect()
    }

    /// For each container that runs on the volume, whether it has a fencing deadline.
    pub(crate) fn runs_on(&self, volume: &String) -> Vec<bool> {
        let state = self.state.borrow();
        let runs = state.containers.values().filter(|one| one.is_running());
        runs.filter(|one| one.volumes.contains(volume)).map(|one| one.deadline.is_some()).collect()
    }

    /// Refuses to start a task whose volume is missing or outdated, so that it never runs on an
    /// empty volume or on replaced data.
    fn check_volumes(&self, task: &Task) -> Result<(), RuntimeError> {
        for used in &task.volumes {
            let marker = self.with_volumes(|disk| disk.local.get(&used.name)?.marker);
            if marker.is_some_and(|marker| used.is_replaced(marker.volume_id, marker.epoch)) {
                let reason = format!("volume `{}` is outdated", used.name);
                return Err(RuntimeError::Withheld { reason });
            }
        }
        let mut wanted = task.volumes.iter().filter(|volume| volume.must_exist);
        match self.with_volumes(|disk| wanted.find(|one| !disk.local.contains_key(&one.name))) {
            Some(lost) => {
                Err(RuntimeError::Rejected { reason: format!("volume `{}` is missing", lost.name) })
            }
            None => Ok(()),
        }
    }

    fn check_gates(&self, container: &Container) -> Result<(), RuntimeError> {
        let is_fenced = container.deadline.is_some();
        let withheld = self.with_volumes(|disk| {
            let admits = |name| disk.local.get(name).is_some_and(|one| one.admits(is_fenced));
            container.volumes.iter().find(|name| !admits(*name))
        });
        withheld.map_or(Ok(()), |name| {
            Err(RuntimeError::Withheld { reason: format!("volume `{name}` is closed") })
        })
    }

    /// Counts how often a container has started or ended, or its program has changed its state.
    pub fn changes(&self) -> u64 {
        self.state.borrow().changes
    }

    /// How many containers of the service have started here.
    pub(crate) fn starts_of(&self, service: ServiceId) -> u64 {
        self.state.borrow().starts.get(&service).copied().unwrap_or(0)
    }

    /// Tasks whose running container was stopped or removed since the last call.
    pub fn take_stops(&self) -> Vec<(TaskId, Ending)> {
        if self.state.borrow().stops.is_empty() {
            return Vec::new();
        }
        let mut stops = Vec::new();
        self.state.send_if_modified(|state| {
            stops = std::mem::take(&mut state.stops);
            // Nothing waits for a change of `stops`, so no receiver is woken.
            false
        });
        stops
    }

    /// Signals or kills the containers whose fencing deadlines are due. Returns the tasks whose
    /// containers were signalled.
    pub fn enforce_deadlines(&self, now_ns: u64) -> Vec<TaskId> {
        let mut signalled = Vec::new();
        self.state.send_if_modified(|state| {
            for one in state.containers.values_mut().filter(|one| one.is_running()) {
                let signal = one.deadline.as_mut().map(|deadline| &mut deadline.signal_at);
                if signal.and_then(|at| at.take_if(|at| *at <= now_ns)).is_some() {
                    signalled.push(one.task_id);
                }
            }
            false
        });
        let overdue = |one: &Container| {
            one.is_running() && one.deadline.is_some_and(|at| at.kill_at <= now_ns)
        };
        self.interrupt(overdue, &Exit { fenced: true, ..exit(137) }, "fenced");
        signalled
    }

    /// Lets the programs with an [`Execution`] do what is due: serve, turn unhealthy or exit.
    pub(crate) fn run_programs(&self, now: Duration) {
        let mut exits = Vec::new();
        self.state.send_if_modified(|state| {
            let before = state.changes;
            for (id, one) in &mut state.containers {
                let (ContainerPhase::Running(running), Some(execution)) =
                    (&mut one.phase, &mut one.execution)
                else {
                    continue;
                };
                if execution.advance(now) {
                    running.health = execution.health();
                    state.changes += 1;
                    self.trace
                        .note(format_args!("node{} {} is {execution}", self.node, one.task_id));
                }
                exits.extend(execution.exit_code(now).map(|code| (*id, code)));
            }
            state.changes != before
        });
        for (id, code) in exits {
            self.end(id, exit(code), "exited");
        }
    }

    /// Makes the running programs unresponsive until `until`.
    pub(crate) fn hang(&self, until: Duration) {
        self.state.send_modify(|state| {
            let running = state.containers.values_mut().filter(|one| one.is_running());
            running.filter_map(|one| one.execution.as_mut()).for_each(|it| it.hang(until));
        });
    }

    /// Sends the stop signal to a program with an [`Execution`]. Returns false if the container has
    /// none.
    fn signal(&self, id: ContainerId) -> bool {
        self.state.send_if_modified(|state| {
            let execution = state.containers.get_mut(&id).and_then(|one| one.execution.as_mut());
            execution.map(|execution| execution.signal(elapsed())).is_some()
        })
    }

    /// The machine lost its power.
    pub fn crash(&self) {
        self.interrupt(Container::is_running, &exit(137), "lost its machine");
        self.with_volumes(VolumeDisk::reboot);
        self.state.send_modify(|state| state.reboots += 1);
    }

    /// How often the machine has lost its power.
    pub(crate) fn reboots(&self) -> u64 {
        self.state.borrow().reboots
    }

    /// Copies the containers and volumes of another engine, as they would be after a power loss.
    pub(crate) fn copy_from(&self, other: &Self) {
        let source = other.state.borrow();
        self.state.send_modify(|state| {
            state.containers.clone_from(&source.containers);
            state.made = state.made.max(source.made);
        });
        *self.volumes.lock() = other.volumes.lock().clone();
        self.crash();
    }

    /// Makes the program of the `choice`th running container fail, and returns its service.
    pub fn fail_one(&self, choice: usize) -> Option<ServiceId> {
        let running = self.select(Container::is_running);
        let chosen = *running.get(choice % running.len().max(1))?;
        self.end(chosen, exit(1), "failed");
        self.get(chosen, |one| one.service_id).ok()
    }

    /// Makes the programs of this service finish successfully.
    pub(crate) fn complete(&self, service: ServiceId) {
        for id in self.select(|one| one.service_id == service) {
            self.end(id, exit(0), "completed");
        }
    }

    fn select(&self, which: impl Fn(&Container) -> bool) -> Vec<ContainerId> {
        let state = self.state.borrow();
        state.containers.iter().filter(|(_, one)| which(one)).map(|(id, _)| *id).collect()
    }

    fn interrupt(&self, which: impl Fn(&Container) -> bool, exit: &Exit, why: &str) {
        for id in self.select(which) {
            self.end(id, Exit { interrupted: true, ..exit.clone() }, why);
        }
    }

    /// Records that the agent is stopping a container. Returns false if the container is not
    /// running.
    fn note_stop(&self, id: ContainerId, ending: Ending) -> bool {
        let Ok(Some(task_id)) = self.get(id, |one| one.is_running().then_some(one.task_id)) else {
            return false;
        };
        self.state.send_if_modified(|state| {
            state.stops.push((task_id, ending));
            false
        });
        true
    }

    fn end(&self, id: ContainerId, exit: Exit, why: &str) {
        self.state.send_if_modified(|state| {
            let Some(one) = state.containers.get_mut(&id).filter(|one| one.is_running()) else {
                return false;
            };
            one.phase = ContainerPhase::Exited(exit);
            state.changes += 1;
            let task = one.task_id;
            self.trace.note(format_args!("node{} container of {task} {why}", self.node));
            true
        });
    }

    fn get<T>(
        &self,
        id: ContainerId,
        read: impl FnOnce(&Container) -> T,
    ) -> Result<T, RuntimeError> {
        let state = self.state.borrow();
        state.containers.get(&id).map(read).ok_or_else(|| missing(id))
    }
}

fn missing(id: ContainerId) -> RuntimeError {
    RuntimeError::Unavailable { reason: format!("there is no container {id}") }
}

fn exit(exit_code: i32) -> Exit {
    Exit {
        exit_code,
        oom_killed: false,
        memory_kill: None,
        interrupted: false,
        fenced: false,
        at: Timestamp::default(),
        reason: String::new(),
    }
}

fn boottime_ns() -> u64 {
    u64::try_from(elapsed().as_nanos()).unwrap_or(u64::MAX)
}

#[async_trait]
impl TaskRuntime for FakeEngine {
    async fn prepare(
        &self,
        task: &Task,
        _auth: Option<&shoal_model::cluster::Redacted<String>>,
    ) -> Result<(), RuntimeError> {
        self.spend(PREPARE_MS).await;
        if self.draw(0..PREPARE_FAILS_ONE_IN) == 0 {
            let reason = "the registry does not answer".to_owned();
            return Err(RuntimeError::Unavailable { reason });
        }
        self.check_volumes(task)
    }

    async fn create(
        &self,
        task: &Task,
        _attempt: u32,
        deadline: Option<u64>,
    ) -> Result<ContainerId, RuntimeError> {
        self.spend(START_MS).await;
        self.check_volumes(task)?;
        let volumes: Vec<String> = task.volumes.iter().map(|used| used.name.clone()).collect();
        self.with_volumes(|disk| {
            for name in &volumes {
                disk.local.entry(name.clone()).or_insert(LocalVolume::new(Content::EMPTY, None));
            }
        });
        let fenced = task.on_partition == OnPartition::Stop;
        if fenced && deadline.is_none() {
            let name = task.name();
            self.trace.violation(format!("`{name}` was made without a deadline"));
        }
        let mut id = [0; 32];
        self.state.send_modify(|state| {
            state.made += 1;
            id[..8].copy_from_slice(&self.node.to_be_bytes());
            id[8..16].copy_from_slice(&state.made.to_be_bytes());
            let container = Container {
                task_id: task.id,
                service_id: task.service_id,
                slot: task.slot,
                fenced,
                phase: ContainerPhase::Created,
                execution: Execution::of(task),
                writes: volumes.iter().any(|name| task.spec.writes(name)),
                volumes,
                deadline: deadline.map(Deadline::new),
                // Only the order of creation matters, so a counter stands in for the time.
                created: Timestamp(i64::try_from(state.made).unwrap_or(i64::MAX)),
            };
            state.containers.insert(ContainerId::from_bytes(id), container);
        });
        Ok(ContainerId::from_bytes(id))
    }

    async fn start(&self, id: ContainerId) -> Result<Running, RuntimeError> {
        let delay = Duration::from_millis(self.draw(START_MS));
        self.state.send_if_modified(|state| {
            state.starting_until = state.starting_until.max(elapsed() + delay);
            false
        });
        tokio::time::sleep(delay).await;
        self.get(id, |one| self.check_gates(one))??;
        let mut running = Running::unchecked(7);
        self.state.send_modify(|state| {
            let Some(one) = state.containers.get_mut(&id) else {
                return;
            };
            // Like the real shim, check the fencing deadline before starting the program.
            if one.deadline.is_some_and(|at| at.kill_at <= boottime_ns()) {
                one.phase = ContainerPhase::Exited(Exit { fenced: true, ..exit(137) });
                return;
            }
            if let Some(execution) = &mut one.execution {
                execution.start(elapsed());
                running.health = execution.health();
            }
            one.phase = ContainerPhase::Running(running.clone());
            state.changes += 1;
            *state.starts.entry(one.service_id).or_default() += 1;
            let task = one.task_id;
            self.trace.note(format_args!("node{} container of {task} runs", self.node));
        });
        Ok(running)
    }

    async fn changed(
        &self,
        id: ContainerId,
        known: Health,
        _: Option<MemoryKill>,
    ) -> Result<ContainerChange, RuntimeError> {
        let mut follow = self.state.subscribe();
        let has_changed = |state: &State| {
            let phase = state.containers.get(&id).map(|one| &one.phase);
            !matches!(phase, Some(ContainerPhase::Running(running)) if running.health == known)
        };
        if follow.wait_for(has_changed).await.is_err() {
            return Err(missing(id));
        }
        match self.get(id, |one| one.phase.clone())? {
            ContainerPhase::Exited(exit) => Ok(ContainerChange::Exited(exit)),
            ContainerPhase::Running(running) => Ok(ContainerChange::Health(running.health)),
            ContainerPhase::Created => Err(missing(id)),
        }
    }

    async fn probe(&self, id: ContainerId, _: ProbeKind, _: &Check, _: Duration) -> Finding {
        match self.get(id, |one| one.execution) {
            Ok(Some(execution)) if !execution.answers() => Finding::Failed("no answer".to_owned()),
            _ => Finding::Passed,
        }
    }

    async fn stop(&self, id: ContainerId) -> Result<(), RuntimeError> {
        if !self.note_stop(id, Ending::Stop) {
            return Ok(());
        }
        if self.signal(id) {
            let runs = |state: &State| state.containers.get(&id).is_some_and(Container::is_running);
            self.state.subscribe().wait_for(|state| !runs(state)).await.map_err(|_| missing(id))?;
        } else {
            self.spend(STOP_MS).await;
            self.end(id, exit(143), "stopped");
        }
        Ok(())
    }

    async fn remove(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.note_stop(id, Ending::Removal);
        self.end(id, exit(137), "killed by its removal");
        self.state.send_modify(|state| {
            state.containers.remove(&id);
        });
        Ok(())
    }

    async fn renew(&self, id: ContainerId, deadline: u64) -> Result<(), RuntimeError> {
        self.get(id, |_| ())?;
        self.state.send_if_modified(|state| {
            if let Some(one) = state.containers.get_mut(&id)
                && one.deadline.is_none_or(|old| old.signal_at.is_some())
            {
                one.deadline = Some(Deadline::new(deadline));
            }
            // Nothing waits for a change of a deadline, so no receiver is woken.
            false
        });
        Ok(())
    }

    async fn unfence(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.state.send_if_modified(|state| {
            if let Some(one) = state.containers.get_mut(&id) {
                one.deadline.take_if(|old| old.signal_at.is_some());
            }
            false
        });
        Ok(())
    }

    /// Does not store the files, so a task has them only while its agent does.
    async fn put_files(
        &self,
        _: &Task,
        files: &[TaskFile],
        _: Option<ContainerId>,
    ) -> Result<bool, RuntimeError> {
        Ok(!files.is_empty())
    }

    async fn found(&self) -> Result<Vec<Found>, RuntimeError> {
        let state = self.state.borrow();
        let found = state.containers.iter().map(|(id, one)| Found {
            container_id: *id,
            task_id: one.task_id,
            created: one.created,
            phase: one.phase.clone(),
        });
        Ok(found.collect())
    }

    async fn volumes(&self) -> Result<Vec<String>, RuntimeError> {
        Ok(self.with_volumes(|disk| disk.local.keys().cloned().collect()))
    }
}
