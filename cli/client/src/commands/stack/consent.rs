//! Handles all destructive changes the same way: they are shown, and need the user's confirmation.
//! Without a terminal nothing is changed, and the error explains how to confirm.

use super::objects::warn;
use crate::args::stack::DeployArgs;
use crate::commands::prune::confirm;
use crate::error::{CliError, Result};
use shoal_compose::Stack;
use shoal_model::primitives::error::escaped;
use shoal_wire::v1::stack::{Loss, LossKind};
use std::io::IsTerminal as _;

/// Whether the user can see a question and answer it.
pub(super) fn can_ask() -> bool {
    std::io::stdin().is_terminal()
}

/// Shows `text`, and asks whether to continue.
///
/// # Errors
/// Fails if the user declines, or if there is no terminal. In the latter case the error ends with
/// `advice`.
pub(super) fn ask(text: &str, advice: &str) -> Result<()> {
    if !can_ask() {
        return Err(refusal(text, advice));
    }
    warn(text);
    if confirm()? { Ok(()) } else { Err(CliError::refused("nothing was changed")) }
}

/// Returns the error for a change that the user has not confirmed.
pub(super) fn refusal(text: &str, advice: &str) -> CliError {
    CliError::Refused(format!("{text}\nNothing was changed. {advice}"))
}

/// Asks the user to confirm the losses that the leader has found. `--prune` confirms the loss of
/// routes, unless the file has a routing key that has no effect. A plan never prompts.
pub(super) fn accept(losses: &[Loss], stack: &Stack, args: &DeployArgs) -> Result<()> {
    let mut labels = stack.services.iter().flat_map(|service| service.spec.labels.keys());
    let has_typo = stack.has_ignored_routes || labels.any(|key| key.starts_with("shoal.rout"));
    let is_pruned = |loss: &&Loss| loss.kind == LossKind::LastRoute && args.wait.prune && !has_typo;
    let open: Vec<_> = losses.iter().filter(|loss| !is_pruned(loss)).collect();
    if open.is_empty() {
        return Ok(());
    }
    let for_route = match has_typo {
        true => {
            "Correct or remove the key that has no effect; --prune does not override this check."
        }
        false => "To remove the route, add --prune.",
    };
    let for_data =
        "To start without that data, which stays where it is, add --ignore-existing-data.";
    let advices = [(LossKind::LastRoute, for_route), (LossKind::Data, for_data)].into_iter();
    let advices = advices.filter(|(kind, _)| open.iter().any(|loss| loss.kind == *kind));
    let advice = Vec::from_iter(advices.map(|(_, text)| text)).join(" ");
    let text = Vec::from_iter(open.iter().map(|loss| escaped(&loss.text))).join("\n");
    if args.wait.plan { Err(refusal(&text, &advice)) } else { ask(&text, &advice) }
}
