//! Describes the DNS status of each name for users.

use super::names::{hosts, is_behind};
use super::target::{own_addresses, settings, target};
use shoal_model::ingress::Entrance;
use shoal_model::ingress::dns_name::{
    DnsName, NameState, NameView, Obstacle, RecordSettings, RecordsView, Target,
};
use shoal_store::State;
use std::collections::BTreeSet;
use std::time::Duration;

/// Returns all names with their records. `ttl_min` is the shortest TTL that the provider accepts.
pub fn view(state: &State, ttl_min: Duration) -> RecordsView {
    let ingress_nodes =
        state.ingress_nodes().map(|stored| Entrance::clone(stored)).unwrap_or_default();
    let mut settings = ingress_nodes.settings.records.clone();
    settings.ttl = settings.ttl.max(ttl_min);
    if !settings.is_enabled {
        let addresses = BTreeSet::new();
        return RecordsView { settings, addresses, warnings: Vec::new(), names: Vec::new() };
    }
    let target = target(state);
    let mut all = hosts(state).open;
    all.extend(state.dns_names().map(|stored| stored.name.clone()));
    let name_view = |name: String| {
        let unseen = DnsName::default();
        let is_ignored = settings.ignores(&name);
        let stored = state.dns_name_by_name(&name).filter(|_| !is_ignored).unwrap_or(&unseen);
        let shown = if is_ignored { NameState::Ignored } else { state_of(state, stored, &target) };
        NameView {
            name,
            state: shown,
            published: stored.published.clone(),
            note: note(stored, shown, &settings),
            failure: stored.failure.clone(),
        }
    };
    let names = all.into_iter().map(name_view).collect();
    let warnings = warnings(state, &ingress_nodes, settings.ttl, &target);
    RecordsView { settings, addresses: target.addresses, warnings, names }
}

/// Returns the status of a name's DNS records.
pub fn state_of(state: &State, name: &DnsName, target: &Target) -> NameState {
    let has_no_alias =
        |end: &DnsName| !matches!(end.obstacle, Some(Obstacle::Alias(_) | Obstacle::NoZone));
    // Just after the first route is created, the leader may not have checked the proxies yet.
    let is_early = !own_addresses(state).is_empty()
        && state.ingress_nodes().is_some_and(|ingress_nodes| ingress_nodes.members.is_empty());
    match &name.obstacle {
        _ if name.failure.is_some() => NameState::Failing,
        _ if name.unused_since.is_some() => NameState::Unused,
        Some(Obstacle::NoZone) if !name.is_adopting => NameState::Outside,
        _ if is_behind(name, target) => NameState::Pending,
        Some(Obstacle::Alias(end)) if state.dns_name_by_name(end).is_some_and(has_no_alias) => {
            NameState::Alias
        }
        Some(_) => NameState::Taken,
        None if !name.published.is_empty() => NameState::Published,
        None if is_early => NameState::Pending,
        None => NameState::Waiting,
    }
}

/// Describes what is wrong with the records of a route's host. The text contains no output from
/// other programs.
pub fn problem(state: &State, host: &str) -> Option<String> {
    let settings = settings(state)?;
    let name = state.dns_name_by_name(host)?;
    let shown = state_of(state, name, &target(state));
    matches!(shown, NameState::Taken | NameState::Waiting | NameState::Failing)
        .then(|| format!("`{host}` {}: see `shoal ingress dns ls`", note(name, shown, settings)))
}

fn note(name: &DnsName, shown: NameState, settings: &RecordSettings) -> String {
    let obstacle = || name.obstacle.as_ref().map(Obstacle::to_string).unwrap_or_default();
    match shown {
        NameState::Pending | NameState::Published | NameState::Ignored => String::new(),
        NameState::Taken | NameState::Alias | NameState::Outside => obstacle(),
        NameState::Waiting => {
            "has no records, as no node in service has a confirmed address".into()
        }
        NameState::Failing => "has DNS records that can't be read or changed".to_owned(),
        NameState::Unused => {
            let until = name.unused_since.unwrap_or_default().plus(settings.keep);
            format!("has no route, and keeps its records until {}", until.format("%F %T UTC"))
        }
    }
}

fn warnings(
    state: &State,
    ingress_nodes: &Entrance,
    ttl: Duration,
    target: &Target,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if own_addresses(state).is_empty() {
        warnings.push(
            "no node has a confirmed address: run `shoal ingress address NODE ADDRESS` for each \
             ingress node"
                .to_owned(),
        );
    } else if target.addresses.is_empty() && !ingress_nodes.members.is_empty() {
        warnings.push(
            "no node with a confirmed address is in service, so the records stay as they are"
                .to_owned(),
        );
    }
    let unconfirmed =
        ingress_nodes.members.keys().filter(|id| !ingress_nodes.addresses.contains_key(*id));
    warnings.extend(unconfirmed.filter(|_| !ingress_nodes.addresses.is_empty()).map(|id| {
        let name = state.node_name(*id);
        format!(
            "node `{name}` is not in any DNS record until you confirm its address with `shoal \
             ingress address`"
        )
    }));
    if ttl >= ingress_nodes.settings.leave_timeout {
        warnings.push(format!(
            "DNS records have a TTL of {} s, but a node that leaves waits at most {} s for them \
             to expire: raise the timeout with `shoal ingress update --leave-timeout`",
            ttl.as_secs(),
            ingress_nodes.settings.leave_timeout.as_secs()
        ));
    }
    warnings
}
