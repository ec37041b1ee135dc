//! Probes a set of routes once each, to check that they still work after a deployment.

use crate::route::RouteKey;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum number of routes in one probe request.
pub const ROUTES_MAX: usize = 50;
/// A probe that gets no response within this time has failed.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP status of each probe, or `None` if it got no response. A route without a ready task is
/// left out.
pub type RouteResponses = BTreeMap<RouteKey, Option<u16>>;

/// Asks a node's proxy to send a `GET` for the path of each route to one of its tasks. The answer
/// is `None` if the node runs no proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRoutes {
    /// A random id, by which the proxy recognises the request when its daemon polls for the result.
    pub id: u64,
    pub routes: BTreeSet<RouteKey>,
}

impl NodeQuery for ProbeRoutes {
    const METHOD: Method = Method::ProbeRoutes;
    type Request = Self;
    type Frame = Option<RouteResponses>;
    type Answer = Option<RouteResponses>;

    fn deadline(&self) -> Duration {
        RESPONSE_TIMEOUT + Duration::from_secs(3)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self {
        self.clone()
    }

    fn check(&self, mut responses: Self::Frame) -> Result<Self::Answer, RpcError> {
        responses.iter_mut().for_each(|all| all.retain(|key, _| self.routes.contains(key)));
        Ok(responses)
    }
}
