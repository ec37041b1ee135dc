//! A worker: the agent's own [`LocalTask`] for each task, with the checker's containers.
//!
//! This module does what the agent's loops do around that code, without I/O: it carries out each
//! action at once, and passes the result back.

use crate::container::{self, Container, ContainerState, Event, Program, STOP_GRACE_S};
use crate::time::Time;
use shoal_agent::local_task::LocalTask;
use shoal_agent::runtime::{Found, Health};
use shoal_agent::step::{Action, Wanted, merge_assignment};
use shoal_agent::{Conclusion, Grant, first_status};
use shoal_guarantees::{Phase, StopCause};
use shoal_model::messages::session::{AssignmentChange, AssignmentsKind, AssignmentsMessage};
use shoal_model::spec::OnPartition;
use shoal_model::{ContainerId, NodeId, Task, TaskId, TaskState, TaskStatus, Timestamp, Version};
use std::rc::Rc;
use std::time::Duration;

/// More actions in a row than this mean that the agent is in a loop.
const ACTIONS_MAX: usize = 50;

/// A machine with its daemon and its tasks.
#[derive(Debug, Clone)]
pub(crate) struct Worker {
    pub(crate) id: NodeId,
    pub(crate) daemon: Daemon,
    pub(crate) is_cut_off: bool,
    /// The statuses that were sent, and are delayed on their way to the leader.
    pub(crate) late_report: Option<Rc<Vec<(TaskId, TaskStatus)>>>,
    /// The fencing lease.
    pub(crate) lease: Option<Grant>,
    /// The network state that the worker keeps using while it has no session. `None` once it has
    /// expired.
    pub(crate) stale_routes: Option<Rc<StaleRoutes>>,
    /// The worker's tasks, oldest first.
    pub(crate) tasks: Vec<Rc<WorkerTask>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Daemon {
    Running,
    Killed,
    /// The daemon announced a restart before it exited.
    Stopped,
    /// The whole machine is off.
    Off,
}

/// The last network state that a worker has received.
#[derive(Debug)]
pub(crate) struct StaleRoutes {
    pub(crate) version: Version,
    pub(crate) in_rotation: Vec<TaskId>,
    /// The second at which the lease on this state ends.
    pub(crate) until: u64,
}

/// One task on a worker. Its assignment and its status are on disk, and survive the daemon.
#[derive(Debug, Clone)]
pub(crate) struct WorkerTask {
    pub(crate) assignment: Rc<Task>,
    pub(crate) is_forgotten: bool,
    pub(crate) local: LocalTask,
    pub(crate) container: Option<Container>,
    pub(crate) wait: Wait,
}

/// What a task's loop waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// An assignment, or an event of its container.
    News,
    Lease,
    /// The exit of the container that it has stopped. No assignment ends this wait.
    Exit,
    /// The second at which it restarts its container.
    Restart(u64),
}

impl Worker {
    pub(crate) const fn new(id: NodeId) -> Self {
        Self {
            id,
            daemon: Daemon::Running,
            is_cut_off: false,
            late_report: None,
            lease: None,
            stale_routes: None,
            tasks: Vec::new(),
        }
    }

    /// Whether the worker can have a session.
    pub(crate) fn can_connect(&self) -> bool {
        self.daemon == Daemon::Running && !self.is_cut_off
    }

    pub(crate) fn has_fault(&self) -> bool {
        !self.can_connect() || self.late_report.is_some()
    }

    pub(crate) fn task(&self, id: TaskId) -> Option<&WorkerTask> {
        self.tasks.iter().find(|task| task.local.id == id).map(|task| &**task)
    }

    pub(crate) fn programs(&self) -> impl Iterator<Item = (&WorkerTask, &Program)> {
        self.tasks.iter().filter_map(|task| Some((&**task, task.program()?)))
    }

    /// Changes the running programs, and copies only the tasks that have one.
    pub(crate) fn change_programs(&mut self, mut change: impl FnMut(&Task, &mut Program)) {
        for task in self.tasks.iter_mut().filter(|task| task.program().is_some()) {
            let WorkerTask { assignment, container, .. } = Rc::make_mut(task);
            if let Some(program) = container.as_mut().and_then(Container::program_mut) {
                change(assignment, program);
            }
        }
    }

    /// Takes the messages of one set of assignments, and acts on them.
    pub(crate) fn receive(&mut self, messages: Vec<AssignmentsMessage>, time: Time) {
        let mut unlisted = Vec::new();
        if messages.iter().any(|message| message.kind == AssignmentsKind::Complete) {
            unlisted.extend(self.tasks.iter().map(|task| task.local.id));
        }
        for change in messages.into_iter().flat_map(|message| message.changes) {
            match change {
                AssignmentChange::UpdateTask(task) => {
                    unlisted.retain(|id| *id != task.id);
                    self.update(*task, time);
                }
                AssignmentChange::RemoveTask(id) => unlisted.push(id),
                AssignmentChange::Files { .. } | AssignmentChange::RegistryAuth { .. } => {}
            }
        }
        self.forget(|id| unlisted.contains(&id), time);
    }

