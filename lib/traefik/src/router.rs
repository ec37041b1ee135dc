//! Evaluates each router separately: which requests it claims, and whether a route can serve them
//! as Traefik would.

use crate::middleware::{Effects, is_guarded};
use crate::rule::{Region, Term};
use crate::scope::{Definition, Refusal, RefusalKind, Scope};
use crate::section::{Label, Section, content, has_group};
use crate::source::{Definitions, LABELS_BYTES_MAX};
use shoal_model::ServiceId;
use shoal_model::route::traefik::EntryPoint;
use shoal_model::route::{BackendProtocol, ROUTES_PER_SERVICE_MAX, RouteOptions, RouteTls};
use std::collections::BTreeSet;

/// The highest priority of a user's router. Traefik keeps higher priorities for its own routers.
const PRIORITY_MAX: i64 = i64::MAX - 1_000;
const NO_PORT: &str = "the label `traefik.http.services.NAME.loadbalancer.server.port` is missing, \
                       or the router does not name its service";
const UNREVIEWED: &str = "Shoal 0.1.0 did not open this route: review the labels, and confirm them \
     with `shoal swarm update --traefik-labels`";

/// One alternative of a router's rule, and how the requests that it matches are to be handled.
#[derive(Clone)]
pub(crate) struct Claim<'a> {
    pub(crate) source: &'a Definitions,
    pub(crate) router: &'a str,
    pub(crate) term: &'a Term,
    pub(crate) region: Region,
    pub(crate) priority: i64,
    pub(crate) ports: Ports,
    pub(crate) outcome: Result<Opening<'a>, Refusal>,
    /// The service and port that a closed claim would have forwarded to, if it has no access
    /// control. Such a claim does not block a route to the same target.
    pub(crate) unguarded_target: Option<(ServiceId, u16)>,
}

/// The ports on which a router accepts requests: plain HTTP, HTTPS or both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ports {
    /// Only on entry points that the internet does not reach.
    None,
    Plain,
    /// The router has no TLS setting and specifies no port, so whether it served HTTPS depends on
    /// Traefik's own configuration.
    Any,
    Secure,
}

/// The route that a claim becomes if it is allowed to serve requests.
#[derive(Clone)]
pub(crate) struct Opening<'a> {
    pub(crate) service: &'a Definitions,
    /// The port of the tasks, or 0 if the route only redirects.
    pub(crate) port: u16,
    pub(crate) options: RouteOptions,
    /// Why the route will be closed once the operator has reviewed the labels.
    pub(crate) doubt: Option<String>,
    /// Whether Shoal 0.1.0 would have left this route closed.
    is_new: bool,
}

/// Returns the claims of all routers in `source`. Adds a message to `notes` for each label that has
/// no effect.
pub(crate) fn claims<'a>(
    scope: &Scope<'a>,
    source: &'a Definitions,
    notes: &mut Vec<String>,
) -> Vec<Claim<'a>> {
    let doubt = source.doubt(scope.settings);
    // Each route may need a second rule for plain HTTP, so twice the route limit is allowed.
    let has_too_many = source.id.is_some()
        && source.terms.values().map(Vec::len).sum::<usize>() > 2 * ROUTES_PER_SERVICE_MAX;
    let refusal = match &doubt {
        _ if source.id.is_none() => Some(Refusal::kept_back(
            "routers that are defined in a file create no routes: use labels or `--route`",
        )),
        Some(doubt) if scope.settings.is_reviewed => Some(Refusal::kept_back(doubt)),
        _ if source.is_too_large => {
            Some(format!("the labels `traefik.*` have more than {LABELS_BYTES_MAX} bytes").into())
        }
        _ if has_too_many => {
            Some(format!("the labels define more than {ROUTES_PER_SERVICE_MAX} routes").into())
        }
        _ => None,
    };
    let mut claims = Vec::new();
    for (name, section) in &source.routers {
        let router = Router { scope, source, name, section };
        let terms = source.terms.get(name).map_or(&[][..], Vec::as_slice);
        if terms.is_empty() {
            notes.push(format!("router `{name}` has no `rule`, and opens no route"));
        }
        let mut evaluated = refusal.clone().map_or_else(|| router.evaluate(), Err);
        if let Ok(evaluated) = &mut evaluated {
            evaluated.effects.doubt = doubt.clone().or(evaluated.effects.doubt.take());
            notes.append(&mut evaluated.effects.notes);
        }
        for term in terms {
            let claim = router.claim(term, &evaluated);
            // A router that may require client certificates claims the whole host. Its narrower
            // claim is kept too, because a route from a service spec may replace the claim on the
            // whole host.
            if router.client_certificates().is_some() {
                claims.push(Claim {
                    region: Region::default(),
                    priority: i64::MAX,
                    ..claim.clone()
                });
            }
            claims.push(claim);
        }
    }
    if has_too_many {
        claims = whole_hosts(claims);
    }
    let stream_note = |label: &Label| label.says("TCP and UDP are not routed: publish the port");
    notes.extend(source.stream_rules.iter().map(stream_note));
    if !scope.settings.is_reviewed {
        keep_to_what_was_open(scope, source, &mut claims);
    }
    claims
}

