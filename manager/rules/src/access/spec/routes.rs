//! Checks routes: they may use only granted host names, and must not lead to anything in another
//! stack.

use super::check::Check;
use shoal_model::access::allowance::Allowed;
use shoal_model::access::{Access, Role};
use shoal_model::ingress::certificate::covers;
use shoal_model::route::options::{
    Compression, Cors, ErrorPages, PageSource, RateLimit, RequestHeader,
};
use shoal_model::route::traefik::label_key;
use shoal_model::route::{
    BackendProtocol, ForwardAuth, Host, LabelOptions, Narrowing, PathPrefix, RouteKey,
    RouteOptions, RouteSpec, RouteTls,
};
use shoal_model::secret::SecretKind;
use shoal_model::{ServiceSpec, is_named_after};
use shoal_store::Route;

const FIELD: &str = "Shoal.Routes";

impl Check<'_> {
    pub(super) fn route(&mut self, route: &RouteSpec) {
        // Any port is allowed, since it is a port on the service's own tasks.
        let RouteSpec { key, options, basic_auth, port: _ } = route;
        if self.is_stored() {
            return;
        }
        self.claim(key);
        basic_auth.iter().for_each(|name| self.used_secret(FIELD, SecretKind::Secret, name));
        let RouteOptions {
            forward_auth,
            stopped_page,
            error_pages,
            labels,
            partial_segment,
            // These options only affect the route's own requests and responses, which its tasks
            // could modify anyway.
            protocol: BackendProtocol::Http | BackendProtocol::H2c,
            tls: RouteTls::Required | RouteTls::Off,
            request_headers,
            cors,
            compression,
            rate_limits,
            strip_prefix: _,
            allow: _,
            users: _,
            response_headers: _,
            sticky_cookie: _,
            body_bytes_max: _,
            redirect: _,
            task_tls: _,
            hides_paths: _,
        } = options;
        own_traffic_only(request_headers, cors.as_ref(), compression.as_ref(), rate_limits);
        let mut is_of_labels = *partial_segment || *labels != LabelOptions::default();
        forward_auth.iter().for_each(|auth| self.forward_auth(auth));
        stopped_page.iter().for_each(|name| self.used_secret(FIELD, SecretKind::Config, name));
        match error_pages {
            Some(ErrorPages { source: PageSource::Config(name), statuses: _ }) => {
                self.used_secret(FIELD, SecretKind::Config, name);
            }
            Some(ErrorPages { source: PageSource::Service(_), statuses: _ }) => is_of_labels = true,
            None => {}
        }
        self.admins_only(is_of_labels, FIELD, "use the options of Traefik's labels");
    }

    /// Checks Traefik labels: a deployer can only keep a service's existing labels, or remove all
    /// of them. Traefik's routers and middlewares share one namespace, and a real Traefik instance
    /// may read the labels too.
    pub(super) fn traefik_labels(&mut self, spec: &ServiceSpec) {
        let wanted = labels_for_traefik(spec);
        let is_off =
            |&(_, name, value): &(bool, &str, &str)| (name, value) == ("traefik.enable", "false");
        let is_kept =
            self.own_service(&spec.name).is_some_and(|own| labels_for_traefik(&own.spec) == wanted);
        let is_refused = !wanted.iter().all(is_off) && !is_kept;
        let what = "add or change Traefik's labels: use a route";
        self.admins_only(is_refused, "Labels", what);
    }

    fn claim(&mut self, key: &RouteKey) {
        let RouteKey { host, only, path: _ } = key;
        self.admins_only(
            *only != Narrowing::default(),
            FIELD,
            "restrict a route with Traefik's matching rules",
        );
        let Some(access) = self.caller() else { return };
        if self.state.own_route(key).is_some_and(|held| self.is_own(held.service.stack())) {
            return;
        }
        let mut inherited = self.inherited.iter().flat_map(|spec| &spec.routes);
        let is_inherited = inherited.any(|route| route.key == *key);
        let granted = if is_inherited { Ok(()) } else { access.require_host(self.stack, host) };
        // A route with a longer path takes requests away from one with a shorter path, and all
        // paths on a host share its cookies.
        let is_granted = granted.is_ok();
        let is_used = is_granted
            && self.state.routes_of_host(host).any(|other| self.is_foreign(other.service.stack()));
        self.require_grant(FIELD, granted);
        let what = format_args!("add the route `{key}`, because another stack uses its host name");
        self.admins_only(is_used, FIELD, what);
        if is_granted && !is_used {
            self.claim_beside_wildcards(key, access);
        }
    }

    /// Checks a route against other stacks' wildcard routes. A wildcard route receives requests for
    /// the host names one label below it, unless those names' own routes match them.
    fn claim_beside_wildcards(&mut self, key: &RouteKey, access: &Access) {
        let (state, host) = (self.state, &key.host);
        let is_foreign = |route: &Route<'_>| self.is_foreign(route.service.stack());
        let leaves_requests = |name: &Host| {
            state.route(&RouteKey::new(name.clone(), PathPrefix::default())).is_none()
        };
        if host.is_wildcard() {
            let is_shared = state.routes_and_closed().any(|other| {
                let name = &other.spec.key.host;
                covers(host.as_str(), name.as_str()) && leaves_requests(name) && is_foreign(&other)
            });
            let what = format_args!(
                "add the route `{key}`, because it would receive requests for the remaining paths \
                 of a host name that another stack uses"
            );
            return self.admins_only(is_shared, FIELD, what);
        }
        let parent = host.as_str().split_once('.').map(|(_, parent)| parent);
        let Some(wildcard) = parent.and_then(|parent| format!("*.{parent}").parse::<Host>().ok())
        else {
            return;
        };
        // If an admin has granted exactly this host name, the deployer may use it even under
        // another stack's wildcard.
        let is_given = access.grants().iter().any(|grant| {
            grant.role == Role::Deployer
                && grant.covers(self.stack)
                && grant.hosts.iter().any(|granted| granted.as_str() == host.as_str())
        });
        if !is_given
            && leaves_requests(host)
            && state.routes_of_host(&wildcard).any(|other| is_foreign(&other))
        {
            let problem = format_args!(
                "another stack serves `{host}` through a wildcard route: choose another name, or \
                 ask an admin to grant you this exact host name"
            );
            self.refuse(FIELD, problem);
        }
    }

    /// Checks the target service of `forward-auth`, because the proxy reaches that service from
    /// outside its networks, and passes its rejection responses on to the client.
    fn forward_auth(&mut self, auth: &ForwardAuth) {
        let ForwardAuth { service, port: _, path: _, copy_headers: _ } = auth;
        // The proxies resolve the name within the stack first, and then in the whole cluster. So a
        // short name could later resolve to a service that belongs to no stack.
        let stack = self.stack;
        let is_ours = |name: &str| {
            self.state.service_by_name(name).is_none_or(|found| self.is_own(found.stack()))
        };
        let stays_inside = is_named_after(service, stack)
            && (self.own_service(service).is_some() || self.is_own_name(service));
        if !stays_inside || !is_ours(service) || !is_ours(&format!("{stack}_{service}")) {
            let problem = format!(
                "the `forward-auth` service `{service}` may resolve outside of the stack: use the \
                 full name of one of the stack's services"
            );
            self.require_allowed(&Allowed::ForwardAuth(service.clone()), FIELD, problem);
        }
    }
}

