//! Fuzzes the store's `apply`. Each part of an input is an encoded command, applied to a store that
//! has objects of most kinds.

use super::target::{Target, hex_lines, joined, parts};
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::codec::{decode, encode};
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{NodeId, Task, TaskId, TaskState, Timestamp, VolumeId, testing};
use shoal_store::snapshot::{self, Importer};
use shoal_store::{State, check_invariants};
use std::sync::LazyLock;

pub(super) const TARGET: Target = Target { name: "apply", run, seeds, words: "\n~~~\n\x01\0\x01" };

static START: LazyLock<State> =
    LazyLock::new(|| imported(hex_lines("manager/store/src/tests", "snapshot.hex")));

fn run(input: &[u8]) {
    let mut state = START.clone();
    let mut has_changed = false;
    for command in parts(input).into_iter().filter_map(|part| decode::<Command>(part).ok()) {
        let before = state.clone();
        let (outcome, changes) = state.apply(before.version().0 + 1, &command);
        for change in &changes {
            assert_eq!(change.before, before.get(change.key));
            assert_eq!(change.after, state.get(change.key));
        }
        if let Outcome::Rejected(rejection) = outcome {
            // A rejected command still advances the version, so the expected state gets an empty
            // command, which does the same.
            let mut unchanged = before;
            unchanged.apply(state.version().0, &Command { actions: Vec::new(), ..command });
            assert!(changes.is_empty() && state == unchanged, "changed in spite of: {rejection}");
        } else if !changes.is_empty() {
            assert_eq!(check_invariants(&state), [], "after {command:#?}");
            has_changed = true;
        }
    }
    // A manager stops at a feature level that it does not know, and refuses such a snapshot. So
    // snapshots are checked only at known levels.
    if has_changed && state.feature_level() <= FEATURE_LEVEL {
        let pages = snapshot::export(&state).map(|page| page.expect("a page can be written"));
        assert!(imported(pages.collect()) == state, "a snapshot differs from its store");
    }
}

fn imported(pages: Vec<Vec<u8>>) -> State {
    let mut importer = Importer::new();
    pages.iter().for_each(|page| importer.push(page).expect("a page can be read"));
    importer.finish().expect("the snapshot is complete")
}

/// Returns the seeds: the golden samples of `tests/formats`, which cover every action and field,
/// and commands that refer to the store's existing objects.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = hex_lines("tests/formats", "model.txt");
    seeds.retain(|sample| decode::<Command>(sample).is_ok());
    let log = |actions: Vec<StoreAction>| {
        let command = |action| Command { time: Timestamp(0), author: None, actions: vec![action] };
        let encoded =
            actions.into_iter().map(|action| encode(&command(action)).expect("a command"));
        joined(&encoded.collect::<Vec<_>>())
    };
    for object in START.entities().map(|entity| entity.to_object()) {
        let remove = StoreAction::Remove { key: object.key(), version: None };
        seeds.push(log(vec![StoreAction::Update(object.clone())]));
        seeds.push(log(vec![StoreAction::Create(object.clone())]));
        seeds.push(log(vec![remove, StoreAction::Create(object)]));
    }
    seeds.extend(START.tasks().map(|task| log(replacement(task))));
    seeds
}

/// Returns the actions that end the task `old` and assign a copy of it to a node.
fn replacement(old: &Task) -> Vec<StoreAction> {
    let task_id = TaskId::from_bits(9);
    let spec = old.spec.clone();
    let ports = old.ports.clone();
    let new = Task { slot: old.slot, spec, ports, ..testing::task(task_id) };
    let status = Box::new(testing::status(TaskState::Shutdown));
    let node_id = NodeId::from_bits(1);
    vec![
        StoreAction::Create(Object::Task(Box::new(new))),
        StoreAction::SetDesired { task_id: old.id, desired: TaskState::Shutdown },
        StoreAction::SetTaskStatus { task_id: old.id, status },
        StoreAction::Assign {
            task_id,
            version: shoal_model::Version(START.version().0 + 1),
            node_id,
            new_volumes: vec![(VolumeId::from_bits(9), "data".to_owned())],
            endpoints: old.endpoints.clone(),
        },
        StoreAction::SetVolumesMaterialized { node_id, names: vec!["data".to_owned()] },
    ]
}