/// Replaces many closed claims with one claim per host. This saves work, because a host's claims
/// are compared pairwise.
fn whole_hosts(mut claims: Vec<Claim<'_>>) -> Vec<Claim<'_>> {
    let mut seen = BTreeSet::new();
    claims.retain(|claim| claim.term.host.as_ref().is_some_and(|host| seen.insert(host)));
    for claim in &mut claims {
        claim.region = Region::default();
        claim.priority = i64::MAX;
        claim.ports = Ports::Any;
    }
    claims
}

struct Router<'s, 'a> {
    scope: &'s Scope<'a>,
    source: &'a Definitions,
    name: &'a str,
    section: &'a Section,
}

/// The results that are common to all alternatives of a router's rule.
struct Evaluated<'a> {
    effects: Effects<'a>,
    /// The tasks that the router leads to. A router that redirects needs no target.
    target: Result<Target<'a>, Refusal>,
}

struct Target<'a> {
    service: &'a Definitions,
    port: u16,
    protocol: BackendProtocol,
    task_tls: bool,
    sticky_cookie: Option<String>,
}

impl<'a> Router<'_, 'a> {
    fn entry_points(&self) -> impl Iterator<Item = Option<EntryPoint>> {
        let names = self.section.get("entrypoints").into_iter().flat_map(Label::items);
        names.map(|name| self.scope.entry_point(name))
    }

    fn listens_on(&self, kind: EntryPoint) -> bool {
        self.entry_points().any(|found| found == Some(kind))
    }

    /// Returns the ports that the router served. An entry point unknown to the cluster could have
    /// been either HTTP or HTTPS.
    fn ports(&self) -> Ports {
        let is_secure = has_group(self.section, "tls") || self.listens_on(EntryPoint::Https);
        let is_plain = self.listens_on(EntryPoint::Http);
        let is_unknown = self.entry_points().any(|found| found.is_none());
        let is_public = is_plain || is_unknown || self.listens_on(EntryPoint::Https);
        if !is_public && self.listens_on(EntryPoint::Private) {
            Ports::None
        } else if is_secure {
            Ports::Secure
        } else if is_plain && !(is_unknown && self.scope.settings.is_reviewed) {
            Ports::Plain
        } else {
            Ports::Any
        }
    }

    /// The router's priority, which by default is the length of its rule. A priority that can't be
    /// read could have any value, so it counts as the highest.
    fn priority(&self) -> i64 {
        let label = self.section.get("priority").filter(|label| !label.value.is_empty());
        let given = label.map(|label| label.number().unwrap_or(i64::MAX));
        let rule_bytes = self.section.get("rule").map_or(0, |rule| rule.value.len());
        given.filter(|priority| *priority != 0).unwrap_or(rule_bytes as i64)
    }

    /// Returns the reason why the router's TLS settings may require client certificates. Such a
    /// requirement applies to the router's whole host.
    fn client_certificates(&self) -> Option<String> {
        let label = self.section.get("tls.options");
        let name = label.map_or("", |label| &label.value);
        let is_doubtful = matches!(self.ports(), Ports::Secure | Ports::Any)
            && !self.scope.is_open_tls(self.source, name);
        let why = "the TLS options require client certificates, or are not defined in any config of \
             `--traefik-config`";
        is_doubtful.then(|| label.map_or_else(|| why.to_owned(), |label| label.says(why)))
    }

    fn evaluate(&self) -> Result<Evaluated<'a>, Refusal> {
        let is_public = self.listens_on(EntryPoint::Http) || self.listens_on(EntryPoint::Https);
        let entry_points = self.section.get("entrypoints").filter(|label| !label.value.is_empty());
        match entry_points {
            Some(label) if self.ports() == Ports::None => {
                return Err(Refusal::kept_back(label.says("it is private")));
            }
            Some(label) if !is_public || self.ports() == Ports::Any => {
                let way = "use `--traefik-entrypoint` to specify whether it was reachable from the \
                     internet";
                return Err(label.says(way).into());
            }
            _ => {}
        }
        if let Some(why) = self.client_certificates() {
            return Err(why.into());
        }
        if self.priority() > PRIORITY_MAX {
            return Err("its `priority` is too high, or is not a plain decimal number"
                .to_owned()
                .into());
        }
        let mut effects =
            Effects::of(self.scope, Definition { source: self.source, section: self.section })?;
        if let Some(label) =
            self.section.get("tls.options").filter(|label| label.value != "default")
        {
            effects.is_new = true;
            effects.notes.push(
                label.says("it has no effect: the proxy chooses versions and ciphers itself"),
            );
        }
        if let Some(label) = entry_points
            && self.ports() == Ports::Secure
            && !self.listens_on(EntryPoint::Https)
        {
            let why = "the router has TLS, but not on port 443: see `--traefik-entrypoint`";
            effects.doubt = Some(label.says(why));
        }
        if let Some(other) = self.scope.namesake(self.source, self.name) {
            effects.doubt = Some(format!(
                "service `{}` has a router of the same name, and Traefik drops both: rename one",
                other.name
            ));
        }
        let target = self.target(&mut effects);
        Ok(Evaluated { effects, target })
    }

    fn target(&self, effects: &mut Effects<'a>) -> Result<Target<'a>, Refusal> {
        let own = &self.source.services;
        let label = self.section.get("service").filter(|label| !label.value.is_empty());
        let only = own.keys().next().filter(|_| own.len() == 1);
        let name = label.map(|label| &label.value).or(only).ok_or(NO_PORT.to_owned())?;
        if name.ends_with("@internal") {
            return Err(Refusal::kept_back(format!(
                "it points to `{name}`, an internal service of Traefik"
            )));
        }
        let all = self.scope.services(self.source, name);
        let chosen = match label {
            Some(label) => self.scope.choose(all, self.source, label, name)?,
            None => own.get(name).map(|section| Definition { source: self.source, section }),
        };
        let chosen = chosen.filter(|found| found.source.id.is_some()).ok_or(NO_PORT.to_owned())?;
        // Traefik pools the servers of services with the same name, but only if all their other
        // settings are equal.
        let shared = |section| content(section).filter(|(key, _)| !key.contains(".server."));
        if let Some(other) =
            all.iter().find(|other| !shared(other.section).eq(shared(chosen.section)))
        {
            effects.doubt = Some(format!(
                "`{}` and `{}` define `traefik.http.services.{name}` differently: rename one",
                chosen.source.name, other.source.name
            ));
        }
        effects.is_new |= chosen.source.id != self.source.id;
        read_target(chosen, self.scope.settings.is_reviewed, &mut effects.notes)
    }

    fn claim(&self, term: &'a Term, evaluated: &Result<Evaluated<'a>, Refusal>) -> Claim<'a> {
        let opening = evaluated.as_ref().map_err(Refusal::clone);
        let opening = opening.and_then(|evaluated| self.opening(term, evaluated));
        let is_unguarded = |opening: &&Opening<'_>| {
            // Setting a request header counts as protection: a task may trust the header only
            // because the router overwrites it.
            let mut request_headers = opening.options.request_headers.iter();
            !is_guarded(&opening.options)
                && request_headers.all(|header| header.name == "x-forwarded-proto")
                && opening.options.labels.redirects.is_empty()
                && opening.options.body_bytes_max.is_none()
        };
        let unguarded = opening.as_ref().ok().filter(is_unguarded);
        let unguarded_target = unguarded.and_then(|found| Some((found.service.id?, found.port)));
        let unsupported = term.unsupported.or(term.host.is_none().then_some("it needs a `Host`"));
        let outcome = opening.and_then(|opening| match (unsupported, &opening.doubt) {
            (Some(why), _) => Err(format!("its rule is not supported: {why}").into()),
            (None, Some(doubt)) if self.scope.settings.is_reviewed => Err(Refusal::conflict(doubt)),
            _ => Ok(opening),
        });
        Claim {
            source: self.source,
            router: self.name,
            term,
            region: term.region.clone(),
            priority: self.priority(),
            ports: self.ports(),
            outcome,
            unguarded_target,
        }
    }

    fn opening(&self, term: &Term, evaluated: &Evaluated<'a>) -> Result<Opening<'a>, Refusal> {
        let Evaluated { effects, target } = evaluated;
        let (mut options, is_new) = effects.options(term.host.as_ref(), &term.region)?;
        let is_plain = self.ports() == Ports::Plain;
        if is_plain && effects.needs_https {
            return Err(Refusal::conflict(
                "it only redirects to HTTPS, but no HTTPS router serves these requests",
            ));
        }
        if is_plain {
            options.tls = RouteTls::Off;
        }
        let is_new = is_new || term.region != term.region.widened();
        let doubt = effects.doubt.clone();
        let mut opening = Opening { service: self.source, port: 0, options, doubt, is_new };
        match target {
            _ if opening.options.redirect.is_some() => {}
            Err(refusal) if refusal.kind == RefusalKind::KeptBack && effects.has_redirect() => {
                opening.is_new = true;
            }
            Err(refusal) => return Err(refusal.clone()),
            Ok(target) => {
                opening.service = target.service;
                opening.port = target.port;
                opening.options.protocol = target.protocol;
                opening.options.task_tls = target.task_tls;
                opening.options.sticky_cookie.clone_from(&target.sticky_cookie);
            }
        }
        Ok(opening)
    }
}

