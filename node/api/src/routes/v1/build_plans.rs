//! Builds in a cluster with several architectures: planning them, and combining the per-platform
//! results into one image.

use crate::caller::Permission::Write;
use crate::cluster::{ask, require_manager};
use crate::convert::image_in::target_platform;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::routes::image_rights::{build_stack, require_space};
use crate::state::Api;
use futures_util::future::join_all;
use shoal_build::PLATFORMS_MAX;
use shoal_engine::EngineError;
use shoal_image::{Digest, Form, Image, ImageLease, Reference, Removal, Role, machine_platform};
use shoal_model::Node;
use shoal_model::cluster::level;
use shoal_model::control::request::PlanBuilds;
use shoal_model::control::{BuildPart, BuildPlan, BuildSite, ImageUser, WantedBuild};
use shoal_model::image::stack_images::name_in;
use shoal_model::spec::Platform;
use shoal_wire::docker::task_spec as docker;
use shoal_wire::v1::build_plan::{self as wire, COMBINE, Combination, Combined, PLAN_BUILDS};
use shoal_wire::v1::image::BuildQuery;

/// The temporary name of a single-platform image that was fetched from another node, until it is
/// combined into the multi-platform image.
const PART_NAME: &str = "shoal-build-part";
const HOLDER: &str = "a build";

pub(super) fn routes() -> Vec<Route> {
    vec![v1(&PLAN_BUILDS, Write.deployer(), plan), v1(&COMBINE, Write.deployer(), combine)]
}

async fn plan(api: Api, call: V1<(), wire::WantedBuilds>) -> ApiResult<Vec<wire::BuildPlan>> {
    let builds = call.body.builds.into_iter().map(read_build).collect::<ApiResult<Vec<_>>>()?;
    if !needs_leader(&api, &builds) {
        return Ok(vec![wire::BuildPlan::default(); builds.len()]);
    }
    Ok(ask(&api, PlanBuilds(builds)).await?.into_iter().map(write_plan).collect())
}

/// Whether the leader has to plan these builds. A worker builds everything locally, and so does a
/// manager whose cluster has 0.1.0 nodes. A build also needs no leader, and so no quorum, if no
/// other node could help with it and no service is waiting for it.
fn needs_leader(api: &Api, builds: &[WantedBuild]) -> bool {
    let nodes = api.control.known_nodes();
    let mut descriptions = nodes.iter().filter_map(|node| node.description.as_ref());
    let own = machine_platform();
    let is_mixed = nodes.iter().filter_map(Node::platform).any(|platform| platform != own);
    require_manager(api).is_ok()
        && descriptions.all(|description| description.feature_level_max >= level::V0_2)
        && (is_mixed || builds.iter().any(|build| !build.services.is_empty()))
}

fn read_build(build: wire::WantedBuild) -> ApiResult<WantedBuild> {
    let mut platforms = Vec::new();
    for text in build.platforms {
        let named = target_platform(&Params::of(vec![("platform", text.trim().to_owned())]))?;
        let named = named.filter(|named| !platforms.contains(named));
        platforms.extend(named);
        if platforms.len() > PLATFORMS_MAX {
            return Err(ApiError::field(
                "Platforms",
                format!("more than {PLATFORMS_MAX} platforms"),
            ));
        }
    }
    let platform = |docker::Platform { os, architecture }| Platform { os, architecture };
    let services = build.services.into_iter().map(|user| ImageUser {
        constraints: user.constraints,
        platforms: user.platforms.into_iter().map(platform).collect(),
        volumes: user.volumes,
    });
    Ok(WantedBuild {
        platforms,
        services: services.collect(),
        may_move: build.may_move,
        measured_as: build.measured_as,
    })
}

fn write_plan(BuildPlan { parts, warnings }: BuildPlan) -> wire::BuildPlan {
    let part = |BuildPart { platform, site }| {
        let (node, lack) = match site {
            BuildSite::Here => (None, None),
            BuildSite::Node { id, name } => {
                (Some(wire::Builder { id: id.to_string(), name }), None)
            }
            BuildSite::Foreign { lack } => (None, Some(lack)),
        };
        wire::BuildPart { platform: platform.to_string(), node, lack }
    };
    wire::BuildPlan { parts: parts.into_iter().map(part).collect(), warnings }
}

