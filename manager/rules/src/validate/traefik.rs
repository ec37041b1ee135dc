//! The cluster's settings for Traefik's labels, and what labels may not claim.

use super::{Invalid, ensure};
use shoal_model::route::RouteKey;
use shoal_model::route::traefik::TraefikSettings;
use shoal_model::secret::SecretKind;
use shoal_model::{ClusterSpec, Secret, ServiceSpec};
use shoal_store::State;
use shoal_traefik::{Conflict, Contested, Definitions};

/// The maximum number of items of each list in the settings, and the most bytes of an item.
const ITEMS_MAX: usize = 64;
const ITEM_BYTES_MAX: usize = 256;

/// Checks a change of the cluster's settings for the labels.
///
/// # Errors
/// [`Invalid`] if the settings are wrong, or if the labels are being enabled while a label claims a
/// route that a spec already defines.
pub(crate) fn traefik_labels(
    state: &State,
    new: &ClusterSpec,
    old: &ClusterSpec,
) -> Result<(), Invalid> {
    let switches_on = new.traefik_labels && !old.traefik_labels;
    if switches_on || new.traefik != old.traefik {
        traefik_settings(state, &new.traefik)?;
        ensure(new.traefik.is_reviewed || !new.traefik_labels, "Shoal.TraefikReviewed", || {
            "must be set to true together with the other Traefik settings: use `shoal swarm \
             update --traefik-labels`"
                .to_owned()
        })?;
    }
    if !switches_on {
        return Ok(());
    }
    let conflicts = state.translation_with(&new.traefik, None).conflicts;
    let taken = conflicts.iter().find(|conflict| matches!(conflict.over, Contested::OwnRoute(_)));
    taken.map_or(Ok(()), |conflict| {
        Err(Invalid::new("Shoal.TraefikLabels", refusal(conflict, &conflict.claimant).problem))
    })
}

/// Checks the settings, and that their configs can be read.
///
/// # Errors
/// [`Invalid`] with the first item that is wrong.
pub fn traefik_settings(state: &State, settings: &TraefikSettings) -> Result<(), Invalid> {
    let entry_points = Vec::from_iter(settings.entry_points.keys().cloned());
    for (field, items) in [
        ("Shoal.TraefikPublicLabels", &settings.public_labels),
        ("Shoal.TraefikHarmlessLabels", &settings.harmless_labels),
        ("Shoal.TraefikEntryPoints", &entry_points),
        ("Shoal.TraefikConfigs", &settings.configs),
    ] {
        let fits =
            |item: &String| (1..=ITEM_BYTES_MAX).contains(&item.len()) && !item.contains(',');
        ensure(items.len() <= ITEMS_MAX && items.iter().all(fits), field, || {
            format!(
                "give at most {ITEMS_MAX} items, each of 1 to {ITEM_BYTES_MAX} bytes and without a comma"
            )
        })?;
    }
    for pair in &settings.public_labels {
        let is_pair =
            pair.split_once('=').is_some_and(|(name, value)| !name.is_empty() && !value.is_empty());
        ensure(is_pair, "Shoal.TraefikPublicLabels", || {
            format!(
                "`{}`: expected NAME=VALUE, as in traefik.constraint-label=public",
                pair.escape_debug()
            )
        })?;
    }
    settings.configs.iter().try_for_each(|name| {
        let missing = || {
            let problem = format!(
                "config `{}` does not exist: create it from your Traefik configuration file",
                name.escape_debug()
            );
            Invalid::new("Shoal.TraefikConfigs", problem)
        };
        traefik_file(state.secret_by_name(SecretKind::Config, name).ok_or_else(missing)?)
    })
}

/// Checks that the newest data of a config is a file of Traefik's file provider.
///
/// # Errors
/// [`Invalid`] with the reason.
pub(crate) fn traefik_file(config: &Secret) -> Result<(), Invalid> {
    let name = &config.spec.name;
    Definitions::of_file(name, &config.spec.labels, &config.newest.data.0).map(drop).map_err(
        |why| {
            Invalid::new(
                "Shoal.TraefikConfigs",
                format!("config `{name}` is not a Traefik configuration file: {why}"),
            )
        },
    )
}

/// The conflicts between labels, or between labels and routes, that `spec` would bring to its
/// service.
pub(crate) fn label_conflicts(state: &State, spec: &ServiceSpec) -> Vec<Conflict> {
    let matters = spec.has_traefik_labels() || !spec.routes.is_empty();
    let Some(settings) = state.traefik_settings().filter(|_| matters) else { return Vec::new() };
    let present = &state.translation().conflicts;
    let conflicts = state.translation_with(settings, Some(spec)).conflicts.into_iter();
    let is_party =
        |conflict: &Conflict| conflict.claimant == spec.name || conflict.holder == spec.name;
    conflicts.filter(|conflict| is_party(conflict) && !present.contains(conflict)).collect()
}

/// Returns the error for the service `name`, which is one side of the conflict.
pub(super) fn refusal(conflict: &Conflict, name: &str) -> Invalid {
    let other = if conflict.claimant == name { &conflict.holder } else { &conflict.claimant };
    let problem = match &conflict.over {
        Contested::OwnRoute(key) if other == name => {
            format!("route `{key}` is given twice: keep one")
        }
        Contested::OwnRoute(key) | Contested::Route(key) => taken(key, other, name),
        Contested::RouterName(router) => format!(
            "service `{other}` also has a router named `{}`, and Traefik would drop both routers: \
             rename the router of `{name}`",
            router.escape_debug()
        ),
    };
    let is_own_route = matches!(conflict.over, Contested::OwnRoute(_)) && conflict.claimant != name;
    Invalid::new(if is_own_route { "Shoal.Routes" } else { "Labels.traefik" }, problem)
}

pub(super) fn taken(key: &RouteKey, holder: &str, name: &str) -> String {
    format!(
        "route `{key}` belongs to service `{holder}`, so `{name}` can't have it: choose another \
         host or path, or remove it from `{holder}` first"
    )
}
