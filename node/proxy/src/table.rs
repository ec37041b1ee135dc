//! An [`IngressState`] compiled for use on the request path. A new table shares everything
//! unchanged with the old one.

use crate::headers::is_forgeable;
use crate::meter::{FrontPage, MeterSlot};
use crate::options::Options;
use crate::password::Users;
use crate::path_history::PathHistory;
use crate::redirect::Redirects;
use crate::router::{Matching, Router};
use crate::service::{Service, Target};
use crate::tally::Tallies;
use crate::task::Task;
use bytes::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{StatusCode, Uri};
use parking_lot::Mutex;
use shoal_model::ServiceId;
use shoal_model::primitives::quote::Quote;
use shoal_model::route::RouteKey;
use shoal_model::route::proxy::{
    Backends, DURATION_BOUNDS_MS, FailingPath, IngressState, ProxyCounters, ProxyHealth,
    ProxyRoute, ProxySettings, RouteCounters,
};
use shoal_model::route::request_counts::{RequestCounts, RequestSubject};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) settings: ProxySettings,
    pub(crate) router: Router<Arc<Route>>,
    pub(crate) challenges: BTreeMap<String, String>,
    pub(crate) is_out_of_service: bool,
    routes: HashMap<RouteKey, Arc<Route>>,
    services: HashMap<ServiceId, Arc<Service>>,
}

pub(crate) struct Route {
    pub(crate) key: RouteKey,
    pub(crate) source: ProxyRoute,
    pub(crate) service: Arc<Service>,
    pub(crate) users: Option<Users>,
    /// The server for forward authentication. If this is `None` although the route's options ask
    /// for one, nobody is admitted.
    pub(crate) authority: Option<Authority>,
    pub(crate) response_headers: Vec<(HeaderName, HeaderValue)>,
    /// The headers that authentication sets on any route of the service. The service's tasks trust
    /// them, so no client may send them.
    pub(crate) login_headers: Vec<HeaderName>,
    /// `None` if the redirects can't be compiled, in which case all requests are denied.
    pub(crate) redirects: Option<Redirects>,
    pub(crate) options: Options,
    pub(crate) meter: MeterSlot,
    pub(crate) front: Arc<FrontPage>,
    pub(crate) paths: Arc<PathHistory>,
    /// [`ProxyRoute::stopped`], in a form that responses share.
    pub(crate) stopped: Option<Bytes>,
    pub(crate) tallies: Arc<Tallies>,
    counters: Arc<Mutex<RouteCounters>>,
    problems: Vec<String>,
}

/// The server of a forward authentication.
pub(crate) struct Authority {
    pub(crate) service: Arc<Service>,
    pub(crate) port: u16,
    pub(crate) host: HeaderValue,
    pub(crate) path: Uri,
    pub(crate) copied: Vec<HeaderName>,
}

impl Table {
    /// Builds the next table. Services that are in both tables are updated immediately. Also
    /// returns the tasks that were removed from those services.
    pub(crate) fn next(
        &self,
        state: &IngressState,
        problems: &mut Vec<String>,
    ) -> (Self, Vec<Arc<Task>>) {
        let mut next = Self {
            settings: state.settings.clone(),
            challenges: state.challenges.clone(),
            is_out_of_service: state.is_out_of_service,
            ..Self::default()
        };
        let logins = login_headers(state);
        for (key, source) in &state.routes {
            let login_headers = logins.get(&source.service_id).cloned().unwrap_or_default();
            let page_service_id = source.options.page_service().map(|pages| &pages.service_id);
            let asked = source.auth_service_id.iter().chain(page_service_id);
            for id in asked.chain([&source.service_id]) {
                next.services
                    .entry(*id)
                    .or_insert_with(|| self.services.get(id).cloned().unwrap_or_default());
            }
            let route = match self.routes.get(key) {
                Some(old) if old.source == *source && old.login_headers == login_headers => {
                    Arc::clone(old)
                }
                old => {
                    let counters = old.map(|old| Arc::clone(&old.counters)).unwrap_or_default();
                    let same_service = old.filter(|old| old.source.service_id == source.service_id);
                    let tallies =
                        same_service.map(|old| Arc::clone(&old.tallies)).unwrap_or_default();
                    let front = same_service.map(|old| Arc::clone(&old.front)).unwrap_or_default();
                    let paths = same_service.map(|old| Arc::clone(&old.paths)).unwrap_or_default();
                    Arc::new(Route {
                        login_headers,
                        tallies,
                        front,
                        paths,
                        ..next.route(key, source, counters)
                    })
                }
            };
            problems
                .extend(route.problems.iter().map(|problem| format!("route `{key}`: {problem}")));
            let options = &source.options;
            let is_guarded = route.users.is_some()
                || options.forward_auth.is_some()
                || !options.allow.is_empty();
            let matching = Matching {
                is_guarded,
                is_partial: options.partial_segment,
                is_stripped: options.strip_prefix,
                has_final_slash: key.only.has_final_slash,
                is_exact: key.only.is_exact,
                rank: options.labels.rank,
            };
            next.router.insert(key.host.as_str(), key.path.as_str(), matching, Arc::clone(&route));
            next.routes.insert(key.clone(), route);
        }
        let none = Backends::default();
        let mut removed = Vec::new();
        for (id, service) in &next.services {
            removed.extend(service.update(state.services.get(id).unwrap_or(&none)));
        }
        (next, removed)
    }

