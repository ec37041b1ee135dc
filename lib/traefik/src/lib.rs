//! Translates Traefik's labels to Shoal's routes. See docs/reference/traefik.md.
//!
//! A [`Definitions`] holds what one source (a service or a file) defines. Sources can refer to each
//! other, so [`translate`] takes the definitions of the whole cluster at once. This crate does no
//! I/O and does not depend on the store. The store parses each service's labels once, and
//! translates them on the first query after a change, never while applying a log entry.
//!
//! Shoal never serves a request that Traefik would refuse. A router that can't be translated safely
//! therefore keeps its position in Traefik's priority order, and refuses the requests that it
//! matches. Such a route is called closed.

#![forbid(unsafe_code)]

mod file;
mod host;
mod middleware;
mod options;
mod outcome;
mod report;
mod router;
mod rule;
mod schema;
mod scope;
mod section;
mod source;
#[cfg(test)]
mod tests;

pub use file::FileError;
pub use outcome::{Conflict, Contested, MadeRoute, Translation};
pub use scope::{Input, OwnRoute};
pub use source::Definitions;

use host::Site;
use router::{Claim, Ports};
use scope::Scope;
use shoal_model::route::Host;
use std::collections::BTreeMap;

/// Translates a cluster's labels into routes. The same input always gives the same result.
pub fn translate(input: &Input<'_>) -> Translation {
    let scope = Scope::new(input);
    let mut out = Translation::default();
    let mut claims = Vec::new();
    for &source in &input.sources {
        let mut notes = Vec::new();
        claims.extend(router::claims(&scope, source, &mut notes));
        out.notes.extend(source.id.map(|id| (id, notes.into_iter().collect())));
        for router in source.routers.keys() {
            out.conflicts.extend(scope.namesake(source, router).map(|holder| Conflict {
                claimant: source.name.clone(),
                holder: holder.name.clone(),
                over: Contested::RouterName(router.clone()),
            }));
        }
    }
    let mut by_host: BTreeMap<&Host, (Vec<&Claim<'_>>, Vec<OwnRoute<'_>>)> = BTreeMap::new();
    let mut without_host = Vec::new();
    for claim in &claims {
        let is_public = claim.ports != Ports::None;
        if let Some(host) = claim.term.host.as_ref().filter(|_| is_public) {
            by_host.entry(host).or_default().0.push(claim);
        } else {
            out.reports.entry(claim.source.id).or_default().insert(report::report(claim));
            without_host.extend(is_public.then_some(claim));
        }
    }
    for own in &input.own_routes {
        by_host.entry(&own.spec.key.host).or_default().1.push(*own);
    }
    for (&host, named) in &by_host {
        let wildcard = rule::wildcard_of(host).and_then(|wildcard| by_host.get(&wildcard));
        let both = [Some(named), wildcard].into_iter().flatten();
        let others = without_host.iter().filter(|claim| claim.term.may_match(host));
        if both.clone().all(|(claims, _)| claims.is_empty()) {
            continue;
        }
        let site = Site {
            host,
            claims: both.clone().flat_map(|(claims, _)| claims).chain(others).copied().collect(),
            own_routes: both.flat_map(|(_, own_routes)| own_routes).copied().collect(),
            is_for_old_proxies: !input.settings.is_reviewed,
        };
        site.translate(&mut out);
    }
    for (key, route) in &out.routes {
        out.keys.entry(route.service_id).or_default().push(key.clone());
    }
    out
}
