//! One-off tasks, created by `svc run`. Each runs one command with a service's settings, for as
//! long as its client stays connected.
//!
//! A one-off task is not a replica. It has a replica's slot number only so that it gets that
//! replica's volumes. The node creates the container, and the client starts it. See
//! docs/reference/task-access.md.

use serde::{Deserialize, Serialize};

/// The settings of a one-off task that are not part of its spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OneOff {
    /// Whether the user allows other tasks to write the one-off task's volumes while it runs.
    pub shares_volumes: bool,
    /// The initial rows and columns of the task's terminal.
    pub terminal_size: Option<(u16, u16)>,
}

/// How a one-off task differs from the replicas of its service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OneOffSpec {
    /// Replaces the arguments of the service and the command of its image.
    pub args: Vec<String>,
    /// Replaces the entrypoint. An empty list removes it.
    pub entrypoint: Option<Vec<String>>,
    /// Environment variables as `KEY=value`, taken literally. Each overrides the service's variable
    /// of the same name.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub dir: Option<String>,
    pub open_stdin: bool,
    pub tty: bool,
    /// See [`OneOff::terminal_size`].
    pub terminal_size: Option<(u16, u16)>,
    pub volumes: VolumeAccess,
}

/// What a one-off task may do with the named volumes and the writable binds of its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum VolumeAccess {
    /// The one-off task is the only writer of the volumes: it does not start while another writer
    /// runs, and no other writer starts while it runs.
    #[default]
    Exclusive,
    /// The one-off task writes the volumes concurrently with other tasks, unless a volume is set to
    /// have one writer.
    Shared,
    ReadOnly,
    /// The one-off task does not get the named volumes and writable binds.
    None,
}
