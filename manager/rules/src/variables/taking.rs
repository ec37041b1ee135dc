//! How a deployment changes the stored variables, and which values the leader takes from them.

use super::authors::{self, Chosen, Setter};
use super::record;
use crate::{Failure, IdSource, access};
use shoal_model::cluster::Redacted;
use shoal_model::cluster::level;
use shoal_model::control::request::DeployStack;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::SecretKind;
use shoal_model::stack::variables::{StackVariables, TakenVariables, joined};
use shoal_model::stack::{Content, Item, SecretData};
use shoal_model::store::command::StoreAction;
use shoal_store::State;
use std::collections::BTreeSet;

/// Refuses the items that an older manager could not read.
pub fn check_level(state: &State, items: &[Item]) -> Result<(), Failure> {
    if state.feature_level() < level::V0_3 && items.iter().any(Item::is_about_variables) {
        return Err(Failure::precondition(
            "the cluster can't store variables until all nodes are upgraded: omit `Variables`",
        ));
    }
    Ok(())
}

/// Fills secrets that the request has no data for with the values that users have set since their
/// last deployment. This happens before the version is checked, so the data counts as the caller's
/// own change.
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

/// Returns the variables write for the log entry that commits the version with these `items`.
///
/// # Errors
/// The variables have changed since the files were read, or the version would lose a value, or
/// it would give an admin's rights to a deployer's value.
pub fn write(
    state: &State,
    request: &DeployStack,
    items: &[&Item],
    setter: Setter,
    ids: &dyn IdSource,
) -> Result<Option<StoreAction>, Failure> {
    check_level(state, &request.items)?;
    let Some(taken) = &request.variables else { return Ok(None) };
    let stack = &request.name;
    if conflicts(state.variables_of(stack), taken, setter) {
        let text = format!(
            "the variables of stack `{stack}` were changed while this version was prepared: deploy again"
        );
        return Err(Failure::new(ErrorCode::Conflict, text));
    }
    check_blanks(state, stack, taken, items)?;
    let chosen = match setter {
        Setter::Admin => authors::check(state, request, items)?,
        Setter::Deployer(_) => Chosen::new(),
    };
    let mut draft = record::draft(state, stack, ids);
    for key in &taken.removed {
        draft.values.remove(key);
    }
    let has_deployers = access::has_deployers(state, stack);
    for value in &taken.values {
        // Storing an existing value again doesn't count as reviewing it, so it keeps its author.
        let author = match chosen.get(&value.0) {
            Some(id) => Setter::Deployer(*id),
            None if request.restores.is_some() => Setter::of(Some(&draft), value, has_deployers),
            None => setter,
        };
        author.sign(&mut draft, &value.0);
    }
    draft.values.extend(taken.values.clone());
    draft.files.extend(taken.files.iter().cloned());
    if request.restores.is_some() {
        return record::write(state, draft, setter);
    }
    draft.secrets.retain(|name, _| state.secret_by_name(SecretKind::Secret, name).is_some());
    let is_overtaken = taken.revision != record::revision(state, stack);
    for item in items {
        let Content::Secret(secret) = &item.content else { continue };
        let name = &secret.spec.name;
        // Skip a secret whose data was changed in the meantime. That data stays pending until the
        // next deployment.
        if is_overtaken && draft.due_secrets.contains(name) {
            continue;
        }
        match (secret.spec.kind, &secret.data) {
            (SecretKind::Secret, SecretData::New(_)) => {
                draft.due_secrets.remove(name);
                draft.secrets.remove(name);
                draft.secrets.extend(taken.secrets.get(name).map(|it| (name.clone(), it.clone())));
            }
            // The secret was uploaded as a staged part, so `add_due_data` could not fill in its
            // data.
            (SecretKind::Secret, SecretData::Unknown) if draft.due_secrets.contains(name) => {
                return Err(Failure::precondition(format!(
                    "secret `{name}` needs new data, but the stack is too large for the cluster \
                     to add it: set the secret's variables in the environment for this deployment"
                )));
            }
            _ => {}
        }
    }
    draft.due_secrets.retain(|name| draft.secrets.contains_key(name));
    record::write(state, draft, setter)
}

