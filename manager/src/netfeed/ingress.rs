//! The records for proxies: which nodes run one, the routes, the services behind them, and the
//! certificates.

use super::count::count;
use rustls_pki_types::PrivateKeyDer;
use shoal_model::cluster::Redacted;
use shoal_model::ingress::IngressNodeState;
use shoal_model::ingress::certificate::Certificate;
use shoal_model::messages::netstate::{
    NetKey, NetProxy, NetRecord, NetRouted, NetRoutes, NetSite, STACK_LABEL,
};
use shoal_model::route::PAGE_BYTES_MAX;
use shoal_model::route::options::ErrorPages;
use shoal_model::route::proxy::{ProxyRoute, SiteCertificate};
use shoal_model::store::command::ObjectKey;
use shoal_model::{NetworkId, Node, Service, ServiceId};
use shoal_rules::ingress::{is_ingress_node, is_out_of_service, runs_proxy, unchecked};
use shoal_store::{Change, Entity, Route, State};
use shoal_transport::files::pem;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn proxy(state: &State, node: &Node) -> Option<NetProxy> {
    let settings = state.cluster().map(|cluster| cluster.spec.proxy.clone()).unwrap_or_default();
    runs_proxy(state, node).then(|| NetProxy {
        id: node.id,
        settings,
        reports_draining: true,
        is_out_of_service: is_out_of_service(state, node),
        is_followed: state
            .ingress_nodes()
            .is_some_and(|ingress_nodes| !ingress_nodes.members.is_empty()),
    })
}

pub(super) fn routes(state: &State, service: &Service) -> Option<NetRoutes> {
    // A spec that uses the access port's host name is rejected, but Traefik labels may still define
    // a route for that name.
    let wanted = state.routes_and_closed_of(service.id);
    let served = wanted.filter(|wanted| !state.is_port_name(wanted.spec.key.host.as_str()));
    let routes: BTreeMap<_, _> =
        served.map(|served| (served.spec.key.clone(), route(state, served))).collect();
    (!routes.is_empty()).then(|| NetRoutes {
        id: service.id,
        stack: service.spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        routes,
    })
}

/// Builds the proxy's record for a route. If the route's secret is missing, the route still
/// requires a login, but no credentials from that secret are valid.
fn route(state: &State, Route { service, spec, .. }: Route<'_>) -> ProxyRoute {
    let mut options = spec.options.clone();
    options.stopped_page = None;
    // A stored page is within the size limit, unless a rollback has restored a reference to a
    // config that has grown in the meantime.
    let page = |name: Option<&str>| {
        let data = &state.route_page(name?)?.newest.data.0;
        (data.len() <= PAGE_BYTES_MAX).then(|| data.clone())
    };
    let stopped_page = || page(spec.options.stopped_page.as_deref()).unwrap_or_default();
    let mut lines = std::mem::take(&mut options.users);
    let demands_login = spec.basic_auth.is_some() || !lines.is_empty();
    let secret = state.route_secret(spec);
    lines.extend(secret.map(|secret| String::from_utf8_lossy(&secret.newest.data.0).into_owned()));
    ProxyRoute {
        service_id: service.id,
        service_name: service.spec.name.clone(),
        port: spec.port,
        options,
        htpasswd: demands_login.then(|| Redacted(lines.join("\n"))),
        auth_service_id: None,
        stopped: service.spec.is_scaled_to_zero().then(stopped_page),
        error_page: page(spec.options.error_pages.as_ref().and_then(ErrorPages::config)),
    }
}

/// Builds the proxies' record for a certificate. For the access port's certificate, it contains
/// only the ACME challenge.
pub(super) fn site(state: &State, stored: &Certificate) -> Option<NetSite> {
    let certificate = match (stored.served(), stored.served_temporary()) {
        _ if state.is_port_name(&stored.name) => None,
        (Some(issued), _) => in_pem(&issued.chain_der, &issued.key_der.0),
        (None, Some(temporary)) => {
            in_pem(std::slice::from_ref(&temporary.der), &temporary.key_der.0)
        }
        (None, None) => None,
    };
    let challenge = stored.http_challenge().map(|(token, answer)| (token.into(), answer.into()));
    let host = stored.name.parse().ok().filter(|_| certificate.is_some() || challenge.is_some())?;
    Some(NetSite { id: stored.id, host, certificate, challenge })
}

