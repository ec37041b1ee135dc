//! Turns samples of /proc and the managers' reports into observations for the invariants.
//!
//! The two can't be read at the same instant, so each cause must be seen before its effect. The
//! managers decide on a stop before the signal arrives, so a sample is checked against the first
//! report that was requested after it. A program serves before its update completes, so a
//! completion counts only from the first sample after that report.

use super::plan::WORKERS;
use super::programs::{self, Program};
use super::reports::Report;
use super::timeline::Timeline;
use crate::harness::within;
use parking_lot::Mutex;
use shoal_guarantees::{
    Contact, Disturbance, Limits, Mode, Monitor, Node, Observation, Phase, Process, Rollout,
    Service, StopCause, Violation,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// Far shorter than a program takes to start or to stop, so no phase is missed.
const SAMPLE_PERIOD: Duration = Duration::from_millis(50);
const REPORT_PERIOD: Duration = Duration::from_millis(150);
/// How long the managers may give no report. It covers all faults of a round.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(180);
/// The time limits of the invariants, with a wide margin for unoptimised daemons on a busy machine.
const LIMITS: Limits =
    Limits { reaction: Duration::from_secs(15), replacement: Duration::from_secs(25) };
/// The default node timeout.
const FAILOVER: Duration = Duration::from_secs(3);
/// The default fence timeout and its margin.
const FENCED_FAILOVER: Duration = Duration::from_secs(16);
/// After a fault, a node counts as delayed for this long, because its new session can't be seen.
const RECONNECTION: Duration = Duration::from_secs(3);

/// Watches one service.
pub(super) struct Observer<'a> {
    timeline: &'a Timeline,
    state: Mutex<State>,
}

/// What ran at one instant, and which faults the hosts had.
#[derive(Clone, Default)]
struct Sample {
    at: Duration,
    programs: Vec<Program>,
    /// By the name of the host. Those that never had a fault are missing.
    contacts: BTreeMap<String, Contact>,
}

/// A worker that is or was a member. Its number is its position among the others, from 1.
struct Member {
    id: String,
    /// When it last had a fault, or was down.
    troubled_at: Option<Duration>,
}

struct State {
    service: Service,
    monitor: Monitor,
    latest: Sample,
    /// The samples that wait for a report.
    unjudged: VecDeque<Sample>,
    report: Option<Report>,
    /// When the current completion of an update was first reported.
    completed_at: Duration,
    members: Vec<Member>,
    /// The ids of the nodes that the user has asked to remove.
    leaving: BTreeSet<String>,
    seen: Option<Observation>,
    disturbances: Vec<Disturbance>,
    /// How many more leader changes the injected faults can explain.
    elections_due: usize,
    /// The first violation of each guarantee.
    violations: Vec<Violation>,
}

impl<'a> Observer<'a> {
    pub(super) fn new(service: Service, timeline: &'a Timeline) -> Self {
        let state = State {
            service,
            monitor: Monitor::new(LIMITS),
            latest: Sample::default(),
            unjudged: VecDeque::new(),
            report: None,
            completed_at: Duration::ZERO,
            members: Vec::new(),
            leaving: BTreeSet::new(),
            seen: None,
            disturbances: Vec::new(),
            elections_due: 0,
            violations: Vec::new(),
        };
        Self { timeline, state: Mutex::new(state) }
    }

    /// Samples the programs on these hosts until it is dropped.
    pub(super) async fn watch_programs(&self, hosts: &[(String, String)]) {
        loop {
            let programs = programs::running(hosts);
            self.state.lock().add_sample(programs, self.timeline);
            sleep(SAMPLE_PERIOD).await;
        }
    }

    /// Asks the managers until it is dropped, and checks the samples.
    pub(super) async fn watch_managers(&self, sockets: &[PathBuf], service: &str) {
        let mut is_unbroken = false;
        for socket in sockets.iter().cycle() {
            loop {
                sleep(REPORT_PERIOD).await;
                let asked_at = self.timeline.now();
                let Ok(report) = Report::read(socket, service).await else { break };
                self.state.lock().add_report(report, asked_at, is_unbroken, self.timeline);
                is_unbroken = true;
            }
            if std::mem::take(&mut is_unbroken) {
                self.timeline.note("managers: no answer".to_owned());
            }
        }
    }

    /// Records an operation or a fault.
    pub(super) fn disturb(&self, disturbance: Disturbance) {
        let mut state = self.state.lock();
        state.disturbances.push(disturbance);
        state.elections_due += usize::from(disturbance == Disturbance::LeaderOutage);
    }

