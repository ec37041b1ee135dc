//! Pushes, and the requests to a registry that Docker's API lacks.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::convert::image_in::{self, registry_auth, with_tag};
use crate::convert::image_out;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult, chain};
use crate::request::Params;
use crate::state::Api;
use crate::stream::json_lines;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use serde_json::Value;
use shoal_image::{Codec, Image, ProgressSink, Push, Pushed, Reference, RegistryError};
use shoal_wire::docker::progress::{Aux, Message};
use shoal_wire::v1::image::{self, ImageQuery};

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&image::REPOSITORIES, ReadSensitive.admin(), repositories),
        v1(&image::TAGS, ReadSensitive.admin(), tags),
        v1(&image::REFERRERS, ReadSensitive.admin(), referrers),
        v1(&image::DELETE_MANIFEST, Write.admin(), remove),
    ]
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
    let engine = api.engine_unchecked().clone();
    let tagged = tagged(api, &name);
    let (tagged, failure) =
        tagged.map_or_else(|err| (Vec::new(), Some(Err(err))), |all| (all, None));
    // The response owns the work, so a client that leaves ends the push.
    let pushes = stream::iter(tagged).flat_map(move |(image, target)| {
        let engine = engine.clone();
        let how = how.clone();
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
    let lines = stream::iter([Ok(Message::status(first))]).chain(stream::iter(failure));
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
    for image in api.engine_unchecked().image_list() {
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

fn last_lines(target: &Reference, pushed: &Pushed) -> Vec<Message> {
    let tag = target.tag().unwrap_or_default().to_owned();
    let digest = pushed.digest.to_string();
    let manifest = image_out::descriptor(pushed.descriptor.clone());
    let size = manifest.size;
    let status = Message::status(format!("{tag}: digest: {digest} size: {size}"));
    let note = pushed.instead_of.clone().map(|index| Aux::PushedOnePlatform {
        manifest_pushed_instead_of_index: true,
        original_index: Box::new(image_out::descriptor(index)),
        selected_manifest: Box::new(manifest),
    });
    let aux = note.into_iter().chain([Aux::Pushed { tag, digest, size }]);
    let aux =
        aux.map(|aux| Message { progress_detail: Some(Default::default()), ..Message::aux(aux) });
    [status].into_iter().chain(aux).collect()
}

fn name(call: &V1<ImageQuery>) -> ApiResult<Reference> {
    Reference::parse(&call.query.name).map_err(|err| ApiError::field("name", err))
}

async fn repositories(api: Api, call: V1<ImageQuery>) -> ApiResult<Vec<String>> {
    let name = name(&call)?;
    let auth = registry_auth(&call.headers);
    let found = api.engine_unchecked().image_store().catalogue(&name, auth.as_ref()).await;
    let action = format!("list the repositories of `{}`", name.registry());
    found.map_err(|err| failure(&action, &err))
}

async fn tags(api: Api, call: V1<ImageQuery>) -> ApiResult<Vec<String>> {
    let name = name(&call)?;
    let auth = registry_auth(&call.headers);
    let found = api.engine_unchecked().image_store().tags(&name, auth.as_ref()).await;
    let action = format!("list the tags of `{}`", name.familiar_name());
    found.map_err(|err| failure(&action, &err))
}

async fn referrers(api: Api, call: V1<ImageQuery>) -> ApiResult<Vec<image::Referrer>> {
    let name = name(&call)?;
    let found =
        api.engine_unchecked().image_store().referrers(&name, registry_auth(&call.headers)).await;
    let action = format!("list the referrers of `{}`", name.familiar());
    // A registry is not trusted, so a field of the wrong type is read as empty.
    let write = |descriptor: &Value| {
        let text = |key| descriptor.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        image::Referrer {
            digest: text("digest"),
            artifact_type: text("artifactType"),
            media_type: text("mediaType"),
            size: descriptor.get("size").and_then(Value::as_u64).unwrap_or_default(),
        }
    };
    Ok(found.map_err(|err| failure(&action, &err))?.iter().map(write).collect())
}

async fn remove(api: Api, call: V1<ImageQuery>) -> ApiResult<image::Deleted> {
    let name = name(&call)?;
    let deleted = api
        .engine_unchecked()
        .image_store()
        .delete_remote(&name, registry_auth(&call.headers))
        .await;
    let digest = deleted.map_err(|err| failure(&format!("delete `{}`", name.familiar()), &err))?;
    Ok(image::Deleted { deleted: name.with_digest(digest).familiar() })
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
