//! The requests that ask for the verdict of `rules::guards`.

use super::handler::{Call, Handler};
use crate::rules::{Failure, guards, validate};
use shoal_model::Volume;
use shoal_model::control::request::{ListHeldVolumes, ReviewChange};
use shoal_model::control::{PlannedChange, Review};

impl Handler for ReviewChange {
    async fn handle(self, call: Call<'_>) -> Result<Review, Failure> {
        if let PlannedChange::TraefikLabels(settings) = &self.change {
            validate::traefik_settings(call.state, settings)?;
        }
        Ok(guards::review(call.state, &self.change, self.force))
    }
}

impl Handler for ListHeldVolumes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Volume>, Failure> {
        Ok(guards::nodes::held_volumes(call.state, self.0).cloned().collect())
    }
}
