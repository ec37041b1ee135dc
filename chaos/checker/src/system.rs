//! The steps that the cluster takes automatically.

use crate::container::Request;
use crate::leader::{Dispatcher, Loop, Session};
use crate::step::SystemStep;
use crate::time::{Time, whole_seconds};
use crate::world::World;
use shoal_guarantees::Violation;
use shoal_manager::FULL_PASS_PERIOD;
use shoal_manager::dispatcher::gate::Gate;
use shoal_manager::dispatcher::leases::{Renewal, SessionLease, holds_lease};
use shoal_manager::dispatcher::{assignments, status_actions, watchdog};
use shoal_model::store::command::StoreAction;
use shoal_model::{NodeId, Task, TaskId, TaskStatus, Version};
use shoal_store::accepts_report;
use std::cell::RefCell;
use std::rc::Rc;

impl World {
    /// The steps that are possible now, apart from waiting. The loops must have planned.
    pub(crate) fn system_steps(&self) -> Vec<SystemStep> {
        let Some(leader) = &self.leader else { return Vec::new() };
        let proposes = |it: &Loop| {
            leader.loops.proposals[*it as usize].is_some()
                || (*it == Loop::Orchestrator && leader.late_plan.is_some())
        };
        let mut steps =
            Vec::from_iter(Loop::ALL.into_iter().filter(proposes).map(SystemStep::Commit));
        if !watchdog::outcomes(&self.store, &leader.dispatcher.liveness, self.time().instant())
            .is_empty()
        {
            steps.push(SystemStep::JudgeNodes);
        }

        for (index, worker) in self.workers.iter().enumerate() {
            let Some(session) = &leader.dispatcher.sessions[index] else {
                steps.extend(self.calls(index).then_some(SystemStep::Connect(index)));
                continue;
            };
            let has_news = !session.is_synced || !session.outbox.is_empty();
            steps.extend(has_news.then_some(SystemStep::Deliver(index)));
            if worker.late_report.is_none() && self.unreported(index).next().is_some() {
                steps.push(SystemStep::Report(index));
            }
        }
        steps
    }

    pub(crate) fn take_system_step(&mut self, step: SystemStep, violations: &mut Vec<Violation>) {
        let time = self.time();
        let Some(leader) = self.leader.clone().filter(|_| step != SystemStep::Wait) else {
            return self.wait(violations);
        };
        match step {
            SystemStep::Commit(Loop::Orchestrator) if leader.late_plan.is_some() => {
                let plan = self.leader.as_mut().and_then(|leader| leader.late_plan.take());
                // Ignore a rejection of the delayed plan: the orchestrator then plans again.
                drop(self.propose(plan.as_deref().unwrap_or_default().to_vec()));
            }
            SystemStep::Commit(it) => {
                self.commit(
                    leader.loops.proposals[it as usize].as_deref().unwrap_or_default().to_vec(),
                );
            }
            SystemStep::JudgeNodes => {
                self.commit(watchdog::outcomes(
                    &self.store,
                    &leader.dispatcher.liveness,
                    time.instant(),
                ));
            }
            SystemStep::Connect(index) => self.connect(index),
            SystemStep::Deliver(index) => self.send_assignments(index, false),
            SystemStep::Report(index) => self.store_statuses(index, self.batch(index)),
            SystemStep::Wait => {}
        }
    }

    /// The tasks of a worker whose status would change the store.
    pub(crate) fn unreported(&self, index: usize) -> impl Iterator<Item = (TaskId, &TaskStatus)> {
        let statuses = self.workers[index].tasks.iter().map(|it| (it.local.id, &it.local.status));
        statuses.filter(|(id, status)| {
            self.store.task(*id).is_some_and(|task| accepts_report(&task.status, status))
        })
    }

    pub(crate) fn batch(&self, index: usize) -> Vec<(TaskId, TaskStatus)> {
        self.unreported(index).map(|(id, status)| (id, status.clone())).collect()
    }

    pub(crate) fn store_statuses(&mut self, index: usize, batch: Vec<(TaskId, TaskStatus)>) {
        let actions = status_actions(&self.store, self.workers[index].id, batch);
        if !actions.is_empty() {
            self.commit(actions);
        }
    }

