//! Reads and writes the routes of a service.

use crate::body::BodyPath;
use crate::error::{ApiError, ApiResult};
use shoal_model::route::options::{
    Compression, Cors, CountedBy, ErrorPages, PageSource, RateLimit, RequestHeader, Stage,
    StatusRange,
};
use shoal_model::route::{
    BackendProtocol, ForwardAuth, Host, PathPrefix, RouteKey, RouteOptions, RouteSpec, RouteTls,
};
use shoal_wire::docker::route as wire;

/// Reads the routes and sorts them. Their order has no meaning, so reordering them must not count
/// as a change.
pub(super) fn read_all(routes: Vec<wire::Route>, at: &BodyPath) -> ApiResult<Vec<RouteSpec>> {
    let mut routes = at.each("Routes", routes, read)?;
    routes.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(routes)
}

/// A route's path in the request body, and its name, which is more useful in messages than its
/// index.
struct RoutePlace<'a> {
    at: &'a BodyPath,
    key: &'a RouteKey,
}

impl RoutePlace<'_> {
    fn error(&self, field: &str, reason: impl std::fmt::Display) -> ApiError {
        self.at.error(field, format!("route `{}`: {reason}", self.key))
    }
}

fn read(route: wire::Route, at: &BodyPath) -> ApiResult<RouteSpec> {
    let host = route.host.parse::<Host>().map_err(|err| at.error("Host", err))?;
    let path = route.path.parse::<PathPrefix>().map_err(|err| at.error("Path", err))?;
    let key = RouteKey::new(host, path);
    let at = &RoutePlace { at, key: &key };
    let redirect = route.redirect.as_deref().map(str::parse::<Host>).transpose();
    let request_header = |(name, value)| RequestHeader { name, value, stage: Stage::AfterLogin };
    let options = RouteOptions {
        strip_prefix: route.strip_prefix,
        protocol: match route.protocol {
            wire::RouteProtocol::Http | wire::RouteProtocol::Https => BackendProtocol::Http,
            wire::RouteProtocol::H2c | wire::RouteProtocol::H2 => BackendProtocol::H2c,
        },
        task_tls: matches!(route.protocol, wire::RouteProtocol::Https | wire::RouteProtocol::H2),
        tls: match route.tls {
            wire::RouteTls::On => RouteTls::Required,
            wire::RouteTls::Off => RouteTls::Off,
        },
        allow: route.allow,
        forward_auth: read_forward_auth(route.forward_auth.as_deref(), route.auth_headers, at)?,
        response_headers: route.headers.into_iter().collect(),
        sticky_cookie: route.sticky_cookie,
        body_bytes_max: route.max_body_bytes,
        stopped_page: route.stopped_page,
        hides_paths: route.hide_paths,
        redirect: redirect.map_err(|err| at.error("Redirect", err))?,
        request_headers: route.request_headers.into_iter().map(request_header).collect(),
        cors: route.cors.map(read_cors),
        compression: route.compress.then(Compression::default),
        rate_limits: route.rate_limit.iter().map(read_rate_limit).collect(),
        error_pages: read_error_pages(route.error_page, &route.error_statuses, at)?,
        ..RouteOptions::default()
    };
    Ok(RouteSpec { key, port: route.port, options, basic_auth: route.basic_auth })
}

fn read_forward_auth(
    address: Option<&str>,
    copy_headers: Vec<String>,
    at: &RoutePlace<'_>,
) -> ApiResult<Option<ForwardAuth>> {
    let Some(text) = address else {
        let stray = || at.error("AuthHeaders", "`auth-header` needs `forward-auth`");
        return copy_headers.is_empty().then_some(None).ok_or_else(stray);
    };
    let address = text.strip_prefix("http://").unwrap_or(text);
    let (server, path) = address.find('/').map_or((address, "/"), |slash| address.split_at(slash));
    let (service, port) = server
        .split_once(':')
        .and_then(|(service, port)| Some((service.to_owned(), port.parse::<u16>().ok()?)))
        .ok_or_else(|| {
            at.error("ForwardAuth", format!("`{text}`: expected SERVICE:PORT[/PATH]"))
        })?;
    Ok(Some(ForwardAuth { service, port, path: path.to_owned(), copy_headers }))
}

