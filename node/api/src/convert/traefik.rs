//! Reads and writes the cluster's settings for Traefik's labels, and the routes that those labels
//! open.

use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::ClusterSpec;
use shoal_model::control::LabelRouteChange;
use shoal_model::route::traefik::{EntryPoint, LabelRoute, TraefikSettings};
use shoal_wire::docker::settings::ClusterSettings;
use shoal_wire::v1::plan::Change;

/// Reads the settings for Traefik's labels. An absent setting keeps its value from `base`.
pub(crate) fn read(
    given: &ClusterSettings,
    base: &ClusterSpec,
    at: &BodyPath,
) -> ApiResult<TraefikSettings> {
    let switches_on = given.traefik_labels == Some(true) && !base.traefik_labels;
    let base = &base.traefik;
    let list =
        |given: &Option<Vec<String>>, base: &Vec<String>| given.as_ref().unwrap_or(base).clone();
    let entry_point = |text: &String| {
        let read = text.split_once('=').and_then(|(name, word)| {
            Some((name.to_owned(), EntryPoint::ALL.into_iter().find(|kind| kind.as_str() == word)?))
        });
        let expected = "expected NAME=http, NAME=https or NAME=private";
        read.ok_or_else(|| at.error("Shoal.TraefikEntryPoints", format!("`{text}`: {expected}")))
    };
    Ok(TraefikSettings {
        is_reviewed: base.is_reviewed || switches_on || given.traefik_reviewed == Some(true),
        exposed_by_default: given.traefik_exposed_by_default.unwrap_or(base.exposed_by_default),
        public_labels: list(&given.traefik_public_labels, &base.public_labels),
        harmless_labels: list(&given.traefik_harmless_labels, &base.harmless_labels),
        entry_points: match &given.traefik_entry_points {
            Some(texts) => texts.iter().map(entry_point).collect::<ApiResult<_>>()?,
            None => base.entry_points.clone(),
        },
        configs: list(&given.traefik_configs, &base.configs),
    })
}

/// Writes only the settings for Traefik's labels, and omits those that have their default value.
pub(super) fn write(spec: &ClusterSpec) -> ClusterSettings {
    let settings = &spec.traefik;
    let list = |items: Vec<String>| Some(items).filter(|items| !items.is_empty());
    let entry_points =
        settings.entry_points.iter().map(|(name, kind)| format!("{name}={}", kind.as_str()));
    ClusterSettings {
        traefik_labels: spec.traefik_labels.then_some(true),
        traefik_reviewed: (spec.traefik_labels && !settings.is_reviewed).then_some(false),
        traefik_exposed_by_default: settings.exposed_by_default.then_some(true),
        traefik_public_labels: list(settings.public_labels.clone()),
        traefik_harmless_labels: list(settings.harmless_labels.clone()),
        traefik_entry_points: list(entry_points.collect()),
        traefik_configs: list(settings.configs.clone()),
        ..ClusterSettings::default()
    }
}

/// Converts a route change to a line in the plan for `service`, such as `Route a.example.com` with
/// `open: to web:80, no guard`.
pub(crate) fn write_change(change: &LabelRouteChange, service: &str) -> Option<Change> {
    let route = change.after.as_ref().or(change.before.as_ref())?;
    let owner =
        if route.source == service { String::new() } else { format!(" of {}", route.source) };
    let text = |route: &LabelRoute| {
        format!("{}: {}", if route.state.is_open() { "open" } else { "closed" }, route.detail)
    };
    Some(Change {
        field: format!("Route {}{owner}", route.name),
        old: change.before.as_ref().map(text).into(),
        new: change.after.as_ref().map(text).into(),
    })
}
