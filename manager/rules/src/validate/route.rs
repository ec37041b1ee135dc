//! Validates routes: their values, and what they require of the cluster.

use super::route_options::{self, OptionError};
use super::{Invalid, ensure, names, traefik};
use ipnet::IpNet;
use shoal_model::route::{
    ForwardAuth, PAGE_BYTES_MAX, ProxySettings, ROUTES_PER_SERVICE_MAX, RouteSpec,
};
use shoal_model::secret::SecretKind;
use shoal_model::{Secret, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

const FIELD: &str = "Shoal.Routes";
/// The maximum number of address blocks in a route's `allow`. The list is scanned for each request.
const BLOCKS_MAX: usize = 256;
const HEADERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 4_096;
/// The headers that control message framing and connection handling. Only the proxy may set them.
const FRAMING_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Checks the routes of a spec, and that its labels claim nothing that belongs to another service.
///
/// # Errors
/// [`Invalid`] with the first route that is wrong, or that another service has.
pub(crate) fn routes(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    let count = spec.routes.len();
    ensure(count <= ROUTES_PER_SERVICE_MAX, FIELD, || {
        format!("{count} routes: a service has at most {ROUTES_PER_SERVICE_MAX}")
    })?;
    let mut keys = BTreeSet::new();
    for route in &spec.routes {
        let key = &route.key;
        values(route)
            .and_then(|()| needs(state, spec, route))
            .map_err(|why| Invalid::new(FIELD, format!("route `{key}`: {why}")))?;
        ensure(keys.insert(key), FIELD, || format!("route `{key}` is given twice: keep one"))?;
        let holder = state.own_route(key).map(|route| &route.service.spec.name);
        if let Some(holder) = holder.filter(|holder| **holder != spec.name) {
            return Err(Invalid::new(FIELD, traefik::taken(key, holder, &spec.name)));
        }
    }
    let conflicts = traefik::label_conflicts(state, spec);
    conflicts.first().map_or(Ok(()), |conflict| Err(traefik::refusal(conflict, &spec.name)))
}

/// Checks the new data of a config that routes may show as their page.
///
/// # Errors
/// [`Invalid`] if a route uses the config, and the data is too large.
pub(crate) fn route_page(state: &State, config: &Secret) -> Result<(), Invalid> {
    let user = state.route_secret_users(config).find(|_| config.spec.kind == SecretKind::Config);
    let Some(route) = user else { return Ok(()) };
    page_size(config)
        .map_err(|why| Invalid::new("Data", format!("route `{}`: {why}", route.spec.key)))
}

fn page_size(config: &Secret) -> Result<(), RouteError> {
    let bytes = config.newest.data.0.len();
    require(
        bytes <= PAGE_BYTES_MAX,
        RouteError::LargePage { name: config.spec.name.clone(), bytes },
    )
}

/// What is wrong with one route.
#[derive(Debug, thiserror::Error)]
enum RouteError {
    #[error("secret `{name}` does not exist: create it from the output of `htpasswd -nB USER`")]
    NoSecret { name: String },
    #[error(
        "config `{name}` does not exist: create the page with `shoal config create {name} FILE`"
    )]
    NoPage { name: String },
    #[error(
        "config `{name}` is {bytes} bytes, but the limit for a page is {PAGE_BYTES_MAX}: link to \
         images instead of embedding them"
    )]
    LargePage { name: String, bytes: usize },
    #[error(
        "the proxy can't reach tasks in the network `host` or `bridge`: use an overlay network, or none"
    )]
    OutOfReach,
    #[error("add the port that the tasks listen on, as in `shop.example.com:8080`")]
    NoPort,
    #[error("`redirect` needs a host without `*`")]
    WildcardRedirect,
    #[error("the route redirects to itself: specify another host")]
    CircularRedirect,
    #[error("`allow`: {count} blocks: at most {BLOCKS_MAX} are allowed")]
    TooManyBlocks { count: usize },
    #[error("`allow`: {net} has host bits set: it should be {block}")]
    HostBits { net: IpNet, block: IpNet },
    #[error("`{option}` is given more than {HEADERS_MAX} times")]
    TooManyHeaders { option: &'static str },
    #[error("`{option}` `{name}`: only the proxy sets this header: remove it")]
    FramingHeader { option: &'static str, name: String },
    #[error("`{option}` `{name}`: this is not the name of a header")]
    HeaderName { option: &'static str, name: String },
    #[error(
        "the value of header `{name}` must be printable ASCII of at most {VALUE_BYTES_MAX} bytes"
    )]
    HeaderValue { name: String },
    #[error("`sticky` needs the name of a cookie: use letters, digits, `-` and `_`")]
    CookieName,
    #[error("`max-body` is 0: leave it out for no limit")]
    EmptyBody,
    #[error("`forward-auth`: {problem}")]
    AuthService { problem: String },
    #[error("`forward-auth` needs a port other than 0")]
    AuthPort,
    #[error("the path of `forward-auth` must begin with `/`, and be percent-encoded")]
    AuthPath,
    #[error(transparent)]
    Option(#[from] OptionError),
}

fn require(holds: bool, otherwise: RouteError) -> Result<(), RouteError> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// Checks that the service and the cluster meet the route's requirements.
fn needs(state: &State, spec: &ServiceSpec, route: &RouteSpec) -> Result<(), RouteError> {
    if let Some(name) = route.basic_auth.as_ref().filter(|_| state.route_secret(route).is_none()) {
        return Err(RouteError::NoSecret { name: name.escape_debug().to_string() });
    }
    for name in route.options.page_configs() {
        let missing = || RouteError::NoPage { name: name.escape_debug().to_string() };
        page_size(state.route_page(name).ok_or_else(missing)?)?;
    }
    if route.options.redirect.is_some() {
        return Ok(());
    }
    require(spec.task.node_network.is_none(), RouteError::OutOfReach)
}

fn values(route: &RouteSpec) -> Result<(), RouteError> {
    let options = &route.options;
    require(route.port != 0 || options.redirect.is_some(), RouteError::NoPort)?;
    if let Some(to) = &options.redirect {
        require(!to.is_wildcard(), RouteError::WildcardRedirect)?;
        require(*to != route.key.host, RouteError::CircularRedirect)?;
    }
    blocks(&options.allow)?;
    let headers = &options.response_headers;
    header_names("header", headers.iter().map(|(name, _)| name))?;
    let is_text = |byte: u8| byte == b'\t' || (b' '..=b'~').contains(&byte);
    let is_value = |value: &str| value.len() <= VALUE_BYTES_MAX && value.bytes().all(is_text);
    if let Some((name, _)) = headers.iter().find(|(_, value)| !is_value(value)) {
        return Err(RouteError::HeaderValue { name: name.clone() });
    }
    require(options.sticky_cookie.as_deref().is_none_or(is_token), RouteError::CookieName)?;
    require(options.body_bytes_max != Some(0), RouteError::EmptyBody)?;
    route_options::check(options)?;
    options.forward_auth.as_ref().map_or(Ok(()), forward_auth)
}

fn forward_auth(auth: &ForwardAuth) -> Result<(), RouteError> {
    names::service_name(&auth.service)
        .map_err(|err| RouteError::AuthService { problem: err.problem })?;
    require(auth.port != 0, RouteError::AuthPort)?;
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"#<>`\"\\".contains(&byte);
    let path = &auth.path;
    require(
        path.starts_with('/') && path.len() <= VALUE_BYTES_MAX && path.bytes().all(is_plain),
        RouteError::AuthPath,
    )?;
    header_names("auth-header", auth.copy_headers.iter())
}

fn header_names<'a>(
    option: &'static str,
    mut all: impl ExactSizeIterator<Item = &'a String>,
) -> Result<(), RouteError> {
    if all.len() > HEADERS_MAX {
        return Err(RouteError::TooManyHeaders { option });
    }
    all.try_for_each(|name| {
        let shown = || name.escape_debug().to_string();
        if FRAMING_HEADERS.iter().any(|framing| framing.eq_ignore_ascii_case(name)) {
            return Err(RouteError::FramingHeader { option, name: shown() });
        }
        require(is_token(name), RouteError::HeaderName { option, name: shown() })
    })
}

fn is_token(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && shoal_model::route::options::is_token(text)
}

fn blocks(list: &[IpNet]) -> Result<(), RouteError> {
    if list.len() > BLOCKS_MAX {
        return Err(RouteError::TooManyBlocks { count: list.len() });
    }
    let odd = list.iter().find(|net| **net != net.trunc());
    odd.map_or(Ok(()), |net| Err(RouteError::HostBits { net: *net, block: net.trunc() }))
}

pub(super) fn proxy(settings: &ProxySettings) -> Result<(), Invalid> {
    blocks(&settings.trusted_proxies).map_err(|why| Invalid::new("Shoal.TrustedProxies", why))?;
    let has_peers = !settings.proxy_protocol || !settings.trusted_proxies.is_empty();
    ensure(has_peers, "Shoal.ProxyProtocol", || {
        "the PROXY protocol is accepted only from trusted proxies, and none are set: add them \
         with `--trusted-proxy`"
            .to_owned()
    })
}
