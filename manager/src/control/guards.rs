//! The requests that ask `shoal_rules::guards` to review a change.

use super::handler::{Call, Handler};
use crate::ingress::lookups;
use shoal_model::Volume;
use shoal_model::control::request::{ListHeldVolumes, PlanReplacement, ReviewChange};
use shoal_model::control::{PlannedChange, Replacement, Review};
use shoal_rules::{Failure, guards, validate};
use std::sync::Arc;

impl Handler for ReviewChange {
    async fn handle(self, call: Call<'_>) -> Result<Review, Failure> {
        if let PlannedChange::TraefikLabels(settings) = &self.change {
            validate::traefik_settings(call.state, settings)?;
        }
        let is_removal = matches!(
            self.change,
            PlannedChange::RemoveNode(_) | PlannedChange::RemoveMachine { .. }
        );
        let found = if is_removal { lookups::fresh(call.context).await } else { Arc::default() };
        Ok(guards::review(call.state, &found, &self.change, self.force, call.context.clock.now()))
    }
}

impl Handler for ListHeldVolumes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Volume>, Failure> {
        Ok(guards::nodes::held_volumes(call.state, self.0).cloned().collect())
    }
}

impl Handler for PlanReplacement {
    async fn handle(self, call: Call<'_>) -> Result<Replacement, Failure> {
        let Self(id) = self;
        let node = call.state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
        let found = lookups::fresh(call.context).await;
        Ok(guards::replacement::plan(call.state, &found, node, call.context.clock.now()))
    }
}
