//! The output of the `stack` commands about previews.

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::human;
use shoal_model::Timestamp;
use shoal_wire::v1::stack::{Deployed, PREVIEWS, Preview};

/// Lists the previews that the user can see. A 0.1.0 daemon has neither previews nor this endpoint.
pub(super) async fn list(client: &Client) -> Result<Vec<Preview>> {
    match client.v1(&PREVIEWS, &[]).send().await {
        Err(CliError::Daemon { .. }) if client.is_old_daemon().await? => Ok(Vec::new()),
        answer => answer,
    }
}

/// Formats an API timestamp in the user's local time, to the second.
pub(super) fn date(text: &str) -> Option<String> {
    Some(local_time::absolute(Timestamp::from_seconds(human::parse(text)?.seconds())))
}

/// Formats a preview's expiry for the `stack ls` table.
pub(super) fn expiry(preview: &Preview, now: Timestamp) -> String {
    if preview.removing {
        return "being removed".to_owned();
    }
    let at = human::parse(&preview.expires_at).unwrap_or(now);
    format!("in {}", human::since(now, at).to_lowercase())
}

/// Returns the plan's line about when the stack would be removed, or `None` if the stack is not a
/// preview.
pub(super) fn plan(stack: &str, deployed: &Deployed) -> Option<String> {
    let at = date(deployed.expires_at.as_deref()?)?;
    let earlier = deployed.earlier_expires_at.as_deref().and_then(date);
    let instead = earlier.map(|earlier| format!(", instead of {earlier}")).unwrap_or_default();
    Some(format!("preview {stack}: to be removed with its data at {at}{instead}\n"))
}
