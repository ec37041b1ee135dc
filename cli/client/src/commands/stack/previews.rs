//! What the commands of stacks say about previews.

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::human;
use shoal_model::Timestamp;
use shoal_wire::v1::stack::{Deployed, PREVIEWS, Preview};

/// The previews that the user sees. A daemon of 0.1.0 has neither previews nor their route.
pub(super) async fn list(client: &Client) -> Result<Vec<Preview>> {
    match client.v1(&PREVIEWS, &[]).send().await {
        Err(CliError::Daemon { .. }) if client.is_old_daemon().await? => Ok(Vec::new()),
        answer => answer,
    }
}

/// A time of the API on the user's clock, to the second.
pub(super) fn date(text: &str) -> Option<String> {
    Some(local_time::absolute(Timestamp::from_seconds(human::parse(text)?.seconds())))
}

/// The cell of `stack ls`.
pub(super) fn expiry(preview: &Preview, now: Timestamp) -> String {
    if preview.removing {
        return "being removed".to_owned();
    }
    let at = human::parse(&preview.expires_at).unwrap_or(now);
    format!("in {}", human::since(now, at).to_lowercase())
}

/// The line of a plan that says when the stack would be removed. `None`: it is no preview.
pub(super) fn plan(stack: &str, deployed: &Deployed) -> Option<String> {
    let at = date(deployed.expires_at.as_deref()?)?;
    let earlier = deployed.earlier_expires_at.as_deref().and_then(date);
    let instead = earlier.map(|earlier| format!(", instead of {earlier}")).unwrap_or_default();
    Some(format!("preview {stack}: to be removed with its data at {at}{instead}\n"))
}
