//! Errors, worded for the user. Texts follow Docker's, so that tools that match on them work.

use shoal_model::ContainerId;
pub(crate) use shoal_model::primitives::error::chain;
use std::net::IpAddr;
use std::path::PathBuf;

/// The class of an error; the API maps it to a status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The named object does not exist.
    NotFound,
    /// The operation conflicts with the object's state or with another object.
    Conflict,
    /// The request itself is wrong: the user must change it.
    InvalidArgument,
    /// The object is already in the wanted state.
    NotModified,
    /// A temporary failure, such as the engine shutting down, a full disk, or an unreachable
    /// registry. Retrying later may help.
    Unavailable,
    Forbidden,
    /// A valid request for something that this engine does not do.
    NotImplemented,
    /// A bug in the engine, or a failure of the machine.
    Internal,
}

/// An error of the engine.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// No object of that kind has that name.
    #[error("No such {object}: {name}")]
    NoSuch {
        /// The kind of object, such as `container`, `image` or `exec instance`.
        object: &'static str,
        name: String,
    },
    #[error("Could not find the file {path} in container {container}")]
    NoFile { path: String, container: ContainerId },
    /// The id prefix matches more than one object.
    #[error("multiple IDs found with provided prefix: {prefix}")]
    AmbiguousPrefix { prefix: String },
    /// The name belongs to another container.
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{holder}\". You have to remove \
         (or rename) that container to be able to reuse that name."
    )]
    NameTaken { name: String, holder: ContainerId },
    /// The name is not a valid container name.
    #[error("Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")]
    BadName { name: String },
    /// A host port is already in use.
    #[error(
        "failed to set up container networking: Bind for {address}:{port} failed: port is already allocated by {holder}"
    )]
    PortTaken {
        address: IpAddr,
        port: u16,
        /// The owner of the port: a container name, or `another process on this host`.
        holder: String,
    },
    /// The operation conflicts with the object's state.
    #[error("{message}")]
    Conflict {
        /// A sentence that names the object.
        message: String,
    },
    /// The container has not ended after SIGKILL.
    #[error(
        "container {id} was killed but did not exit within {waited:?}; one of its processes may be \
         stuck in the kernel"
    )]
    Unkillable { id: shoal_model::ContainerId, waited: std::time::Duration },
    /// A field of the request is wrong.
    #[error("invalid {field}: {reason}")]
    Invalid {
        /// The field's name as the user knows it.
        field: String,
        reason: String,
    },
    /// The container's account files lack a user or a group.
    #[error("unable to find {what} {name}: no matching entries in {file} file")]
    NoAccount { what: &'static str, name: String, file: &'static str },
    /// A valid request for something that this engine does not do.
    #[error("{field} is not supported: {reason}")]
    Unsupported {
        /// The field's name as the user knows it.
        field: String,
        /// Why the request is not supported, and what the user can do instead.
        reason: String,
    },
    /// The object is already in the wanted state.
    #[error("container {name} is already {state}")]
    NotModified {
        name: String,
        /// The state that the object is already in, such as `running` or `stopped`.
        state: &'static str,
    },
    /// The container's process could not be started.
    #[error("failed to create task for container: {reason}")]
    Start {
        /// 126 if the program is not executable, 127 if it was not found, and 128 otherwise.
        exit_code: i32,
        /// The kernel's error number, if a system call has failed.
        errno: Option<i32>,
        /// The complete text of the failure.
        reason: String,
    },
    /// One of the engine's files or directories could not be read or written.
    #[error("failed to {action} `{path}`")]
    Disk {
        /// The operation that failed, such as `write` or `create`.
        action: &'static str,
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    /// This version can't parse a record on disk.
    #[error("the record `{path}` can't be used: {reason}")]
    Record { path: PathBuf, reason: String },
    /// The image store returned an error.
    #[error("{message}")]
    Image {
        kind: ErrorKind,
        /// The text of the error with all of its causes.
        message: String,
    },
    /// A setting of a container or volume can't be honoured. The message must match Docker's
    /// exactly, because programs compare the whole text.
    #[error("{message}")]
    Setting { kind: ErrorKind, message: String },
    /// The network could not be set up.
    #[error("failed to {action}: {reason}")]
    Network {
        action: &'static str,
        /// The text of the error with all of its causes.
        reason: String,
    },
    /// The network exists neither on this engine nor in the cluster.
    #[error("network {name} not found")]
    NoNetwork { name: String },
    /// The managers did not allocate addresses for the container.
    #[error("could not attach to network {name}: {reason}")]
    Attach {
        name: String,
        kind: ErrorKind,
        /// The error from the managers, or from an intermediary.
        reason: String,
    },
    /// The cluster's networks are temporarily unavailable on this node.
    #[error("cluster networks are not available on this node: {reason}")]
    NoOverlay { reason: &'static str },
    /// This machine does not support the cluster's networks.
    #[error("this node has no cluster networks: {reason}")]
    OverlayRefused { reason: String },
    /// A request to the container's shim failed.
    #[error("failed to {action} container {id}: {reason}")]
    Runtime {
        action: &'static str,
        id: ContainerId,
        /// The text of the error with all of its causes.
        reason: String,
    },
    /// The cluster temporarily blocks containers from using a volume.
    #[error("volume `{name}` is not available: {reason}")]
    VolumeWithheld { name: String, reason: &'static str },
    /// A container whose record is lost is still running and may write to the volume.
    #[error(
        "volume `{name}` is still written by a container whose record is lost; stop that \
         container with `kill {pid}` on its machine (PostgreSQL needs `kill -INT {pid}`), or \
         reboot the machine"
    )]
    StrayWriter { name: String, pid: u32 },
    /// A volume plugin is missing or does not respond. It may be about to start.
    #[error("{message}")]
    PluginAbsent { kind: ErrorKind, message: String },
    /// An event listener fell so far behind that its bounded queue overflowed.
    #[error(
        "{missed} events were lost because the listener was too slow; list again and resubscribe"
    )]
    EventsMissed { missed: u64 },
    /// The engine is stopping, or has stopped.
    #[error("the engine is shutting down")]
    ShuttingDown,
    /// Work on a blocking thread did not return a result.
    #[error("the engine operation `{what}` was aborted")]
    WorkLost {
        /// The attempted operation.
        what: &'static str,
    },
}

