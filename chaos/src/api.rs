//! The client with which a simulated user sends requests to the managers, and waits for changes in
//! the cluster.

use crate::network::{SimulatedLink, addr};
use crate::world::World;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_model::control::{ControlRequest, Request, Response};
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_store::State;
use shoal_transport::{CallError, Expect, call};
use std::time::Duration;

/// Longest wait for an answer.
pub(crate) const DEADLINE: Duration = Duration::from_secs(2);

/// The interval between two attempts, or between two polls of the cluster.
const PAUSE: Duration = Duration::from_millis(250);

/// One simulated user's client for the control API.
pub(crate) struct Api {
    pub(crate) world: World,
    pub(crate) random: StdRng,
}

impl Api {
    pub(crate) fn new(world: World) -> Self {
        Self { random: StdRng::seed_from_u64(world.fresh_seed()), world }
    }

    /// Sends a request once, to any manager.
    pub(crate) async fn ask<R: Request>(&mut self, request: R) -> Result<R::Response, CallError> {
        let managers = self.world.wanted_managers();
        let manager = managers[self.random.random_range(0..managers.len())];
        self.ask_manager(manager, request, DEADLINE).await
    }

    /// Sends a request once, to the manager on node `number`.
    pub(crate) async fn ask_manager<R: Request>(
        &self,
        number: u64,
        request: R,
        deadline: Duration,
    ) -> Result<R::Response, CallError> {
        let request: ControlRequest = request.into();
        let manager = addr(number);
        let link = SimulatedLink(self.world.clone());
        let frame =
            call(&link, manager, Expect::AnyManager, Method::Control, &request, deadline).await?;
        Response::from_frames(vec![frame]).map_err(|err| {
            self.world.trace().violation(format!("{request:?}: {err}"));
            CallError::Remote(err)
        })
    }

    /// Repeats a request until a leader has accepted or refused it.
    pub(crate) async fn decide<R: Request + Clone>(
        &mut self,
        request: R,
    ) -> Result<R::Response, RpcError> {
        loop {
            match self.ask(request.clone()).await {
                Ok(response) => return Ok(response),
                Err(CallError::Remote(err)) if !is_passing(err.code) => return Err(err),
                Err(_) => self.pause().await,
            }
        }
    }

    /// Like [`Self::decide`], for a request that is known to be valid. Returns `None` if the
    /// cluster's current state does not allow it.
    pub(crate) async fn insist<R: Request + Clone>(&mut self, request: R) -> Option<R::Response> {
        let err = match self.decide(request).await {
            Ok(response) => return Some(response),
            Err(err) => err,
        };
        self.check_refusal(&err);
        self.world.trace().note(format_args!("a request was refused: {:?}", err.code));
        self.pause().await;
        None
    }

    /// Reports a violation if `err` is an error that a valid request must never get.
    pub(crate) fn check_refusal(&self, err: &RpcError) {
        use ErrorCode::{Internal, InvalidArgument, PermissionDenied};
        if matches!(err.code, InvalidArgument | PermissionDenied | Internal) {
            self.world.trace().violation(format!("a good request was refused: {err}"));
        }
    }

    /// Waits until `find` finds something in the newest state of any manager.
    pub(crate) async fn wait_for<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        loop {
            if let Some(found) = self.world.newest().and_then(|state| find(&state)) {
                return found;
            }
            self.pause().await;
        }
    }

    pub(crate) async fn pause(&self) {
        tokio::time::sleep(PAUSE).await;
    }
}

const fn is_passing(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::Unavailable | ErrorCode::NotLeader | ErrorCode::OutcomeUnknown)
}