    /// Returns the drain gate as it would be after a check at `time` (`None` if it holds no task),
    /// and the tasks that the check releases.
    fn opened_gate(
        &self,
        dispatcher: &Dispatcher,
        time: Time,
    ) -> (Option<Gate>, Vec<(NodeId, TaskId)>) {
        if dispatcher.gate.held.is_empty() {
            return (None, Vec::new());
        }
        let confirmed =
            (0..self.workers.len()).filter_map(|it| self.applied(dispatcher, it, time)).min();
        let programs = self.workers.iter().flat_map(|worker| worker.programs());
        let draining = programs.filter(|(_, program)| program.request != Request::None);
        let mut gate = dispatcher.gate.clone();
        let opened = gate.release(
            &self.store,
            confirmed.unwrap_or(self.store.version()),
            draining.map(|(task, _)| task.local.id),
            time.instant(),
        );
        (Some(gate), opened.tasks)
    }

    /// The version of the network state that a worker without a session has confirmed to this
    /// leader, as long as its lease counts. A worker with a session applies each version at once.
    pub(crate) fn applied(
        &self,
        dispatcher: &Dispatcher,
        index: usize,
        time: Time,
    ) -> Option<Version> {
        let worker = &self.workers[index];
        let node = self.store.node(worker.id).filter(|_| dispatcher.sessions[index].is_none())?;
        let routes = worker.stale_routes.as_ref().filter(|_| dispatcher.liveness.knows(worker.id));
        holds_lease(&self.store, &dispatcher.liveness, node, time.instant())
            .then(|| routes.map_or(Version(0), |routes| routes.version))
    }

    /// Whether a worker is trying to open a session with the leader. A removed worker keeps trying
    /// until it learns of its removal.
    pub(crate) fn calls(&self, index: usize) -> bool {
        let worker = &self.workers[index];
        self.leader.is_some()
            && !self.has_session(index)
            && worker.can_connect()
            && (self.store.node(worker.id).is_some()
                || worker.tasks.iter().any(|it| !it.is_forgotten))
    }

    pub(crate) fn connect(&mut self, index: usize) {
        let (time, id) = (self.time(), self.workers[index].id);
        if self.store.node(id).is_none() {
            return self.worker_mut(index).forget(|_| true, time);
        }
        let lease = SessionLease::new(&self.store, id, false);
        if let Some(dispatcher) = self.dispatcher_mut() {
            dispatcher.liveness.record_contact(id, time.instant());
            dispatcher.sessions[index] =
                Some(Session { lease, is_synced: false, renewed_at: None, outbox: Vec::new() });
        }
        self.worker_mut(index).stale_routes = None;
        // The first assignments of a node that returns race with the entry that makes it ready.
        if self.store.node(id).is_some_and(|node| !node.is_down()) {
            self.send_assignments(index, true);
        }
    }

    fn send_assignments(&mut self, index: usize, is_complete: bool) {
        let (time, id, store) = (self.time(), self.workers[index].id, Rc::clone(&self.store));
        let Some(Dispatcher { gate, sessions, .. }) = self.dispatcher_mut() else { return };
        let Some(session) = &mut sessions[index] else { return };
        let outbox = std::mem::take(&mut session.outbox);
        let is_complete = !std::mem::replace(&mut session.is_synced, true) || is_complete;
        let gate = RefCell::new(gate);
        let holds = |task: &Task| gate.borrow_mut().holds(&store, task, time.instant());
        let messages = match is_complete {
            true => assignments::complete(&store, id, 0, &holds),
            false => assignments::incremental(&store, id, outbox, 0, &holds),
        };
        self.worker_mut(index).receive(messages, time);
    }

    /// Lets the drain gate release the tasks that have waited long enough. Their stop requests are
    /// delivered in a step of their own, so a later release would lead to no other state.
    pub(crate) fn open_gate(&mut self) {
        let Some(dispatcher) = self.dispatcher() else { return };
        let (Some(gate), released) = self.opened_gate(dispatcher, self.time()) else { return };
        for (node_id, task_id) in released {
            let index = self.workers.iter().position(|worker| worker.id == node_id);
            if let Some(dispatcher) = self.dispatcher_mut() {
                dispatcher.gate.clone_from(&gate);
                dispatcher.send(index, task_id);
            }
        }
    }

    /// Answers each heartbeat that may be answered, and delivers the messages that change nothing.
    pub(crate) fn follow_sessions(&mut self) {
        for index in 0..self.workers.len() {
            self.heartbeat(index);
            let session = self.dispatcher().and_then(|it| it.sessions[index].as_ref());
            let has_ended = |id: &TaskId| {
                let task = self.workers[index].task(*id);
                task.is_some_and(|it| it.local.status.state.is_terminal() && it.program().is_none())
            };
            if session.is_some_and(|it| {
                it.is_synced && !it.outbox.is_empty() && it.outbox.iter().all(has_ended)
            }) {
                self.send_assignments(index, false);
            }
        }
    }

