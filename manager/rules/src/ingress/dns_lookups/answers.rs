//! The names to look up, and the leader's lookup results.

use crate::ingress::dns_records::{settings, state_of, target};
use shoal_model::ingress::dns_name::{NameState, can_have_records};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const ADDRESSES_PER_NAME_MAX: usize = 64;
/// A result is discarded after this many consecutive failed lookups, so that one lost packet does
/// not resolve a condition.
const MISSES_MAX: u8 = 3;

/// The leader's lookup results, which are kept only in memory.
#[derive(Debug, Clone, Default)]
pub struct Lookups {
    answers: BTreeMap<String, NameAnswer>,
    /// For each [suspect](super::suspects) that has been tried, whether port 80 or 443 is open.
    pub is_open: BTreeMap<IpAddr, bool>,
    /// Whether the last lookups took longer than a command should wait.
    pub is_slow: bool,
}

#[derive(Debug, Clone)]
struct NameAnswer {
    addresses: BTreeSet<IpAddr>,
    misses: u8,
}

impl Lookups {
    /// Records the result of a lookup. A failed lookup has no addresses.
    pub fn note(&mut self, name: &str, addresses: BTreeSet<IpAddr>) {
        if !addresses.is_empty() {
            let addresses = addresses.into_iter().take(ADDRESSES_PER_NAME_MAX).collect();
            self.answers.insert(name.to_owned(), NameAnswer { addresses, misses: 0 });
        } else if let Some(answer) = self.answers.get_mut(name) {
            answer.misses += 1;
            if answer.misses >= MISSES_MAX {
                self.answers.remove(name);
            }
        }
    }

    /// Discards the results for all names that are not in `names`.
    pub fn retain(&mut self, names: &BTreeSet<String>) {
        self.answers.retain(|name, _| names.contains(name));
    }

    /// The addresses of all names.
    pub(super) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.answers.values().flat_map(|answer| &answer.addresses).copied().collect()
    }

    /// The names, grouped by their addresses.
    pub(super) fn groups(&self) -> BTreeMap<&BTreeSet<IpAddr>, Vec<String>> {
        let mut groups = BTreeMap::<_, Vec<String>>::new();
        for (name, answer) in &self.answers {
            groups.entry(&answer.addresses).or_default().push(name.clone());
        }
        groups
    }
}

/// Returns the route host names whose records the user manages. Other names are skipped: the leader
/// corrects its own records, and a lookup before they exist would make resolvers cache the negative
/// response.
pub fn names(state: &State) -> BTreeSet<String> {
    let target = target(state);
    let is_left_alone = |name: &str| {
        let standing = state.dns_name_by_name(name).map(|name| state_of(state, name, &target));
        !settings(state).is_some_and(|settings| settings.manages(name))
            || matches!(standing, Some(NameState::Taken | NameState::Outside))
    };
    let hosts = state.routes().map(|route| route.spec.key.host.as_str());
    hosts.filter(|name| can_have_records(name) && is_left_alone(name)).map(str::to_owned).collect()
}

/// Returns the name to query. A wildcard's records are returned for any name that it covers.
pub fn question(name: &str) -> String {
    name.replacen('*', "shoal-wildcard-check", 1)
}