fn in_pem(chain_der: &[Vec<u8>], key: &[u8]) -> Option<SiteCertificate> {
    let label = match PrivateKeyDer::try_from(key).ok()? {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let chain = chain_der.iter().map(|der| pem("CERTIFICATE", der)).collect();
    Some(SiteCertificate { chain, key: Redacted(pem(label, key)) })
}

/// The backends of the catalogue's routes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Targets {
    /// How many services have routes.
    services: usize,
    /// The number of pending ACME challenges. The access port's challenge needs proxies even if
    /// there are no routes.
    challenges: usize,
    /// The service ports that routes forward to or fetch pages from, and the number of routes that
    /// forward to each.
    served: BTreeMap<(ServiceId, u16), usize>,
    /// The services that authenticate requests, and the number of routes that use each.
    asked: BTreeMap<AuthTarget, usize>,
    /// The networks in which proxies reach tasks, and for how many services.
    networks: BTreeMap<NetworkId, usize>,
}

/// A service that a route calls to authenticate its requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct AuthTarget {
    name: String,
    port: u16,
    /// If a service with one of these names exists, the route calls that service instead.
    preferred: Vec<String>,
}

impl Targets {
    /// The ports of a service's tasks that proxies connect to.
    pub(super) fn ports(&self, state: &State, routed: &NetRouted) -> BTreeSet<u16> {
        let served = self.served.range((routed.id, 0)..=(routed.id, u16::MAX));
        let exists =
            |name: &String| state.service_by_name(name).is_some_and(|found| !found.pending_delete);
        let asked = self.asked_as(&routed.name);
        let asked = asked.filter(|target| !target.preferred.iter().any(exists));
        let old = routed.moved_ports.values().map(|moved| moved.old);
        served
            .map(|((_, port), _)| *port)
            .chain(asked.map(|target| target.port))
            .chain(old)
            .collect()
    }

    fn asked_as<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a AuthTarget> {
        let first = AuthTarget { name: name.to_owned(), ..AuthTarget::default() };
        let from_first = self.asked.range(first..).map(|(target, _)| target);
        from_first.take_while(move |target| target.name == name)
    }

    pub(super) fn networks(&self) -> impl Iterator<Item = &NetworkId> {
        self.networks.keys()
    }

    const fn needs_proxies(&self) -> bool {
        self.services > 0 || self.challenges > 0
    }

    /// Whether the record `key` is needed. A record that exists only to support routes is needed
    /// only while some route uses it.
    pub(super) fn need(&self, state: &State, key: NetKey) -> bool {
        match key {
            NetKey::Proxy(_) => self.needs_proxies(),
            NetKey::Routed(id) => {
                state.routes_of(id).next().is_some()
                    || self.served.range((id, 0)..=(id, u16::MAX)).next().is_some()
                    || state
                        .service(id)
                        .is_some_and(|service| self.asked_as(&service.spec.name).next().is_some())
            }
            _ => true,
        }
    }

    /// Updates the counts for a changed record. Returns whether the set of networks has changed.
    pub(super) fn replace(
        &mut self,
        state: &State,
        before: Option<&NetRecord>,
        after: Option<&NetRecord>,
        dirty: &mut BTreeSet<NetKey>,
    ) -> bool {
        let needed_proxies = self.needs_proxies();
        let mut moved = false;
        // Count the new record first, so that a target shared by both records never drops to zero
        // in between.
        for (record, more) in [(after, true), (before, false)] {
            match record {
                Some(NetRecord::Routed(routed)) => {
                    for id in &routed.networks {
                        moved |= count(&mut self.networks, *id, more);
                    }
                }
                Some(NetRecord::Routes(routes)) => {
                    self.services = self.services.saturating_add_signed(if more { 1 } else { -1 });
                    dirty.insert(NetKey::Routed(routes.id));
                    self.count_ports(state, routes, more, dirty);
                }
                Some(NetRecord::Site(site)) if site.challenge.is_some() => {
                    let step = if more { 1 } else { -1 };
                    self.challenges = self.challenges.saturating_add_signed(step);
                }
                _ => {}
            }
        }
        if needed_proxies != self.needs_proxies() {
            dirty.extend(state.nodes().map(|node| NetKey::Proxy(node.id)));
        }
        moved
    }

