//! Checks logins against this manager's own copy of the store, whether it leads or not.

use super::forward::ControlApi;
use crate::context::Context;
use futures_util::future::BoxFuture;
use shoal_model::access::{Authenticated, CredentialDigest, LoginRefusal};
use shoal_rules::access::identities::grants::keeps_roles;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A follower that is this far behind its leader, or a leader that has not heard from a majority
/// for this long, may have missed the removal of a login. An election takes less time than this.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long open streams outlast [`SILENCE_MAX`]. A manager that has just stopped leading has not
/// heard of its successor yet.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// How often the login of an open stream is checked. Neither expiry nor lost contact changes the
/// store, so a watch would not be enough.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

impl ControlApi {
    /// Identifies the user who has presented the credential with this digest.
    ///
    /// # Errors
    /// The credential is not valid, or this manager can't tell.
    pub fn authenticate(&self, digest: &CredentialDigest) -> Result<Authenticated, LoginRefusal> {
        if !is_in_touch(&self.context) {
            return Err(LoginRefusal::OutOfTouch);
        }
        self.context.store.view().authenticate(digest, self.context.clock.now())
    }

    /// Returns a future that completes once `login` has expired, was removed or has lost a role, or
    /// this manager can no longer verify it.
    pub fn login_ended(&self, login: Authenticated) -> BoxFuture<'static, ()> {
        let context = self.context.clone();
        Box::pin(async move {
            context.cancel.run_until_cancelled(while_valid(&context, &login)).await;
        })
    }
}

async fn while_valid(context: &Context, login: &Authenticated) {
    let mut in_touch_at = Instant::now();
    loop {
        sleep(CHECK_PERIOD).await;
        if is_in_touch(context) {
            in_touch_at = Instant::now();
        }
        let now = context.store.view().login(login.credential, context.clock.now());
        let holds = now.is_ok_and(|now| keeps_roles(&login.access, &now.access));
        if !holds || in_touch_at.elapsed() > HANDOVER_MAX {
            return;
        }
    }
}

fn is_in_touch(context: &Context) -> bool {
    let is_recent =
        |silence: Option<Duration>| silence.is_some_and(|silence| silence < SILENCE_MAX);
    is_recent(context.consensus.staleness()) || is_recent(context.consensus.majority_silence())
}
