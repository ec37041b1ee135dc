//! Orders the routers that claim one host as Traefik does, and generates that host's routes.
//!
//! Traefik has one list of routers for HTTPS and one for plain HTTP, so each is ordered separately.
//! A claim is one alternative of a router's rule, and a closed claim is one whose requests are
//! refused. A closed claim becomes a route only where another route would otherwise receive its
//! requests.

use crate::middleware::is_guarded;
use crate::outcome::{Conflict, Contested, MadeRoute, Translation};
use crate::report::report;
use crate::router::{Claim, Opening, Ports};
use crate::scope::{OwnRoute, Refusal};
use shoal_model::ServiceId;
use shoal_model::route::{Host, Narrowing, Priority, RouteOptions, RouteSpec, RouteTls};
use std::cmp::Reverse;

/// One host, with all the claims and routes that may receive its requests.
pub(crate) struct Site<'s, 'a> {
    pub(crate) host: &'s Host,
    /// The claims that name the host or its wildcard, and the claims without a host that may match
    /// it.
    pub(crate) claims: Vec<&'s Claim<'a>>,
    /// The routes that service specs define directly, not through labels, for the host and its
    /// wildcard.
    pub(crate) own_routes: Vec<OwnRoute<'a>>,
    /// Whether the routes may be sent to proxies of version 0.1.0, which support neither ranks nor
    /// narrow keys.
    pub(crate) is_for_old_proxies: bool,
}

/// A claim in the host's list of routers for HTTPS, or in its list for plain HTTP.
struct Entry<'a> {
    claim: Claim<'a>,
    rank: Priority,
    /// This entry is in the plain HTTP list but its claim is for HTTPS, so its requests are
    /// redirected.
    is_redirect: bool,
    /// Whether a route in a service's spec has the same host and path, and so replaces the claim.
    is_replaced: bool,
}

impl Entry<'_> {
    fn opening(&self) -> Option<&Opening<'_>> {
        self.claim.outcome.as_ref().ok().filter(|_| !self.is_redirect)
    }

    fn may_overlap(&self, other: &Self) -> bool {
        self.claim.region.may_overlap(&other.claim.region)
    }
}

