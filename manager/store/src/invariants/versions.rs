//! Every object has a version, and no version is newer than the last applied entry.

use crate::state::State;
use shoal_model::Version;

pub(super) fn check(state: &State) -> Vec<String> {
    state
        .entities()
        .filter_map(|entity| {
            let version = entity.meta().version;
            (version == Version(0) || version > state.version()).then(|| {
                let newest = state.version();
                format!("`{:?}` has version {version} of {newest}", entity.key())
            })
        })
        .collect()
}
