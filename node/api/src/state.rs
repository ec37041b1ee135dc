//! State shared by the server and all handlers.

use crate::audit_trail::Trail;
use crate::caller::Caller;
use crate::error::ApiResult;
use crate::ops::{ControlOps, ImageOps, LifecycleOps, StatusOps};
use crate::turns::Turns;
use shoal_engine::EngineHandle;
use shoal_history::events::NodeEvents;
use shoal_transport::query::{CallShare, Nodes};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The maximum number of concurrent requests to the leader on behalf of unauthenticated clients.
/// Further requests wait.
pub(crate) const STRANGER_TURNS: usize = 16;

/// State shared by all handlers.
#[derive(Clone)]
pub(crate) struct Api {
    /// The client of the connection that this copy serves.
    pub(crate) caller: Caller,
    /// The audit record of the request that this copy serves.
    pub(crate) audit: Trail,
    pub(crate) engine: GuardedEngine,
    pub(crate) events: NodeEvents,
    pub(crate) builder: Arc<shoal_build::Builder>,
    pub(crate) buildkit: Arc<shoal_build::buildkit::Service>,
    pub(crate) lifecycle: Arc<dyn LifecycleOps>,
    pub(crate) control: Arc<dyn ControlOps>,
    pub(crate) images: Arc<dyn ImageOps>,
    pub(crate) status: Arc<dyn StatusOps>,
    pub(crate) version: Arc<str>,
    pub(crate) git_commit: Arc<str>,
    /// The keys of the providers of OpenID Connect.
    pub(crate) issuers: Arc<shoal_oidc::Issuers>,
    /// Limits concurrent requests to the leader on behalf of unauthenticated clients. It has
    /// [`STRANGER_TURNS`] permits.
    pub(crate) stranger_turns: Arc<Semaphore>,
    pub(crate) turns: Arc<Turns>,
    /// Ends streams that would otherwise outlive the server.
    pub(crate) stopping: CancellationToken,
}

/// This node's engine, behind a permission check. The engine does not enforce per-stack access, so
/// handlers get it only through [`Api::engine`].
#[derive(Clone)]
pub(crate) struct GuardedEngine(EngineHandle);

impl From<EngineHandle> for GuardedEngine {
    fn from(engine: EngineHandle) -> Self {
        Self(engine)
    }
}

impl Api {
    /// Returns a copy of this state for handling the requests of `caller`.
    pub(crate) fn for_caller(&self, caller: Caller) -> Self {
        let api = Self { caller, ..self.clone() };
        Self { engine: api.engine.0.on_behalf_of(&api.author()).into(), ..api }
    }

    /// This node's engine, if the caller is an admin.
    pub(crate) fn engine(&self) -> ApiResult<&EngineHandle> {
        self.caller.require_admin()?;
        Ok(&self.engine.0)
    }

    /// Returns this node's engine, without checking the caller. The calling code must itself
    /// enforce what the caller may see and do.
    pub(crate) const fn engine_unchecked(&self) -> &EngineHandle {
        &self.engine.0
    }

    /// Returns the handle for querying nodes, subject to the caller's quota of calls.
    pub(crate) fn nodes(&self) -> Nodes {
        let share = (!self.caller.is_admin()).then(|| CallShare {
            all: Arc::clone(&self.turns.node_calls),
            user: Arc::clone(&self.caller.name),
        });
        Nodes { share, ..self.control.nodes() }
    }

    /// Returns the caller's name for events: the login name, or else `USER@NODE`.
    pub(crate) fn author(&self) -> String {
        match (&self.caller.login, &self.caller.confinement) {
            (Some(login), _) => login.actor().name,
            (None, Some(_)) => self.caller.name.to_string(),
            (None, None) => format!("{}@{}", self.caller.name, self.status.settings().hostname),
        }
    }
}
