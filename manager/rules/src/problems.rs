//! Groups conditions by their root cause, and orders them for display.
//!
//! `shoal status`, the dashboard and chat messages all use [`group`]. It drops no condition, and
//! joins only those for which the leader has recorded the same [`Cause`].

use shoal_model::Service;
use shoal_model::monitoring::condition::{
    Cause, Condition, ConditionKind as Kind, Severity, Subject,
};
use shoal_store::State;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::{empty, once};

/// A stack with one of these words in its name is listed after the others.
const STAGING_WORDS: [&str; 10] = [
    "staging",
    "stage",
    "stg",
    "preprod",
    "test",
    "testing",
    "dev",
    "development",
    "qa",
    "preview",
];

/// Condition kinds in causal order. Among conditions with the same cause, each kind leads to the
/// kinds after it and to kinds that are not listed.
const CHAIN: [Kind; 9] = [
    Kind::DiskLow,
    Kind::MeshPathBroken,
    Kind::UpdateRolledBack,
    Kind::UpdateStuck,
    Kind::OutOfMemory,
    Kind::CrashLoop,
    Kind::ReplicasMissing,
    Kind::RouteUnanswered,
    Kind::RouteFailing,
];

/// The conditions that have one cause.
#[derive(Debug, Clone)]
pub struct Problem<'a> {
    /// The condition that reports the cause. If there is none, or the reader can't see it, this is
    /// the most important effect.
    pub cause: &'a Condition,
    /// The conditions that follow from the cause, the most important first.
    pub effects: Vec<&'a Condition>,
}

/// The importance of a stack, by who depends on it, most important first. It affects only the
/// display order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    Production,
    Staging,
    Preview,
}

impl<'a> Problem<'a> {
    /// The cause, and then its effects.
    pub fn conditions(&self) -> impl Iterator<Item = &'a Condition> {
        once(self.cause).chain(self.effects.iter().copied())
    }

    /// Returns the highest severity among the problem's conditions.
    pub fn severity(&self) -> Severity {
        self.effects.iter().map(|effect| effect.severity).fold(self.cause.severity, Ord::max)
    }

    /// Returns the condition whose suggested command the user should run next. No command can start
    /// a dead machine, so in that case the next step is to restore the most important service that
    /// is waiting for the machine, or the routes.
    pub fn next_step(&self) -> &'a Condition {
        // If `node_down` is critical, a manager has only moved, so its machine doesn't count as
        // dead.
        let is_dead = matches!(self.cause.cause, Some(Cause::NodeDown(_)))
            && (self.cause.kind, self.cause.severity) != (Kind::NodeDown, Severity::Critical);
        let waiting = [Kind::ReplicasMissing, Kind::DnsRecordStale].into_iter().find_map(|kind| {
            self.conditions().find(|it| it.kind == kind && it.severity == Severity::Critical)
        });
        waiting.filter(|_| is_dead).unwrap_or(self.cause)
    }
}

/// Groups the conditions that are visible to one reader. The most severe problem comes first. At
/// equal severity, production comes before staging and previews.
pub fn group<'a>(
    state: &State,
    conditions: impl IntoIterator<Item = &'a Condition>,
) -> Vec<Problem<'a>> {
    let mut all = Vec::from_iter(conditions);
    all.sort_by_cached_key(|it| {
        // List stale DNS records first, so that they are not cut off the end of a list: only the
        // user can change them.
        let place =
            (it.kind != Kind::DnsRecordStale, !has_data(state, it), place_in_chain(it), it.kind);
        // Nothing else can be fixed without a quorum.
        (it.kind != Kind::QuorumLost, Reverse(it.severity), tier(state, it), place, it.name.clone())
    });
    let mut roots = BTreeMap::<Cause, &Condition>::new();
    for &condition in &all {
        if let Some(cause) = condition.cause.filter(|it| it.subject() == condition.subject) {
            let root = roots.entry(cause).or_insert(condition);
            if place_in_chain(condition) < place_in_chain(root) {
                *root = condition;
            }
        }
    }
    let mut problems = Vec::<Problem<'a>>::new();
    let mut places = BTreeMap::new();
    for condition in all {
        let root = condition.cause.and_then(|cause| roots.get(&cause).copied());
        let place = condition.cause.map_or(problems.len(), |cause| {
            // A reader who can't see the shortage's own condition would not know what two stacks
            // have in common, so group by stack.
            let is_shortage = matches!(cause, Cause::DiskLow(_) | Cause::MemoryLow(_));
            let stack = condition.stack.as_deref().filter(|_| is_shortage && root.is_none());
            *places.entry((cause, stack)).or_insert(problems.len())
        });
        if place == problems.len() {
            problems.push(Problem { cause: root.unwrap_or(condition), effects: Vec::new() });
        }
        if !std::ptr::eq(problems[place].cause, condition) {
            problems[place].effects.push(condition);
        }
    }
    // A stale DNS record is listed before other effects, but must not be shown as their cause. A
    // reader would otherwise think that the record had caused a lost volume.
    for Problem { cause, effects } in &mut problems {
        if cause.kind == Kind::DnsRecordStale
            && let Some(first) = effects.first_mut().filter(|it| it.severity == cause.severity)
        {
            std::mem::swap(cause, first);
        }
    }
    problems
}