    /// Waits until everything that has happened so far was checked against a report. Without that,
    /// a version that is rolled back at once may never be seen, and so can't explain a stop.
    pub(super) async fn catch_up(&self) {
        let now = self.timeline.now();
        within(REPORT_WAIT_MAX, "the managers have reported on the operation", async || {
            let checked = self.state.lock().seen.as_ref().map(|seen| seen.now);
            if checked >= Some(now) { Ok(()) } else { Err(format!("checked until {checked:?}")) }
        })
        .await;
    }

    /// Must be called before a fault begins, and after it has ended.
    pub(super) fn set_contact(&self, host: &str, contact: Contact) {
        self.state.lock().latest.contacts.insert(host.to_owned(), contact);
    }

    /// Must be called before the node of `host` is removed. Returns the node's id.
    pub(super) fn expect_removal(&self, host: &str) -> String {
        let worker = self.report().workers.into_iter().find(|worker| worker.host == host).unwrap();
        self.state.lock().leaving.insert(worker.id.clone());
        worker.id
    }

    /// The latest report.
    pub(super) fn report(&self) -> Report {
        self.state.lock().report.clone().unwrap()
    }

    /// Returns the latest observation, if all workers are connected and it is a valid final state.
    /// Otherwise the error describes what is still missing.
    pub(super) fn at_rest(&self) -> Result<Observation, String> {
        let state = self.state.lock();
        let seen = state.recovered()?;
        if let Some(violation) = state.monitor.settled(seen).first() {
            return Err(violation.to_string());
        }
        match state.monitor.next_limit(seen) {
            Some(left) => Err(format!("a shortage or an overlap has {left:?} left to end")),
            None => Ok(seen.clone()),
        }
    }

    /// Checks the latest observation as the final one, if all workers are connected. Returns the
    /// round's disturbances and violations.
    pub(super) fn finish(&self) -> Result<(Vec<Disturbance>, Vec<Violation>), String> {
        let mut state = self.state.lock();
        let seen = state.recovered()?;
        let (at, found) = (seen.now, state.monitor.settled(seen));
        state.add_violations(found, at, self.timeline);
        Ok((state.disturbances.clone(), state.violations.clone()))
    }
}

impl State {
    /// The latest observation, if it is recent, has a leader, and all workers are connected.
    fn recovered(&self) -> Result<&Observation, String> {
        let is_current = self.unjudged.front().is_none_or(|it| it.at + FAILOVER > self.latest.at);
        let seen = self.seen.as_ref().filter(|seen| seen.has_leader && is_current);
        let seen = seen.ok_or("there is no leader")?;
        let connected = seen.nodes.iter().filter(|node| node.contact == Contact::Connected);
        if connected.count() == WORKERS.len() { Ok(seen) } else { Err(format!("{:?}", seen.nodes)) }
    }

    fn add_sample(&mut self, programs: Vec<Program>, timeline: &Timeline) {
        let before = std::mem::replace(&mut self.latest.programs, programs);
        let after = &self.latest.programs;
        for ended in before.iter().filter(|old| after.iter().all(|new| new.pid != old.pid)) {
            timeline.note(format!("/proc: {ended} has ended"));
        }
        for changed in after.iter().filter(|new| !before.contains(new)) {
            timeline.note(format!("/proc: {changed} {}", changed.activity()));
        }
        self.latest.at = timeline.now();
        self.unjudged.push_back(self.latest.clone());
    }

    /// `is_unbroken` says that no request has failed since the previous report.
    fn add_report(
        &mut self,
        report: Report,
        asked_at: Duration,
        is_unbroken: bool,
        timeline: &Timeline,
    ) {
        let before = self.report.take();
        let known = before.as_ref().filter(|_| is_unbroken).map(Report::facts).unwrap_or_default();
        for fact in report.facts().iter().filter(|fact| !known.contains(fact)) {
            timeline.note(format!("managers: {fact}"));
        }
        let before = before.unwrap_or_else(|| report.clone());
        if (before.rollout, before.version) != (report.rollout, report.version) {
            self.completed_at = timeline.now();
        }
        for worker in &report.workers {
            if self.members.iter().all(|member| member.id != worker.id) {
                self.members.push(Member { id: worker.id.clone(), troubled_at: None });
            }
        }
        self.note_unplanned_faults(&before, &report, timeline);
        let has_leader = is_unbroken && before.leader == report.leader;
        while let Some(sample) = self.unjudged.pop_front_if(|sample| sample.at <= asked_at) {
            let seen = self.observation(&sample, &report, has_leader);
            let found = self.monitor.observe(&seen);
            self.add_violations(found, sample.at, timeline);
            self.seen = Some(seen);
        }
        self.report = Some(report);
    }

