//! Commands that would break an invariant. No leader proposes them, but a backup of such a store
//! could not be restored.

use super::fixture::{Log, create, node, service};
use shoal_model::cluster::Redacted;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::network::MeshAddress;
use shoal_model::secret::{OnChange, Revision, SecretKind, SecretRef, SecretSpec};
use shoal_model::store::command::{Object, ObjectKey, Rejection, StoreAction};
use shoal_model::{Labels, Meta, Network, Node, NodeId, RaftNodeId, Secret, SecretId};

const MESH: MeshAddress =
    MeshAddress { ipv4: std::net::Ipv4Addr::LOCALHOST, ipv6: std::net::Ipv6Addr::LOCALHOST };

#[test]
fn a_new_node_has_no_raft_id_that_was_never_allocated() {
    check("never allocated", |_| {
        let manager = ManagerStatus { raft_id: RaftNodeId(30), addr: ([127, 0, 0, 1], 1).into() };
        create(Object::Node(Box::new(Node { manager: Some(manager), ..node(3) })))
    });
}

#[test]
fn a_new_node_has_no_mesh_address_of_another() {
    check("in the mesh", |log| {
        log.ok(vec![StoreAction::SetNodeMesh { node_id: NodeId::from_bits(1), mesh: MESH }]);
        create(Object::Node(Box::new(Node { mesh: Some(MESH), ..node(3) })))
    });
}

#[test]
fn a_network_does_not_become_internal() {
    check("can't change", |log| {
        let mut network = Network::clone(log.state.network_by_name("backend").unwrap());
        network.spec.internal = true;
        StoreAction::Update(Object::Network(Box::new(network)))
    });
}

#[test]
fn a_service_names_a_secret_by_its_real_name() {
    let id = SecretId::from_bits(1);
    let kind = SecretKind::Secret;
    let name = "pw".to_owned();
    let labels = Labels::new();
    let spec = SecretSpec { kind, name, labels, templated: false, on_change: OnChange::Restart };
    let newest = Revision { number: 1, data: Redacted(vec![1]) };
    let secret = Secret {
        id,
        meta: Meta::default(),
        spec,
        newest,
        older: Vec::new(),
        stack: Default::default(),
        is_backup_key: false,
    };
    let user = |name: &str| {
        let name = name.to_owned();
        let target = String::new();
        let used = SecretRef {
            kind,
            id,
            name,
            target,
            uid: 0,
            gid: 0,
            mode: 0,
            revision: 1,
            is_variable: false,
        };
        let mut service = service(2, "db");
        service.spec.task.container.secrets.push(used);
        vec![create(Object::Service(Box::new(service)))]
    };
    let mut log = Log::with_nodes();
    log.ok(vec![create(Object::Secret(Box::new(secret)))]);
    assert_eq!(log.refused(user("other")), Rejection::NotFound(ObjectKey::Secret(id)));
    log.ok(user("pw"));
}

/// Asserts that the action is rejected with `reason`.
fn check(reason: &str, action: fn(&mut Log) -> StoreAction) {
    let mut log = Log::with_network();
    let action = action(&mut log);
    let refusal = log.refused(vec![action]).to_string();
    assert!(refusal.contains(reason), "{refusal}");
}
