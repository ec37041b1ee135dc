//! Reads and writes the object with a stack's variables, and finds the interpolations of its
//! versions.

use super::authors::Setter;
use crate::{Failure, IdSource};
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::variables::{Filling, StackVariables, VARIABLES_BYTES_MAX};
use shoal_model::stack::{Item, StackVersion};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::store::object::StoreObject as _;
use shoal_model::{Meta, StackId, codec};
use shoal_store::State;

/// Removes the variables of a stack that is being removed.
pub fn removal(state: &State, stack: &str) -> Option<StoreAction> {
    state.variables_of(stack).map(|stored| StoreAction::Remove { key: stored.key(), version: None })
}

pub(super) fn revision(state: &State, stack: &str) -> u64 {
    state.variables_of(stack).map_or(0, |stored| stored.meta.version.0)
}

/// A copy of the stack's variables to change.
pub(super) fn draft(state: &State, stack: &str, ids: &dyn IdSource) -> StackVariables {
    state.variables_of(stack).cloned().unwrap_or_else(|| empty(stack, ids.bits()))
}

pub(super) fn empty(stack: &str, id_bits: u128) -> StackVariables {
    let (id, meta) = (StackId::from_bits(id_bits), Meta::default());
    let (values, files, secrets, due_secrets, deployers, displaced) = Default::default();
    StackVariables {
        id,
        meta,
        stack: stack.to_owned(),
        values,
        files,
        secrets,
        due_secrets,
        deployers,
        admins_revision: 0,
        displaced,
    }
}

/// Stores the draft, if it differs from what the store has.
pub(super) fn write(
    state: &State,
    mut draft: StackVariables,
    setter: Setter,
) -> Result<Option<StoreAction>, Failure> {
    if setter != Setter::Admin {
        crate::access::backup_keys::check_variables(state, &draft)?;
    }
    draft.deployers.retain(|key, _| draft.values.contains_key(key));
    let stored = state.variables_of(&draft.stack);
    if let Some(stored) = stored {
        setter.note_displaced(stored, &mut draft);
    }
    let has_variables = !draft.values.is_empty() || !draft.displaced.is_empty();
    if !has_variables && draft.files.is_empty() && draft.secrets.is_empty() {
        return Ok(removal(state, &draft.stack));
    }
    check_size(&draft.stack, codec::encode(&draft).map_or(usize::MAX, |bytes| bytes.len()))?;
    if stored == Some(&draft) {
        return Ok(None);
    }
    if setter == Setter::Admin {
        draft.admins_revision = revision(state, &draft.stack) + 1;
    }
    Ok(match stored {
        Some(_) => Some(StoreAction::Update(Object::StackVariables(Box::new(draft)))),
        None => Some(StoreAction::Create(Object::StackVariables(Box::new(draft)))),
    })
}

pub(super) fn check_size(stack: &str, bytes: usize) -> Result<(), Failure> {
    if bytes <= VARIABLES_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "the variables of stack `{stack}` would exceed {} KiB: remove some with `shoal env rm`, \
         or move a large value into the `file` of a secret",
        VARIABLES_BYTES_MAX >> 10
    );
    Err(Failure::new(ErrorCode::ResourceExhausted, text))
}

/// The interpolations of a version. `None`: the version's client has not recorded them.
pub(super) fn fillings<'a>(state: &'a State, version: &StackVersion) -> Option<Vec<&'a Filling>> {
    let items = state.parts_of(version.deployment_id).map(|part| &part.item);
    let lists: Vec<_> = items.filter_map(Item::fillings).collect();
    (!lists.is_empty()).then(|| lists.into_iter().flatten().collect())
}

/// The [`fillings`] of the stack's current version.
pub(super) fn current_fillings<'a>(state: &'a State, stack: &str) -> Option<Vec<&'a Filling>> {
    fillings(state, &state.stack_by_name(stack)?.current)
}
