//! Traefik's middlewares as the options of a route.
//!
//! An error means that the route must not open. So an unknown setting is one, unless it is known to protect nothing.

use super::section::{Label, Section};
use crate::route::{ForwardAuth, Host, RouteOptions, RouteSpec, RouteTls};
use ipnet::IpNet;
use std::net::IpAddr;

/// The settings of `headers` that stand for one header of the response. `None`: the label has its value.
const HEADERS: [(&str, &str, Option<&str>); 7] = [
    ("framedeny", "x-frame-options", Some("DENY")),
    ("contenttypenosniff", "x-content-type-options", Some("nosniff")),
    ("browserxssfilter", "x-xss-protection", Some("1; mode=block")),
    ("customframeoptionsvalue", "x-frame-options", None),
    ("contentsecuritypolicy", "content-security-policy", None),
    ("referrerpolicy", "referrer-policy", None),
    ("permissionspolicy", "permissions-policy", None),
];

/// Applies one middleware to `route`. Settings without an effect are added to `notes`.
pub(super) fn apply(
    middleware: &Section<'_>,
    route: &mut RouteSpec,
    notes: &mut Vec<String>,
) -> Result<(), String> {
    let mut has_guard = false;
    for (key, &label) in middleware {
        let (kind, setting) = key.split_once('.').unwrap_or((key, ""));
        let options = &mut route.options;
        match (kind, setting) {
            ("basicauth", "users") if options.users.is_empty() => {
                options.users = label.items().map(str::to_owned).collect();
                has_guard = !options.users.is_empty();
            }
            ("ipallowlist" | "ipwhitelist", "sourcerange") if options.allow.is_empty() => {
                options.allow = blocks(label)?;
                has_guard = !options.allow.is_empty();
            }
            ("forwardauth", "address") if options.forward_auth.is_none() => {
                options.forward_auth = Some(forward_auth(label, middleware)?);
                has_guard = true;
            }
            ("stripprefix", "prefixes") => {
                let path = route.key.path.as_str();
                if !label.items().any(|prefix| prefix.trim_end_matches('/') == path) {
                    return Err(label.says("only the prefix of the rule can be stripped"));
                }
                options.strip_prefix = true;
            }
            ("buffering", "maxrequestbodybytes") => {
                let bytes = label.value.parse().map_err(|_| label.says("expected a number"))?;
                options.body_bytes_max = Some(bytes).filter(|bytes| *bytes > 0);
            }
            ("redirectscheme", "scheme") if label.value == "https" => {
                options.tls = RouteTls::Required
            }
            ("redirectregex", "regex") => {
                let to = middleware.get("redirectregex.replacement").map_or("", |it| it.value);
                let to = redirect(label.value, to, &route.key.host);
                let way = "only a redirect from one host to the same path on another is supported";
                options.redirect = to.ok_or_else(|| label.says(way))?;
            }
            ("headers", _) => headers(setting, label, middleware, options, notes)?,
            ("chain", "middlewares")
            | ("forwardauth", "authresponseheaders" | "trustforwardheader")
            | ("redirectscheme" | "redirectregex", "permanent" | "replacement") => {}
            (
                "compress" | "ratelimit" | "inflightreq" | "retry" | "circuitbreaker" | "buffering",
                _,
            )
            | ("basicauth", "realm" | "removeheader")
            | ("stripprefix", "forceslash")
            | ("redirectscheme", "port") => notes.push(label.says("it has no effect")),
            _ => return Err(label.says("it is not supported, or repeats another middleware")),
        }
    }
    let guard = middleware.iter().find(|(key, _)| {
        ["basicauth", "ipallowlist", "ipwhitelist", "forwardauth"]
            .iter()
            .any(|it| key.starts_with(it))
    });
    match guard {
        Some((_, label)) if !has_guard => Err(label.says("it names no user, address or server")),
        _ => Ok(()),
    }
}

