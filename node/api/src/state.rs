//! State shared by the server and all handlers.

use crate::caller::Caller;
use crate::ops::{ControlOps, ImageOps, LifecycleOps, StatusOps};
use shoal_engine::EngineHandle;
use shoal_history::events::NodeEvents;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// State shared by all handlers.
#[derive(Clone)]
pub(crate) struct Api {
    /// The client of the connection that this copy serves.
    pub(crate) caller: Caller,
    pub(crate) engine: EngineHandle,
    pub(crate) events: NodeEvents,
    pub(crate) builder: Arc<shoal_build::Builder>,
    pub(crate) buildkit: Arc<shoal_build::buildkit::Service>,
    pub(crate) lifecycle: Arc<dyn LifecycleOps>,
    pub(crate) control: Arc<dyn ControlOps>,
    pub(crate) images: Arc<dyn ImageOps>,
    pub(crate) status: Arc<dyn StatusOps>,
    pub(crate) version: Arc<str>,
    pub(crate) git_commit: Arc<str>,
    /// Bounds the requests of readers that are worked on at a time.
    pub(crate) reader_turns: Arc<Semaphore>,
    /// Ends streams that would otherwise outlive the server.
    pub(crate) stopping: CancellationToken,
}

impl Api {
    /// The caller as events name them: `USER@NODE`.
    pub(crate) fn author(&self) -> String {
        match self.caller.confinement {
            Some(_) => self.caller.name.to_string(),
            None => format!("{}@{}", self.caller.name, self.status.settings().hostname),
        }
    }
}
