//! One-off tasks, which run one command with the settings of a service for as long as the client
//! stays connected.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const CREATE_ONE_OFF: Endpoint<OneOffTask, (), OneOffSpec> = Endpoint::new(
    Method::Post,
    "/services/{name}/one-offs",
    "Creates a one-off task based on the tasks of `SERVICE`, `SERVICE.SLOT` or `SERVICE.NODE`. \
     Once its container exists, the client has one minute to attach to the container and start it \
     through the task's tunnel.",
)
.status(201);
pub const GET_ONE_OFF: Endpoint<OneOffTask> = Endpoint::new(
    Method::Get,
    "/one-offs/{name}",
    "Shows the state of the one-off task with this id.",
);
pub const REMOVE_ONE_OFF: Endpoint = Endpoint::new(
    Method::Delete,
    "/one-offs/{name}",
    "Stops and removes the one-off task with this id.",
)
.status(204);

/// A parameter of Docker's route that lists tasks. With it, the list has the one-off tasks too.
pub const WITH_ONE_OFFS: &str = "shoalOneOffs";

words! {
    /// What a one-off task may do with the named volumes and the writable binds of its service.
    pub enum VolumeAccess {
        Exclusive = "exclusive",
        /// The task may write while other tasks do, unless a volume is limited to one writer.
        Shared = "shared",
        ReadOnly = "read-only",
        /// The volumes and writable bind mounts are not mounted.
        None = "none",
    }
}

objects! {
    /// How a one-off task differs from the replicas of its service.
    pub struct OneOffSpec {
        /// The command and its arguments. They follow the entrypoint, if there is one.
        args: Vec<String>,
    } omitempty {
        /// Replaces the entrypoint. An empty list removes it.
        entrypoint: Option<Vec<String>>,
        /// Each is `NAME=VALUE`.
        env: Vec<String>,
        user: Option<String>,
        dir: Option<String>,
        open_stdin: bool,
        tty: bool,
        /// The rows and columns that the terminal starts with.
        console_size: Option<[u16; 2]>,
        volumes: VolumeAccess,
    }

    /// The state of a one-off task.
    pub struct OneOffTask {
        #[serde(rename = "ID")]
        id: String,
    } omitempty {
        /// Set once its container can be started.
        #[serde(rename = "ContainerID")]
        container_id: Option<String>,
        /// Its node is fetching its image.
        is_preparing: bool,
        /// Why it has no node or has ended, and what to do about it.
        error: Option<String>,
    }
}
