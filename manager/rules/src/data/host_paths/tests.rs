//! Tests with three nodes, and services that bind-mount `/srv/db`. A string with one character per
//! node describes what each node has at that path: `-` nothing, `e` an empty directory, `s` a
//! socket, a digit some files, `?` no response.

use super::admission::PathPlan;
use super::holders::assignment;
use crate::data::path_reports::PathAnswers;
use crate::{Failure, IdSource};
use shoal_model::control::request::AssignPath;
use shoal_model::primitives::id::HostPathId;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::{Content, Item, StackService};
use shoal_model::storage::host_path::{
    BindData, BindRule, HostPath, PathHolder, PathKind, PathReport,
};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Meta, NodeId, ServiceId, ServiceSpec, testing};
use shoal_store::{Entity, State, check_paths};
use std::sync::Arc;

const PATH: &str = "/srv/db";

#[test]
fn a_missing_path_is_made_only_for_a_new_service_and_when_all_nodes_say_that_they_lack_it() {
    let db = binding("db", PATH, BindData::One);
    let makes = |state: &State, found| {
        admit(state, &db, found).map(|plan| !plan.to_make(state, &[]).is_empty()).ok()
    };
    assert_eq!(makes(&cluster([]), "---"), Some(true));
    assert_eq!(makes(&cluster([]), "-1-"), Some(false));
    assert_eq!(makes(&cluster([]), "--?"), None);
    let service = Entity::Service(Arc::new(testing::service(ServiceId::from_bits(1), db.clone())));
    assert_eq!(makes(&cluster([service]), "---"), None);
    assert_eq!(makes(&cluster([held_by(&[2])]), "---"), Some(true));
    assert_eq!(makes(&cluster([held_by(&[9])]), "---"), None, "its data is on a removed node");
    let mut homeless = db.clone();
    homeless.task.placement.constraints.push("node.labels.db==yes".to_owned());
    assert!(admit(&cluster([]), &homeless, "---").is_err());
}

#[test]
fn a_bind_without_a_rule_is_refused_only_if_no_node_can_have_it() {
    let mut db = binding("db", PATH, BindData::One);
    db.task.binds.clear();
    let state = cluster([]);
    assert!(admit(&state, &db, "---").is_err());
    assert!(admit(&state, &db, "--?").is_ok());
    assert!(admit(&state, &db, "-12").unwrap().writes(&state, &OneId).is_empty());
}

#[test]
fn only_the_user_chooses_between_nodes_with_different_files() {
    let db = binding("db", PATH, BindData::One);
    for found in ["e1e", "12-"] {
        let refusal = admit(&cluster([]), &db, found).unwrap_err().error.message;
        assert!(refusal.contains("assign-path"), "{refusal}");
        assert!(admit(&cluster([held_by(&[2])]), &db, found).is_ok());
    }
    for found in ["eee", "111", "sss"] {
        assert!(admit(&cluster([]), &db, found).is_ok(), "{found}");
    }
}

#[test]
fn tasks_go_to_the_data_of_their_path_and_of_nested_ones() {
    let state = cluster([held_by(&[2])]);
    let check = |name, path, data, expected: &[u128]| {
        assert_eq!(nodes_for(&state, &binding(name, path, data), 1), expected, "{name} {path}");
    };
    check("db", "/srv/db/", BindData::One, &[2]);
    check("other", "/srv/db/wal", BindData::One, &[2]);
    check("reader", "/srv", BindData::None, &[2]);
    check("monitor", "/", BindData::None, &[1, 2, 3]);
    check("other", "/srv/db2", BindData::One, &[1, 2, 3]);
    check("db", PATH, BindData::Shared, &[1, 2, 3]);
}

#[test]
fn constraints_part_a_service_from_the_data_of_others_but_not_from_its_own() {
    let nodes = |name| {
        let mut spec = binding(name, PATH, BindData::One);
        spec.task.placement.constraints.push(format!("node.id=={}", NodeId::from_bits(3)));
        nodes_for(&cluster([held_by(&[2])]), &spec, 1)
    };
    assert!(nodes("other").contains(&3));
    assert_eq!(nodes("db"), [2]);
}

