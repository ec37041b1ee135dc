//! Heartbeats beside the session, for as long as those within it get no answer.
//!
//! A long message holds up all that follows it on its stream. These heartbeats have streams of
//! their own, so the node stays in contact and its fenced tasks keep running.

use super::open::Open;
use super::search::Search;
use futures_util::future::BoxFuture;
use shoal_model::rpc::Method;
use shoal_model::session::{LeaseProlonged, ProlongLease};
use shoal_transport::call;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

/// Heartbeat periods for which an answer is awaited, and so the most calls that are open at once.
const WAIT_PERIODS_MAX: u32 = 10;

/// Sends one heartbeat, and prolongs the lease by its answer.
pub(super) fn ask(search: Arc<Search>, open: &Open) -> BoxFuture<'static, ()> {
    let (addr, manager) = (open.addr, open.manager);
    let request = ProlongLease { session_id: open.id };
    let wait = open.heartbeat_period * WAIT_PERIODS_MAX;
    Box::pin(async move {
        let asked_at_ns = search.tasks.shared().clock.boottime_ns();
        match call(&*search.connector, addr, manager, Method::ProlongLease, &request, wait).await {
            Ok(LeaseProlonged { fence_timeout_ms }) => {
                let fence_timeout = Duration::from_millis(fence_timeout_ms);
                search.tasks.prolong_lease(asked_at_ns, fence_timeout).await;
            }
            Err(err) => debug!(%addr, %err, "the lease was not prolonged"),
        }
    })
}
