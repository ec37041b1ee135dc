//! Resolves an image name, considering this node's images, other nodes' images, and the registry.

use super::link::{Link, blocking};
use super::policy::{Silence, stands, supersedes, undisputed};
use super::sources::registry_error;
use shoal_image::{Distribution, ImageStore, PullError, RegistryAuth, RegistryError};
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{HeldImage, ImageRequest, IndexPin, NameClaims, Pin, Priority};
use shoal_model::rpc::{ErrorCode, RpcError};
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout for the registry when some node claims to have an image with the name.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long to wait for any sign of life from the registry, after `REGISTRY_WAIT_MAX` has passed.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The timeout for the leader's response when this node has itself created an image with the name.
const RIVAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// The timeout for the leader's response that lists the nodes' architectures.
const ARCHITECTURES_WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) async fn made_here(
    store: &ImageStore,
    name: &Reference,
) -> Result<Option<HeldImage>, RpcError> {
    let store = store.clone();
    let name = name.clone();
    blocking(move || store.made_here(&name)).await
}

pub(super) async fn claims(link: &Link, name: &Reference) -> Result<Option<NameClaims>, RpcError> {
    link.ask(ImageRequest::Resolve(name.clone())).await
}

/// Returns the nodes' claims to have an image with this name, for a manager that is pinning the
/// name to a digest.
pub(super) async fn claims_to_pin(
    link: &Link,
    name: &Reference,
) -> Result<Option<NameClaims>, RpcError> {
    let Some(mut naming) = claims(link, name).await? else { return Ok(None) };
    // A name with a digest already selects either the index or a manifest. So only for a name
    // without a digest is it necessary to decide whether the index is needed.
    if let Some((_, first)) = naming.claims.first().filter(|_| name.digest().is_none()) {
        naming.index = needed_index(link, first, naming.index.take()).await;
    }
    Ok(Some(naming))
}

/// Resolves `name` to this manager's `own` image, unless another node has created a newer image
/// with that name.
pub(super) async fn newest(
    link: Option<Link>,
    name: &Reference,
    own: HeldImage,
) -> Result<Distribution, RpcError> {
    let Some(link) = link else { return Ok(distribution(own.pin, None)) };
    match tokio::time::timeout(RIVAL_WAIT_MAX, claims_to_pin(&link, name)).await {
        Ok(Ok(Some(naming))) if supersedes(&naming, &own) => claimed(name, naming),
        _ => Ok(made(&link, own).await),
    }
}

/// Returns the descriptor under which a local image is distributed to the cluster.
pub(super) async fn made(link: &Link, own: HeldImage) -> Distribution {
    let index = needed_index(link, &own.pin, own.index).await;
    distribution(own.pin, index)
}

/// Returns the image index if some node needs a manifest from it other than `own`. If all nodes
/// have the same platform, services are pinned to the manifest instead, as in every Shoal version.
async fn needed_index(link: &Link, own: &Pin, index: Option<IndexPin>) -> Option<IndexPin> {
    let index = index?;
    let asking = link.ask::<BTreeSet<String>>(ImageRequest::Architectures);
    let present = tokio::time::timeout(ARCHITECTURES_WAIT_MAX, asking).await.ok()?.ok()?;
    let is_needed = |other: &Pin| {
        other.platform != own.platform && present.contains(&other.platform.architecture)
    };
    index.manifests.iter().any(is_needed).then_some(index)
}

/// Resolves an image name. In order of preference, the result is an image created on a manager, the
/// registry's image, or an image that another node claims to have.
pub(super) async fn decide(
    store: &ImageStore,
    name: &Reference,
    naming: Option<NameClaims>,
    auth: Option<RegistryAuth>,
) -> Result<Distribution, RpcError> {
    let Some(naming) = naming else {
        return store.distribution(name, auth).await.map_err(|err| registry_error(&err));
    };
    if naming.rank != Priority::MadeOnManager {
        let asked = tokio::time::timeout(REGISTRY_WAIT_MAX, store.distribution(name, auth)).await;
        let (silence, error) = match asked {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(err)) => (silence(&err), registry_error(&err)),
            Err(_) => {
                let reason =
                    format!("the registry of `{}` did not respond in time", name.familiar());
                // The timeout may have been caused by the pauses that a busy registry requests. So
                // probe the registry to distinguish busy from unreachable.
                let answers =
                    tokio::time::timeout(PROBE_WAIT_MAX, store.registry_answers(name)).await;
                let silence =
                    if answers == Ok(true) { Silence::Faulty } else { Silence::Unreachable };
                (silence, RpcError::new(ErrorCode::Unavailable, reason))
            }
        };
        if !stands(naming.rank, name, silence) {
            return Err(error);
        }
    }
    claimed(name, naming)
}

/// Returns the image that the nodes claim for this name, provided that there is exactly one.
pub(super) fn claimed(name: &Reference, naming: NameClaims) -> Result<Distribution, RpcError> {
    let pin = undisputed(name, &naming)
        .map_err(|err| RpcError::new(ErrorCode::Conflict, err.to_string()))?;
    Ok(distribution(pin, naming.index))
}

fn distribution(pin: Pin, index: Option<IndexPin>) -> Distribution {
    if let Some(IndexPin { digest, media_type, bytes, manifests }) = index {
        let platforms = manifests.into_iter().map(|manifest| manifest.platform).collect();
        return Distribution { media_type, digest, size: bytes, platforms };
    }
    let Pin { digest, media_type, bytes, platform } = pin;
    Distribution { media_type, digest, size: bytes, platforms: vec![platform] }
}

fn silence(err: &PullError) -> Silence {
    match err {
        PullError::Registry(RegistryError::UnknownImage { .. }) => Silence::Unknown,
        PullError::Registry(RegistryError::Denied { .. }) => Silence::Denied,
        PullError::Registry(RegistryError::Unreachable { .. }) => Silence::Unreachable,
        _ => Silence::Faulty,
    }
}
