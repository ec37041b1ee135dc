//! The rules for a service that fails a large share of its requests, either overall or for
//! individual paths. `crate::release_analysis` detects these failures.

use super::inputs::{About, Finding, Inputs};
use crate::release_analysis::Degree;
use shoal_model::Service;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Involved, Severity, Subject};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use std::time::Duration;

/// Grace period for a failing path. Within this time, either a bad release is rolled back or the
/// whole route is found to be failing.
const PATH_GRACE: Duration = Duration::from_secs(15);

/// Reports a service that fails a large share of its requests. The finding needs no grace period,
/// because the underlying alarm already has one.
pub(super) fn failing(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let alarm = inputs.failing.services.get(&service.id);
    // An alarm about a canary may remain after the canary was aborted.
    let Some(alarm) = alarm.filter(|alarm| alarm.route.is_some() || service.canary().is_some())
    else {
        return inherited(inputs, Kind::RouteFailing, service);
    };
    let (what, routes) = match &alarm.route {
        Some(key) => (
            sentence!("route `{key}`", key = Sentence::owned(key, service.stack())),
            Involved::Route(key.clone()),
        ),
        None => (Sentence::public("the canary"), Involved::AllRoutes),
    };
    let share = match alarm.degree {
        Degree::Many => "many",
        Degree::Most => "most",
    };
    let reason =
        sentence!("{what} of service `{about}` fails {share} of its requests", what, about, share);
    let command =
        sentence!("shoal svc logs --since 5m --tail 20 {argument}", argument = about.argument());
    let is_out = alarm.route.is_some() && alarm.degree == Degree::Most;
    let finding = about.warning(Kind::RouteFailing, &reason, &command).involving([routes]);
    Some(finding.graded(Severity::Critical, is_out))
}

/// Reports individual request paths that are failing. Paths can contain tokens, so they go only
/// into the excerpt, not the reason.
pub(super) fn failing_paths(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
) -> Option<Finding> {
    let has = |kind| inputs.state.condition(kind, Subject::Service(service.id)).is_some();
    if has(Kind::RouteFailing) || has(Kind::RouteUnanswered) {
        return None;
    }
    let Some(alarm) = inputs.failing.paths.get(&service.id) else {
        return inherited(inputs, Kind::PathFailing, service);
    };
    let (paths, fail) = match (alarm.count, alarm.is_refused) {
        (1, false) => ("a path", "fails"),
        (1, true) => ("a path", "is refused"),
        (_, false) => ("paths", "fail"),
        (_, true) => ("paths", "are refused"),
    };
    let since = if alarm.is_since_release { "since" } else { "in" };
    let reason = sentence!(
        "{paths} of service `{about}` that used to work {fail} for several clients {since} version {number}",
        paths,
        about,
        fail,
        since,
        number = alarm.version
    );
    let command = sentence!("shoal requests {argument}", argument = about.argument());
    let routes = alarm.routes.iter().cloned().map(Involved::Route);
    let finding = about.warning(Kind::PathFailing, &reason, &command).involving(routes);
    Some(finding.quoting(alarm.names.reveal()).after(PATH_GRACE))
}

/// Repeats the stored condition as a finding until a new leader has observed the requests for long
/// enough to evaluate them itself.
fn inherited(inputs: &Inputs<'_>, kind: Kind, service: &Service) -> Option<Finding> {
    let stored = inputs.state.condition(kind, Subject::Service(service.id));
    let stored = stored.filter(|_| !inputs.failing.are_complete)?;
    Some(Finding { condition: (**stored).clone(), grace: Duration::ZERO })
}
