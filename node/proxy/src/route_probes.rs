//! Probes each of the given routes once, so that a deployment can check its outcome.
//!
//! The daemon's connection to the proxy takes one request at a time, and must stay free for new
//! states. So the probes run in the background, and the daemon polls for their result.

use crate::probe;
use crate::table::{Route, Table};
use futures_util::future::join_all;
use shoal_model::route::RouteKey;
use shoal_model::route::probe::{ProbeRoutes, RESPONSE_TIMEOUT, ROUTES_MAX, RouteResponses};
use shoal_spawn::AbortOnDropHandle;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use tokio::time::timeout;

/// Maximum number of probe requests in progress. A further request cancels the oldest.
const QUESTIONS_MAX: usize = 16;

struct Question {
    id: u64,
    result: Arc<OnceLock<RouteResponses>>,
    _work: AbortOnDropHandle<()>,
}

/// The probe requests whose results have not been fetched yet.
#[derive(Default)]
pub(crate) struct RouteProbes(VecDeque<Question>);

impl RouteProbes {
    /// Starts the probes if the request is new. Returns the responses once all probes have
    /// finished.
    pub(crate) fn poll(&mut self, table: &Table, asked: &ProbeRoutes) -> Option<RouteResponses> {
        if let Some(index) = self.0.iter().position(|known| known.id == asked.id) {
            let responses = self.0.get(index)?.result.get()?.clone();
            self.0.remove(index);
            return Some(responses);
        }
        let routes = asked.routes.iter().take(ROUTES_MAX).filter_map(|key| table.route_of(key));
        let probes = join_all(routes.map(|route| respond(Arc::clone(route), asked.id)));
        let result = Arc::new(OnceLock::new());
        let own = Arc::clone(&result);
        let work = shoal_spawn::spawn(async move {
            let responses = probes.await.into_iter().flatten().collect();
            own.get_or_init(|| responses);
        });
        if self.0.len() >= QUESTIONS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Question { id: asked.id, result, _work: AbortOnDropHandle::new(work) });
        None
    }
}

/// Probes one of the route's ready tasks, selected by the random `choice`. Returns `None` if there
/// is no ready task.
async fn respond(route: Arc<Route>, choice: u64) -> Option<(RouteKey, Option<u16>)> {
    let tasks = route.service.tasks();
    let index = choice.checked_rem(tasks.len() as u64)?;
    let task = Arc::clone(tasks.get(usize::try_from(index).ok()?)?);
    let request = probe::request(&route)?;
    // The lease keeps the task from being stopped during the probe.
    let _lease = task.lease();
    let head = timeout(RESPONSE_TIMEOUT, probe::send(&route, &task, request)).await;
    Some((route.key.clone(), head.ok().and_then(Result::ok).map(|head| head.status().as_u16())))
}