    /// Removes all tasks from the services that `next` lacks, and returns those tasks. `next` must
    /// already be active, so that requests can find the new targets of their routes.
    pub(crate) fn retire(&self, next: &Self) -> Vec<Arc<Task>> {
        let gone = self.services.iter().filter(|(id, _)| !next.services.contains_key(id));
        gone.flat_map(|(_, service)| service.update(&Backends::default())).collect()
    }

    pub(crate) fn route_of(&self, key: &RouteKey) -> Option<&Arc<Route>> {
        self.routes.get(key)
    }

    pub(crate) fn service_of(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id)
    }

    /// Returns the route that replaces `old`, a route of an earlier table. Returns `None` if the
    /// access control has changed, because a request that passed the old rules must not use the new
    /// route.
    pub(crate) fn successor(&self, old: &Route) -> Option<Arc<Route>> {
        let new = self.routes.get(&old.key)?;
        let is_alike = new.source.options == old.source.options
            && new.source.htpasswd == old.source.htpasswd
            && new.login_headers == old.login_headers;
        is_alike.then(|| Arc::clone(new))
    }

    fn route(
        &self,
        key: &RouteKey,
        source: &ProxyRoute,
        counters: Arc<Mutex<RouteCounters>>,
    ) -> Route {
        let mut problems = Vec::new();
        let mut response_headers = Vec::new();
        for (name, value) in &source.options.response_headers {
            match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
                (Ok(name), Ok(value)) if !is_framing(&name) => response_headers.push((name, value)),
                _ => problems.push(format!("the response header `{name}` can't be set")),
            }
        }
        let authority = self.authority(source);
        if source.options.forward_auth.is_some() && authority.is_none() {
            problems.push(
                "all requests are denied, because the forward authentication service can't be \
                 queried"
                    .to_owned(),
            );
        }
        let page_service = source.options.page_service();
        let page_service = page_service.and_then(|pages| self.services.get(&pages.service_id));
        let options = Options::new(key, source, page_service.cloned());
        if options.is_broken {
            problems.push(
                "all requests are denied, because one of the route's options can't be used"
                    .to_owned(),
            );
        }
        Route {
            key: key.clone(),
            source: source.clone(),
            service: self.services.get(&source.service_id).cloned().unwrap_or_default(),
            users: source.htpasswd.as_ref().map(|text| Users::parse(&text.0, &mut problems)),
            authority,
            response_headers,
            login_headers: Vec::new(),
            redirects: Redirects::compile(&source.options.labels.redirects),
            options,
            meter: MeterSlot::default(),
            front: Arc::default(),
            paths: Arc::default(),
            stopped: source.stopped.clone().map(Bytes::from),
            tallies: Arc::default(),
            counters,
            problems,
        }
    }

    fn authority(&self, source: &ProxyRoute) -> Option<Authority> {
        let auth = source.options.forward_auth.as_ref()?;
        let copied = auth
            .copy_headers
            .iter()
            .map(|name| name.parse::<HeaderName>().ok().filter(|name| !is_framing(name)));
        Some(Authority {
            service: Arc::clone(self.services.get(&source.auth_service_id?)?),
            port: auth.port,
            host: format!("{}:{}", auth.service, auth.port).parse().ok()?,
            path: if auth.path.is_empty() { "/" } else { auth.path.as_str() }.parse().ok()?,
            copied: copied.collect::<Option<_>>()?,
        })
    }

    pub(crate) fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.routes.values()
    }

    pub(crate) fn take_requests(&self) -> Vec<(RequestSubject, RequestCounts)> {
        let mut taken = Vec::new();
        for route in self.routes.values() {
            for (version, counts) in route.tallies.take() {
                let service = route.source.service_name.clone();
                taken.push((
                    RequestSubject { route: route.key.to_string(), service, version },
                    counts,
                ));
            }
        }
        taken
    }

    pub(crate) fn tasks(&self) -> impl Iterator<Item = Arc<Task>> {
        self.services.values().flat_map(|service| service.tasks())
    }

    pub(crate) fn counters(&self, health: ProxyHealth) -> ProxyCounters {
        let paths = self.routes.values().map(|route| (&route.key, route.failing_paths()));
        let paths = paths.filter(|(_, paths)| !paths.is_empty());
        ProxyCounters {
            routes: self
                .routes
                .iter()
                .map(|(key, route)| (key.clone(), route.counters.lock().clone()))
                .collect(),
            tasks: self.tasks().map(|task| (task.id, task.counters())).collect(),
            health,
            failing_paths: paths.map(|(key, paths)| (key.clone(), paths)).collect(),
        }
    }
}

