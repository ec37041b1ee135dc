//! Plans the builds of images. The builds themselves never pass through the leader.

use super::handler::{Call, Handler};
use shoal_model::control::BuildPlan;
use shoal_model::control::request::{MayBuild, PlanBuilds};
use shoal_rules::Failure;
use shoal_rules::platforms::plan_build;
use std::collections::BTreeSet;

/// The most builds, platforms and services of one request, in all.
const ITEMS_MAX: usize = 2_000;

impl Handler for PlanBuilds {
    async fn handle(self, call: Call<'_>) -> Result<Vec<BuildPlan>, Failure> {
        let Self(mut builds) = self;
        let items = builds.iter().map(|build| 1 + build.platforms.len() + build.services.len());
        if items.sum::<usize>() > ITEMS_MAX {
            return Err(Failure::invalid(format!(
                "a plan has at most {ITEMS_MAX} builds, platforms and services"
            )));
        }
        // The plan would tell on which kinds of nodes the volumes of others are.
        if !call.access.is_admin() {
            let seen = call.state.volumes().filter(|volume| call.access.sees(volume.stack()));
            let seen: BTreeSet<_> = seen.map(|volume| volume.name.as_str()).collect();
            for user in builds.iter_mut().flat_map(|build| &mut build.services) {
                user.volumes.retain(|name| seen.contains(name.as_str()));
            }
        }
        Ok(builds.iter().map(|build| plan_build(call.state, call.caller, build)).collect())
    }
}

/// `shoal_rules::access` has refused whoever may not.
impl Handler for MayBuild {
    async fn handle(self, _: Call<'_>) -> Result<(), Failure> {
        Ok(())
    }
}
