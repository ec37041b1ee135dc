//! Keeps one object for each route host name, and decides when it needs reconciling.

use crate::ids::IdSource;
use shoal_model::ingress::dns_name::{DnsName, Obstacle, RecordSettings, Target, can_have_records};
use shoal_model::primitives::id::DnsNameId;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Timestamp, Version};
use shoal_store::State;
use std::collections::BTreeSet;
use std::time::Duration;

/// The host names of all routes.
#[derive(Debug, Default)]
pub struct Hosts {
    /// The names that should have records.
    pub(super) open: BTreeSet<String>,
    /// The names whose routes refuse every request. They get no new records, but keep their
    /// existing ones.
    closed: BTreeSet<String>,
}

/// Collects the names of all routes.
pub fn hosts(state: &State) -> Hosts {
    let mut hosts = Hosts::default();
    for route in state.routes_and_closed() {
        let name = route.spec.key.host.as_str();
        if can_have_records(name) {
            let set = if route.closed_by.is_some() { &mut hosts.closed } else { &mut hosts.open };
            set.insert(name.to_owned());
        }
    }
    hosts.open.extend(shadowed(&hosts.open));
    hosts
}

/// A record at `a.b.example.com` makes `b.example.com` exist, and DNS applies no wildcard to a name
/// that exists. If a route for `*.example.com` serves that name, it therefore needs records of its
/// own.
fn shadowed(names: &BTreeSet<String>) -> Vec<String> {
    let is_covered = |name: &&str| {
        name.split_once('.').is_some_and(|(_, parent)| names.contains(&format!("*.{parent}")))
    };
    names.iter().flat_map(|name| ancestors(name)).filter(is_covered).map(str::to_owned).collect()
}

/// Returns the parent domains of this name, nearest first.
pub(super) fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(move |(at, _)| &name[at + 1..])
}

/// Returns the writes that reconcile the objects with `hosts`. An object that claims addresses is
/// deleted only if the user has taken over its name.
pub fn align(
    state: &State,
    settings: &RecordSettings,
    hosts: &Hosts,
    now: Timestamp,
    ids: &dyn IdSource,
) -> Vec<StoreAction> {
    let is_new = |name: &&String| state.dns_name_by_name(name).is_none() && !settings.ignores(name);
    let new = hosts.open.iter().filter(is_new).map(|name| {
        let id = DnsNameId::from_bits(ids.bits());
        write(DnsName { id, name: name.clone(), ..DnsName::default() })
    });
    let mut actions: Vec<_> = new.collect();
    let aliased: BTreeSet<&String> = state
        .dns_names()
        .filter(|stored| hosts.open.contains(&stored.name))
        .filter_map(|stored| match &stored.obstacle {
            Some(Obstacle::Alias(end)) => Some(end),
            _ => None,
        })
        .collect();
    for stored in state.dns_names() {
        let name = &stored.name;
        let is_held = hosts.closed.contains(name) || aliased.contains(name);
        let is_used = hosts.open.contains(name) || (is_held && !stored.claimed.is_empty());
        if settings.ignores(name) || (!is_used && stored.claimed.is_empty()) {
            actions.push(removal(stored));
        } else if is_used == stored.unused_since.is_some() {
            let unused_since = (!is_used).then_some(now);
            actions.push(write(DnsName { unused_since, ..DnsName::clone(stored) }));
        }
    }
    actions
}

/// Returns the writes that make the cluster give up ownership of all DNS records.
///
/// A restored cluster may be a copy whose original is still serving. It must neither take the
/// original's clients nor delete its records until the user adopts those records.
pub fn forget_all(state: &State) -> impl Iterator<Item = StoreAction> {
    state.dns_names().map(|stored| removal(stored))
}

/// Returns the time until the provider must be queried about this name, or `None` while its records
/// are correct.
pub fn due_in(
    name: &DnsName,
    settings: &RecordSettings,
    target: &Target,
    now: Timestamp,
) -> Option<Duration> {
    if name.failure.is_some() || is_behind(name, target) {
        return Some(Duration::ZERO);
    }
    name.unused_since.map(|since| since.plus(settings.keep).since(now))
}

/// Whether the name's records are unknown, or must change.
pub(super) fn is_behind(name: &DnsName, target: &Target) -> bool {
    let Some(followed) = &name.followed else { return true };
    let is_left_alone = name.obstacle.is_some() && name.published.is_empty();
    !target.addresses.is_empty() && (name.is_adopting || (!is_left_alone && followed != target))
}

