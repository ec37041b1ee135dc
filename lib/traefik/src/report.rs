//! Describes a router's claim on a host and path for the user.

use crate::middleware::is_guarded;
use crate::router::{Claim, Opening};
use crate::scope::RefusalKind;
use shoal_model::primitives::error::printable;
use shoal_model::route::RouteTls;
use shoal_model::route::options::RateLimit;
use shoal_model::route::traefik::{LabelRoute, LabelRouteState};
use std::time::Duration;

/// Maximum characters in each reported text, since labels can contain anything.
const CHARS_MAX: usize = 600;

pub(crate) fn report(claim: &Claim<'_>) -> LabelRoute {
    let (state, detail) = match &claim.outcome {
        Ok(opening) => match &opening.doubt {
            None => (LabelRouteState::Open, describe(opening)),
            Some(doubt) => (
                LabelRouteState::Unreviewed,
                format!("open only until the labels are reviewed; {doubt}"),
            ),
        },
        Err(refusal) if refusal.kind == RefusalKind::KeptBack => {
            (LabelRouteState::KeptBack, refusal.text.clone())
        }
        Err(refusal) => (LabelRouteState::Closed, refusal.text.clone()),
    };
    let name = match &claim.term.host {
        Some(host) => claim.region.key(host).to_string(),
        None => format!("*{}", claim.region.path.trim_end_matches('/')),
    };
    LabelRoute {
        name,
        source: claim.source.name.clone(),
        router: printable(claim.router, CHARS_MAX),
        state,
        detail: printable(&detail, CHARS_MAX),
    }
}

/// Describes the target and the access control, such as `to web:80, basic-auth of 2 user(s)`.
fn describe(opening: &Opening<'_>) -> String {
    let options = &opening.options;
    if let Some(host) = &options.redirect {
        return format!("redirect to {host}");
    }
    let blocks = Vec::from_iter(options.allow.iter().map(ToString::to_string));
    let auth = options.forward_auth.as_ref();
    let headers = Vec::from_iter(options.request_headers.iter().map(|header| header.name.as_str()));
    let rate = |limit: &RateLimit| {
        format!("{}/{:?}", limit.requests, Duration::from_millis(limit.period_ms))
    };
    let rates = Vec::from_iter(options.rate_limits.iter().map(rate));
    let parts = [
        (opening.port != 0).then(|| format!("to {}:{}", opening.service.name, opening.port)),
        (!is_guarded(options) && opening.port != 0).then(|| "no guard".to_owned()),
        (!options.users.is_empty())
            .then(|| format!("basic-auth of {} user(s)", options.users.len())),
        auth.map(|auth| format!("forward-auth by {}:{}", auth.service, auth.port)),
        (!blocks.is_empty()).then(|| format!("allow {}", blocks.join(" "))),
        (!options.labels.redirects.is_empty()).then(|| "redirect by expression".to_owned()),
        (options.tls == RouteTls::Off).then(|| "plain HTTP".to_owned()),
        options.task_tls.then(|| "HTTPS to the task".to_owned()),
        (!options.request_headers.is_empty()).then(|| format!("sets {}", headers.join(" "))),
        options.cors.as_ref().map(|_| "CORS".to_owned()),
        options.compression.as_ref().map(|_| "compression".to_owned()),
        (!rates.is_empty()).then(|| format!("rate limit {}", rates.join(" and "))),
        options.error_pages.as_ref().map(|_| "pages for errors".to_owned()),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}
