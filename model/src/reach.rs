//! A manager reaches into a task on any node ([`crate::rpc::Method::Reach`]). See docs/reference/reach.md.

use crate::stack_images::BuildScope;
use crate::{ContainerId, TaskId};
use serde::{Deserialize, Serialize};

/// Names the task of a container, as Docker does. Any image or client can set it, so it proves nothing.
pub const TASK_ID_LABEL: &str = "com.docker.swarm.task.id";

/// The node answers with one `Result<(), RpcError>`. After that the call is a tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachRequest {
    /// [`Target::Builder`] has none, and ignores it.
    pub task_id: TaskId,
    pub target: Target,
    /// Who has asked the manager, as `USER@NODE`. The node names them in its events.
    pub author: String,
}

/// The far end of a tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// Docker's API, reduced to execs and files of the task's containers.
    Api,
    /// A TCP port inside a container of the task.
    Port { container_id: ContainerId, port: u16 },
    /// Docker's API, reduced to builds. Only a cluster of level 9 is sent this.
    Builder,
    /// [`Self::Api`] for a caller who is not an admin: no exec may have more privileges than its container. Only a node of
    /// level 9 is sent this.
    UnprivilegedApi,
    /// [`Self::Builder`] for the builds of one stack. A node that could not confine them can't read this.
    StackBuilder(BuildScope),
}