fn read_cors(cors: wire::RouteCors) -> Cors {
    Cors {
        origins: cors.origins,
        methods: cors.methods,
        headers: cors.headers,
        exposed_headers: cors.expose_headers,
        allows_credentials: cors.credentials,
        max_age_s: cors.max_age_seconds,
        ..Cors::default()
    }
}

fn read_rate_limit(limit: &wire::RouteRateLimit) -> RateLimit {
    RateLimit {
        requests: limit.requests,
        period_ms: limit.period_ms,
        burst: limit.burst,
        counted_by: CountedBy::Address,
        stage: Stage::BeforeLogin,
    }
}

fn read_error_pages(
    config: Option<String>,
    statuses: &[String],
    at: &RoutePlace<'_>,
) -> ApiResult<Option<ErrorPages>> {
    let Some(config) = config else {
        let stray = || at.error("ErrorStatuses", "`error-status` needs `error-page`");
        return statuses.is_empty().then_some(None).ok_or_else(stray);
    };
    let statuses = statuses.iter().map(|text| text.parse::<StatusRange>());
    let statuses =
        statuses.collect::<Result<_, _>>().map_err(|err| at.error("ErrorStatuses", err))?;
    Ok(Some(ErrorPages { statuses, source: PageSource::Config(config) }))
}

fn write_cors(cors: &Cors) -> wire::RouteCors {
    wire::RouteCors {
        origins: cors.origins.iter().chain(&cors.origin_patterns).cloned().collect(),
        methods: cors.methods.clone(),
        headers: cors.headers.clone(),
        expose_headers: cors.exposed_headers.clone(),
        credentials: cors.allows_credentials,
        max_age_seconds: cors.max_age_s,
    }
}

pub(crate) fn write(route: &RouteSpec) -> wire::Route {
    let (RouteKey { host, path, .. }, options) = (&route.key, &route.options);
    let auth = options.forward_auth.as_ref();
    let pages = options.error_pages.as_ref();
    let request_header = |header: &RequestHeader| (header.name.clone(), header.value.clone());
    wire::Route {
        host: host.to_string(),
        path: if path.is_root() { String::new() } else { path.as_str().to_owned() },
        port: route.port,
        strip_prefix: options.strip_prefix,
        protocol: match (options.protocol, options.task_tls) {
            (BackendProtocol::Http, false) => wire::RouteProtocol::Http,
            (BackendProtocol::Http, true) => wire::RouteProtocol::Https,
            (BackendProtocol::H2c, false) => wire::RouteProtocol::H2c,
            (BackendProtocol::H2c, true) => wire::RouteProtocol::H2,
        },
        tls: match options.tls {
            RouteTls::Required => wire::RouteTls::On,
            RouteTls::Off => wire::RouteTls::Off,
        },
        allow: options.allow.clone(),
        basic_auth: route.basic_auth.clone(),
        forward_auth: auth.map(|forward_auth| {
            format!("{}:{}{}", forward_auth.service, forward_auth.port, forward_auth.path)
        }),
        auth_headers: auth
            .map(|forward_auth| forward_auth.copy_headers.clone())
            .unwrap_or_default(),
        headers: options.response_headers.iter().cloned().collect(),
        sticky_cookie: options.sticky_cookie.clone(),
        max_body_bytes: options.body_bytes_max,
        stopped_page: options.stopped_page.clone(),
        hide_paths: options.hides_paths,
        redirect: options.redirect.as_ref().map(Host::to_string),
        request_headers: options.request_headers.iter().map(request_header).collect(),
        cors: options.cors.as_ref().map(write_cors),
        compress: options.compression.is_some(),
        rate_limit: options.rate_limits.first().map(|limit| wire::RouteRateLimit {
            requests: limit.requests,
            period_ms: limit.period_ms,
            burst: limit.burst,
        }),
        error_page: pages.and_then(ErrorPages::config).map(str::to_owned),
        error_statuses: pages
            .iter()
            .flat_map(|pages| &pages.statuses)
            .map(ToString::to_string)
            .collect(),
    }
}
