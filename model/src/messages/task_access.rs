//! Lets a manager access a task on any node ([`crate::rpc::Method::Reach`]). See
//! docs/reference/task-access.md.

use crate::codec::Setting;
use crate::image::stack_images::BuildScope;
use crate::{ContainerId, TaskId};
use serde::{Deserialize, Serialize};

/// The container label with the task's id, as in Docker. Any image or client can set it, so it must
/// not be trusted.
pub const TASK_ID_LABEL: &str = "com.docker.swarm.task.id";

/// Requests a tunnel to a task. The node responds with one `Result<(), RpcError>`, and the stream
/// then becomes the tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachRequest {
    /// The task to reach. [`Target::Builder`] has no task, and ignores this field.
    pub task_id: TaskId,
    pub target: Target,
    /// The user who made the request to the manager: a login name, or `USER@NODE`. The node records
    /// this user in its events.
    pub author: String,
    /// Restricts what an API tunnel may be used for. The manager records the purpose but can't see
    /// the traffic, so the node enforces it.
    #[serde(default, with = "Setting::<9, 741>")]
    pub purpose: Option<Purpose>,
}

/// The purpose of a tunnel to the API of a task's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    Exec,
    /// The streams of a one-off task.
    Attach,
    CopyIn,
    CopyOut,
}

impl Purpose {
    /// The request header in which a client names a tunnel's purpose. A manager of 0.1.0 ignores
    /// the header.
    pub const HEADER: &str = "shoal-purpose";
    /// Every purpose.
    pub const ALL: [Self; 4] = [Self::Exec, Self::Attach, Self::CopyIn, Self::CopyOut];

    /// The purpose's value in the header.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::CopyIn => "copy-in",
            Self::CopyOut => "copy-out",
        }
    }
}

/// The far end of a tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// Docker's API, restricted to exec and file access in the task's containers.
    Api,
    /// A TCP port inside a container of the task.
    Port { container_id: ContainerId, port: u16 },
    /// Docker's API, restricted to builds. Sent only in a cluster that has reached level 9.
    Builder,
    /// [`Self::Api`] for a caller who is not an admin: no exec may have more privileges than its
    /// container. Sent only to a node that supports level 9.
    UnprivilegedApi,
    /// [`Self::Builder`] for the builds of one stack. A node that is too old to confine such builds
    /// can't decode this variant.
    StackBuilder(BuildScope),
}
