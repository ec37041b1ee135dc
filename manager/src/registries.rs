//! The leader's queries to image registries, made through its local node.

use async_trait::async_trait;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::rpc::RpcError;
use shoal_model::spec::Platform;

/// Looks up images with the node's settings for registries. `auth` is
/// [`shoal_model::ServiceSpec::registry_auth`]. The messages of errors are shown to all users.
#[async_trait]
pub trait Registries: Send + Sync {
    /// The digest that the tag of `name` has in its registry.
    ///
    /// # Errors
    /// The registry does not return the digest.
    async fn tag_digest(&self, name: &Reference, auth: Option<&str>) -> Result<Digest, RpcError>;

    /// The platforms of the image that `name` pins, according to its registry.
    ///
    /// # Errors
    /// The registry does not return the platforms. The code is `NotFound` if it has no such image.
    async fn platforms(
        &self,
        name: &Reference,
        auth: Option<&str>,
    ) -> Result<Vec<Platform>, RpcError>;

    /// Confirms that a registry on the internet lets `auth` pull the image that `name` pins. Copies
    /// of the image in the cluster are ignored.
    ///
    /// # Errors
    /// The registry does not serve the image, or the registry's address is not public.
    async fn confirm_public(&self, name: &Reference, auth: Option<&str>) -> Result<(), RpcError>;

    /// Confirms that the digest in `name` belongs to an image of the named repository, either in
    /// the cluster or in any registry.
    ///
    /// # Errors
    /// Neither has it there.
    async fn confirm_allowed(&self, name: &Reference, auth: Option<&str>) -> Result<(), RpcError>;
}
