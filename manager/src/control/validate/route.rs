//! Routes: their values, and what they need of the cluster.

use super::{Invalid, ensure, names};
use crate::store::State;
use ipnet::IpNet;
use shoal_model::route::{ForwardAuth, ProxySettings, ROUTES_PER_SERVICE_MAX, RouteKey, RouteSpec};
use shoal_model::{ServiceSpec, traefik};
use std::collections::BTreeMap;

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

/// Checks the routes of a spec, and those of its labels if the cluster reads them.
///
/// # Errors
/// [`Invalid`] with the first route that is wrong, or that another service has.
pub(crate) fn routes(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    let mut claims = BTreeMap::new();
    claim(state, spec, state.reads_traefik_labels(), &mut claims)?;
    for key in claims.keys() {
        let holder = state.route(key).map(|route| &route.service.spec.name);
        if let Some(holder) = holder.filter(|holder| **holder != spec.name) {
            return Err(Invalid::new(FIELD, taken(key, holder, &spec.name)));
        }
    }
    Ok(())
}

/// Checks that the labels of all services can become routes.
///
/// # Errors
/// [`Invalid`] with the first service that is in the way.
pub(crate) fn traefik_labels(state: &State) -> Result<(), Invalid> {
    let mut claims = BTreeMap::new();
    for service in state.services().filter(|service| !service.pending_delete) {
        claim(state, &service.spec, true, &mut claims).map_err(|Invalid { problem, .. }| {
            let name = &service.spec.name;
            Invalid::new("Shoal.TraefikLabels", format!("service `{name}`: {problem}"))
        })?;
    }
    Ok(())
}

/// Checks a spec's routes, and adds them to `claims`, which has the name of the service for each.
fn claim<'a>(
    state: &State,
    spec: &'a ServiceSpec,
    with_labels: bool,
    claims: &mut BTreeMap<RouteKey, &'a str>,
) -> Result<(), Invalid> {
    let count = spec.routes.len();
    ensure(count <= ROUTES_PER_SERVICE_MAX, FIELD, || {
        format!("{count} routes: a service has at most {ROUTES_PER_SERVICE_MAX}")
    })?;
    let labelled = if with_labels { traefik::routes(spec).routes } else { Vec::new() };
    let own = spec.routes.iter().map(|route| (FIELD, route));
    for (field, route) in own.chain(labelled.iter().map(|route| ("Labels.traefik", route))) {
        let key = &route.key;
        values(route)
            .and_then(|()| needs(state, spec, route))
            .map_err(|why| Invalid::new(field, format!("route `{key}`: {why}")))?;
        match claims.insert(key.clone(), spec.name.as_str()) {
            None => {}
            Some(holder) if holder == spec.name => {
                return Err(Invalid::new(field, format!("route `{key}` is given twice: keep one")));
            }
            Some(holder) => return Err(Invalid::new(field, taken(key, holder, &spec.name))),
        }
    }
    Ok(())
}

fn taken(key: &RouteKey, holder: &str, name: &str) -> String {
    format!(
        "route `{key}` belongs to service `{holder}`, so `{name}` can't have it: choose another \
         host or path, or remove it from `{holder}` first"
    )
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