/// Whether `service` is assumed to fail without `other`, a service in the same stack.
///
/// A stateless service needs the services in its `depends_on`, and all stateful services in its
/// stack. A stateful service needs only the stateful services in its `depends_on`. So two services
/// are never blamed for each other's failure.
pub fn needs(state: &State, service: &Service, other: &Service) -> bool {
    let is_declared = || {
        let stack = service.stack().and_then(|name| state.stack_by_name(name));
        let parts = stack.into_iter().flat_map(|it| state.parts_of(it.current.deployment_id));
        let mut declared = parts.filter_map(|part| part.item.service());
        let own = declared.find(|it| it.spec.name == service.spec.name);
        own.is_some_and(|own| own.dependencies.iter().any(|it| it.service == other.spec.name))
    };
    if service.spec.task.writes_data() {
        other.spec.task.writes_data() && is_declared()
    } else {
        other.spec.task.writes_data() || is_declared()
    }
}

/// The services whose clients or data a condition concerns. One may be listed twice.
pub fn affected<'a>(state: &'a State, condition: &Condition) -> Vec<&'a Service> {
    let is_at_ingress = matches!(
        condition.kind,
        Kind::RoutePortsClosed | Kind::FloatingAddressFailing | Kind::DnsRecordsFailing
    );
    match condition.subject {
        Subject::Service(id) => Vec::from_iter(state.service(id).map(|service| &**service)),
        Subject::Volume(id) => {
            let claimants = state.volume(id).map(|volume| state.volume_claimants(volume));
            claimants.into_iter().flatten().map(|(service, _)| service).collect()
        }
        Subject::Certificate(_) => {
            let routes = state.routes().filter(|it| it.spec.key.host.as_str() == condition.name);
            routes.map(|route| route.service).collect()
        }
        Subject::Cluster if condition.kind == Kind::DnsRecordStale => {
            let routes = state.routes().filter(|it| condition.involves_route(it.spec, empty()));
            routes.map(|route| route.service).collect()
        }
        Subject::Cluster if is_at_ingress && condition.severity == Severity::Critical => {
            state.routes().map(|route| route.service).collect()
        }
        Subject::Cluster | Subject::Node(_) | Subject::Engine | Subject::Container(_) => Vec::new(),
    }
}

fn place_in_chain(condition: &Condition) -> usize {
    CHAIN.iter().position(|kind| *kind == condition.kind).unwrap_or(CHAIN.len())
}

/// Whether the condition is about a service that writes data. Other services usually wait for such
/// a service.
fn has_data(state: &State, condition: &Condition) -> bool {
    let Subject::Service(id) = condition.subject else { return false };
    state.service(id).is_some_and(|service| service.spec.task.writes_data())
}

fn tier(state: &State, condition: &Condition) -> Tier {
    let Some(name) = &condition.stack else { return Tier::Production };
    let mut words = name.split(|letter: char| !letter.is_ascii_alphabetic());
    if state.stack_by_name(name).is_some_and(|stack| stack.expiry.is_some()) {
        Tier::Preview
    } else if words.any(|word| STAGING_WORDS.iter().any(|it| it.eq_ignore_ascii_case(word))) {
        Tier::Staging
    } else {
        Tier::Production
    }
}