    fn update(&mut self, received: Task, time: Time) {
        let lease = self.lease;
        if let Some(known) = self.tasks.iter_mut().find(|task| task.local.id == received.id) {
            let known = Rc::make_mut(known);
            known.assignment = Rc::new(merge_assignment(&known.assignment, received));
            known.is_forgotten = false;
            return known.run(lease, time);
        }
        let status = first_status(&received, time.wall());
        let has_lease = has_lease(&received, lease, time);
        let local = LocalTask::resume(&received, status, Vec::new(), has_lease, time.now()).task;
        let assignment = Rc::new(received);
        let mut task = WorkerTask {
            assignment,
            is_forgotten: false,
            local,
            container: None,
            wait: Wait::News,
        };
        task.run(lease, time);
        self.tasks.push(Rc::new(task));
        self.tasks.sort_by_key(|task| task.local.id);
    }

    /// Stops and drops the tasks that the managers no longer list.
    pub(crate) fn forget(&mut self, is_unlisted: impl Fn(TaskId) -> bool, time: Time) {
        for task in self.tasks.iter_mut().filter(|task| is_unlisted(task.local.id)) {
            let task = Rc::make_mut(task);
            task.is_forgotten = true;
            task.run(self.lease, time);
        }
        self.drop_forgotten();
    }

    fn drop_forgotten(&mut self) {
        self.tasks.retain(|task| !task.is_forgotten || task.container.is_some());
    }

    /// Renews the fencing lease, as if a heartbeat or a restart announcement (a hold) had just been
    /// sent and acknowledged.
    pub(crate) fn renew_lease(&mut self, fence_timeout: Duration, time: Time) {
        let grant = Grant::new(time.boottime_ns(), fence_timeout);
        if grant.replaces(self.lease) {
            self.lease = Some(grant);
        }
        let kill_at = kill_second(self.lease.unwrap_or(grant));
        if self.tasks.iter().any(|task| task.assignment.on_partition == OnPartition::Stop) {
            self.change_programs(|task, program| {
                if task.on_partition == OnPartition::Stop {
                    program.renew(kill_at, time.second);
                }
            });
        }
        for task in self.tasks.iter_mut().filter(|task| task.wait == Wait::Lease) {
            Rc::make_mut(task).run(self.lease, time);
        }
    }

    /// Ends the daemon. Containers keep running, unless the machine is powered off.
    pub(crate) fn end_daemon(&mut self, daemon: Daemon) {
        (self.daemon, self.lease, self.late_report) = (daemon, None, None);
        self.change_programs(|_, program| program.killed_at = None);
        for task in
            self.tasks.iter_mut().filter(|it| daemon == Daemon::Off && it.program().is_some())
        {
            if let Some(container) = &mut Rc::make_mut(task).container {
                container.state = ContainerState::Exited(container::interrupted());
            }
        }
    }

    /// Starts a new daemon, which resumes from the statuses on disk and the containers that it
    /// finds.
    pub(crate) fn start_daemon(&mut self, time: Time) {
        self.daemon = Daemon::Running;
        for task in &mut self.tasks {
            let task = Rc::make_mut(task);
            let found = Vec::from_iter(task.container.iter().map(|container| Found {
                container_id: container.id,
                task_id: task.local.id,
                created: Timestamp::default(),
                phase: container.phase(),
            }));
            let (status, has_lease) =
                (task.local.status.clone(), has_lease(&task.assignment, None, time));
            task.local =
                LocalTask::resume(&task.assignment, status, found, has_lease, time.now()).task;
            task.wait = Wait::News;
            task.run(None, time);
            if task.program().is_some_and(|program| program.phase == Phase::Serving) {
                task.pass_probes(time);
            }
        }
        self.drop_forgotten();
    }

    /// The next second at which [`Self::advance`] changes anything.
    pub(crate) fn next_event(&self, is_renewed: bool) -> Option<u64> {
        let runs = self.daemon == Daemon::Running;
        self.tasks.iter().filter_map(|task| task.next_event(runs, is_renewed)).min()
    }

    /// Processes every event that is due at `time`.
    pub(crate) fn advance(&mut self, time: Time) {
        let runs = self.daemon == Daemon::Running;
        let is_due =
            |task: &WorkerTask| task.next_event(runs, false).is_some_and(|at| at <= time.second);
        for task in self.tasks.iter_mut().filter(|task| is_due(task)) {
            Rc::make_mut(task).advance(runs, self.lease, time);
        }
        self.drop_forgotten();
    }
}

