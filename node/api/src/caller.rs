//! The identity and permissions of the client of a connection.

use crate::error::{ApiError, ApiResult};
use http::{HeaderValue, StatusCode};
use shoal_model::CredentialId;
use shoal_model::TaskId;
use shoal_model::access::{Access, Actor, Authenticated, Role};
use shoal_model::image::stack_images::BuildScope;
use shoal_model::messages::task_access::Purpose;
use shoal_model::rpc::RpcError;
use shoal_wire::v1::limit::{LIMIT_HEADER, Limit};
use std::net::SocketAddr;
use std::sync::Arc;

/// The permission level that a route requires, or that a caller's socket or session allows,
/// independent of the caller's role. Each level includes the levels before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Permission {
    /// Allows listing and inspecting objects, without any field that may contain a password.
    Read,
    /// Also allows reading environment variables, command lines, logs, files and tokens, and
    /// requests that make the daemon contact a registry.
    ReadSensitive,
    /// Allows everything. For an admin this equals root access to every node.
    Write,
}

impl Permission {
    /// Returns the permission's name, as used in messages and in the API reference.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::ReadSensitive => "read sensitive",
            Self::Write => "write",
        }
    }

    /// For a route that only admins may use. Choose this unless the route's whole handler has been
    /// reviewed for use by other roles.
    pub(crate) const fn admin(self) -> Needs {
        Needs { permission: self, audience: Audience::Role(Role::Admin) }
    }

    /// For a route that a deployer of any stack may use. Whether the object belongs to that
    /// deployer's stacks is checked later.
    pub(crate) const fn deployer(self) -> Needs {
        Needs { permission: self, audience: Audience::Role(Role::Deployer) }
    }

    /// For a route that the viewer of any stack may use. Its answer must hold only what that viewer
    /// may see.
    pub(crate) const fn viewer(self) -> Needs {
        Needs { permission: self, audience: Audience::Role(Role::Viewer) }
    }

    /// For a route that needs a login, but no grant.
    pub(crate) const fn logged_in(self) -> Needs {
        Needs { permission: self, audience: Audience::LoggedIn }
    }

    /// For a login route, which must therefore be open to unauthenticated clients.
    pub(crate) const fn stranger(self) -> Needs {
        Needs { permission: self, audience: Audience::Strangers }
    }
}

/// Who may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Strangers,
    LoggedIn,
    /// Any caller who has at least this role in some stack.
    Role(Role),
}

impl Audience {
    /// Returns the audience's name, as used in the API reference.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Strangers => "no login",
            Self::LoggedIn => "any login",
            Self::Role(Role::Viewer) => "viewer",
            Self::Role(Role::Deployer) => "deployer",
            Self::Role(Role::Admin) => "admin",
        }
    }
}

/// What a route requires of its caller. It is written as, for example, `Write.deployer()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Needs {
    pub(crate) permission: Permission,
    pub(crate) audience: Audience,
}

/// The only resources that a manager's tunnel may access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Confinement {
    /// Only exec and file access in this task.
    Task(TaskId),
    /// Only exec and file access in this task, for a caller who is not an admin. Privileged execs
    /// are not allowed.
    UnprivilegedTask(TaskId),
    /// Builds. If a scope is given, only the builds of the scope's stack.
    Builds(Option<Arc<BuildScope>>),
}

/// The client of a request, as its listener has authenticated it.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The user of a unix socket, or the common name of a client certificate. For a manager's
    /// tunnel, the user who made the request at the manager.
    pub(crate) name: Arc<str>,
    pub(crate) permission: Permission,
    /// The caller's roles. A caller who can use one of the daemon's own sockets is root.
    pub(crate) access: Arc<Access>,
    /// The credential that the caller logged in with. `None` for root and for unauthenticated
    /// clients.
    pub(crate) credential: Option<CredentialId>,
    /// The caller's subject identifier, as given by the identity provider.
    pub(crate) subject: Option<Arc<str>>,
    /// The result of looking up the caller's `credential` on this manager.
    pub(crate) login: Option<Arc<Authenticated>>,
    /// The caller's remote address, if it connected over the network.
    pub(crate) address: Option<SocketAddr>,
    /// The resources to which the caller is restricted. Set if the connection is a manager's
    /// tunnel.
    pub(crate) confinement: Option<Confinement>,
    /// Further restricts a tunnel to the purpose that the manager has recorded in its audit log.
    pub(crate) purpose: Option<Purpose>,
    /// The rights that the caller has voluntarily dropped for the current request.
    pub(crate) limit: Option<Limit>,
}

