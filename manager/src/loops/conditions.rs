//! Keeps the conditions in the store in line with what the rules of [`shoal_rules::conditions`]
//! find.
//!
//! A finding is written only once it has lasted for its grace period. A new leader begins that wait
//! again. It keeps each stored condition whose symptom it also finds, so the start time of that
//! condition survives.

use crate::analysis_results::{AnalysisResults, Subscription};
use crate::runner::Reconciler;
use shoal_model::monitoring::condition::{Condition, ConditionKind, Subject};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_rules::conditions::{Finding, Inputs, Memory, derive, subjects};
use shoal_rules::release_analysis::Alarms;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The least time between two passes. A large deployment changes the store much more often.
const SPACING: Duration = Duration::from_millis(250);
/// How often the leader's memory is read. It is polled, because nothing signals its changes.
const MEMORY_PERIOD: Duration = Duration::from_secs(1);
/// How often a subject with a finding is rechecked, because the finding may end merely with time.
/// Findings that begin merely with time are detected by the full pass.
const FINDING_PERIOD: Duration = Duration::from_secs(5);
/// The minimum time between two writes that change only the text of a condition.
const REWORDING_PERIOD: Duration = Duration::from_secs(10);
/// A broken path counts as recovered only after this long, because nodes need time to report to a
/// new leader, or over a new feed.
const PATH_LINGER: Duration = Duration::from_secs(5);
/// A problem that the checks of ingress nodes have found counts as resolved once it has been gone
/// for this long. A new leader must first ask those nodes, a new task must be checked, and a daemon
/// that has restarted must try its published ports again.
const CHECK_LINGER: Duration = Duration::from_secs(10);

/// The leader's loop that raises, updates and resolves conditions.
pub(crate) struct ConditionLoop {
    memory: Box<dyn Fn() -> Memory + Send>,
    dirty: BTreeSet<Subject>,
    /// When each subject must be evaluated again.
    alarms: BTreeMap<Subject, Duration>,
    /// For each condition whose finding differs from the store, when the difference began.
    differences: BTreeMap<(Subject, ConditionKind), Moment>,
    next_pass: Duration,
    failing: Subscription<Alarms>,
}

impl ConditionLoop {
    pub(crate) fn new(memory: impl Fn() -> Memory + Send + 'static) -> Self {
        Self {
            memory: Box::new(memory),
            dirty: BTreeSet::new(),
            alarms: BTreeMap::new(),
            differences: BTreeMap::new(),
            next_pass: Duration::ZERO,
            failing: Subscription::default(),
        }
    }

    /// Makes the loop also store the alarms about failing requests in `analysis_results` as
    /// conditions.
    pub(crate) fn following(self, analysis_results: &AnalysisResults) -> Self {
        Self { failing: Subscription::to(&analysis_results.alarms), ..self }
    }

    fn look(&mut self, inputs: &Inputs<'_>, subject: Subject, now: Moment, pass: &mut Pass) {
        let mut findings = derive(inputs, subject);
        findings
            .retain(|found| found.condition.kind.feature_level() <= inputs.state.feature_level());
        let has_memory = subject == Subject::Cluster
            && (inputs.state.nodes().nth(1).is_some()
                || inputs.state.services_routed().next().is_some());
        let mut waits = Vec::from_iter(has_memory.then_some(MEMORY_PERIOD));
        waits.extend(findings.first().map(|_| FINDING_PERIOD));
        for &kind in ConditionKind::ALL {
            let at = findings.iter().position(|finding| finding.condition.kind == kind);
            let found = at.map(|at| findings.swap_remove(at));
            let stored = inputs.state.condition(kind, subject).map(|condition| &**condition);
            let since = self.differences.remove(&(subject, kind)).unwrap_or(now);
            let (action, grace) = match (stored, found) {
                (None, None) => continue,
                (Some(stored), Some(found)) => {
                    let found = found.condition.for_level(inputs.state.feature_level());
                    pass.actions.extend(rewording(stored, found, now));
                    continue;
                }
                (None, Some(Finding { condition, grace })) => {
                    let mut condition = Box::new(condition.for_level(inputs.state.feature_level()));
                    condition.since = since.wall;
                    (StoreAction::Create(Object::Condition(condition)), grace)
                }
                (Some(_), None) => {
                    let end = StoreAction::Remove {
                        key: ObjectKey::Condition(kind, subject),
                        version: None,
                    };
                    (end, linger(kind))
                }
            };
            match grace.saturating_sub(now.elapsed.saturating_sub(since.elapsed)) {
                Duration::ZERO => pass.actions.push(action),
                left => {
                    self.differences.insert((subject, kind), since);
                    waits.push(left);
                }
            }
        }
        match waits.into_iter().min() {
            Some(wait) => self.alarms.insert(subject, now.elapsed + wait),
            None => self.alarms.remove(&subject),
        };
    }
}

/// Returns how long a condition is kept after its symptom has disappeared.
fn linger(kind: ConditionKind) -> Duration {
    match kind {
        ConditionKind::MeshPathBroken => PATH_LINGER,
        ConditionKind::RouteUnanswered
        | ConditionKind::RoutePortsClosed
        | ConditionKind::DnsRecordStale
        | ConditionKind::PortTaken
        | ConditionKind::NetworkStale => CHECK_LINGER,
        _ => Duration::ZERO,
    }
}

