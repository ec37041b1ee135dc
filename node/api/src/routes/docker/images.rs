//! The images of this node: list, inspect, tag, remove, prune.

use super::image_transfer::save;
use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::convert::image_in::{check_platform, selected_platform, switch, with_tag};
use crate::convert::image_out;
use crate::edge::table::{Route, delete, get, on, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Filters, Params, labels_allow_pruning, labels_match, until};
use crate::routes::image_rights::{self, deploys, is_confined};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::{HeaderMap, Method, StatusCode};
use shoal_engine::{ContainerInfo, ListFilter};
use shoal_image::{Image, Reference, Removal};
use shoal_model::Timestamp;
use shoal_tree::Glob;
use shoal_tree::budget::Budget;
use shoal_wire::docker::image::{Descriptor, Manifest};
use shoal_wire::docker::usage::{PruneReport, Pruned};
use shoal_wire::go::non_empty;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/images/json", Read.deployer(), list),
        post("/images/prune", Write.admin(), prune),
        delete("/images/", Write.admin(), async || blank_name()),
        get("/images/{*rest}", ReadSensitive.deployer(), by_name),
        on(None, "/images/{*rest}", Write.admin(), by_name),
    ]
}

fn blank_name() -> ApiError {
    ApiError::bad_request("image name cannot be blank")
}

/// Dispatches a request for one image. Image names contain slashes, so the action at the end of the
/// path is split off here rather than by the router.
async fn by_name(
    State(api): State<Api>,
    method: Method,
    Path(rest): Path<String>,
    params: Params,
    headers: HeaderMap,
) -> ApiResult {
    match (method, rest.rsplit_once('/')) {
        (Method::DELETE, _) => remove(&api, &rest, &params).await,
        (Method::GET | Method::HEAD, Some((name, "json"))) => {
            let image = find(&api, name, &params).await?;
            let mut out = image_out::inspect(&image, params.version);
            if params.version.since(48) && params.flag("manifests") {
                let all = api
                    .engine_unchecked()
                    .list(ListFilter { all: true, ..ListFilter::default() })
                    .await?;
                (out.descriptor, out.manifests) = manifests(&api, &image, &all).unzip();
            }
            Ok(Json(out).into_response())
        }
        (Method::GET, Some((name, "history"))) => {
            let engine = api.engine()?;
            let parent =
                |image: &Image| engine.image_inspect(&image.parent.as_ref()?.to_string()).ok();
            let line: Vec<_> =
                std::iter::successors(Some(find(&api, name, &params).await?), parent).collect();
            Ok(Json(image_out::history(&line)).into_response())
        }
        (Method::GET, Some((name, "get"))) => save(&api, &[name], &params).await,
        (Method::GET, Some((_, "attestations"))) => Err(ApiError::not_implemented(
            "this endpoint does not serve attestations: use `save`, or get them from the image's \
             registry",
        )),
        (Method::POST, Some((name, "tag"))) => tag(&api, name, &params).await,
        (Method::POST, Some((name, "push"))) => {
            super::image_push::push(&api, name, &params, &headers)
        }
        (method, _) => Err(ApiError::not_found(format!("page not found: {method} /images/{rest}"))),
    }
}

async fn find(api: &Api, name: &str, params: &Params) -> ApiResult<Image> {
    let image = image_rights::find(api, name).await?;
    check_platform(name, &image, selected_platform(params, "platform")?.as_ref())?;
    Ok(image)
}

async fn list(State(api): State<Api>, params: Params) -> ApiResult {
    if params.version.since(54) && params.flag("identity") && !params.flag("manifests") {
        return Err(ApiError::bad_request("conflicting options: identity requires manifests=1"));
    }
    let filters =
        params.filters(&["before", "dangling", "label", "reference", "since", "until"])?;
    let dangling = switch(&filters, "dangling")?;
    let (since, before) = period(&api, &filters).await?;
    let old_filter = params.get("filter").filter(|_| params.version.before(41));
    let patterns =
        filters.get("reference").into_iter().flatten().map(String::as_str).chain(old_filter);
    let budget = Budget::default();
    let patterns: Vec<_> = patterns
        .map(|pattern| Glob::for_paths(pattern, &budget))
        .collect::<Result<_, _>>()
        .map_err(|err| ApiError::field("reference", err))?;
    let containers =
        api.engine_unchecked().list(ListFilter { all: true, ..ListFilter::default() }).await?;
    let mut images = api.engine_unchecked().image_list();
    images.retain(|image| !is_confined(&api) || deploys(&api, image.stack()));
    images.sort_by_key(|image| std::cmp::Reverse(image.created));
    let mut rows = Vec::new();
    for mut image in images.iter().cloned() {
        let wanted = (params.flag("all") || !is_intermediate(&image, &images))
            && dangling != Some(!image.repo_tags.is_empty())
            && (since < image.created && image.created < before)
            && labels_match(&image_out::labels(&image), filters.get("label"));
        for names in [&mut image.repo_tags, &mut image.repo_digests] {
            names.retain(|name| {
                patterns.is_empty() || patterns.iter().any(|glob| name_matches(glob, name, &budget))
            });
        }
        budget.check().map_err(|err| ApiError::field("reference", err))?;
        if wanted && (patterns.is_empty() || !is_nameless(&image)) {
            let id = image.id.to_string();
            let users = containers.iter().filter(|container| container.image_id == id).count();
            let mut row = image_out::summary(&image, users, params.version);
            if params.flag("shared-size") {
                row.shared_size = shared_bytes(&image, &images).cast_signed();
            }
            if params.version.since(47) && params.flag("manifests") {
                (row.descriptor, row.manifests) = manifests(&api, &image, &containers).unzip();
            }
            rows.push(row);
        }
    }
    Ok(Json(rows).into_response())
}

