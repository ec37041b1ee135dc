//! Who is on the other end of a connection, and what that party may do.

use crate::error::{ApiError, ApiResult};
use http::{HeaderValue, StatusCode};
use shoal_model::TaskId;
use shoal_wire::v1::limit::{LIMIT_HEADER, Limit};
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

/// All that a manager's tunnel may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confinement {
    /// The execs and files of this task.
    Task(TaskId),
    Builds,
}

/// The client of one connection, as its listener has authenticated it.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The user of a unix socket, or the common name of a client certificate. For a manager's tunnel, `USER@NODE`.
    pub(crate) name: Arc<str>,
    pub(crate) permission: Permission,
    /// Set for a manager's tunnel.
    pub(crate) confinement: Option<Confinement>,
    /// What the caller has given up for the present request.
    pub(crate) limit: Option<Limit>,
}

impl Caller {
    pub(crate) fn new(name: &str, permission: Permission) -> Self {
        Self { name: name.into(), permission, confinement: None, limit: None }
    }

    /// Applies the value of [`LIMIT_HEADER`]. It can only take rights away.
    pub(crate) fn give_up(&mut self, word: &HeaderValue) -> ApiResult<()> {
        let limit = String::from_utf8_lossy(word.as_bytes()).parse();
        let limit: Limit = limit.map_err(|err| ApiError::field(LIMIT_HEADER, err))?;
        let most = match limit {
            Limit::NoSecrets => Permission::Write,
            Limit::ReadOnly => Permission::ReadSensitive,
        };
        (self.permission, self.limit) = (self.permission.min(most), Some(limit));
        Ok(())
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
        let why = if self.is_reader() {
            "this is the read-only socket: use the daemon's main socket"
        } else {
            "this session is read-only: start it without `--read-only`"
        };
        let needed = needed.as_str();
        let message =
            format!("permission denied: `{what}` needs the permission `{needed}`, and {why}");
        Err(ApiError::new(StatusCode::FORBIDDEN, message))
    }

    /// Refuses the route `what`, which hands out secrets, if the caller has given those up.
    pub(crate) fn require_secrets(&self, what: &str) -> ApiResult<()> {
        if self.limit.is_none() {
            return Ok(());
        }
        let message =
            format!("permission denied: `{what}` hands out secrets: use the command line");
        Err(ApiError::new(StatusCode::FORBIDDEN, message))
    }
}
