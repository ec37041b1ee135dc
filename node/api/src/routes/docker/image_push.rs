//! Pushes of images to a registry.

use crate::convert::image_in::{self, registry_auth, with_tag};
use crate::convert::image_out;
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::state::Api;
use crate::stream::json_lines;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::HeaderMap;
use shoal_image::{Codec, Image, ProgressSink, Push, Pushed, Reference};
use shoal_wire::docker::progress::{Aux, Message};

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
    // The response body owns the work, so the push is cancelled if the client disconnects.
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

/// Returns the image with this name. If the name has no tag, returns all images of the repository.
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