fn read_target<'a>(
    service: Definition<'a>,
    is_reviewed: bool,
    notes: &mut Vec<String>,
) -> Result<Target<'a>, Refusal> {
    if service.source.is_out_of_reach {
        let why =
            "the proxy can't reach tasks in the network `host` or `bridge`: use an overlay network";
        return Err(why.to_owned().into());
    }
    let protocol = BackendProtocol::Http;
    let mut target =
        Target { service: service.source, port: 0, protocol, task_tls: false, sticky_cookie: None };
    for (key, label) in service.section {
        match (key.strip_prefix("loadbalancer.").unwrap_or_default(), label.value.trim()) {
            ("server.port", port) => {
                target.port =
                    port.parse().map_err(|_| Refusal::of_label(label, "expected a port"))?;
            }
            ("server.scheme", "h2c") => target.protocol = BackendProtocol::H2c,
            ("server.scheme", "http") | ("passhostheader", "true") => {}
            ("server.scheme", "https") if is_reviewed => target.task_tls = true,
            ("server.scheme", "https") => return Err(Refusal::of_label(label, UNREVIEWED)),
            ("server.scheme" | "server.url", _) => {
                let way = "set `server.port`, and use the scheme `http`, `https` or `h2c`";
                return Err(Refusal::of_label(label, way));
            }
            ("serverstransport", _) => {
                notes.push(
                    label.says("it has no effect: the certificates of tasks are never verified"),
                );
            }
            ("sticky.cookie.name", name) => {
                let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
                if name.is_empty() || !name.bytes().all(is_plain) {
                    return Err(Refusal::of_label(label, "use letters, digits, `-`, `_` and `.`"));
                }
                target.sticky_cookie = Some(name.to_owned());
            }
            (key, _) if key.starts_with("sticky") => {
                if label.boolean() != Some(false) {
                    target.sticky_cookie.get_or_insert_with(|| "shoal_task".to_owned());
                }
            }
            _ => notes.push(label.says("it has no effect")),
        }
    }
    if target.port == 0 { Err(NO_PORT.to_owned().into()) } else { Ok(target) }
}

