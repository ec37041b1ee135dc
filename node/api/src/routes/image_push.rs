//! Pushes, and the requests to a registry that Docker's API lacks.

use crate::convert::image_in::{self, registry_auth, with_tag};
use crate::convert::image_out;
use crate::error::{ApiError, ApiResult, chain};
use crate::json::Json;
use crate::request::Params;
use crate::routing::{delete, get};
use crate::state::Api;
use crate::stream::json_lines;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use shoal_image::{Codec, Image, ProgressSink, Push, Pushed, Reference, RegistryError};

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/shoal/v1/registry/{list}", get(list))
        .route("/shoal/v1/registry/manifest", delete(remove))
}

pub(super) fn push(api: &Api, name: &str, params: &Params, headers: &HeaderMap) -> ApiResult {
    let name = Reference::parse_name(&with_tag(name, params));
    let name = name.map_err(|err| ApiError::bad_request(err.to_string()))?;
    if name.digest().is_some() {
        return Err(ApiError::bad_request("cannot push a digest reference"));
    }
    let codec = match params.get("compression") {
        None | Some("gzip") => Codec::Gzip,
        Some("zstd") => Codec::Zstd,
        Some(_) => return Err(ApiError::field("compression", "expected gzip or zstd")),
    };
    let platform = image_in::selected_platform(params, "platform")?;
    let how = Push { auth: registry_auth(headers), platform, codec };
    let first = format!("The push refers to repository [{}]", name.repository());
    let (engine, tagged) = (api.engine.clone(), tagged(api, &name));
    let (tagged, failure) =
        tagged.map_or_else(|err| (Vec::new(), Some(Err(err))), |all| (all, None));
    // The response owns the work, so a client that leaves ends the push.
    let pushes = stream::iter(tagged).flat_map(move |(image, target)| {
        let (engine, how) = (engine.clone(), how.clone());
        let (sink, progress) = ProgressSink::channel();
        let (tell, result) = tokio::sync::oneshot::channel();
        let work = async move {
            drop(tell.send(match engine.image_push(&image, &target, how, sink).await {
                Ok(pushed) => last_lines(&target, &pushed).into_iter().map(Ok).collect(),
                Err(err) => vec![Err(ApiError::from(err))],
            }));
        };
        let work = work.into_stream().filter_map(|()| std::future::ready(None));
        let result = result.map(|lines| stream::iter(lines.unwrap_or_default())).flatten_stream();
        stream::select(image_out::progress_lines(progress).map(Ok), work).chain(result).boxed()
    });
    let lines = stream::iter([Ok(json!({ "status": first }))]).chain(stream::iter(failure));
    let until_failure = stream::unfold(Some(lines.chain(pushes).boxed()), async |rest| {
        let mut rest = rest?;
        let line = rest.next().await?;
        let rest = line.is_ok().then_some(rest);
        Some((line, rest))
    });
    Ok(json_lines(api, until_failure))
}

/// The image with this name, or all of a repository without a tag.
fn tagged(api: &Api, name: &Reference) -> ApiResult<Vec<(Image, Reference)>> {
    let mut found = Vec::new();
    for image in api.engine.image_list() {
        let tags = image.repo_tags.iter().filter_map(|tag| Reference::parse(tag).ok());
        let own = tags.filter(|tag| tag.repository() == name.repository());
        found.extend(own.map(|tag| (image.clone(), tag)));
    }
    if found.is_empty() {
        let message =
            format!("An image does not exist locally with the tag: {}", name.familiar_name());
        return Err(ApiError::not_found(message));
    }
    found.retain(|(_, tag)| name.tag().is_none() || tag == name);
    if found.is_empty() {
        return Err(ApiError::not_found(format!("tag does not exist: {}", name.familiar())));
    }
    found.sort_by(|(_, one), (_, other)| one.cmp(other));
    Ok(found)
}

fn last_lines(target: &Reference, pushed: &Pushed) -> Vec<Value> {
    let (tag, digest) = (target.tag().unwrap_or_default(), pushed.digest.to_string());
    let size = &pushed.descriptor["size"];
    let note = pushed.instead_of.as_ref().map(|index| {
        json!({
            "manifestPushedInsteadOfIndex": true,
            "originalIndex": index,
            "selectedManifest": pushed.descriptor,
        })
    });
    let aux = note.into_iter().chain([json!({ "Tag": tag, "Digest": digest, "Size": size })]);
    let aux = aux.map(|aux| json!({ "progressDetail": {}, "aux": aux }));
    let status = json!({ "status": format!("{tag}: digest: {digest} size: {size}") });
    [status].into_iter().chain(aux).collect()
}

fn name(params: &Params) -> ApiResult<Reference> {
    Reference::parse(&params.text("name")).map_err(|err| ApiError::field("name", err))
}

/// The repositories of the registry of `name`, the tags of its repository, or the artifacts that refer to it.
async fn list(
    State(api): State<Api>,
    Path(list): Path<String>,
    params: Params,
    headers: HeaderMap,
) -> ApiResult {
    let (store, name, auth) = (api.engine.image_store(), name(&params)?, registry_auth(&headers));
    let found = match list.as_str() {
        "repositories" => store.catalogue(&name, auth.as_ref()).await.map(Value::from),
        "tags" => store.tags(&name, auth.as_ref()).await.map(Value::from),
        "referrers" => store.referrers(&name, auth).await.map(Value::from),
        _ => return Err(ApiError::not_found("page not found")),
    };
    let what = match list.as_str() {
        "repositories" => name.registry().to_owned(),
        "tags" => name.familiar_name(),
        _ => name.familiar(),
    };
    let found = found.map_err(|err| failure(&format!("list the {list} of `{what}`"), &err))?;
    Ok(Json(found).into_response())
}

async fn remove(State(api): State<Api>, params: Params, headers: HeaderMap) -> ApiResult {
    let name = name(&params)?;
    let deleted = api.engine.image_store().delete_remote(&name, registry_auth(&headers)).await;
    let digest = deleted.map_err(|err| failure(&format!("delete `{}`", name.familiar()), &err))?;
    Ok(Json(json!({ "Deleted": name.with_digest(digest).familiar() })).into_response())
}

/// The store's errors speak of pulls.
fn failure(action: &str, err: &RegistryError) -> ApiError {
    let (status, reason) = match err {
        RegistryError::UnknownImage { .. } => {
            (StatusCode::NOT_FOUND, "the registry does not know it".to_owned())
        }
        RegistryError::Denied { message, .. } => (
            StatusCode::FORBIDDEN,
            format!("access denied, it may require 'shoal login': {message}"),
        ),
        err => (StatusCode::INTERNAL_SERVER_ERROR, chain(err)),
    };
    ApiError::new(status, format!("failed to {action}: {reason}"))
}
