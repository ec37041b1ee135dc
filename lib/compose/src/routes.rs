//! The key `x-routes` of a service.

use crate::error::Result;
use crate::fields::{Fields, each};
use crate::keys::ROUTE_LISTS;
use crate::node::{Body, Node};
use crate::read;
use shoal_wire::docker::route::{OPTIONS, Route};

/// Reads the routes. Each item is either a string in the syntax of `--route`, or a mapping.
pub(crate) fn routes(items: &[Node]) -> Vec<Route> {
    each(items, |node| match node.as_text() {
        Some(text) => text.parse::<Route>().map_err(|why| node.error(why)),
        None => long(node),
    })
}

fn long(node: &Node) -> Result<Route> {
    let mut route = Route::default();
    // Unlike elsewhere, a null value or a key that begins with `x-` is an error here, because
    // ignoring either could silently drop a protection.
    for (key, value) in node.entries()? {
        match (key, &value.body) {
            ("host", _) => route.host = read::text(value)?,
            ("path", _) => route.path = read::text(value)?,
            ("port", _) => {
                route.port = value.text()?.parse().map_err(|_| value.expected("a port"))?;
            }
            ("headers", _) => route.headers = read::pairs(value)?,
            ("request_headers", _) => route.request_headers = read::pairs(value)?,
            ("tls", _) if matches!(value.as_text(), Some("true" | "false")) => {
                set(
                    &mut route,
                    key,
                    &value.with_text(if read::flag(value)? { "on" } else { "off" }),
                )?;
            }
            (_, body) => {
                let repeated = ROUTE_LISTS.iter().find(|(name, _)| *name == key);
                match (repeated, body) {
                    (Some((_, option)), Body::List(items)) if !items.is_empty() => {
                        items.iter().try_for_each(|item| set(&mut route, option, item))?;
                    }
                    _ => set(&mut route, repeated.map_or(key, |(_, option)| *option), value)?,
                }
            }
        }
    }
    Fields::of(node)?.required("host", node)?;
    Ok(route)
}

fn set(route: &mut Route, key: &str, value: &Node) -> Result<()> {
    let option = key.replace('_', "-");
    if !OPTIONS.contains(&option.as_str()) {
        return Err(value.error(
            "unknown key: use host, path, port, strip_prefix, protocol, tls, allow, basic_auth, \
             forward_auth, auth_headers, headers, sticky, max_body, redirect, stopped_page, \
             request_headers, cors, cors_methods, cors_headers, cors_expose, cors_credentials, \
             cors_max_age, compress, rate_limit, rate_burst, error_page, error_statuses or \
             hide_paths",
        ));
    }
    route.set(&option, Some(value.text()?)).map_err(|why| value.error(why))
}
