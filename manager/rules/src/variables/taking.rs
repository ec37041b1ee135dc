//! What a deployment does to the stored variables, and what it gets from them in the leader.

use super::record;
use crate::{Failure, IdSource};
use shoal_model::cluster::Redacted;
use shoal_model::command::StoreAction;
use shoal_model::control::request::DeployStack;
use shoal_model::level;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::SecretKind;
use shoal_model::stack::{Content, Item, SecretData};
use shoal_model::variables::{TakenVariables, joined};
use shoal_store::State;
use std::collections::BTreeSet;

/// Refuses the items that an older manager could not read.
pub fn check_level(state: &State, items: &[Item]) -> Result<(), Failure> {
    if state.feature_level() < level::V0_3 && items.iter().any(Item::is_about_variables) {
        return Err(Failure::precondition(
            "the cluster stores variables once all nodes are upgraded: leave out `Variables`",
        ));
    }
    Ok(())
}

/// Gives the secrets that come without data what users have set for them since their last
/// deployment. This happens before the version is checked, so the data is the caller's own change.
pub fn add_due_data(state: &State, request: &mut DeployStack) {
    let Some(stored) = state.variables_of(&request.name) else { return };
    let Some(taken) = request.variables.as_mut().filter(|_| request.restores.is_none()) else {
        return;
    };
    let mut due = stored.due_secrets.clone();
    for item in &mut request.items {
        if let Content::Secret(secret) = &mut item.content
            && secret.spec.kind == SecretKind::Secret
            && secret.data == SecretData::Unknown
            && due.remove(&secret.spec.name)
            && let Some(pieces) = stored.secrets.get(&secret.spec.name)
        {
            secret.data = SecretData::New(Redacted(joined(pieces).into_bytes()));
            taken.secrets.insert(secret.spec.name.clone(), pieces.clone());
        }
    }
}

/// The write that goes into the entry which commits the version with these `items`.
///
/// # Errors
/// The variables have changed since the files were read, or the version would lose a value.
pub fn write(
    state: &State,
    request: &DeployStack,
    items: &[&Item],
    ids: &dyn IdSource,
) -> Result<Option<StoreAction>, Failure> {
    check_level(state, &request.items)?;
    let Some(taken) = &request.variables else { return Ok(None) };
    let stack = &request.name;
    // A version that overwrites nothing counts as made before the other change.
    let has_due = state.variables_of(stack).is_some_and(|stored| !stored.due_secrets.is_empty());
    let overwrites = has_due || !taken.values.is_empty() || !taken.removed.is_empty();
    if overwrites && taken.revision != record::revision(state, stack) {
        let text = format!(
            "the variables of stack `{stack}` were changed while this version was prepared: deploy again"
        );
        return Err(Failure::new(ErrorCode::Conflict, text));
    }
    check_blanks(state, stack, taken, items)?;
    let mut draft = record::draft(state, stack, ids);
    for key in &taken.removed {
        draft.values.remove(key);
    }
    draft.values.extend(taken.values.clone());
    draft.files.extend(taken.files.iter().cloned());
    if request.restores.is_some() {
        return record::write(state, draft);
    }
    draft.secrets.retain(|name, _| state.secret_by_name(SecretKind::Secret, name).is_some());
    for item in items {
        let Content::Secret(secret) = &item.content else { continue };
        let name = &secret.spec.name;
        match (secret.spec.kind, &secret.data) {
            (SecretKind::Secret, SecretData::New(_)) => {
                draft.due_secrets.remove(name);
                draft.secrets.remove(name);
                draft.secrets.extend(taken.secrets.get(name).map(|it| (name.clone(), it.clone())));
            }
            // The item was staged, so `add_due_data` has not seen it.
            (SecretKind::Secret, SecretData::Unknown) if draft.due_secrets.contains(name) => {
                return Err(Failure::precondition(format!(
                    "secret `{name}` is to get new data, which the cluster can't add to a stack of \
                     this size: give its variables in the environment for this one deployment"
                )));
            }
            _ => {}
        }
    }
    draft.due_secrets.retain(|name| draft.secrets.contains_key(name));
    record::write(state, draft)
}

/// A client knows which variables had a value only if the current version has recorded them. If it
/// has not, the services themselves show what a blank would erase.
fn check_blanks(
    state: &State,
    stack: &str,
    taken: &TakenVariables,
    items: &[&Item],
) -> Result<(), Failure> {
    if taken.blank.is_empty() || record::current_fillings(state, stack).is_some() {
        return Ok(());
    }
    let blank: BTreeSet<_> = taken.blank.iter().map(String::as_str).collect();
    for spec in items.iter().filter_map(|item| Some(&item.service()?.spec)) {
        let own = state.service_by_name(&spec.name).filter(|it| it.stack() == Some(stack));
        let Some(own) = own else { continue };
        let new: BTreeSet<_> = spec.task.container.env.iter().map(String::as_str).collect();
        let names: BTreeSet<_> = new.iter().filter_map(|it| Some(it.split_once('=')?.0)).collect();
        let is_erased = |name: &str| {
            new.contains(format!("{name}=").as_str())
                || (blank.contains(name) && !names.contains(name))
        };
        let mut old = own.spec.task.container.env.iter().filter_map(|line| line.split_once('='));
        if let Some((name, _)) = old.find(|(name, value)| !value.is_empty() && is_erased(name)) {
            return Err(Failure::precondition(format!(
                "`{name}` of service `{}` has a value and would have none, because these variables \
                 are not set: {}. Deploy once from the folder that has the `.env`, or use \
                 `shoal env set -p {stack} NAME=VALUE`",
                spec.name,
                taken.blank.join(", ")
            )));
        }
    }
    Ok(())
}