    /// Records the leader changes and missed heartbeats that a busy machine has caused. They count
    /// as faults of the round too.
    fn note_unplanned_faults(&mut self, before: &Report, report: &Report, timeline: &Timeline) {
        let mut found = Vec::new();
        if before.leader != report.leader {
            found.extend((self.elections_due == 0).then_some(Disturbance::LeaderChange));
            self.elections_due = self.elections_due.saturating_sub(1);
        }
        for member in &self.members {
            let Some(worker) = report.worker(&member.id) else { continue };
            let was_up = before.worker(&member.id).is_some_and(|worker| !worker.is_down);
            let has_fault = self.latest.contact(&worker.host) != Contact::Connected;
            if was_up && worker.is_down && !has_fault && !member.is_reconnecting(self.latest.at) {
                found.push(Disturbance::Partition);
            }
        }
        for disturbance in found {
            timeline.note(format!("fault: {disturbance}, which the test has not injected"));
            self.disturbances.push(disturbance);
        }
    }

    fn add_violations(&mut self, found: Vec<Violation>, at: Duration, timeline: &Timeline) {
        for violation in found {
            if self.violations.iter().all(|known| known.guarantee != violation.guarantee) {
                timeline.note_at(at, format!("VIOLATION of {violation}"));
                self.violations.push(violation);
            }
        }
    }

    fn observation(&mut self, sample: &Sample, report: &Report, has_leader: bool) -> Observation {
        let is_early = report.rollout == Rollout::Completed && sample.at < self.completed_at;
        let rollout = if is_early { Rollout::InProgress } else { report.rollout };
        let members = self.members.iter_mut().zip(1..);
        let mut seen = Observation {
            now: sample.at,
            service: Service {
                mode: report.mode,
                version: report.version,
                rollout,
                ..self.service
            },
            has_leader,
            failover_time: if self.service.is_fenced { FENCED_FAILOVER } else { FAILOVER },
            nodes: members.map(|(member, number)| member.node(number, sample, report)).collect(),
            processes: Vec::new(),
            unreported_exits: Vec::new(),
        };
        seen.processes = sample.programs.iter().map(|it| self.process(it, report, &seen)).collect();
        seen
    }

    fn process(&self, program: &Program, report: &Report, seen: &Observation) -> Process {
        let index = self.members.iter().position(|member| member.id == program.node_id);
        let node = seen.nodes[index.unwrap_or_else(|| panic!("{program} is on no known node"))];
        // A signal does not say why it was sent. It counts as requested unless the removal of the
        // node or fencing can account for it.
        let may_be_fenced = self.service.is_fenced
            && (!seen.has_leader
                || node.contact != Contact::Connected
                || report.wanted.contains(&program.task_id));
        let is_other = may_be_fenced || self.leaving.contains(&program.node_id);
        Process {
            task: program.pid.into(),
            node: node.number,
            slot: if report.mode == Mode::Global { node.number } else { program.slot.unwrap() },
            version: program.version,
            phase: match (program.has_stop_signal, program.listens) {
                (true, _) if is_other => Phase::Stopping(StopCause::Other),
                (true, _) => Phase::Stopping(StopCause::Requested),
                (false, true) => Phase::Serving,
                (false, false) => Phase::Starting,
            },
            is_in_rotation: report.ready.contains(&program.task_id) && !node.is_declared_down,
            // These two can't be observed. Only a daemon knows whether its lease is valid, and the
            // service has no route, so no proxy sends it requests.
            gets_connections: false,
            has_open_request: false,
        }
    }
}

impl Sample {
    fn contact(&self, host: &str) -> Contact {
        self.contacts.get(host).copied().unwrap_or(Contact::Connected)
    }
}

impl Member {
    fn is_reconnecting(&self, now: Duration) -> bool {
        self.troubled_at.is_some_and(|at| now < at + RECONNECTION)
    }

    fn node(&mut self, number: u64, sample: &Sample, report: &Report) -> Node {
        let worker = report.worker(&self.id);
        let up = worker.filter(|worker| !worker.is_down);
        let mut contact = up.map_or(Contact::Lost, |worker| sample.contact(&worker.host));
        if contact != Contact::Connected {
            self.troubled_at = Some(sample.at);
        } else if self.is_reconnecting(sample.at) {
            contact = Contact::Delayed;
        }
        let is_eligible = worker.is_some_and(|worker| worker.is_active);
        Node {
            number,
            contact,
            is_eligible,
            is_declared_down: up.is_none(),
            is_drain_overdue: false,
            is_unreachable: false,
        }
    }
}