impl EngineError {
    /// The class of this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSuch { .. } | Self::NoNetwork { .. } => ErrorKind::NotFound,
            Self::NameTaken { .. }
            | Self::Conflict { .. }
            | Self::Unkillable { .. }
            | Self::VolumeWithheld { .. }
            | Self::StrayWriter { .. } => ErrorKind::Conflict,
            Self::AmbiguousPrefix { .. } | Self::BadName { .. } | Self::Invalid { .. } => {
                ErrorKind::InvalidArgument
            }
            Self::Unsupported { .. } => ErrorKind::NotImplemented,
            Self::NoAccount { .. } => ErrorKind::InvalidArgument,
            Self::NoFile { .. } => ErrorKind::NotFound,
            Self::NotModified { .. } => ErrorKind::NotModified,
            Self::Start { exit_code, .. } => {
                // Docker returns status 400 if the image's command caused the failure, and 500 if
                // the machine did.
                if matches!(exit_code, 126 | 127) {
                    ErrorKind::InvalidArgument
                } else {
                    ErrorKind::Internal
                }
            }
            Self::Image { kind, .. }
            | Self::Setting { kind, .. }
            | Self::Attach { kind, .. }
            | Self::PluginAbsent { kind, .. } => *kind,
            Self::OverlayRefused { .. } => ErrorKind::Forbidden,
            Self::NoOverlay { .. } | Self::ShuttingDown | Self::EventsMissed { .. } => {
                ErrorKind::Unavailable
            }
            Self::Disk { err, .. } if err.kind() == std::io::ErrorKind::StorageFull => {
                ErrorKind::Unavailable
            }
            Self::PortTaken { .. }
            | Self::Disk { .. }
            | Self::Record { .. }
            | Self::Network { .. }
            | Self::Runtime { .. }
            | Self::WorkLost { .. } => ErrorKind::Internal,
        }
    }

    /// Creates a "no such container" error.
    pub(crate) fn no_container(name: impl Into<String>) -> Self {
        Self::NoSuch { object: "container", name: name.into() }
    }

    /// A field of the request is wrong.
    pub(crate) fn invalid(field: impl Into<String>, reason: impl ToString) -> Self {
        Self::Invalid { field: field.into(), reason: reason.to_string() }
    }

    /// Creates an error for an invalid setting. `message` is the complete error text.
    pub(crate) fn bad_setting(message: impl Into<String>) -> Self {
        Self::Setting { kind: ErrorKind::InvalidArgument, message: message.into() }
    }

    /// Creates an error for a request field that asks for an unsupported feature.
    pub(crate) fn unsupported(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Unsupported { field: field.into(), reason: reason.into() }
    }

    /// Creates an error for an operation that conflicts with the object's state.
    pub(crate) fn conflict(message: impl ToString) -> Self {
        Self::Conflict { message: message.to_string() }
    }

    /// Creates an error of any kind. `message` is the complete error text.
    pub(crate) fn refused(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::Setting { kind, message: message.into() }
    }

    /// Adapter for `map_err` on file operations.
    pub(crate) fn disk(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |err| Self::Disk { action, path, err }
    }
}

impl From<actix::MailboxError> for EngineError {
    fn from(_: actix::MailboxError) -> Self {
        Self::ShuttingDown
    }
}

/// Shorthand used throughout the crate.
pub(crate) type Result<T, E = EngineError> = std::result::Result<T, E>;