    fn heartbeat(&mut self, index: usize) {
        let (time, id) = (self.time(), self.workers[index].id);
        let session = self.dispatcher().and_then(|it| it.sessions[index].as_ref());
        let Some(known) = session.filter(|session| session.is_synced) else {
            return;
        };
        let mut lease = known.lease;
        let renewal = lease.heartbeat(&self.store, id, false);
        let renewed_at = (renewal != Renewal::Refused).then_some(time.second);
        if (lease, renewed_at) == (known.lease, known.renewed_at) {
            return;
        }
        if let Some(session) = self.dispatcher_mut().and_then(|it| it.sessions[index].as_mut()) {
            (session.lease, session.renewed_at) = (lease, renewed_at);
        }
        if renewal == Renewal::AfterAssignments {
            self.send_assignments(index, true);
        }
        if renewal != Renewal::Refused {
            let timeout = self.store.heartbeats().fence_timeout;
            self.worker_mut(index).renew_lease(timeout, time);
            if self.store.node(id).is_some_and(|node| node.hold_until.is_some()) {
                self.commit(vec![StoreAction::SetNodeHold { node_id: id, until: None }]);
            }
        }
    }

    /// Advances the clock until something changes, or until no timer is left.
    fn wait(&mut self, violations: &mut Vec<Violation>) {
        let before = self.fingerprint();
        loop {
            self.pass_seconds(self.next_event(), violations);
            self.plan();
            let Some(leader) = &self.leader else { return };
            if self.fingerprint() != before {
                return;
            }
            self.is_alarm_due = leader.loops.proposals.iter().any(Option::is_some);
            if self.is_alarm_due || leader.loops.alarm.is_none() {
                return;
            }
        }
    }

    fn pass_seconds(&mut self, seconds: u64, violations: &mut Vec<Violation>) {
        self.second += seconds;
        let time = self.time();
        if let Some(leader) = &mut self.leader {
            leader.has_planned = false;
            let Dispatcher { liveness, sessions, .. } = Rc::make_mut(&mut leader.dispatcher);
            for (worker, _) in self.workers.iter().zip(sessions).filter(|(_, it)| it.is_some()) {
                liveness.record_contact(worker.id, time.instant());
            }
        }
        self.follow_sessions();
        for worker in self.workers.iter_mut().filter(|worker| worker.stale_routes.is_some()) {
            Rc::make_mut(worker).stale_routes.take_if(|routes| routes.until <= time.second);
        }
        // Observe the state before it changes, so that the monitor sees how long it has lasted.
        self.observe(violations);
        for worker in &mut self.workers {
            if worker.next_event(false).is_some_and(|at| at <= time.second) {
                Rc::make_mut(worker).advance(time);
            }
        }
        self.observe(violations);
        self.open_gate();
    }

    /// Returns the seconds until the next timer is due: at least one, and at most the period of the
    /// control loops' full passes.
    fn next_event(&self) -> u64 {
        let workers = self.workers.iter().enumerate();
        let events =
            workers.filter_map(|(index, worker)| worker.next_event(self.has_session(index)));
        let limit = self.monitor.next_limit(&self.observation()).map(whole_seconds);
        let alarm = self.leader.as_ref().and_then(|leader| leader.loops.alarm);
        let all = events.map(|at| at.saturating_sub(self.second)).chain(limit).chain(alarm);
        let latest = all.fold(FULL_PASS_PERIOD.as_secs(), u64::min).max(1);
        let Some(dispatcher) = self.dispatcher() else { return latest };
        if dispatcher.gate.held.is_empty() && dispatcher.sessions.iter().all(Option::is_some) {
            return latest;
        }
        // The dispatcher polls and has no timer to read, so evaluate a copy of it at each future
        // second.
        let mut dispatcher = dispatcher.clone();
        let leases = |dispatcher: &Dispatcher, time| {
            (0..self.workers.len()).filter_map(|it| self.applied(dispatcher, it, time)).count()
        };
        let leases_now = leases(&dispatcher, self.time());
        let is_due = |seconds: &u64| {
            let time = Time { second: self.second + seconds, ..self.time() };
            for (worker, _) in
                self.workers.iter().zip(&dispatcher.sessions).filter(|(_, it)| it.is_some())
            {
                dispatcher.liveness.record_contact(worker.id, time.instant());
            }
            leases(&dispatcher, time) != leases_now
                || !watchdog::outcomes(&self.store, &dispatcher.liveness, time.instant()).is_empty()
                || !self.opened_gate(&dispatcher, time).1.is_empty()
        };
        (1..latest).find(is_due).unwrap_or(latest)
    }
}
