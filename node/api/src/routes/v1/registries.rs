//! Registry queries that Docker's API lacks.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::require_manager;
use crate::convert::image_in::registry_auth;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult, chain};
use crate::routes::docker::image_transfer::resolve;
use crate::state::Api;
use http::StatusCode;
use serde_json::Value;
use shoal_image::{Reference, RegistryAuth, RegistryError};
use shoal_model::Node;
use shoal_wire::v1::image::{self, ImageQuery, PIN, PinnedImage};

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&image::REPOSITORIES, ReadSensitive.admin(), repositories),
        v1(&image::TAGS, ReadSensitive.admin(), tags),
        v1(&image::REFERRERS, ReadSensitive.admin(), referrers),
        v1(&image::DELETE_MANIFEST, Write.admin(), remove),
        v1(&PIN, ReadSensitive.deployer(), pin),
    ]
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

/// Formats a registry's error for `action`, because the image store's own messages assume a pull.
fn failure(action: &str, err: &RegistryError) -> ApiError {
    let (status, reason) = match err {
        RegistryError::UnknownImage { .. } => {
            (StatusCode::NOT_FOUND, "not found in the registry".to_owned())
        }
        RegistryError::Denied { message, .. } => (
            StatusCode::FORBIDDEN,
            format!("access denied, it may require 'shoal login': {message}"),
        ),
        err => (StatusCode::INTERNAL_SERVER_ERROR, chain(err)),
    };
    ApiError::new(status, format!("failed to {action}: {reason}"))
}

/// Resolves an image name to the reference that a service's spec should use. An unresponsive
/// registry only causes a warning, as with Docker's client. It is an error if nodes have different
/// images under the name.
async fn pin(api: Api, call: V1<ImageQuery>) -> ApiResult<PinnedImage> {
    // Only a manager can use the result, so on a worker, fail now instead of making the user wait
    // for a registry.
    require_manager(&api)?;
    // An invalid name is left to the validation of the spec.
    let Ok(reference) = Reference::parse(&call.query.name) else {
        return Ok(PinnedImage::default());
    };
    let name = reference.familiar();
    if reference.digest().is_some() {
        return Ok(with_platforms(&api, call.query.name, registry_auth(&call.headers)).await);
    }
    match resolve(&api, &name, registry_auth(&call.headers)).await {
        Ok(found) => Ok(PinnedImage::new(&name, found)),
        Err(err) if err.status() == StatusCode::CONFLICT => Err(err),
        Err(err) => {
            let warning = format!(
                "image {name} could not be accessed on a registry to record its digest. Each node will access {name} \
                 independently, possibly leading to different nodes running different versions of the image.\n({err})"
            );
            Ok(PinnedImage { warning: Some(warning), ..PinnedImage::default() })
        }
    }
}

/// Handles a name with a digest, which is kept unchanged. Its platforms are looked up only if the
/// nodes have different platforms, so that a single-platform cluster never waits for a registry
/// here. The leader warns about a spec that lacks the platforms.
async fn with_platforms(api: &Api, name: String, auth: Option<RegistryAuth>) -> PinnedImage {
    let nodes = api.control.known_nodes();
    let platforms: Vec<_> = nodes.iter().filter_map(Node::platform).collect();
    if platforms.iter().all(|platform| Some(platform) == platforms.first()) {
        return PinnedImage::default();
    }
    let Ok(found) = resolve(api, &name, auth).await else { return PinnedImage::default() };
    let platforms = PinnedImage::new(&name, found).platforms;
    PinnedImage { image: Some(name), platforms, warning: None }
}