/// Whether a version would overwrite a change that its author has not seen. A deployer's change
/// never blocks an admin, or repeated changes could block the admin for ever.
fn conflicts(stored: Option<&StackVariables>, taken: &TakenVariables, setter: Setter) -> bool {
    let has_missed = match setter {
        Setter::Admin => stored.is_some_and(|stored| taken.revision < stored.admins_revision),
        Setter::Deployer(_) => taken.revision != stored.map_or(0, |stored| stored.meta.version.0),
    };
    // There is no conflict if the version overwrites nothing: it is treated as if it came before
    // the other change.
    let has_due = stored.is_some_and(|stored| !stored.due_secrets.is_empty());
    has_missed && (has_due || !taken.values.is_empty() || !taken.removed.is_empty())
}

/// Checks that no blank erases an existing value. A client knows which variables had a value only
/// if the current version recorded them. Otherwise the services' specs show what a blank would
/// erase.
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
                "`{name}` of service `{}` would lose its value, because these variables are not \
                 set: {}. Deploy once from the directory that has the `.env`, or use `shoal env \
                 set -p {stack} NAME=VALUE`",
                spec.name,
                taken.blank.join(", ")
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::stack::variables::VariableKey;

    const DEPLOYER: Setter = Setter::Deployer(None);

    #[test]
    fn a_version_conflicts_only_if_it_overwrites_and_an_admins_only_with_an_admins_change() {
        let mut stored = StackVariables { admins_revision: 5, ..record::empty("shop", 1) };
        stored.meta.version.0 = 9;
        for (setter, revision, changes, expected) in [
            (Setter::Admin, 4, 1, true),
            (Setter::Admin, 5, 1, false),
            (DEPLOYER, 5, 1, true),
            (DEPLOYER, 5, 0, false),
            (DEPLOYER, 9, 1, false),
        ] {
            let removed = vec![VariableKey::default(); changes];
            let taken = TakenVariables { revision, removed, ..TakenVariables::default() };
            assert_eq!(conflicts(Some(&stored), &taken, setter), expected, "{setter:?} {revision}");
        }
    }

    #[test]
    fn an_admins_value_stays_displaced_until_an_admin_sets_or_removes_the_variable() {
        let [admin_sets, admin_removes] = [true, false].map(|sets| (Setter::Admin, sets));
        let [sets, removes] = [true, false].map(|sets| (DEPLOYER, sets));
        for (steps, expected) in [
            (vec![sets, removes], false),
            (vec![admin_sets, removes], true),
            (vec![admin_sets, sets, removes], true),
            (vec![admin_sets, removes, sets, removes], true),
            (vec![admin_sets, removes, admin_sets], false),
            (vec![admin_sets, sets, admin_removes], false),
        ] {
            let (mut stored, key) = (record::empty("shop", 1), VariableKey::default());
            for &(setter, has_value) in &steps {
                let mut draft = stored.clone();
                draft.values = has_value.then(|| (key.clone(), None)).into_iter().collect();
                setter.sign(&mut draft, &key);
                setter.note_displaced(&stored, &mut draft);
                stored = draft;
            }
            assert_eq!(stored.displaced.contains_key(&key), expected, "{steps:?}");
        }
    }

    #[test]
    fn a_value_that_was_read_and_is_gone_is_no_admins() {
        let value = |text: &str| (VariableKey::default(), Some(Redacted(text.to_owned())));
        let stored = StackVariables { values: [value("own")].into(), ..record::empty("shop", 1) };
        assert_eq!(Setter::of(Some(&stored), &value("own"), true), Setter::Admin);
        assert_eq!(Setter::of(Some(&stored), &value("other"), true), DEPLOYER);
        assert_eq!(Setter::of(None, &value("other"), true), DEPLOYER);
        assert_eq!(Setter::of(None, &value("other"), false), Setter::Admin);
    }
}
