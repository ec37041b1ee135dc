//! Prepares the items of an earlier version for a rollback that a user asks for.
//!
//! Configs belong to their version, and get their old data back. Secrets keep their current data
//! unless the user asks otherwise, because an old password was replaced for a reason.

use crate::Failure;
use crate::orchestrator::rollback;
use shoal_model::ServiceSpec;
use shoal_model::secret::SecretKind;
use shoal_model::stack::{Content, DeploymentState, Item, SecretData, Stack, StackSecret};
use shoal_store::State;
use std::collections::BTreeSet;

const WAY_OUT: &str = "use `--restore-secrets` to restore the earlier version's secrets";

/// Updates the items with the secrets and configs that they will be deployed with. Returns a
/// warning for each secret whose data will differ from the old version's.
pub fn prepare(state: &State, items: &mut Vec<Item>, restores_secrets: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut replaced = BTreeSet::new();
    for item in items.iter_mut() {
        if let Content::Secret(secret) = &mut item.content {
            if restores_secrets || secret.spec.kind == SecretKind::Config {
                restore_data(state, secret);
            } else {
                warnings.extend(keep_data(state, secret));
            }
        }
        if let Content::Service(service) = &mut item.content
            && !restores_secrets
        {
            warnings.extend(keep_replacements(state, &mut service.spec, &mut replaced));
        }
    }
    // Drop secrets that were replaced by a differently named secret and don't exist any more.
    // Replaced secrets are often removed.
    items.retain(|item| {
        let Content::Secret(secret) = &item.content else { return true };
        let spec = &secret.spec;
        let is_replaced = spec.kind == SecretKind::Secret && replaced.contains(&spec.name);
        !is_replaced || state.secret_by_name(spec.kind, &spec.name).is_some()
    });
    warnings
}

/// Refuses a rollback to version `number` if its prepared `items` match what is already running. It
/// would succeed, but fix nothing.
pub fn check_effect(
    state: &State,
    stack: &Stack,
    number: u64,
    items: &[Item],
) -> Result<(), Failure> {
    let acts = |content: &&Content| {
        matches!(content, Content::Service(_) | Content::Secret(_) | Content::Network(_))
    };
    let present = state.parts_of(stack.current.deployment_id).map(|part| &part.item.content);
    let is_same = items.iter().map(|item| &item.content).filter(acts).eq(present.filter(acts));
    if !is_same || stack.current.state != DeploymentState::Completed {
        return Ok(());
    }
    Err(Failure::precondition(format!(
        "version {number} of stack `{}` differs only in its secrets or variables, which a rollback keeps: use `--restore-secrets` to \
         bring back the old ones, or choose a version with `--to`",
        stack.name
    )))
}

/// Gives a secret or config its old data back, if the cluster still has that revision.
fn restore_data(state: &State, secret: &mut StackSecret) {
    let SecretData::Written { id, revision } = secret.data else { return };
    let kept = state.secret(id).map(|stored| stored.revision(revision));
    let kept = kept.filter(|kept| kept.number == revision);
    secret.data = kept.map_or(SecretData::Unknown, |kept| SecretData::New(kept.data.clone()));
}

/// Makes the version refer to the secret's current data.
fn keep_data(state: &State, secret: &mut StackSecret) -> Option<String> {
    let name = &secret.spec.name;
    let stored = state
        .secret_by_name(secret.spec.kind, name)
        .filter(|_| secret.data != SecretData::External)?;
    let today = SecretData::Written { id: stored.id, revision: stored.newest.number };
    let then = std::mem::replace(&mut secret.data, today);
    (then != secret.data).then(|| format!("secret `{name}` keeps its current data: {WAY_OUT}"))
}

/// If the service currently uses a differently named secret in place of the old version's, keeps
/// the current one, and adds the old name to `replaced`.
fn keep_replacements(
    state: &State,
    spec: &mut ServiceSpec,
    replaced: &mut BTreeSet<String>,
) -> Vec<String> {
    let Some(stored) = state.service_by_name(&spec.name) else { return Vec::new() };
    let mut warnings = Vec::new();
    for used in &mut spec.task.container.secrets {
        let Some(today) =
            rollback::counterpart(&stored.spec, used).filter(|today| today.name != used.name)
        else {
            continue;
        };
        warnings.push(format!(
            "service `{}` keeps secret `{}` instead of `{}`: {WAY_OUT}",
            spec.name, today.name, used.name
        ));
        replaced.insert(used.name.clone());
        rollback::adopt(used, today);
    }
    warnings
}