    fn count_ports(
        &mut self,
        state: &State,
        routes: &NetRoutes,
        more: bool,
        dirty: &mut BTreeSet<NetKey>,
    ) {
        for route in routes.routes.values() {
            if route.port != 0 && route.options.redirect.is_none() {
                count(&mut self.served, (routes.id, route.port), more);
            }
            if let Some(pages) = route.options.page_service() {
                dirty.insert(NetKey::Routed(pages.service_id));
                count(&mut self.served, (pages.service_id, pages.port), more);
            }
            let Some(auth) = &route.options.forward_auth else { continue };
            let names = routes.auth_names(route);
            for (place, name) in names.iter().enumerate() {
                dirty.extend(state.service_by_name(name).map(|asked| NetKey::Routed(asked.id)));
                let preferred = names[..place].to_vec();
                let target = AuthTarget { name: name.clone(), port: auth.port, preferred };
                count(&mut self.asked, target, more);
            }
        }
    }
}

/// Marks as dirty the records from which all other proxy records are derived.
pub(super) fn dirty_all(state: &State, dirty: &mut BTreeSet<NetKey>) {
    dirty.extend(state.nodes().map(|node| NetKey::Proxy(node.id)));
    dirty.extend(state.services().map(|service| NetKey::Routes(service.id)));
    dirty.extend(state.certificates().map(|certificate| NetKey::Site(certificate.id)));
}

/// Marks the records that a store change directly affects as dirty.
pub(super) fn dirty(state: &State, change: &Change, dirty: &mut BTreeSet<NetKey>) {
    // Traefik's labels are evaluated together, so those of one service may open or close the routes
    // of any other.
    if state.concerns_labels(change) {
        dirty.extend(state.services_routed().map(|service| NetKey::Routes(service.id)));
    }
    match (change.key, &change.before, &change.after) {
        (ObjectKey::Node(id), before, after) => {
            dirty.insert(NetKey::Proxy(id));
            // Whether a drained node is in service depends on the other ingress nodes.
            if standing_of(before.as_ref()) != standing_of(after.as_ref()) {
                dirty_ingress_nodes(state, dirty);
            }
        }
        (ObjectKey::Entrance, before, after) => {
            dirty_ingress_nodes(state, dirty);
            for entity in before.iter().chain(after) {
                dirty_with(state, entity, dirty);
            }
        }
        (ObjectKey::Certificate(id), ..) => dirty.extend([NetKey::Site(id)]),
        (_, Some(Entity::Cluster(old)), Some(Entity::Cluster(new))) => {
            let has_other_port = old.access_port != new.access_port;
            let old = &old.spec;
            let new = &new.spec;
            if has_other_port || old.proxy != new.proxy || old.traefik_labels != new.traefik_labels
            {
                dirty_all(state, dirty);
            }
        }
        (_, before, after) => {
            for entity in before.iter().chain(after) {
                dirty_with(state, entity, dirty);
            }
        }
    }
}

fn standing_of(entity: Option<&Entity>) -> Option<IngressNodeState> {
    let node = entity?.as_node()?;
    is_ingress_node(node).then(|| unchecked(node))
}

fn dirty_ingress_nodes(state: &State, dirty: &mut BTreeSet<NetKey>) {
    let nodes = state.nodes().filter(|node| is_ingress_node(node));
    dirty.extend(nodes.map(|node| NetKey::Proxy(node.id)));
}

fn dirty_with(state: &State, entity: &Entity, dirty: &mut BTreeSet<NetKey>) {
    match entity {
        Entity::Task(task) if !task.endpoints.is_empty() => {
            dirty.insert(NetKey::Routed(task.service_id));
        }
        Entity::Entrance(ingress_nodes) => {
            let members = ingress_nodes.members.keys();
            dirty.extend(members.flat_map(|id| [NetKey::Proxy(*id), NetKey::Node(*id)]));
        }
        Entity::Service(service) => {
            dirty.extend([NetKey::Routes(service.id), NetKey::Routed(service.id)]);
            dirty_namesakes(state, &service.spec.name, dirty);
        }
        Entity::Secret(secret) => {
            let uses = |route: &Route<'_>| {
                let pages = route.spec.options.page_configs();
                pages.chain(route.spec.basic_auth.as_deref()).any(|name| name == secret.spec.name)
            };
            dirty.extend(
                state.own_routes().filter(uses).map(|route| NetKey::Routes(route.service.id)),
            );
        }
        _ => {}
    }
}

/// Marks the services that are called `name` without a stack's prefix as changed, because routes
/// may fall back to them. For example, routes of the stack `shop` use `auth` only while there is no
/// `shop_auth`.
fn dirty_namesakes(state: &State, name: &str, dirty: &mut BTreeSet<NetKey>) {
    let short_names = name.match_indices('_').map(|(place, _)| &name[place + 1..]);
    let namesakes = short_names.filter_map(|short| state.service_by_name(short));
    dirty.extend(namesakes.map(|service| NetKey::Routed(service.id)));
}