impl Caller {
    /// Creates a caller with root's roles, limited to `permission`.
    pub(crate) fn new(name: &str, permission: Permission) -> Self {
        Self::with_access(name, permission, Arc::new(Access::root()))
    }

    /// Creates an unauthenticated network caller.
    pub(crate) fn stranger(address: Option<SocketAddr>) -> Self {
        let access = Arc::new(Access::stranger());
        Self { address, ..Self::with_access("stranger", Permission::Write, access) }
    }

    /// Creates a network caller that has presented a valid credential.
    pub(crate) fn logged_in(login: &Authenticated, address: Option<SocketAddr>) -> Self {
        let access = Arc::clone(&login.access);
        let caller = Self::with_access(login.access.name(), Permission::Write, access);
        Self {
            credential: Some(login.credential),
            subject: login.subject.as_deref().map(Arc::from),
            login: Some(Arc::new(login.clone())),
            address,
            ..caller
        }
    }

    fn with_access(name: &str, permission: Permission, access: Arc<Access>) -> Self {
        Self {
            name: name.into(),
            permission,
            access,
            credential: None,
            subject: None,
            login: None,
            address: None,
            confinement: None,
            purpose: None,
            limit: None,
        }
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.access.is_admin()
    }

    pub(crate) fn is_stranger(&self) -> bool {
        self.credential.is_none() && !self.is_admin()
    }

    /// Returns the caller's identity for requests to the managers. Fails for an unauthenticated
    /// client, because the managers treat an actor without a credential as root.
    pub(crate) fn actor(&self) -> ApiResult<Actor> {
        self.require_audience(Audience::LoggedIn)?;
        let name =
            self.login.as_ref().map_or_else(|| self.name.to_string(), |login| login.actor().name);
        Ok(Actor { name, credential: self.credential })
    }

    /// Refuses a caller who is not in `audience`.
    pub(crate) fn require_audience(&self, audience: Audience) -> ApiResult<()> {
        match audience {
            Audience::Strangers => Ok(()),
            Audience::LoggedIn | Audience::Role(_) if self.is_stranger() => Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                "this needs a login: use `shoal user login`, or set `SHOAL_TOKEN`",
            )),
            Audience::LoggedIn => Ok(()),
            Audience::Role(role) => {
                Ok(self.access.require_anywhere(role).map_err(RpcError::from)?)
            }
        }
    }

    /// Refuses a caller who has less than `role` in `stack`.
    pub(crate) fn require_role(&self, role: Role, stack: Option<&str>) -> ApiResult<()> {
        Ok(self.access.require(role, stack).map_err(RpcError::from)?)
    }

    /// Whether the caller may see the environment variables and command lines in `stack`, and
    /// messages that may quote them.
    pub(crate) fn sees_environment(&self, stack: Option<&str>) -> bool {
        self.access.role_in(stack) >= Some(Role::Deployer)
    }

    /// Refuses a caller who is not an admin.
    pub(crate) fn require_admin(&self) -> ApiResult<()> {
        self.require_audience(Audience::Role(Role::Admin))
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

    /// Refuses the route `what`, which returns secrets, if the caller has dropped its right to read
    /// secrets.
    pub(crate) fn require_secrets(&self, what: &str) -> ApiResult<()> {
        if self.limit.is_none() {
            return Ok(());
        }
        let message = format!("permission denied: `{what}` returns secrets: use the command line");
        Err(ApiError::new(StatusCode::FORBIDDEN, message))
    }
}
