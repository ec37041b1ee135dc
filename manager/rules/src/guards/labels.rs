//! The confirmation that is required before Traefik's labels expose a route.

use shoal_model::control::Review;
use shoal_model::route::traefik::TraefikSettings;
use shoal_store::State;
use shoal_traefik::Translation;
use std::collections::BTreeSet;

/// Maximum number of routes that a refusal lists.
const NAMES_MAX: usize = 10;

const UNSEEN: &str = "\
Shoal can't see Traefik's own settings. A middleware on an entry point, a constraint, or a firewall
in front of Traefik may have protected the routes that open, and will not do so here.";

/// Refuses settings that open a route, or that change the target or access control of an open
/// route.
pub(super) fn review(state: &State, settings: &TraefikSettings) -> Review {
    let before = open_routes(state.translation());
    let after = open_routes(&state.translation_with(settings, None));
    let names: BTreeSet<_> = after.difference(&before).map(|(name, _)| name).collect();
    let refusal = (!names.is_empty()).then(|| {
        let shown = names.iter().take(NAMES_MAX).map(|name| format!("`{name}`"));
        let shown = Vec::from_iter(shown).join(", ");
        let more = if names.len() > NAMES_MAX { " and more" } else { "" };
        format!(
            "Traefik's labels would open {shown}{more} to the internet.\n{UNSEEN}\nRun `shoal \
             swarm update --traefik-labels` to review and confirm the routes. In an API request, \
             accept them with `Shoal.TraefikReviewed`."
        )
    });
    Review { refusal, warnings: vec![UNSEEN.to_owned()], ..Review::default() }
}

/// Returns the name of each open route, with its target and access control.
fn open_routes(translation: &Translation) -> BTreeSet<(String, String)> {
    let open = translation.all_reports().filter(|route| route.state.is_open());
    open.map(|route| (route.name.clone(), route.detail.clone())).collect()
}
