//! Moves traffic to other nodes before an ingress node's proxy stops. The leader reports when that
//! is done.

use super::state::Member;
use shoal_model::control::request::LeaveForShutdown;
use shoal_model::control::{ControlRequest, Response as _};
use shoal_model::ingress::{Awaited, LeaveProgress};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::Method;
use shoal_transport::{Expect, call};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// Longest time for one manager to answer.
const CALL_DEADLINE: Duration = Duration::from_secs(2);
/// How long a leaving ingress node waits while no leader responds. Traffic can't be moved without a
/// leader, and this is long enough for an election.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The longest wait for traffic to move to other nodes. systemd ends a shutdown by force after half
/// an hour, and the containers need part of that time to stop.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Returns when the proxy may stop, or when no leader answers.
pub(super) async fn leave(member: &Member) {
    let end = Instant::now() + WAIT_MAX;
    let mut answered_at = None;
    let mut logged = None;
    while Instant::now() < end {
        match timeout(SILENCE_MAX, ask(member)).await.ok().flatten() {
            Some(LeaveProgress::Waiting { awaited, time_left }) => {
                answered_at = Some(Instant::now());
                if awaited != Awaited::Checks && logged.replace(awaited) != Some(awaited) {
                    let seconds_max = time_left.as_secs();
                    tracing::info!(%awaited, seconds_max, "waiting for traffic to move to other nodes");
                }
            }
            Some(LeaveProgress::TimedOut(awaited)) => {
                tracing::warn!(%awaited, "timed out waiting for traffic to move; clients may still \
                     connect to this node");
                return;
            }
            Some(LeaveProgress::Left | LeaveProgress::Last) => return,
            None if answered_at.is_some_and(|at| at.elapsed() < SILENCE_MAX) => {}
            None => {
                tracing::info!("no leader responds, so traffic is not moved off this node");
                return;
            }
        }
        sleep(POLL_PERIOD).await;
    }
}

/// Sends the shutdown notice to the managers one at a time, and returns the first response.
async fn ask(member: &Member) -> Option<LeaveProgress> {
    let request = ControlRequest::from(LeaveForShutdown);
    let calls = member.ports.calls();
    for peer in member.managers() {
        let expect = Expect::listed(&peer);
        match call(&*calls, peer.addr, expect, Method::Attach, &request, CALL_DEADLINE).await {
            Ok(frame) => return LeaveProgress::from_frames(vec![frame]).ok(),
            Err(err) => {
                tracing::debug!(err = %chain(&err), "a manager did not respond to this node's \
                     shutdown notice")
            }
        }
    }
    None
}
