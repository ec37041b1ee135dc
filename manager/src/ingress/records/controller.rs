//! The leader's loop: it follows the routes and the nodes in service, and starts the attempts that
//! are due.

use super::attempt::{Attempt, Setback};
use crate::context::Context;
use crate::dns_providers::ProviderError;
use crate::runner::{Jobs, Reconciler};
use futures_util::FutureExt as _;
use shoal_backoff::Backoff;
use shoal_model::Timestamp;
use shoal_model::ingress::dns_name::{DnsName, Obstacle, RecordSettings};
use shoal_model::primitives::id::DnsNameId;
use shoal_rules::ingress::dns_records::{self, Hosts};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of names that are worked on at once.
const ATTEMPTS_MAX: usize = 8;

/// The minimum time between two routine reviews of records, that is, reviews that no change has
/// triggered. It limits their cost, however many names there are.
const REVIEW_SPACING: Duration = Duration::from_secs(10);
/// How often a name's records are reviewed if they are correct, or the name is in no zone. For a
/// name that the user is about to fix, `TAKEN_REVIEW_PERIOD` applies.
const REVIEW_PERIOD: Duration = Duration::from_secs(300);
const TAKEN_REVIEW_PERIOD: Duration = Duration::from_secs(30);

/// The backoff after a temporary failure. After a failure that the user must fix, `LASTING_BACKOFF`
/// applies.
const PASSING_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
const LASTING_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));

/// The leader's loop that keeps the DNS records of the routes' names.
pub(crate) struct RecordController {
    context: Context,
    /// The cached host names of the routes; `None` after a route has changed.
    hosts: Option<Hosts>,
    attempts: Jobs<DnsNameId, Result<(), Setback>>,
    /// The last attempt at each name in this term.
    tried: BTreeMap<DnsNameId, Tried>,
    /// The names whose last check may be out of date, for example after a change of the provider or
    /// its token.
    doubted: BTreeSet<DnsNameId>,
    next_review: Instant,
}

struct Tried {
    at: Instant,
    /// The failures in a row.
    failures: u32,
    /// No attempt begins before this time.
    retry_at: Instant,
}

/// The part of the controller's cached state that a change of the store invalidates.
enum Outdated {
    Hosts,
    Provider,
    /// Only the times at which attempts are due must be recomputed.
    Schedule,
}

impl Reconciler for RecordController {
    const NAME: &'static str = "records";

    async fn wakeup(&mut self) {
        let (id, outcome) = self.attempts.next_ended().await;
        let earlier = self.tried.get(&id).map_or(0, |tried| tried.failures);
        let failures = if outcome.is_ok() { 0 } else { earlier.saturating_add(1) };
        let pause = outcome.err().map_or(Duration::ZERO, |setback| pause(&setback, failures));
        let at = Instant::now();
        self.tried.insert(id, Tried { at, failures, retry_at: at + pause });
    }

    fn ignores(&self, change: &Change, state: &State) -> bool {
        outdated_by(change, state).is_none()
    }

    fn reset(&mut self, state: &State) {
        self.hosts = None;
        self.tried.retain(|id, _| state.dns_name(*id).is_some());
        self.doubted.retain(|id| state.dns_name(*id).is_some());
    }