/// Returns the spec's Traefik labels as tuples: whether it is a container label, the name, and the
/// value.
fn labels_for_traefik(spec: &ServiceSpec) -> Vec<(bool, &str, &str)> {
    let of_service = spec.labels.iter().map(|label| (false, label));
    let all = of_service.chain(spec.task.container.labels.iter().map(|label| (true, label)));
    let found = all.filter(|(_, (name, _))| label_key(name).is_some());
    found
        .map(|(of_containers, (name, value))| (of_containers, name.as_str(), value.as_str()))
        .collect()
}

/// Lets a deployer set these options of a route freely, because none of them names an address or an
/// object.
fn own_traffic_only(
    headers: &[RequestHeader],
    cors: Option<&Cors>,
    compression: Option<&Compression>,
    limits: &[RateLimit],
) {
    let (None | Some(RequestHeader { name: _, value: _, stage: _ })) = headers.first();
    let (None | Some(RateLimit { requests: _, period_ms: _, burst: _, counted_by: _, stage: _ })) =
        limits.first();
    let (None
    | Some(Compression { encodings: _, bytes_min: _, included_types: _, excluded_types: _ })) =
        compression;
    let (None
    | Some(Cors {
        origins: _,
        origin_patterns: _,
        methods: _,
        headers: _,
        exposed_headers: _,
        allows_credentials: _,
        max_age_s: _,
        stage: _,
        is_from_labels: _,
    })) = cors;
}
