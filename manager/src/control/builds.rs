//! Plans the builds of images. The builds themselves never pass through the leader.

use super::handler::{Call, Handler};
use crate::rules::Failure;
use crate::rules::platforms::plan_build;
use shoal_model::control::BuildPlan;
use shoal_model::control::request::PlanBuilds;

/// The most builds, platforms and services of one request, in all.
const ITEMS_MAX: usize = 2_000;

impl Handler for PlanBuilds {
    async fn handle(self, call: Call<'_>) -> Result<Vec<BuildPlan>, Failure> {
        let Self(builds) = self;
        let items = builds.iter().map(|build| 1 + build.platforms.len() + build.services.len());
        if items.sum::<usize>() > ITEMS_MAX {
            return Err(Failure::invalid(format!(
                "a plan has at most {ITEMS_MAX} builds, platforms and services"
            )));
        }
        Ok(builds.iter().map(|build| plan_build(call.state, call.caller, build)).collect())
    }
}
