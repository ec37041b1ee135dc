//! The key `x-routes` of a service.

use crate::error::Result;
use crate::fields::{Fields, each};
use crate::node::{Body, Node};
use crate::read;
use shoal_wire::docker::route::{OPTIONS, Route};

/// Each item is the text of `--route`, or a mapping.
pub(crate) fn routes(items: &[Node]) -> Vec<Route> {
    each(items, |node| match node.as_text() {
        Some(text) => text.parse::<Route>().map_err(|why| node.error(why)),
        None => long(node),
    })
}

fn long(node: &Node) -> Result<Route> {
    let mut route = Route::default();
    // Unlike elsewhere, a null is an error and so is a key that begins with `x-`: neither may drop a protection.
    for (key, value) in node.entries()? {
        match (key, &value.body) {
            ("host", _) => route.host = read::text(value)?,
            ("path", _) => route.path = read::text(value)?,
            ("port", _) => {
                route.port = value.text()?.parse().map_err(|_| value.expected("a port"))?;
            }
            ("headers", _) => route.headers = read::pairs(value)?,
            ("tls", _) if matches!(value.as_text(), Some("true" | "false")) => {
                set(
                    &mut route,
                    key,
                    &value.with_text(if read::flag(value)? { "on" } else { "off" }),
                )?;
            }
            ("allow" | "auth_headers", Body::List(items)) if !items.is_empty() => {
                let option = key.trim_end_matches('s');
                items.iter().try_for_each(|item| set(&mut route, option, item))?;
            }
            _ => set(&mut route, key, value)?,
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
             forward_auth, auth_headers, headers, sticky, max_body, redirect or stopped_page",
        ));
    }
    route.set(&option, Some(value.text()?)).map_err(|why| value.error(why))
}
