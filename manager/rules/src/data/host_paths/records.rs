//! Updates the stored records of host paths.

use crate::IdSource;
use crate::data::path_reports::PathAnswers;
use shoal_model::Meta;
use shoal_model::primitives::id::HostPathId;
use shoal_model::storage::host_path::HostPath;
use shoal_model::store::command::{Object, StoreAction};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Copies of records, which are changed and then written together.
pub(super) struct PathEdits<'a> {
    state: &'a State,
    ids: &'a dyn IdSource,
    records: BTreeMap<PathBuf, HostPath>,
}

impl<'a> PathEdits<'a> {
    pub(super) fn new(state: &'a State, ids: &'a dyn IdSource) -> Self {
        Self { state, ids, records: BTreeMap::new() }
    }

    /// Returns the record of a path, creating it if it does not exist.
    pub(super) fn at(&mut self, path: &str) -> &mut HostPath {
        self.records.entry(path.into()).or_insert_with(|| match self.state.host_path_at(path) {
            Some(stored) => HostPath::clone(stored),
            None => HostPath {
                id: HostPathId::from_bits(self.ids.bits()),
                meta: Meta::default(),
                path: path.to_owned(),
                found: BTreeMap::new(),
                holders: BTreeSet::new(),
            },
        })
    }

    /// Records the nodes' reports about a path. A node that did not respond keeps its previous
    /// report.
    pub(super) fn note(&mut self, path: &str, answers: &PathAnswers) {
        let state = self.state;
        let found = &mut self.at(path).found;
        found.extend(answers.iter().filter_map(|(id, all)| Some((*id, all.get(path)?.kind))));
        found.retain(|id, _| state.node(*id).is_some());
    }

    pub(super) fn into_actions(self) -> Vec<StoreAction> {
        let state = self.state;
        let write = |record: HostPath| match state.host_path(record.id) {
            Some(stored) if **stored == record => None,
            Some(_) => Some(StoreAction::Update(Object::HostPath(Box::new(record)))),
            None => Some(StoreAction::Create(Object::HostPath(Box::new(record)))),
        };
        self.records.into_values().filter_map(write).collect()
    }
}