impl WorkerTask {
    pub(crate) fn program(&self) -> Option<&Program> {
        self.container.as_ref()?.program()
    }

    fn program_mut(&mut self) -> Option<&mut Program> {
        self.container.as_mut()?.program_mut()
    }

    fn next_event(&self, has_daemon: bool, is_renewed: bool) -> Option<u64> {
        match self.wait {
            Wait::Restart(at) if has_daemon => Some(at),
            _ => {
                let proof = self.local.next_proof(&self.assignment).filter(|_| has_daemon);
                let event = self.program()?.next_event(is_renewed);
                event.into_iter().chain(proof.map(Time::second_of)).min()
            }
        }
    }

    fn advance(&mut self, has_daemon: bool, lease: Option<Grant>, time: Time) {
        let event = self.program_mut().and_then(|program| program.advance(time.second));
        if let (Some(Event::Exits(exit)), Some(container)) = (&event, &mut self.container) {
            container.state = ContainerState::Exited(exit.clone());
        }
        match event.filter(|_| has_daemon) {
            Some(Event::Serves) => self.pass_probes(time),
            Some(Event::Exits(exit)) if self.wait == Wait::Exit => {
                self.local.stopped(&self.assignment, &exit, time.now());
                self.wait = Wait::News;
            }
            Some(Event::Exits(exit)) => {
                let has_lease = has_lease(&self.assignment, lease, time);
                self.local.exited(&self.assignment, exit, has_lease, time.now());
            }
            None => {}
        }
        if has_daemon {
            self.local.prove(&self.assignment, time.now());
            self.run(lease, time);
        }
    }

    fn pass_probes(&mut self, time: Time) {
        let passed = Conclusion::default();
        let failure = self.local.checked(&self.assignment, Health::Unchecked, &passed, time.now());
        assert_eq!(failure, None, "a container that passes its probes is not stopped");
    }

    /// Takes the agent's steps until the task has to wait.
    fn run(&mut self, lease: Option<Grant>, time: Time) {
        if self.wait == Wait::Exit {
            return;
        }
        let task = Rc::clone(&self.assignment);
        let (wanted, has_lease) =
            (Wanted::of(&task, self.is_forgotten), has_lease(&task, lease, time));
        for _ in 0..ACTIONS_MAX {
            let action = self.local.next_action(&task, wanted, has_lease, time.now());
            if let Some(wait) = self.act(&task, action, lease, time) {
                self.wait = wait;
                return;
            }
        }
        panic!("the agent's steps don't come to rest: {self:?}");
    }

    fn act(
        &mut self,
        task: &Task,
        action: Action,
        lease: Option<Grant>,
        time: Time,
    ) -> Option<Wait> {
        let now = time.now();
        match action {
            Action::Wait | Action::Follow | Action::Forget => return Some(Wait::News),
            Action::AwaitLease => return Some(Wait::Lease),
            Action::Report(state) => self.local.enter(state, now),
            Action::Prepare => self.local.enter(TaskState::Ready, now),
            Action::Create => {
                self.local.enter(TaskState::Starting, now);
                let mut id = [0; 32];
                id[..4].copy_from_slice(&self.local.status.restarts.to_be_bytes());
                let id = ContainerId::from_bytes(id);
                self.container = Some(Container { id, state: ContainerState::Created });
                self.local.created(id);
            }
            Action::Start => self.start(task, lease, time),
            Action::Replace => match self.local.wait_for_restart(now) {
                Some(at) => return Some(Wait::Restart(time.second + time.until(at))),
                None => self.local.restart(now),
            },
            Action::Stop => {
                self.local.stopping();
                let cause = if self.is_forgotten { StopCause::Other } else { StopCause::Requested };
                let program = self.program_mut().expect("the agent has seen each exit");
                program.signal(cause);
                program.killed_at = Some(time.second + STOP_GRACE_S);
                return Some(Wait::Exit);
            }
            Action::Remove => {
                (self.container, self.local.held) = (None, None);
                self.local.previous.clear();
            }
        }
        None
    }

    fn start(&mut self, task: &Task, lease: Option<Grant>, time: Time) {
        let container = self.container.as_mut().expect("the agent starts a created container");
        let version = container::version_of(&task.spec.container.image);
        let mut program = Program::start(version, task.of_job, time.second);
        if let Some(grant) = lease.filter(|_| task.on_partition == OnPartition::Stop) {
            program.renew(kill_second(grant), time.second);
        }
        container.state = ContainerState::Running(program);
        self.local.started(task, container.id, container::running(), time.now());
    }
}

fn has_lease(task: &Task, lease: Option<Grant>, time: Time) -> bool {
    Grant::lets_run(lease, task, time.boottime_ns())
}

const fn kill_second(grant: Grant) -> u64 {
    grant.kill_at_ns / 1_000_000_000
}
