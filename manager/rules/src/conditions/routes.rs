//! The rules for the routes of Traefik's labels.

use super::inputs::{About, Finding, GRACE, Inputs, listed, listed_names};
use shoal_model::Service;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity, Subject};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::route::traefik::LabelRouteState;
use shoal_model::sentence;
use std::collections::BTreeSet;

/// Reports the routers in Traefik labels that are closed. A router that Traefik did not serve
/// either is probably closed on purpose, so that is only a notice, unless an upgrade has just
/// closed it.
pub(super) fn closed(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let settings = inputs.state.traefik_settings()?;
    let closed = inputs.state.closed_label_routes(service.id);
    let gravest = closed.iter().max_by_key(|report| report.state)?;
    let mut names = Vec::from_iter(closed.iter().map(|report| report.name.as_str()));
    names.sort_by_cached_key(|name| format!("`{name}`"));
    names.dedup();
    let routers = listed_names(names.into_iter().map(Sentence::name));
    let reason =
        sentence!("Traefik's labels leave {routers} of service `{about}` closed", routers, about);
    let command = sentence!("shoal svc explain {argument}", argument = about.argument());
    let is_meant = settings.is_reviewed && gravest.state == LabelRouteState::KeptBack;
    // The finding has a grace period, because a stack may release a router before the service that
    // defines its middleware.
    Some(
        about
            .warning(Kind::RouteClosed, &reason, &command)
            .quoting(&gravest.detail)
            .graded(Severity::Notice, is_meant)
            .after(GRACE),
    )
}

pub(super) fn unreviewed(inputs: &Inputs<'_>) -> Option<Finding> {
    inputs.state.traefik_settings().filter(|settings| !settings.is_reviewed)?;
    let reports = inputs.state.translation().all_reports();
    let doubtful = reports.filter(|report| report.state == LabelRouteState::Unreviewed);
    let names = BTreeSet::from_iter(doubtful.map(|report| format!("`{}`", report.name)));
    let is_exposed = !names.is_empty();
    let reason = if is_exposed {
        format!(
            "routes that Traefik may have protected are open to the internet, namely {}",
            listed(names)
        )
    } else {
        "nobody has reviewed the routes that Traefik's labels expose since the upgrade".to_owned()
    };
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let finding =
        about.plain_warning(Kind::RoutesUnreviewed, &reason, "shoal swarm update --traefik-labels");
    Some(finding.graded(if is_exposed { Severity::Critical } else { Severity::Notice }, true))
}
