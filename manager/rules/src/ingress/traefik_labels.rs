//! Messages about Traefik's labels, for plans, warnings and explanations.

use shoal_model::control::LabelRouteChange;
use shoal_model::route::traefik::{LabelRoute, LabelRouteState};
use shoal_model::{ServiceId, ServiceSpec};
use shoal_store::State;
use shoal_traefik::Translation;
use std::collections::{BTreeMap, BTreeSet};

/// Lists the routers that are closed or about to close, and the labels that have no effect.
pub fn explain(state: &State, id: ServiceId) -> Vec<String> {
    let translation = state.translation();
    let unreviewed =
        translation.reports_of(id).filter(|report| report.state == LabelRouteState::Unreviewed);
    let reports = state.closed_label_routes(id).into_iter().chain(unreviewed);
    let notes = translation.notes.get(&id).into_iter().flatten().cloned();
    reports.map(ToString::to_string).chain(notes).collect()
}

/// The warnings of a service that is about to get `spec`.
pub fn review(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let stored = state.service_by_name(&spec.name);
    let matters = spec.has_traefik_labels()
        || stored.is_some_and(|service| service.spec.has_traefik_labels());
    let Some(settings) = state.traefik_settings().filter(|_| matters) else { return Vec::new() };
    warnings(state.translation(), &state.translation_with(settings, Some(spec)))
}

/// Returns a warning for each newly closed router of any service, and for each new label that has
/// no effect.
pub fn warnings(before: &Translation, after: &Translation) -> Vec<String> {
    let sentences = |translation: &Translation| {
        let reports =
            translation.all_reports().filter(|report| report.state != LabelRouteState::Open);
        let closers = translation.routes.values().filter_map(|made| made.closed_by.as_ref());
        let closed = reports.chain(closers).map(ToString::to_string);
        BTreeSet::from_iter(closed.chain(translation.notes.values().flatten().cloned()))
    };
    sentences(after).difference(&sentences(before)).cloned().collect()
}

/// Returns the routes that are added, changed or removed, keyed by the name of the service or
/// config that defines their router.
pub fn changes(before: &State, after: &State) -> BTreeMap<String, Vec<LabelRouteChange>> {
    let [old, new] =
        [before, after].map(|state| BTreeSet::from_iter(state.translation().all_reports()));
    let mut pairs = BTreeMap::new();
    for report in old.symmetric_difference(&new) {
        let key = (&report.source, &report.name, &report.router);
        let pair = pairs.entry(key).or_insert(LabelRouteChange { before: None, after: None });
        let side = if old.contains(report) { &mut pair.before } else { &mut pair.after };
        *side = Some(LabelRoute::clone(report));
    }
    let mut changes = BTreeMap::<_, Vec<_>>::new();
    for ((source, ..), change) in pairs {
        changes.entry(source.clone()).or_default().push(change);
    }
    changes
}
