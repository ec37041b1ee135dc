//! Queries registries on behalf of the leader, for automatic image updates and to verify the images
//! that deployers specify.

use async_trait::async_trait;
use shoal_agent::images::Spread;
use shoal_engine::EngineHandle;
use shoal_image::{Digest, PullError, Reach, Reference, RegistryAuth, RegistryError};
use shoal_manager::registries::Registries;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::spec::Platform;

/// A registry client that uses the engine's mirrors, proxies and certificates.
pub(super) struct EngineRegistries {
    pub(super) engine: EngineHandle,
    pub(super) spread: Spread,
}

#[async_trait]
impl Registries for EngineRegistries {
    async fn tag_digest(&self, name: &Reference, auth: Option<&str>) -> Result<Digest, RpcError> {
        let found = self.engine.image_store().tag_digest(name, credentials(auth)).await;
        found.map_err(|err| refusal(&err))
    }

    async fn platforms(
        &self,
        name: &Reference,
        auth: Option<&str>,
    ) -> Result<Vec<Platform>, RpcError> {
        let found = self.engine.image_store().distribution(name, credentials(auth)).await;
        found.map(|image| image.platforms).map_err(|err| refusal(&err))
    }

    async fn confirm_public(&self, name: &Reference, auth: Option<&str>) -> Result<(), RpcError> {
        let store = self.engine.image_store();
        let found = store.distribution_within(Reach::Public, name, credentials(auth)).await;
        found.map(drop).map_err(|err| refusal(&err))
    }

    async fn confirm_allowed(&self, name: &Reference, auth: Option<&str>) -> Result<(), RpcError> {
        let here = self.engine.image_inspect(&name.to_string());
        if here.is_ok_and(|image| image.is_in_repository_of(name)) {
            return Ok(());
        }
        let made = self.spread.resolve(name.without_digest(), credentials(auth)).await;
        if made.ok().flatten().is_some_and(|made| Some(&made.digest) == name.digest()) {
            return Ok(());
        }
        self.platforms(name, auth).await.map(drop)
    }
}

/// Parses a stored `X-Registry-Auth` header. Errors are ignored, because the API has checked the
/// header before it was stored.
fn credentials(header: Option<&str>) -> Option<RegistryAuth> {
    RegistryAuth::from_header(header?).ok()?
}

/// Returns the error for a failed image lookup. The underlying causes are only logged, because they
/// may contain a signed URL.
fn refusal(err: &PullError) -> RpcError {
    tracing::debug!(err = %chain(err), "failed to look up the image of a service");
    match err {
        PullError::Registry(RegistryError::UnknownImage { .. }) => {
            RpcError::new(ErrorCode::NotFound, err.to_string())
        }
        PullError::Registry(RegistryError::Denied { repository, .. }) => RpcError::new(
            ErrorCode::PermissionDenied,
            format!(
                "the registry denies access to `{repository}`: push the image to that repository, \
                 or update the service with `--with-registry-auth`"
            ),
        ),
        _ => RpcError::new(ErrorCode::Unavailable, err.to_string()),
    }
}
