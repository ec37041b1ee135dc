//! The seam to the managers, who hand out addresses on the cluster's networks.

use async_trait::async_trait;
use shoal_model::ContainerId;
use shoal_model::network::{Attachment, AttachmentRequest};
use shoal_model::rpc::RpcError;

/// Asks the managers for addresses of containers that no service owns.
#[async_trait]
pub trait Attacher: Send + Sync + 'static {
    /// Addresses in attachable networks. A repeated request returns the same ones.
    async fn attach(
        &self,
        container: ContainerId,
        name: &str,
        requests: &[AttachmentRequest],
    ) -> Result<Attachment, RpcError>;

    /// The container's interfaces are gone: its addresses are free. An unknown container is fine.
    async fn detach(&self, container: ContainerId) -> Result<(), RpcError>;
}
