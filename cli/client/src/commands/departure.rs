//! Waits for an ingress node to go out of service or return to it. The leader decides when the
//! transition is complete.

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::wait::{Changes, Look, retry, wait_until, within};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::ingress::{
    INGRESS, IngressNode, IngressStanding, LEAVE, LeaveRequest, LeaveState, Leaving,
};
use std::time::Duration;
use tokio::time::Instant;

const POLL_PERIOD: Duration = Duration::from_millis(250);

/// Timeout for one request. An ssh connection may hang forever.
const ANSWER_MAX: Duration = Duration::from_secs(40);

/// How long a returning node may still be reported as failed or leaving.
const RETURN_MAX: Duration = Duration::from_secs(60);

/// Takes a node out of service, waits until it may be stopped, and returns the state that ended the
/// wait. `say` is called with progress messages for the user.
pub(crate) async fn leave(
    client: &Client,
    node: &str,
    hold_seconds: Option<u64>,
    say: impl Fn(&str),
) -> Result<LeaveState> {
    let request = LeaveRequest { hold_seconds };
    let ask = async || client.v1(&LEAVE, &[node]).body(&request).send().await.map(Some);
    follow(client, ask, say).await
}

/// Waits until no traffic is sent to a node that has been drained.
pub(crate) async fn follow_drain(client: &Client, node_id: &str, say: impl Fn(&str)) -> Result<()> {
    let ask = async || {
        let nodes = client.v1(&INGRESS, &[]).send().await?.nodes;
        let leaving =
            nodes.into_iter().find(|node| node.id == node_id).and_then(|node| node.leaving);
        // Ignore the state `Last`: the drained node then stays in service and keeps serving, so no
        // warning is needed.
        Ok(leaving.filter(|leaving| leaving.state != LeaveState::Last))
    };
    unless_too_old(follow(client, ask, say).await.map(drop))
}

/// Waits until a returning node has recovered enough for the next node to leave.
pub(crate) async fn follow_return(
    client: &Client,
    node_id: &str,
    say: impl Fn(&str),
) -> Result<()> {
    let end = Instant::now() + RETURN_MAX;
    let mut has_said = false;
    wait_until(Changes::every(POLL_PERIOD), async || {
        let ask = async || within(ANSWER_MAX, client.v1(&INGRESS, &[]).send()).await;
        let ingress = retry(client, ask).await?;
        let delay = ingress.balancer_delay_seconds;
        let node = ingress.nodes.into_iter().find(|node| node.id == node_id);
        let Some(node) = node.filter(|node| !node.settled) else { return Ok(Look::Done(())) };
        let is_away = matches!(node.standing, IngressStanding::Failed | IngressStanding::Leaving);
        if is_away && Instant::now() >= end {
            let IngressNode { name, standing, reason, .. } = node;
            return Err(CliError::Refused(format!(
                "node `{name}` is not back in service; its ingress status is {standing} \
                 ({reason}): see `shoal ingress ls`"
            )));
        }
        if node.in_service && node.balanced && !std::mem::replace(&mut has_said, true) {
            say(&format!(
                "back in service; giving the load balancer {delay} s to notice (`shoal ingress update --balancer-delay`)"
            ));
        }
        Ok(Look::Pending)
    })
    .await
}

/// Ignores the error of a cluster that still has 0.1.0 nodes. Such a cluster does not track which
/// nodes are in service, so there is nothing to wait for.
pub(crate) fn unless_too_old(outcome: Result<()>) -> Result<()> {
    outcome.or_else(|error| if is_too_old(&error) { Ok(()) } else { Err(error) })
}

/// Whether a request about ingress has failed because the cluster still has nodes of 0.1.0.
pub(crate) const fn is_too_old(error: &CliError) -> bool {
    matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::FailedPrecondition))
}

async fn follow(
    client: &Client,
    ask: impl AsyncFn() -> Result<Option<Leaving>>,
    say: impl Fn(&str),
) -> Result<LeaveState> {
    let mut said = String::new();
    let mut is_first_look = true;
    wait_until(Changes::every(POLL_PERIOD), async || {
        let leaving = retry(client, async || within(ANSWER_MAX, ask()).await).await?;
        let Leaving { state, awaited, seconds_left } = leaving.unwrap_or_default();
        let awaited = awaited.unwrap_or_default();
        match state {
            LeaveState::Left => {}
            LeaveState::Last => {
                say("no other node can take over its traffic, so it stays in service")
            }
            LeaveState::TimedOut => say(&format!(
                "timed out waiting for {awaited}: check `shoal status` for a failing provider, or \
                 allow more time with `shoal ingress update --leave-timeout`"
            )),
            LeaveState::Waiting => {
                // Print no progress at the first poll, so that a very short wait produces no
                // output.
                if !std::mem::take(&mut is_first_look) && said != awaited {
                    say(&format!("waiting for {awaited}, at most {seconds_left} s"));
                    said = awaited;
                }
                return Ok(Look::Pending);
            }
        }
        Ok(Look::Done(state))
    })
    .await
}
