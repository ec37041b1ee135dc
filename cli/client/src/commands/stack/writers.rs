//! Asks the user whether several replicas may write one volume.

use crate::commands::prune;
use crate::error::{CliError, Result};
use shoal_compose::Stack;

/// Prompts the user, and records the answers in the specs, so that the stack remembers them.
/// Without a terminal there is no prompt, and the leader's error names the Compose key to set
/// instead.
pub(super) fn confirm(stack: &mut Stack) -> Result<()> {
    if !super::consent::can_ask() {
        return Ok(());
    }
    for (volume, service) in stack.unconfirmed_volumes() {
        eprintln!(
            "The replicas of {service} will all write the one volume {volume}. That is fine for \
             uploads, but corrupts a database. They then all run on one node, and stop when it \
             fails."
        );
        if !prune::confirm()? {
            return Err(CliError::Refused(format!(
                "nothing was changed: run one replica of `{service}`, or give each its own volume \
                 with `{{{{.Task.Slot}}}}` in the volume's `name`"
            )));
        }
        stack.allow_writers(&volume);
    }
    Ok(())
}