/// Closes the claims of one service that 0.1.0 did not open, so that an upgrade opens no route that
/// the user has not reviewed. The other claims are limited to what the proxies of that version can
/// match.
fn keep_to_what_was_open(scope: &Scope<'_>, source: &Definitions, claims: &mut [Claim<'_>]) {
    let has = |claim: &Claim<'_>, key| {
        claim.source.routers.get(claim.router).is_some_and(|section| section.contains_key(key))
    };
    let others = |claim: &Claim<'_>| {
        let host = claim.term.host.clone();
        claims.iter().filter(move |other| other.term.host == host)
    };
    // Version 0.1.0 opened none of a service's routes if it could not translate a router that might
    // have provided access control.
    let closed_all = claims.iter().any(|claim| {
        let is_twin = claim.ports != Ports::Secure
            && others(claim)
                .any(|other| other.ports == Ports::Secure && other.region == claim.region);
        let outranks_longer = |other: &Claim<'_>| {
            other.priority < claim.priority
                && other.region != claim.region
                && claim.region.contains(&other.region)
        };
        let failed = match &claim.outcome {
            Ok(opening) => {
                let is_ranked_guard = has(claim, "priority") && is_guarded(&opening.options);
                opening.is_new || (is_ranked_guard && others(claim).any(outranks_longer))
            }
            Err(refusal) => refusal.kind != RefusalKind::Conflict,
        };
        let entry_points =
            claim.source.routers.get(claim.router).and_then(|section| section.get("entrypoints"));
        let is_public =
            |name| scope.entry_point(name).is_some_and(|kind| kind != EntryPoint::Private);
        let has_other_port = entry_points.is_some_and(|label| !label.items().any(is_public));
        failed
            && !is_twin
            && (has(claim, "middlewares") || has(claim, "tls.options") || has_other_port)
    });
    let lacks_rule =
        |router: &Section| router.contains_key("middlewares") && !router.contains_key("rule");
    let closed_all = closed_all || source.routers.values().any(lacks_rule);
    for claim in claims {
        if claim.outcome.as_ref().is_ok_and(|opening| closed_all || opening.is_new) {
            claim.outcome = Err(UNREVIEWED.to_owned().into());
        }
        claim.region = claim.region.widened();
    }
}