/// Whether the name has had no route for so long that its records should be deleted.
pub fn is_expired(name: &DnsName, settings: &RecordSettings, now: Timestamp) -> bool {
    name.unused_since.is_some_and(|since| since.plus(settings.keep) <= now)
}

/// The action that stores a name.
pub fn write(name: DnsName) -> StoreAction {
    let is_new = name.meta.version == Version(0);
    let object = Object::DnsName(Box::new(name));
    if is_new { StoreAction::Create(object) } else { StoreAction::Update(object) }
}

fn removal(name: &DnsName) -> StoreAction {
    StoreAction::Remove { key: ObjectKey::DnsName(name.id), version: Some(name.meta.version) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::store::command::{Command, Outcome};
    use std::sync::atomic::{AtomicU64, Ordering};

    const NOW: Timestamp = Timestamp::from_seconds(1_000);

    struct IdsAfter(AtomicU64);

    impl IdSource for IdsAfter {
        fn bits(&self) -> u128 {
            u128::from(self.0.fetch_add(1, Ordering::Relaxed)) + 1
        }
    }

    fn set(names: &str) -> BTreeSet<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    fn apply(state: &mut State, actions: Vec<StoreAction>) {
        let command = Command { time: NOW, author: None, actions };
        let (outcome, _) = state.apply(state.version().0 + 1, &command);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }

    fn owned(number: u128, name: &str) -> DnsName {
        DnsName {
            id: DnsNameId::from_bits(number),
            name: name.to_owned(),
            claimed: BTreeSet::from(["1.0.0.1".parse().unwrap()]),
            ..DnsName::default()
        }
    }

    /// Runs `align`, and returns the stored names, with a `-` before each unused name.
    fn aligned(state: &mut State, settings: &RecordSettings, open: &str, closed: &str) -> String {
        let hosts = Hosts { open: set(open), closed: set(closed) };
        let ids = IdsAfter(AtomicU64::new(state.version().0 * 100));
        let actions = align(state, settings, &hosts, NOW, &ids);
        apply(state, actions);
        assert_eq!(align(state, settings, &hosts, NOW, &ids), []);
        let shown = state.dns_names().map(|stored| {
            format!("{}{}", if stored.unused_since.is_some() { "-" } else { "" }, stored.name)
        });
        Vec::from_iter(shown).join(" ")
    }

    #[test]
    fn a_name_with_records_outlasts_its_route_and_returns_with_it() {
        let mut state = State::new();
        let mut settings = RecordSettings::default();
        apply(&mut state, vec![write(owned(1, "a.x"))]);
        assert_eq!(aligned(&mut state, &settings, "a.x b.x", "c.x"), "a.x b.x");
        assert_eq!(aligned(&mut state, &settings, "", ""), "-a.x");
        let unused = state.dns_name_by_name("a.x").unwrap();
        assert!(!is_expired(unused, &settings, NOW.plus(settings.keep / 2)));
        assert!(is_expired(unused, &settings, NOW.plus(settings.keep)));
        assert_eq!(aligned(&mut state, &settings, "", "a.x"), "a.x");
        settings.ignored.insert("*.x".parse().unwrap());
        assert_eq!(aligned(&mut state, &settings, "a.x b.x a.b.x", ""), "a.b.x");
    }

    #[test]
    fn the_end_of_a_routes_alias_keeps_its_records() {
        let mut state = State::new();
        let obstacle = Some(Obstacle::Alias("a.x".to_owned()));
        let alias = DnsName { obstacle, claimed: BTreeSet::new(), ..owned(2, "www.a.x") };
        apply(&mut state, vec![write(owned(1, "a.x")), write(alias)]);
        assert_eq!(aligned(&mut state, &RecordSettings::default(), "www.a.x", ""), "a.x www.a.x");
        assert_eq!(aligned(&mut state, &RecordSettings::default(), "", ""), "-a.x");
    }

    #[test]
    fn a_name_that_a_deeper_one_hides_from_a_wildcard_gets_records() {
        assert_eq!(shadowed(&set("*.a.x api.b.a.x *.c.a.x d.a.x e.f.x")), ["c.a.x", "b.a.x"]);
    }
}
