//! Lets a manager access a task on any node ([`crate::rpc::Method::Reach`]). See
//! docs/reference/task-access.md.

use crate::codec::Setting;
use crate::image::stack_images::BuildScope;
use crate::{ContainerId, TaskId};
use serde::{Deserialize, Serialize};

/// Names the task of a container, as Docker does. Any image or client can set it, so it proves
/// nothing.
pub const TASK_ID_LABEL: &str = "com.docker.swarm.task.id";

/// The node answers with one `Result<(), RpcError>`. After that the call is a tunnel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachRequest {
    /// The task to reach. [`Target::Builder`] has no task, and ignores this field.
    pub task_id: TaskId,
    pub target: Target,
    /// Who has asked the manager: the name of a login, or `USER@NODE`. The node names them in its
    /// events.
    pub author: String,
    /// Narrows a tunnel to the API. The manager records the purpose and can't see the bytes, so the
    /// node enforces it.
    #[serde(default, with = "Setting::<9, 741>")]
    pub purpose: Option<Purpose>,
}

/// What a tunnel to the API of a task's node is for.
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

    /// The word in the header.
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
    /// Docker's API, reduced to execs and files of the task's containers.
    Api,
    /// A TCP port inside a container of the task.
    Port { container_id: ContainerId, port: u16 },
    /// Docker's API, reduced to builds. Only a cluster of level 9 is sent this.
    Builder,
    /// [`Self::Api`] for a caller who is not an admin: no exec may have more privileges than its
    /// container. Only a node of level 9 is sent this.
    UnprivilegedApi,
    /// [`Self::Builder`] for the builds of one stack. A node that could not confine them can't read
    /// this.
    StackBuilder(BuildScope),
}