fn login_headers(state: &IngressState) -> HashMap<ServiceId, Vec<HeaderName>> {
    let mut all: HashMap<_, Vec<_>> = HashMap::new();
    for route in state.routes.values() {
        let copied = route.options.forward_auth.iter().flat_map(|auth| &auth.copy_headers);
        let names = copied.filter_map(|name| name.parse::<HeaderName>().ok());
        for name in names.filter(|name| is_forgeable(name) && !is_framing(name)) {
            let known = all.entry(route.service_id).or_default();
            if !known.contains(&name) {
                known.push(name);
            }
        }
    }
    all
}

fn is_framing(name: &HeaderName) -> bool {
    [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::CONNECTION, header::UPGRADE]
        .contains(name)
}

impl Authority {
    pub(crate) fn target(&self) -> Target {
        Target { service: Arc::clone(&self.service), port: self.port }
    }
}

impl Route {
    /// Whether the route applies to this client and this kind of connection. If not, the next
    /// matching route may apply.
    pub(crate) fn takes(&self, client: IpAddr, is_tls: bool) -> bool {
        let only = &self.key.only;
        let is_plain = self.source.options.labels.rank.is_some_and(|rank| rank.is_plain);
        !(is_plain && is_tls)
            && only.clients.is_none_or(|block| block.contains(&client))
            && !only.except_clients.iter().any(|block| block.contains(&client))
    }

    pub(crate) fn target(&self) -> Target {
        Target { service: Arc::clone(&self.service), port: self.source.port }
    }

    /// The URL scheme of requests to the tasks.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.source.options.task_tls { "https" } else { "http" }
    }

    fn failing_paths(&self) -> Vec<FailingPath> {
        let tasks = self.service.tasks();
        let runs = |version: u64| tasks.iter().any(|task| task.version == version);
        let mut paths = self.paths.failing(runs, Instant::now());
        if self.source.options.hides_paths {
            paths.iter_mut().for_each(|path| path.name = Quote::default());
        }
        paths
    }

    pub(crate) fn count_given_up(&self) {
        self.counters.lock().given_up += 1;
    }

    pub(crate) fn count(&self, status: StatusCode, time: Duration) {
        let micros = time.as_micros() as u64;
        let mut counters = self.counters.lock();
        counters.responses[usize::from(status.as_u16() / 100).clamp(1, 5) - 1] += 1;
        counters.durations[DURATION_BOUNDS_MS.partition_point(|bound| bound * 1000 < micros)] += 1;
        counters.duration_sum_us += micros;
    }
}

#[cfg(test)]
impl Table {
    pub(crate) fn with_one_route() -> Self {
        Self::with_routes(&["shop.test"])
    }

    pub(crate) fn with_routes(keys: &[&str]) -> Self {
        let route = ProxyRoute {
            service_id: ServiceId::from_bits(1),
            service_name: "web".to_owned(),
            port: 80,
            options: Default::default(),
            htpasswd: None,
            auth_service_id: None,
            stopped: None,
            error_page: None,
        };
        let mut state = IngressState::default();
        state.routes.extend(keys.iter().map(|key| (key.parse().unwrap(), route.clone())));
        Self::default().next(&state, &mut Vec::new()).0
    }
}
