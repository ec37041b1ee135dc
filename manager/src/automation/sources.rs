//! Where the automation gets its facts from: nodes and registries.

use async_trait::async_trait;
use shoal_model::digest::Digest;
use shoal_model::reference::Reference;
use shoal_model::rpc::RpcError;
use shoal_model::spec::Platform;
use shoal_transport::query::Nodes;
use std::sync::Arc;

pub(crate) struct Sources {
    pub(crate) nodes: Nodes,
    pub(crate) registries: Arc<dyn Registries>,
}

/// Looks up images with the node's settings for registries. `auth` is [`shoal_model::ServiceSpec::registry_auth`]. The
/// messages of errors are shown to all users.
#[async_trait]
pub trait Registries: Send + Sync {
    /// The digest that the tag of `name` has in its registry.
    ///
    /// # Errors
    /// The registry does not tell.
    async fn tag_digest(&self, name: &Reference, auth: Option<&str>) -> Result<Digest, RpcError>;

    /// The platforms of the image that `name` pins, according to its registry.
    ///
    /// # Errors
    /// The registry does not tell. The code is `NotFound` if it has no such image.
    async fn platforms(
        &self,
        name: &Reference,
        auth: Option<&str>,
    ) -> Result<Vec<Platform>, RpcError>;
}
