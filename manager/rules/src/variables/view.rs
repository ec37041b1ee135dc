//! The view of a stack's variables that its deployers get.

use super::record;
use shoal_model::cluster::level;
use shoal_model::secret::SecretKind;
use shoal_model::stack::DeploymentState;
use shoal_model::stack::variables::{
    Filling, StackVariables, VariableKey, VariableState, VariablesView, fingerprint, joined,
};
use shoal_model::{Secret, codec};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The size limit for the interpolations in a response. Beyond it, the oldest are omitted.
const FILLINGS_BYTES_MAX: usize = 3 << 20;

/// The variables of the stack with this name, which need not exist.
pub fn of_stack(state: &State, name: &str) -> VariablesView {
    let current = record::current_fillings(state, name);
    let mut view = VariablesView {
        is_available: state.feature_level() >= level::V0_3,
        revision: record::revision(state, name),
        secrets: own_secrets(state, name).map(|secret| secret.spec.name.clone()).collect(),
        ..VariablesView::default()
    };
    if let Some(stored) = state.variables_of(name) {
        let mut states = states(stored, current.as_deref().unwrap_or_default());
        doubt_after_failure(state, stored, &mut states);
        let values = stored.values.clone().into_iter().zip(states);
        view.values = values.map(|((key, value), state)| (key, value, state)).collect();
        view.by_deployers = stored.deployers.keys().cloned().collect();
        view.files = stored.files.iter().cloned().collect();
    }
    let mut seen = BTreeSet::new();
    let mut bytes = 0;
    let mut distinct = |all: Vec<&Filling>| {
        let mut news = Vec::new();
        for filling in all {
            if bytes > FILLINGS_BYTES_MAX {
                break;
            }
            let encoded = codec::encode(&(&filling.path, &filling.pieces)).unwrap_or_default();
            let size = encoded.len();
            if seen.insert(encoded) {
                bytes += size;
                news.push(Filling { service: String::new(), ..filling.clone() });
            }
        }
        news
    };
    view.current = current.map(&mut distinct);
    for version in state.stack_by_name(name).iter().flat_map(|stack| stack.earlier.iter().rev()) {
        view.earlier.extend(distinct(record::fillings(state, version).unwrap_or_default()));
    }
    view
}

/// Returns the names of the stack's secrets whose fingerprint differs. Data that is pending for the
/// next deployment counts as the secret's data.
pub fn differing_secrets(
    state: &State,
    stack: &str,
    fingerprints: &BTreeMap<String, String>,
) -> Vec<String> {
    let differs = |secret: &&Secret| {
        let name = &secret.spec.name;
        let stored = state.variables_of(stack).filter(|stored| stored.due_secrets.contains(name));
        let due = stored.and_then(|stored| stored.secrets.get(name)).map(|pieces| joined(pieces));
        let data = due.as_ref().map_or(secret.newest.data.0.as_slice(), String::as_bytes);
        fingerprints.get(name).is_some_and(|given| *given != fingerprint(data))
    };
    own_secrets(state, stack).filter(differs).map(|secret| secret.spec.name.clone()).collect()
}

fn own_secrets<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Secret> {
    let all = state.secrets().map(|secret| &**secret);
    all.filter(move |it| it.spec.kind == SecretKind::Secret && it.stack() == Some(stack))
}

/// Marks each value that only a failed deployment has used as pending, because it has not reached
/// all of its services.
fn doubt_after_failure(state: &State, stored: &StackVariables, all: &mut [VariableState]) {
    let stack = state.stack_by_name(&stored.stack);
    let Some(stack) = stack.filter(|it| it.current.state == DeploymentState::Failed) else {
        return;
    };
    let good = stack.earlier.iter().rfind(|it| it.state == DeploymentState::Completed);
    let fillings = good.and_then(|good| record::fillings(state, good)).unwrap_or_default();
    for (now, before) in all.iter_mut().zip(states(stored, &fillings)) {
        if *now == VariableState::Deployed && before != VariableState::Deployed {
            *now = VariableState::Pending;
        }
    }
}

/// Returns the state of each stored value, in the order of `stored.values`.
fn states(stored: &StackVariables, current: &[&Filling]) -> Vec<VariableState> {
    // Check every use of a value, because after a rollback some services may have it while others
    // don't.
    let mut is_everywhere = BTreeMap::<&VariableKey, bool>::new();
    for (key, piece) in current.iter().flat_map(|it| it.variables()) {
        let is_same = stored.values.get(key).and_then(Option::as_ref) == Some(&piece.text);
        *is_everywhere.entry(key).or_insert(true) &= is_same;
    }
    let mut is_due = BTreeMap::<&VariableKey, bool>::new();
    for (name, pieces) in &stored.secrets {
        for key in pieces.iter().filter_map(|piece| piece.variable.as_ref()) {
            *is_due.entry(key).or_default() |= stored.due_secrets.contains(name);
        }
    }
    let all = stored.values.keys().map(|key| match (is_everywhere.get(key), is_due.get(key)) {
        (Some(true), _) => VariableState::Deployed,
        (Some(_), _) | (None, Some(true)) => VariableState::Pending,
        (None, Some(false)) => VariableState::Deployed,
        (None, None) if stored.files.contains(&key.file) => VariableState::Pending,
        (None, None) => VariableState::Unused,
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::cluster::Redacted;
    use shoal_model::stack::variables::TextPiece;

    #[test]
    fn a_value_that_one_service_lacks_is_pending() {
        let mut stored = record::empty("shop", 1);
        stored.values.insert(VariableKey::default(), Some(Redacted("new".to_owned())));
        let [old, new] = ["old", "new"].map(|text| {
            let (text, variable) = (Redacted(text.to_owned()), Some(VariableKey::default()));
            let piece = TextPiece { text, variable, placeholder: String::new(), is_stored: true };
            Filling { service: String::new(), path: Vec::new(), pieces: vec![piece] }
        });
        assert_eq!(states(&stored, &[&old, &new]), [VariableState::Pending]);
        assert_eq!(states(&stored, &[&new, &new]), [VariableState::Deployed]);
    }
}