#[test]
fn an_assignment_moves_the_data_of_one_of_the_spread_replicas() {
    let state = cluster([held_by(&[1, 2])]);
    let assign = |from: Option<u128>, found| {
        let (node_id, from) = (NodeId::from_bits(3), from.map(NodeId::from_bits));
        let request = AssignPath { path: PATH.to_owned(), node_id, from };
        assignment(&state, &request, &answers(found), &OneId)
    };
    assert!(assign(None, "??1").unwrap_err().error.message.contains("--from"));
    assert!(assign(Some(2), "??-").is_err());
    let Some(StoreAction::Update(Object::HostPath(record))) = assign(Some(2), "??1").unwrap().pop()
    else {
        panic!("the record is not written");
    };
    let after = cluster([Entity::HostPath(Arc::new(*record))]);
    let nodes = [1, 2, 3].map(|slot| nodes_for(&after, &binding("db", PATH, BindData::Each), slot));
    assert_eq!(nodes, [vec![1], vec![3], vec![1, 2, 3]]);
}

struct OneId;

impl IdSource for OneId {
    fn bits(&self) -> u128 {
        1
    }
}

fn cluster(more: impl IntoIterator<Item = Entity>) -> State {
    let node = |bits| Entity::Node(Arc::new(testing::ready_node(NodeId::from_bits(bits))));
    State::unchecked((1..=3).map(node).chain(more).collect())
}

/// Returns a path record in which all nodes have the path, and the slots of `db` have their data on
/// `nodes`, in order.
fn held_by(nodes: &[u128]) -> Entity {
    let holders = nodes.iter().zip(1..).map(|(bits, slot)| PathHolder {
        node_id: NodeId::from_bits(*bits),
        service: Some("db".to_owned()),
        slot,
    });
    Entity::HostPath(Arc::new(HostPath {
        id: HostPathId::from_bits(1),
        meta: Meta::default(),
        path: PATH.to_owned(),
        found: (1..=3).map(|bits| (NodeId::from_bits(bits), PathKind::Files)).collect(),
        holders: holders.collect(),
    }))
}

fn binding(name: &str, source: &str, data: BindData) -> ServiceSpec {
    let mut spec = testing::mounting(name, &[]);
    spec.task.container.mounts.push(Mount {
        kind: MountKind::Bind { source: source.to_owned(), propagation: String::new() },
        target: "/data".to_owned(),
        read_only: false,
        options: Default::default(),
    });
    spec.task
        .binds
        .insert("/data".to_owned(), BindRule { data, is_made_once: true, has_many_writers: false });
    spec
}

fn answers(found: &str) -> PathAnswers {
    let answered = found.chars().zip(1..).filter(|(letter, _)| *letter != '?');
    let answer = |(letter, bits): (char, u128)| {
        let kind = match letter {
            '-' => PathKind::Missing,
            's' => PathKind::Special,
            _ => PathKind::Files,
        };
        let content = letter.to_digit(10).map(|digit| (digit.into(), 0));
        (NodeId::from_bits(bits), [(PATH.to_owned(), PathReport { kind, content })].into())
    };
    answered.map(answer).collect()
}

fn admit(state: &State, spec: &ServiceSpec, found: &str) -> Result<PathPlan, Failure> {
    let service = StackService {
        spec: spec.clone(),
        keeps_replicas: false,
        dependencies: Vec::new(),
        is_built: false,
    };
    let item = Item { place: String::new(), content: Content::Service(Box::new(service)) };
    PathPlan::new(state, &[&item], &[], answers(found))
}

fn nodes_for(state: &State, spec: &ServiceSpec, slot: u64) -> Vec<u128> {
    let able =
        state.nodes().filter(|node| check_paths(state, &spec.name, &spec.task, slot, node).is_ok());
    able.map(|node| node.id.bits()).collect()
}
