//! Routes: their values, and what they need of the cluster.

use super::{Invalid, ensure, names, traefik};
use crate::store::State;
use ipnet::IpNet;
use shoal_model::ServiceSpec;
use shoal_model::route::{ForwardAuth, ProxySettings, ROUTES_PER_SERVICE_MAX, RouteSpec};
use std::collections::BTreeSet;

const FIELD: &str = "Shoal.Routes";
/// Each request walks through these lists.
const BLOCKS_MAX: usize = 256;
const HEADERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 4_096;
/// These say where a message ends or what becomes of its connection, which only the proxy may decide.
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

/// Checks the routes of a spec, and that its labels take nothing from another service.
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

fn require(holds: bool, why: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| why.to_owned())
}

/// What the route needs of its service and of the cluster.
fn needs(state: &State, spec: &ServiceSpec, route: &RouteSpec) -> Result<(), String> {
    if let Some(name) = route.basic_auth.as_ref().filter(|_| state.route_secret(route).is_none()) {
        return Err(format!(
            "secret `{}` does not exist: create it from the output of `htpasswd -nB USER`",
            name.escape_debug()
        ));
    }
    if route.options.redirect.is_some() {
        return Ok(());
    }
    require(
        spec.task.node_network.is_none(),
        "the proxy can't reach tasks in the network `host` or `bridge`: use an overlay network, or none",
    )
}

fn values(route: &RouteSpec) -> Result<(), String> {
    let options = &route.options;
    require(
        route.port != 0 || options.redirect.is_some(),
        "add the port that the tasks listen on, as in `shop.example.com:8080`",
    )?;
    if let Some(to) = &options.redirect {
        require(!to.is_wildcard(), "`redirect` needs a host without `*`")?;
        require(*to != route.key.host, "it redirects to itself: name another host")?;
    }
    blocks(&options.allow).map_err(|why| format!("`allow`: {why}"))?;
    let headers = &options.response_headers;
    header_names("header", headers.iter().map(|(name, _)| name))?;
    let is_text = |byte: u8| byte == b'\t' || (b' '..=b'~').contains(&byte);
    let is_value = |value: &str| value.len() <= VALUE_BYTES_MAX && value.bytes().all(is_text);
    if let Some((name, _)) = headers.iter().find(|(_, value)| !is_value(value)) {
        return Err(format!(
            "the value of header `{name}` must be printable ASCII of at most {VALUE_BYTES_MAX} bytes"
        ));
    }
    require(
        options.sticky_cookie.as_deref().is_none_or(is_token),
        "`sticky` needs the name of a cookie: use letters, digits, `-` and `_`",
    )?;
    require(options.body_bytes_max != Some(0), "`max-body` is 0: leave it out for no limit")?;
    options.forward_auth.as_ref().map_or(Ok(()), forward_auth)
}

fn forward_auth(auth: &ForwardAuth) -> Result<(), String> {
    names::service_name(&auth.service).map_err(|it| format!("`forward-auth`: {}", it.problem))?;
    require(auth.port != 0, "`forward-auth` needs a port other than 0")?;
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"#<>`\"\\".contains(&byte);
    let path = &auth.path;
    require(
        path.starts_with('/') && path.len() <= VALUE_BYTES_MAX && path.bytes().all(is_plain),
        "the path of `forward-auth` must begin with `/`, and be percent-encoded",
    )?;
    header_names("auth-header", auth.copy_headers.iter())
}

fn header_names<'a>(
    option: &str,
    mut all: impl ExactSizeIterator<Item = &'a String>,
) -> Result<(), String> {
    if all.len() > HEADERS_MAX {
        return Err(format!("`{option}` is given more than {HEADERS_MAX} times"));
    }
    all.try_for_each(|name| {
        let why = match FRAMING_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(name)) {
            true => "only the proxy sets this header: remove it",
            false if is_token(name) => return Ok(()),
            false => "this is not the name of a header",
        };
        Err(format!("`{option}` `{}`: {why}", name.escape_debug()))
    })
}

/// RFC 9110, section 5.6.2.
fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn blocks(list: &[IpNet]) -> Result<(), String> {
    if list.len() > BLOCKS_MAX {
        return Err(format!("{} blocks: at most {BLOCKS_MAX} are allowed", list.len()));
    }
    let odd = list.iter().find(|net| **net != net.trunc());
    odd.map_or(Ok(()), |net| Err(format!("{net} has host bits set: it should be {}", net.trunc())))
}

pub(super) fn proxy(settings: &ProxySettings) -> Result<(), Invalid> {
    blocks(&settings.trusted_proxies).map_err(|why| Invalid::new("Shoal.TrustedProxies", why))?;
    let has_peers = !settings.proxy_protocol || !settings.trusted_proxies.is_empty();
    ensure(has_peers, "Shoal.ProxyProtocol", || {
        "only trusted proxies speak it, and there are none: name them with `--trusted-proxy`"
            .to_owned()
    })
}
