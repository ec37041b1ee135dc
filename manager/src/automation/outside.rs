//! The seam to nodes and registries, which a manager can't reach by itself.

use async_trait::async_trait;
use shoal_model::automation::TaskLoad;
use shoal_model::digest::Digest;
use shoal_model::reference::Reference;
use shoal_model::rpc::RpcError;
use shoal_model::spec::Platform;
use shoal_model::{Node, TaskId};

/// What the daemon does for the leader. `auth` is [`shoal_model::ServiceSpec::registry_auth`]. The messages of errors
/// are shown to all users.
#[async_trait]
pub trait Outside: Send + Sync {
    /// Asks a node for the loads of these tasks, and gives up after a few seconds. The answer is not checked yet.
    ///
    /// # Errors
    /// The node does not answer.
    async fn loads(
        &self,
        node: &Node,
        tasks: &[TaskId],
    ) -> Result<Vec<(TaskId, TaskLoad)>, RpcError>;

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