/// Whether the route refuses some clients.
pub(super) fn is_guarded(options: &RouteOptions) -> bool {
    !options.users.is_empty() || !options.allow.is_empty() || options.forward_auth.is_some()
}

fn blocks(label: Label<'_>) -> Result<Vec<IpNet>, String> {
    let block = |text: &str| text.parse().ok().or(text.parse::<IpAddr>().ok().map(IpNet::from));
    let all: Option<_> = label.items().map(|text| block(text).as_ref().map(IpNet::trunc)).collect();
    all.ok_or_else(|| label.says("expected addresses or blocks such as 10.0.0.0/8"))
}

fn forward_auth(address: Label<'_>, middleware: &Section<'_>) -> Result<ForwardAuth, String> {
    let wrong = || address.says("expected a service of the cluster, as in http://auth:9091/verify");
    let rest = address.value.strip_prefix("http://").ok_or_else(wrong)?;
    let (server, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (service, port) = server.split_once(':').unwrap_or((server, "80"));
    if service.is_empty() || service.contains(['.', '@']) {
        return Err(wrong());
    }
    let copied = middleware.get("forwardauth.authresponseheaders").into_iter();
    Ok(ForwardAuth {
        service: service.to_owned(),
        port: port.parse().map_err(|_| wrong())?,
        path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
        copy_headers: copied.flat_map(|it| it.items()).map(str::to_ascii_lowercase).collect(),
    })
}

fn headers(
    setting: &str,
    label: Label<'_>,
    middleware: &Section<'_>,
    options: &mut RouteOptions,
    notes: &mut Vec<String>,
) -> Result<(), String> {
    let mut set = |name: &str, value: &str| {
        options.response_headers.retain(|(other, _)| other != name);
        options.response_headers.push((name.to_owned(), value.to_owned()));
    };
    let part = |key, text| middleware.get(key).filter(|it| it.is_on()).map_or("", |_| text);
    if let Some(name) = setting.strip_prefix("customresponseheaders.") {
        set(name, label.value);
    } else if let Some((_, name, fixed)) = HEADERS.iter().find(|(key, ..)| *key == setting) {
        let is_overridden =
            setting == "framedeny" && middleware.contains_key("headers.customframeoptionsvalue");
        if label.is_on() && !is_overridden {
            set(name, fixed.unwrap_or(label.value));
        }
    } else if setting == "stsseconds" {
        let subdomains = part("headers.stsincludesubdomains", "; includeSubDomains");
        let preload = part("headers.stspreload", "; preload");
        set("strict-transport-security", &format!("max-age={}{subdomains}{preload}", label.value));
    } else if setting.starts_with("customrequestheaders.")
        && !setting.ends_with(".x-forwarded-proto")
        || setting.starts_with("allowedhosts")
    {
        // The application may trust such a header because Traefik overwrites it.
        return Err(label.says("it is not supported"));
    } else if !setting.starts_with("sts") {
        notes.push(label.says("it has no effect"));
    }
    Ok(())
}

/// Where the usual expressions for a change of the host send `host`. `Some(None)`: nowhere; `None`: it is another one.
fn redirect(regex: &str, replacement: &str, host: &Host) -> Option<Option<Host>> {
    let without = |text: &str, ends: &[&str]| {
        ends.iter().find_map(|end| text.strip_suffix(end)).map(str::to_owned)
    };
    let regex = regex.trim_start_matches('^').trim_end_matches('$').replace('\\', "");
    let from = ["https?://", "https://"].iter().find_map(|it| regex.strip_prefix(it))?;
    let from = without(from, &["/(.*)", "/(.+)", "(.*)", "(.+)"])?;
    let to = without(replacement.strip_prefix("https://")?, &["/${1}", "/$1", "${1}", "$1"])?;
    let to = match (from.as_str(), to.as_str()) {
        ("www.", "") => host.as_str().strip_prefix("www."),
        _ => (from.parse::<Host>().ok()? == *host).then_some(to.as_str()),
    };
    to.map(str::parse).transpose().ok()
}
