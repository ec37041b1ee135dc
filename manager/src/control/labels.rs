//! Shows the routes that Traefik's labels would make, before the cluster reads those labels.

use super::handler::{Call, Handler};
use shoal_model::control::request::PlanLabelRoutes;
use shoal_model::route::traefik::{LabelRoute, TraefikSettings};
use shoal_rules::{Failure, validate};
use std::collections::BTreeSet;

impl Handler for PlanLabelRoutes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<LabelRoute>, Failure> {
        let settings = TraefikSettings { is_reviewed: true, ..*self.settings };
        validate::traefik_settings(call.state, &settings)?;
        let translation = call.state.translation_with(&settings, None);
        Ok(Vec::from_iter(BTreeSet::from_iter(translation.all_reports().cloned())))
    }
}