impl<'a> Site<'_, 'a> {
    pub(crate) fn translate(&self, out: &mut Translation) {
        let is_secure = |claim: &Claim<'_>| matches!(claim.ports, Ports::Secure | Ports::Any);
        let secure = Vec::from_iter(self.claims.iter().copied().filter(|claim| is_secure(claim)));
        let entries = secure.iter().map(|claim| self.entry(claim, false, false));
        self.order(entries.collect(), out);

        let plain = self.claims.iter().filter(|claim| claim.ports == Ports::Plain).map(|claim| {
            let is_twin = secure.iter().any(|other| match claim.outcome {
                Ok(_) => other.term.host == claim.term.host && other.region == claim.region,
                Err(_) => other.term.host.is_some() && other.region.contains(&claim.region),
            });
            self.entry(claim, true, is_twin)
        });
        let redirects = secure.iter().map(|claim| self.entry(claim, true, true));
        self.order(plain.chain(redirects).collect(), out);
    }

    fn entry(&self, claim: &Claim<'a>, is_plain: bool, is_redirect: bool) -> Entry<'a> {
        let strictness = match &claim.outcome {
            Ok(_) if is_redirect => 4,
            Ok(opening) if is_guarded(&opening.options) => 3,
            Ok(opening) if opening.port == 0 || !opening.options.labels.redirects.is_empty() => 2,
            Ok(_) => u8::from(claim.ports == Ports::Secure),
            Err(_) => 5,
        };
        let rank = Priority { is_plain, priority: claim.priority, strictness };
        let is_replaced = self.replacement(claim).is_some();
        Entry { claim: claim.clone(), rank, is_redirect, is_replaced }
    }

    fn replacement(&self, claim: &Claim<'_>) -> Option<&OwnRoute<'a>> {
        let path = claim.region.prefix();
        self.own_routes
            .iter()
            .find(|own| own.spec.key.host == *self.host && own.spec.key.path == path)
    }

    fn is_named(&self, entry: &Entry<'_>) -> bool {
        entry.claim.term.host.as_ref() == Some(self.host)
    }

    /// Generates the routes and the reports for one router list (HTTPS or plain HTTP).
    fn order(&self, mut entries: Vec<Entry<'a>>, out: &mut Translation) {
        self.close_ties(&mut entries, out);
        entries.sort_by_key(|entry| Reverse(entry.rank));
        let (idle, entries): (Vec<_>, Vec<_>) = (0..entries.len())
            .map(|at| &entries[at])
            .partition(|entry| self.is_idle(entry, &entries));
        for entry in idle {
            self.tell(entry, None, out);
        }
        let mut live: Vec<&Entry<'a>> = Vec::new();
        for entry in entries {
            let hides = |earlier: &&&Entry<'a>| {
                // A route from a service spec does not shadow a router with access control for a
                // path below it.
                let is_unguarded = entry.opening().is_some_and(|found| !is_guarded(&found.options));
                let is_before = earlier.rank > entry.rank
                    || (earlier.claim.region == entry.claim.region && self.is_named(earlier));
                is_before
                    && earlier.claim.region.contains(&entry.claim.region)
                    && (!earlier.is_replaced || is_unguarded)
            };
            match live.iter().find(hides) {
                Some(earlier) if !entry.is_replaced => {
                    self.tell(entry, hidden(entry, earlier), out)
                }
                _ => live.push(entry),
            }
        }
        for entry in &live {
            self.tell(entry, self.taken(entry, out), out);
            if let Some(route) = self.route(entry, &live).filter(|_| !entry.is_replaced) {
                self.add(route, out);
            }
        }
    }

    /// Closes open claims that have the same priority, if it matters which one wins. Traefik would
    /// pick one of them at random.
    fn close_ties(&self, entries: &mut [Entry<'a>], out: &mut Translation) {
        let mut closed = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            let Some(opening) = entry.opening().filter(|_| !entry.is_replaced) else { continue };
            for other in entries.iter().filter(|other| other.claim.priority == entry.claim.priority)
            {
                let Some(theirs) = other.opening().filter(|_| entry.may_overlap(other)) else {
                    continue;
                };
                let is_rival = opening.service.id != theirs.service.id
                    && self.is_named(entry)
                    && self.is_named(other)
                    && entry.claim.region == other.claim.region;
                if is_rival {
                    out.conflicts.insert(Conflict {
                        claimant: entry.claim.source.name.clone(),
                        holder: other.claim.source.name.clone(),
                        over: Contested::Route(entry.claim.region.key(self.host)),
                    });
                }
                if is_rival || have_other_guards(opening, theirs) {
                    closed.push((
                        at,
                        format!(
                            "{} has the same priority: set `priority` on one of the routers",
                            name(other)
                        ),
                    ));
                }
            }
        }
        for (at, why) in closed {
            let entry = &mut entries[at];
            entry.claim.outcome = Err(Refusal::conflict(why));
            entry.claim.unguarded_target = None;
            entry.rank = self.entry(&entry.claim, entry.rank.is_plain, false).rank;
        }
    }

    /// Whether a closed claim can be omitted: it has no access control, and all routes that cover
    /// it lead to the same tasks.
    fn is_idle(&self, entry: &Entry<'a>, all: &[Entry<'a>]) -> bool {
        let Some(target) = entry.claim.unguarded_target.filter(|_| entry.claim.outcome.is_err())
        else {
            return false;
        };
        let below = all.iter().filter(|other| other.rank < entry.rank && entry.may_overlap(other));
        let mut below = below.filter_map(Entry::opening);
        below.all(|opening| (opening.service.id, opening.port) == (Some(target.0), target.1))
            && self.own_around(entry).all(|own| (own.service_id, own.spec.port) == target)
    }

    /// Returns the routes from service specs that would receive a claim's requests. A router
    /// without a host takes no requests from these routes, unless the labels also define a route
    /// for this host.
    fn own_around(&self, entry: &Entry<'a>) -> impl Iterator<Item = &OwnRoute<'a>> {
        let is_labelled = entry.claim.term.host.is_some()
            || self.claims.iter().any(|claim| claim.outcome.is_ok());
        let is_plain = entry.rank.is_plain;
        let path = entry.claim.region.path.clone();
        self.own_routes.iter().filter(move |own| {
            let prefix = own.spec.key.path.as_str().trim_end_matches('/');
            is_labelled
                && (own.spec.options.tls == RouteTls::Off) == is_plain
                && path
                    .strip_prefix(prefix)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }

    /// Returns the service that would receive the requests of a closed or redirecting entry if the
    /// entry had no route.
    fn covered_service(&self, entry: &Entry<'a>, live: &[&Entry<'a>]) -> Option<ServiceId> {
        let below = live.iter().filter(|other| other.rank < entry.rank && entry.may_overlap(other));
        let mut open = below.filter(|other| !other.is_replaced).filter_map(|other| other.opening());
        let labelled = open.find_map(|opening| opening.service.id);
        labelled.or_else(|| Some(self.own_around(entry).next()?.service_id))
    }

    fn route(&self, entry: &Entry<'a>, live: &[&Entry<'a>]) -> Option<MadeRoute> {
        let region = &entry.claim.region;
        let mut spec = RouteSpec::closed(region.key(self.host));
        let mut closed_by = None;
        let is_named_below = |other: &&Entry<'a>| {
            self.is_named(other)
                && other.opening().is_some()
                && other.rank < entry.rank
                && entry.may_overlap(other)
        };
        let service_id = match entry.opening() {
            // The wildcard's route may be closed because of another host that it covers. So this
            // host gets a copy of the route wherever the wildcard's router takes precedence over
            // one of the host's routers.
            Some(_) if !self.is_named(entry) && !live.iter().any(is_named_below) => return None,
            Some(opening) => {
                spec.port = opening.port;
                spec.options = opening.options.clone();
                opening.service.id?
            }
            None => self.covered_service(entry, live)?,
        };
        if entry.is_redirect && !self.host.is_wildcard() {
            spec = RouteSpec::new(spec.key, 0);
            spec.options.redirect = Some(self.host.clone());
        } else if entry.opening().is_none() {
            closed_by = Some(report(&entry.claim));
        }
        if entry.rank.is_plain {
            spec.options.tls = RouteTls::Off;
        }
        spec.options.partial_segment = !region.is_exact && !region.path.ends_with('/');
        if self.is_for_old_proxies {
            spec.key.only = Narrowing::default();
        } else {
            spec.options.labels.rank = Some(entry.rank);
        }
        Some(MadeRoute { service_id, spec, closed_by })
    }

    /// Adds a route. Must be called for HTTPS routes first, and within each list for higher ranks
    /// first.
    fn add(&self, mut route: MadeRoute, out: &mut Translation) {
        if let Some(present) = out.routes.get_mut(&route.spec.key) {
            let is_twin = present.spec.options.tls != route.spec.options.tls;
            if is_twin && !self.is_for_old_proxies {
                route.spec.key.only.is_plain_twin = true;
            } else {
                // Old proxies can't distinguish `/api` from `/api/`, so if one of the two routes is
                // closed, it handles both paths.
                let is_partial =
                    present.spec.options.partial_segment || route.spec.options.partial_segment;
                if !is_twin && route.spec.is_closed() {
                    *present = route;
                }
                if present.spec.is_closed() {
                    present.spec.options.partial_segment = is_partial;
                }
                return;
            }
        }
        out.routes.entry(route.spec.key.clone()).or_insert(route);
    }

    /// Returns the refusal for a claim that is replaced by a route from a service spec.
    fn taken(&self, entry: &Entry<'a>, out: &mut Translation) -> Option<Refusal> {
        let own = self.replacement(&entry.claim).filter(|_| self.is_named(entry))?;
        if let Err(refusal) = &entry.claim.outcome {
            let text = format!(
                "route `{}` of service `{}` serves its requests instead, WITHOUT this router's \
                 access control; {}",
                own.spec.key, own.service_name, refusal.text
            );
            return Some(Refusal { kind: refusal.kind, text });
        }
        entry.opening()?;
        out.conflicts.insert(Conflict {
            claimant: entry.claim.source.name.clone(),
            holder: own.service_name.to_owned(),
            over: Contested::OwnRoute(own.spec.key.clone()),
        });
        Some(Refusal::conflict(format!(
            "this route already belongs to service `{}`",
            own.service_name
        )))
    }

    /// Adds an entry's outcome to the report. A route's twin, which only redirects plain HTTP, is
    /// not reported.
    fn tell(&self, entry: &Entry<'a>, refusal: Option<Refusal>, out: &mut Translation) {
        if entry.is_redirect || !self.is_named(entry) {
            return;
        }
        let mut claim = entry.claim.clone();
        claim.outcome = refusal.map_or(claim.outcome, Err);
        out.reports.entry(claim.source.id).or_default().insert(report(&claim));
    }
}