async fn combine(api: Api, call: V1<BuildQuery, Combination>) -> ApiResult<Combined> {
    let Combination { manifests, tags } = call.body;
    if !(1..=PLATFORMS_MAX).contains(&manifests.len()) {
        return Err(ApiError::field("Manifests", format!("expected 1 to {PLATFORMS_MAX} digests")));
    }
    let manifests =
        manifests.iter().map(|text| text.parse::<Digest>()).collect::<Result<Vec<_>, _>>();
    let manifests = manifests.map_err(|err| ApiError::field("Manifests", err))?;
    let names = tags.iter().map(|tag| shoal_engine::new_tag(tag)).collect::<Result<Vec<_>, _>>()?;
    let mut part_name =
        Reference::parse(PART_NAME).map_err(|err| ApiError::internal(err.to_string()))?;
    let stack = build_stack(&api, call.query.stack.as_deref(), &names).await?;
    let stack = stack.as_deref();
    if let Some(stack) = stack {
        require_space(&api, names.len())?;
        names.iter().try_for_each(|name| shoal_build::check_name(stack, name))?;
        part_name = name_in(stack, &part_name).map_err(|err| ApiError::field("stack", err))?;
    }
    let parts = manifests.iter().map(|manifest| part(&api, stack, &part_name, manifest));
    let parts = join_all(parts).await;
    let combined = assemble(&api, parts, names).await;
    for manifest in manifests {
        let name = part_name.with_digest(manifest).familiar();
        // Only the parts that were fetched from other nodes are listed under `PART_NAME`. One that
        // this node had before is left alone.
        if api
            .engine_unchecked()
            .image_inspect(&name)
            .is_ok_and(|part| part.repo_digests.contains(&name))
        {
            let how = Removal { keep_parents: true, ..Removal::default() };
            // The removal may fail because another build still holds the image. The cluster then
            // cleans it up later.
            drop(api.engine_unchecked().image_remove(&name, how).await);
        }
    }
    combined
}

/// Returns the image with this manifest, fetching it from another node if necessary. If `stack` is
/// given, the image must have been built for that stack.
async fn part(
    api: &Api,
    stack: Option<&str>,
    name: &Reference,
    manifest: &Digest,
) -> ApiResult<(Image, ImageLease)> {
    let store = api.engine_unchecked().image_store();
    if store.pinned(manifest).is_none() {
        api.images.collect_image(name.clone(), manifest.clone()).await?;
    }
    let gone = || ApiError::not_found(format!("image {manifest} was removed during the build"));
    let id = store.pinned(manifest).ok_or_else(gone)?;
    let image = api.engine_unchecked().image_inspect(&id.to_string())?;
    if let Some(stack) = stack.filter(|stack| image.stack() != Some(*stack)) {
        return Err(ApiError::not_found(format!("stack `{stack}` has no image {manifest}")));
    }
    let lease = store.lease(&image, HOLDER).map_err(|_| gone())?;
    Ok((image, lease))
}

async fn assemble(
    api: &Api,
    parts: Vec<ApiResult<(Image, ImageLease)>>,
    names: Vec<Reference>,
) -> ApiResult<Combined> {
    let parts = parts.into_iter().collect::<ApiResult<Vec<_>>>()?;
    let (images, _leases): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
    let mut form = Form::default();
    form.has_index = images.len() > 1;
    let role = Role::Listed { names: names.clone(), parent: None };
    let assembled =
        api.engine_unchecked().image_store().assemble(images, Vec::new(), form, role, HOLDER).await;
    let (image, _lease) = assembled.map_err(EngineError::from)?;
    api.engine_unchecked().emit_new_image_events(&image, &names).await;
    Ok(Combined { id: image.id.to_string() })
}
