//! Who is on the other end of a connection, and what that party may do.

use crate::error::{ApiError, ApiResult};
use http::StatusCode;
use shoal_model::TaskId;
use std::sync::Arc;

/// What a route needs, and what a caller has. Each permission includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Permission {
    /// Lists and inspections, without anything that may hold a password.
    Read,
    /// Also environments, command lines, logs, files, tokens, and requests that make the daemon contact a registry.
    ReadSensitive,
    /// Everything. This equals root access to every node.
    Write,
}

impl Permission {
    /// The words in messages and in the reference.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::ReadSensitive => "read sensitive",
            Self::Write => "write",
        }
    }
}

/// The client of one connection, as its listener has authenticated it.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The user of a unix socket, or the common name of a client certificate. Empty for a manager's tunnel.
    pub(crate) name: Arc<str>,
    pub(crate) permission: Permission,
    /// Set for a manager's tunnel, which may reach only the execs and files of this task.
    pub(crate) task: Option<TaskId>,
}

impl Caller {
    pub(crate) fn new(name: &str, permission: Permission) -> Self {
        Self { name: name.into(), permission, task: None }
    }

    /// Whether answers to this caller must be redacted.
    pub(crate) fn is_reader(&self) -> bool {
        self.permission < Permission::ReadSensitive
    }

    /// Refuses the route `what` unless the caller has the permission `needed`.
    pub(crate) fn require(&self, needed: Permission, what: &str) -> ApiResult<()> {
        if self.permission >= needed {
            return Ok(());
        }
        let message = format!(
            "permission denied: `{what}` needs the permission `{}`, and this is the read-only \
             socket: use the daemon's main socket",
            needed.as_str()
        );
        Err(ApiError::new(StatusCode::FORBIDDEN, message))
    }
}