/// Returns the image's descriptor and manifests. A damaged manifest yields `None` rather than an
/// error, so that the image is still listed and can be removed.
fn manifests(
    api: &Api,
    image: &Image,
    containers: &[ContainerInfo],
) -> Option<(Descriptor, Vec<Manifest>)> {
    let id = image.id.to_string();
    let users = containers.iter().filter(|info| info.image_id == id);
    let users = users.filter(|_| !is_confined(api));
    let users: Vec<_> = users.map(|info| info.id.to_string()).collect();
    let all = api.engine_unchecked().image_store().variants(image).inspect_err(|err| {
        tracing::warn!(image = id, %err, "the manifest of an image can't be read");
    });
    let all = all.ok()?;
    Some((image_out::descriptor(all.descriptor()), image_out::manifests(image, &all, &users)))
}

/// Returns the range of creation times that the filters select.
async fn period(api: &Api, filters: &Filters) -> ApiResult<(Timestamp, Timestamp)> {
    let mut since = Timestamp(i64::MIN);
    let mut before = Timestamp(i64::MAX);
    let values = |key| filters.get(key).into_iter().flatten();
    for name in values("since") {
        since = since.max(image_rights::find(api, name).await?.created);
    }
    for name in values("before") {
        before = before.min(image_rights::find(api, name).await?.created);
    }
    for text in values("until") {
        before = before
            .min(crate::time::parse_time("until", text, crate::time::now())?.unwrap_or_default());
    }
    Ok((since, before))
}

fn is_nameless(image: &Image) -> bool {
    image.repo_tags.is_empty() && image.repo_digests.is_empty()
}

/// Whether the image has no name and is only kept as the parent of other images.
fn is_intermediate(image: &Image, all: &[Image]) -> bool {
    is_nameless(image) && all.iter().any(|other| other.parent.as_ref() == Some(&image.id))
}

/// Returns the total size of the layers that the image shares with other images.
pub(super) fn shared_bytes(image: &Image, all: &[Image]) -> u64 {
    let common = |other: &Image| {
        let pairs = image.layers.iter().zip(other.layers.iter());
        pairs
            .take_while(|(own, other)| own.chain_id == other.chain_id)
            .map(|(own, _)| own.unpacked_bytes)
            .sum()
    };
    all.iter().filter(|other| other.id != image.id).map(common).max().unwrap_or(0)
}

/// Whether `glob` matches an image name in its short or full form, with or without the tag.
fn name_matches(glob: &Glob, name: &str, budget: &Budget) -> bool {
    Reference::parse(name).is_ok_and(|name| {
        [name.familiar(), name.familiar_name(), name.to_string(), name.repository()]
            .iter()
            .any(|form| glob.matches(form, &mut budget.meter()) == Ok(true))
    })
}

async fn tag(api: &Api, name: &str, params: &Params) -> ApiResult {
    let Some(repo) = params.get("repo") else {
        return Err(ApiError::bad_request("`repo` is required: set it to the image's new name"));
    };
    api.engine()?.image_tag(name, &with_tag(repo, params)).await?;
    Ok(StatusCode::CREATED.into_response())
}

async fn remove(api: &Api, name: &str, params: &Params) -> ApiResult {
    if name.trim().is_empty() {
        return Err(blank_name());
    }
    if let Some(platform) = selected_platform(params, "platforms")? {
        check_platform(name, &api.engine()?.image_inspect(name)?, Some(&platform))?;
    }
    let how = Removal {
        force: params.flag("force"),
        keep_parents: params.flag("noprune"),
        needed: api.images.needs().await?.images,
        ..Removal::default()
    };
    Ok(Json(image_out::removed(&api.engine()?.image_remove(name, how).await?)).into_response())
}

async fn prune(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&["dangling", "label", "label!", "until"])?;
    let until = until(&filters)?;
    let all = switch(&filters, "dangling")? == Some(false);
    let select = |image: &Image| {
        (all || image.repo_tags.is_empty())
            && until.is_none_or(|until| image.created < until)
            && labels_allow_pruning(&image_out::labels(image), &filters)
    };
    let needs = api.images.needs().await?;
    let (steps, reclaimed) = api.engine()?.prune_images(&select, needs).await?;
    let deleted = Pruned::Images(non_empty(image_out::removed(&steps)));
    Ok(Json(PruneReport { deleted, space_reclaimed: Some(reclaimed) }).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_match_with_and_without_tag() {
        for (pattern, tag, expected) in [
            ("busybox", "busybox:latest", true),
            ("busybox:latest", "busybox:latest", true),
            ("busy*", "busybox:1", true),
            ("busy*:?", "busybox:1", true),
            ("docker.io/library/busybox:*", "busybox:1", true),
            ("*", "a/b:1", false),
            ("*/*", "a/b:1", true),
            ("busy", "busybox:1", false),
        ] {
            assert_eq!(
                name_matches(
                    &Glob::for_paths(pattern, &Budget::default()).unwrap(),
                    tag,
                    &Budget::default()
                ),
                expected,
                "{pattern} {tag}"
            );
        }
    }
}
