//! The indexes can be derived from the objects alone.

use crate::state::State;

pub(super) fn check(state: &State) -> Vec<String> {
    let mut rebuilt = State::new();
    for entity in state.entities() {
        rebuilt.put(entity);
    }
    if rebuilt.tables != state.tables {
        return vec!["a name index differs from the names of the objects".to_owned()];
    }
    if rebuilt.indexes == state.indexes {
        return Vec::new();
    }
    vec![format!("stored {:?}, from the objects {:?}", state.indexes, rebuilt.indexes)]
}
