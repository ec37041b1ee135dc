//! Plans builds, using only the objects that the caller may see.

use crate::Failure;
use crate::cluster::platforms::plan_build;
use shoal_model::NodeId;
use shoal_model::access::Access;
use shoal_model::control::BuildPlan;
use shoal_model::control::request::PlanBuilds;
use shoal_store::State;
use std::collections::BTreeSet;

/// The maximum total number of builds, platforms and services in one request.
const ITEMS_MAX: usize = 2_000;

/// One plan for each build of the request.
pub fn plans(
    state: &State,
    request: PlanBuilds,
    caller: NodeId,
    access: &Access,
) -> Result<Vec<BuildPlan>, Failure> {
    let PlanBuilds(mut builds) = request;
    let items = builds.iter().map(|build| 1 + build.platforms.len() + build.services.len());
    if items.sum::<usize>() > ITEMS_MAX {
        return Err(Failure::invalid(format!(
            "a plan has at most {ITEMS_MAX} builds, platforms and services"
        )));
    }
    // Leave out the volumes that the caller can't see. Otherwise the plan would reveal which kinds
    // of nodes they are on.
    if !access.is_admin() {
        let seen = state.volumes().filter(|volume| access.sees(volume.stack()));
        let seen: BTreeSet<_> = seen.map(|volume| volume.name.as_str()).collect();
        for user in builds.iter_mut().flat_map(|build| &mut build.services) {
            user.volumes.retain(|name| seen.contains(name.as_str()));
        }
    }
    Ok(builds.iter().map(|build| plan_build(state, caller, build)).collect())
}
