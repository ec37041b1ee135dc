//! The interface to the managers, which allocate addresses in the cluster's networks.

use async_trait::async_trait;
use shoal_model::ContainerId;
use shoal_model::network::{Attachment, AttachmentRequest};
use shoal_model::rpc::RpcError;

/// Requests addresses from the managers for containers that don't belong to a service.
#[async_trait]
pub trait Attacher: Send + Sync + 'static {
    /// Allocates addresses in attachable networks. Repeating a request returns the same addresses.
    async fn attach(
        &self,
        container: ContainerId,
        name: &str,
        requests: &[AttachmentRequest],
    ) -> Result<Attachment, RpcError>;

    /// Releases a container's addresses after its interfaces have been removed. An unknown
    /// container is not an error.
    async fn detach(&self, container: ContainerId) -> Result<(), RpcError>;
}