    fn note(&mut self, change: &Change, state: &State) {
        match outdated_by(change, state) {
            Some(Outdated::Hosts) => self.hosts = None,
            Some(Outdated::Provider) => {
                self.tried.clear();
                self.doubted = state.dns_names().map(|name| name.id).collect();
            }
            Some(Outdated::Schedule) | None => {}
        }
        if may_lead_wildcard_here(change) {
            let is_covered = |name: &DnsName| matches!(name.obstacle, Some(Obstacle::Wildcard(_)));
            let covered = state.dns_names().filter(|name| is_covered(name));
            self.doubted.extend(covered.map(|name| name.id));
        }
        if let (Some(Entity::DnsName(old)), Some(Entity::DnsName(new))) =
            (&change.before, &change.after)
            && new.is_adopting
            && (!old.is_adopting || (old.failure.is_some() && new.failure.is_none()))
        {
            // The user is waiting for the adoption, so skip the retry delay from the last attempt.
            self.tried.remove(&new.id);
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        let mut pass = Pass::default();
        let Some(settings) = dns_records::settings(state) else {
            self.attempts = Jobs::default();
            self.tried.clear();
            return pass;
        };
        let hosts = self.hosts.get_or_insert_with(|| dns_records::hosts(state));
        pass.actions = dns_records::align(state, settings, hosts, now.wall, ids);
        if pass.actions.is_empty() {
            self.start_due(state, settings, now.wall, &mut pass);
        } else {
            // Start attempts only after these writes, so that a name whose route was added again
            // doesn't lose its records.
            pass.wake_after(Duration::ZERO);
        }
        pass
    }
}

/// Returns what the change invalidates, or `None` if it does not concern the DNS records.
fn outdated_by(change: &Change, state: &State) -> Option<Outdated> {
    if let Some(Entity::Entrance(_)) = change.newest() {
        // Route changes are not tracked while DNS record management is off.
        return Some(Outdated::Hosts);
    }
    dns_records::settings(state)?;
    let is_token = |name: &str| {
        state.issuers().is_some_and(|issuers| issuers.settings.secrets().any(|used| used == name))
    };
    match (&change.before, &change.after, change.newest()?) {
        _ if state.concerns_labels(change) => Some(Outdated::Hosts),
        (Some(Entity::Service(old)), Some(Entity::Service(new)), _) => {
            let is_same =
                old.pending_delete == new.pending_delete && old.spec.routes == new.spec.routes;
            (!is_same).then_some(Outdated::Hosts)
        }
        (.., Entity::Service(service)) if !service.spec.routes.is_empty() => Some(Outdated::Hosts),
        (Some(Entity::Issuers(old)), Some(Entity::Issuers(new)), _) => {
            let is_same = old.settings.dns == new.settings.dns
                && old.settings.directory_roots == new.settings.directory_roots;
            (!is_same).then_some(Outdated::Provider)
        }
        (.., Entity::Secret(secret)) if is_token(&secret.spec.name) => Some(Outdated::Provider),
        (.., Entity::DnsName(_)) => Some(Outdated::Schedule),
        _ => None,
    }
}

/// Whether a wildcard record that used to point elsewhere may now count as pointing to this
/// cluster.
fn may_lead_wildcard_here(change: &Change) -> bool {
    match (&change.before, &change.after) {
        (Some(Entity::Entrance(old)), Some(Entity::Entrance(new))) => {
            old.addresses != new.addresses || !old.floating.keys().eq(new.floating.keys())
        }
        (Some(Entity::DnsName(old)), Some(Entity::DnsName(new))) => {
            new.name.starts_with("*.") && old.obstacle.is_some() && new.obstacle.is_none()
        }
        _ => false,
    }
}

fn pause(setback: &Setback, failures: u32) -> Duration {
    match setback {
        Setback::Store | Setback::Provider(ProviderError::Unavailable { .. }) => {
            PASSING_BACKOFF.pause_after(failures)
        }
        Setback::Provider(err @ ProviderError::Limited { .. }) => {
            err.retry_after().max(PASSING_BACKOFF.pause_after(1))
        }
        Setback::Provider(_) => LASTING_BACKOFF.pause_after(failures),
    }
}

impl RecordController {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            hosts: None,
            attempts: Jobs::default(),
            tried: BTreeMap::new(),
            doubted: BTreeSet::new(),
            next_review: Instant::now() + REVIEW_SPACING,
        }
    }

    /// Starts the attempts that are due, and has `pass` wake the loop when the next one is.
    fn start_due(
        &mut self,
        state: &State,
        settings: &RecordSettings,
        now: Timestamp,
        pass: &mut Pass,
    ) {
        let target = dns_records::target(state);
        let instant = Instant::now();
        let mut due: Vec<&DnsName> = Vec::new();
        let mut at_rest: Vec<&DnsName> = Vec::new();
        for name in state.dns_names().filter(|name| !self.attempts.contains(name.id)) {
            let doubt = self.doubted.contains(&name.id).then_some(Duration::ZERO);
            let wait = doubt.or_else(|| dns_records::due_in(name, settings, &target, now));
            let retry_at = self.tried.get(&name.id).map_or(instant, |tried| tried.retry_at);
            match wait.map(|wait| wait.max(retry_at.saturating_duration_since(instant))) {
                Some(Duration::ZERO) => due.push(name),
                Some(wait) => pass.wake_after(wait),
                None => at_rest.push(name),
            }
        }
        // Names with published records go first, because they have clients. Among them, those
        // without errors go first.
        due.sort_by_key(|name| {
            (name.published.is_empty(), name.unused_since.is_some(), name.failure.is_some())
        });
        if due.is_empty() && self.attempts.len() == 0 {
            due.extend(self.review(&at_rest, pass));
        }
        for name in due.into_iter().take(ATTEMPTS_MAX - self.attempts.len()) {
            let id = name.id;
            let attempt = Attempt { context: self.context.clone(), id, name: name.name.clone() };
            self.doubted.remove(&id);
            self.attempts.start(id, attempt.run().boxed());
        }
    }

    /// Returns the next name for a routine review, which compares its DNS records with the stored
    /// state, if a review is due.
    fn review<'a>(&mut self, names: &[&'a DnsName], pass: &mut Pass) -> Option<&'a DnsName> {
        let instant = Instant::now();
        let due_at = |name: &DnsName| {
            let period = match name.obstacle {
                None | Some(Obstacle::NoZone) => REVIEW_PERIOD,
                Some(_) => TAKEN_REVIEW_PERIOD,
            };
            self.tried.get(&name.id).map(|tried| tried.at + period)
        };
        let name = names.iter().copied().min_by_key(|name| due_at(name))?;
        let at = due_at(name).map_or(self.next_review, |at| at.max(self.next_review));
        if instant < at {
            pass.wake_after(at - instant);
            return None;
        }
        self.next_review = instant + REVIEW_SPACING;
        Some(name)
    }
}