fn rewording(stored: &Condition, mut found: Condition, now: Moment) -> Option<StoreAction> {
    found.meta = stored.meta;
    found.since = stored.since;
    // A stored time that is in the future was written by a clock that was wrong.
    let written_at = stored.meta.updated_at;
    let is_rested = now.wall.since(written_at).max(written_at.since(now.wall)) >= REWORDING_PERIOD;
    let is_urgent = found.severity != stored.severity || found.cause != stored.cause;
    (is_urgent || (is_rested && found != *stored))
        .then(|| StoreAction::Update(Object::Condition(Box::new(found))))
}

impl Reconciler for ConditionLoop {
    const NAME: &'static str = "conditions";

    fn wakeup(&mut self) -> impl Future<Output = ()> + Send {
        self.failing.changed()
    }

    fn reset(&mut self, state: &State) {
        self.dirty.extend(subjects(state));
    }

    fn note(&mut self, change: &Change, state: &State) {
        self.dirty.insert(match (change.key, change.newest()) {
            (_, Some(Entity::Task(task))) => Subject::Service(task.service_id),
            (ObjectKey::Service(id), _) => Subject::Service(id),
            (ObjectKey::Volume(id), _) => Subject::Volume(id),
            (ObjectKey::Certificate(id), _) => Subject::Certificate(id),
            (ObjectKey::Condition(..), _) => return,
            _ => Subject::Cluster,
        });
        if state.concerns_labels(change) {
            self.dirty.extend(state.services_routed().map(|service| Subject::Service(service.id)));
            self.dirty.insert(Subject::Cluster);
        }
        if let Some(Entity::Stack(stack)) = change.newest() {
            let decided = stack.deployment.members.iter().filter(|member| member.fate.is_some());
            self.dirty.extend(decided.filter_map(|member| member.id).map(Subject::Service));
            // Which services are orphans changes when a deployment begins and ends.
            if matches!(&change.before, Some(Entity::Stack(old)) if old.current != stack.current) {
                let services = state.services_of_stack(&stack.name).into_iter();
                self.dirty.extend(services.map(|service| Subject::Service(service.id)));
            }
        }
        if matches!(change.newest(), Some(Entity::Service(service)) if !service.spec.routes.is_empty())
        {
            self.dirty.insert(Subject::Cluster);
        }
        if let Some(Entity::ProjectCopy(copy)) = change.newest() {
            let services = copy.stack.iter().flat_map(|stack| state.services_of_stack(stack));
            self.dirty.extend(services.map(|service| Subject::Service(service.id)));
            self.dirty.insert(Subject::Node(copy.node_id));
        }
        if let ObjectKey::Service(_) = change.key {
            self.dirty.extend(state.project_copies().map(|copy| Subject::Node(copy.node_id)));
        }
        if let Some(Entity::Volume(volume)) = change.newest() {
            self.dirty.extend(volume.status.together.iter().map(|id| Subject::Volume(*id)));
        }
        if let ObjectKey::Node(id) = change.key {
            self.dirty.insert(Subject::Node(id));
            let nodes =
                [&change.before, &change.after].into_iter().flatten().filter_map(Entity::as_node);
            let stamps =
                nodes.clone().flat_map(|node| &node.data.strays).filter_map(|found| found.marker);
            self.dirty.extend(stamps.map(|(id, _)| Subject::Volume(id)));
            let ports = nodes.flat_map(|node| node.taken_ports());
            let publishers =
                ports.flat_map(|(protocol, port)| state.port_publishers(*protocol, *port));
            self.dirty.extend(publishers.map(|service| Subject::Service(service.id)));
            let standing = |it: &Option<Entity>| {
                it.as_ref()?.as_node().map(|node| (node.is_down(), node.takes_tasks()))
            };
            if standing(&change.before) != standing(&change.after) {
                self.dirty
                    .extend(state.tasks_by_node(id).map(|task| Subject::Service(task.service_id)));
            }
        }
    }

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        let mut pass = Pass::default();
        if let Some((before, after)) = self.failing.refresh().zip(self.failing.seen()) {
            let services = before.services.keys().chain(after.services.keys());
            let services = services.chain(before.paths.keys()).chain(after.paths.keys());
            self.dirty.extend(services.map(|id| Subject::Service(*id)));
        }
        if now.elapsed < self.next_pass {
            pass.wake_after(self.next_pass - now.elapsed);
            return pass;
        }
        let mut due = std::mem::take(&mut self.dirty);
        let services = due.iter().filter_map(|subject| match subject {
            Subject::Service(id) => state.service(*id),
            _ => None,
        });
        let peers = services.flat_map(|service| state.group_candidates(service));
        due.extend(Vec::from_iter(peers.map(|peer| Subject::Service(peer.id))));
        due.extend(self.alarms.iter().filter(|(_, at)| **at <= now.elapsed).map(|(it, _)| *it));
        if !due.is_empty() {
            self.next_pass = now.elapsed + SPACING;
        }
        let memory = if due.is_empty() { Memory::default() } else { (self.memory)() };
        let outages = memory.ingress.values().flat_map(|standing| &standing.outages);
        due.extend(outages.map(|outage| Subject::Service(outage.service_id)));
        let failing = self.failing.seen().cloned().unwrap_or_default();
        let inputs = Inputs { state, memory: &memory, failing: &failing, now: now.wall };
        due.into_iter().for_each(|subject| self.look(&inputs, subject, now, &mut pass));
        pass.wake_after = self.alarms.values().min().map(|at| at.saturating_sub(now.elapsed));
        pass
    }
}