/// Returns the refusal for an open claim that is shadowed: `earlier` receives all of its requests.
fn hidden(entry: &Entry<'_>, earlier: &Entry<'_>) -> Option<Refusal> {
    let is_same_router = entry.claim.source.id == earlier.claim.source.id
        && entry.claim.router == earlier.claim.router;
    entry.opening().filter(|_| !is_same_router || earlier.claim.outcome.is_err())?;
    Some(match earlier.claim.outcome {
        Ok(_) => Refusal::kept_back(format!("{} comes first", name(earlier))),
        Err(_) => Refusal::conflict(format!("{} comes first, and is closed", name(earlier))),
    })
}

fn name(entry: &Entry<'_>) -> String {
    format!("router `{}` of `{}`", entry.claim.router, entry.claim.source.name)
}

/// Whether both routes have access control or redirects, and these differ, so that either may
/// refuse or redirect a request that the other serves.
fn have_other_guards(one: &Opening<'_>, other: &Opening<'_>) -> bool {
    let one = &one.options;
    let other = &other.options;
    let keeps_back = |options: &RouteOptions| {
        is_guarded(options) || options.redirect.is_some() || !options.labels.redirects.is_empty()
    };
    let are_alike = one.users == other.users
        && one.allow == other.allow
        && one.forward_auth == other.forward_auth
        && one.redirect == other.redirect
        && one.labels.redirects == other.labels.redirects;
    keeps_back(one) && keeps_back(other) && !are_alike
}
