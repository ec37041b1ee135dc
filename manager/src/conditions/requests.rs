//! The rule for a service that fails a large share of its requests. `shoal_rules::judge` says when
//! that is so.

use super::inputs::{About, Finding, Inputs};
use shoal_model::Service;
use shoal_model::condition::{ConditionKind as Kind, Involved, Severity, Subject};
use shoal_model::sentence;
use shoal_model::sentence::Sentence;
use shoal_rules::judge::Degree;
use std::time::Duration;

/// An alarm is itself raised only after a grace period.
pub(super) fn failing(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let alarm = inputs.failing.services.get(&service.id);
    // The alarm about a canary can be older than its abort.
    let Some(alarm) = alarm.filter(|alarm| alarm.route.is_some() || service.canary().is_some())
    else {
        // A new leader keeps the condition until it has seen for itself.
        let stored = inputs.state.condition(Kind::RouteFailing, Subject::Service(service.id));
        let stored = stored.filter(|_| !inputs.failing.are_complete)?;
        return Some(Finding { condition: (**stored).clone(), grace: Duration::ZERO });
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
