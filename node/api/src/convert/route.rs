//! Reads and writes the routes of a service.

use crate::body::Place;
use crate::error::ApiResult;
use shoal_model::route::{
    BackendProtocol, ForwardAuth, Host, PathPrefix, RouteKey, RouteOptions, RouteSpec, RouteTls,
};
use shoal_wire::docker::route as wire;

/// The order of routes means nothing, so they are sorted: another order is then no change.
pub(super) fn read_all(routes: Vec<wire::Route>, at: &Place) -> ApiResult<Vec<RouteSpec>> {
    let mut routes = at.each("Routes", routes, read)?;
    routes.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(routes)
}

fn read(route: wire::Route, at: &Place) -> ApiResult<RouteSpec> {
    let host = |field, text: &str| text.parse::<Host>().map_err(|err| at.error(field, err));
    let path = route.path.parse::<PathPrefix>().map_err(|err| at.error("Path", err))?;
    let options = RouteOptions {
        strip_prefix: route.strip_prefix,
        protocol: match route.protocol {
            wire::RouteProtocol::Http => BackendProtocol::Http,
            wire::RouteProtocol::H2c => BackendProtocol::H2c,
        },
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
        redirect: route.redirect.as_deref().map(|text| host("Redirect", text)).transpose()?,
        ..RouteOptions::default()
    };
    let key = RouteKey::new(host("Host", &route.host)?, path);
    Ok(RouteSpec { key, port: route.port, options, basic_auth: route.basic_auth })
}

fn read_forward_auth(
    address: Option<&str>,
    copy_headers: Vec<String>,
    at: &Place,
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

pub(crate) fn write(route: &RouteSpec) -> wire::Route {
    let (RouteKey { host, path, .. }, options) = (&route.key, &route.options);
    let auth = options.forward_auth.as_ref();
    wire::Route {
        host: host.to_string(),
        path: if path.is_root() { String::new() } else { path.as_str().to_owned() },
        port: route.port,
        strip_prefix: options.strip_prefix,
        protocol: match options.protocol {
            BackendProtocol::Http => wire::RouteProtocol::Http,
            BackendProtocol::H2c => wire::RouteProtocol::H2c,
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
        redirect: options.redirect.as_ref().map(Host::to_string),
    }
}
