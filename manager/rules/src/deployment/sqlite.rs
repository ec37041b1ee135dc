//! Finds which services have an SQLite file, by querying their nodes when a version is committed.

use shoal_model::storage::sqlite::DataDirectory;
use shoal_model::{NodeId, Service};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The directories to ask each node about.
pub type Questions = BTreeMap<NodeId, BTreeSet<DataDirectory>>;
/// Whether each directory has an SQLite file. Directories for which a node did not respond are
/// omitted.
pub type Answers = BTreeMap<NodeId, BTreeMap<DataDirectory, bool>>;

/// The directories that the tasks of these services have written.
pub fn questions<'a>(state: &State, services: impl IntoIterator<Item = &'a Service>) -> Questions {
    let mut all = Questions::new();
    for task in services.into_iter().flat_map(|service| state.tasks_by_service(service.id)) {
        let Some(node_id) = task.node_id.filter(|_| task.status.container.is_some()) else {
            continue;
        };
        // Query the volume's current node, because the volume may have moved since the task ran.
        let volumes = task.volumes.iter().filter(|used| task.spec.writes(&used.name));
        for volume in volumes.filter_map(|used| state.volume(used.volume_id)) {
            let directory = DataDirectory::Volume(volume.name.clone());
            all.entry(volume.node_id).or_default().insert(directory);
        }
        for path in task.spec.written_paths().filter(|_| state.node(node_id).is_some()) {
            all.entry(node_id).or_default().insert(DataDirectory::Path(path.to_owned()));
        }
    }
    all
}

/// Returns, as a clause, why the service may be an SQLite database, or `None` if its nodes report
/// that it is not.
pub(super) fn suspicion(state: &State, service: &Service, answers: &Answers) -> Option<String> {
    let mut asked = questions(state, [service]).into_iter();
    asked.find_map(|(id, directories)| {
        directories.iter().find_map(|it| match answers.get(&id).and_then(|all| all.get(it)) {
            Some(false) => None,
            Some(true) => Some("it has an SQLite file".to_owned()),
            None => Some("its node has not reported whether it has an SQLite file".to_owned()),
        })
    })
}
