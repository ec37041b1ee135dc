//! Nodes: names, Raft ids and mesh addresses are unique. No node takes the host name or a WireGuard
//! key of another.

use crate::bounds::{self, NODE_SPEC_BYTES_MAX};
use crate::indexes::Indexes;
use crate::nodes::{strands_data, takes_from_others};
use crate::rules::{Rules, invalid, within};
use crate::state::State;
use crate::table::{Indexed, Name};
use crate::tasks::holds_node;
use crate::transaction::Transaction;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::network::MeshAddress;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{Cluster, Node, NodeDescription, NodeId, NodeRole, NodeStatus};
use std::net::IpAddr;

impl Indexed for Node {
    fn unique_name(&self) -> Option<Name<'_>> {
        (!self.spec.name.is_empty()).then(|| Name::in_cluster(&self.spec.name))
    }

    fn add_to(&self, indexes: &mut Indexes) {
        if let Some(mesh) = self.mesh {
            indexes.mesh.insert(mesh.ipv4.into(), self.id);
            indexes.mesh.insert(mesh.ipv6.into(), self.id);
        }
        if self.is_down() {
            indexes.nodes_down.insert(self.id);
        } else if self.description.is_some() {
            indexes.nodes_present.insert(self.id);
        }
        if self.manager.is_some() {
            indexes.nodes_in_raft.insert(self.id);
        }
        if has_data(self) {
            indexes.nodes_with_data.insert(self.id);
        }
        for &(protocol, port) in self.taken_ports() {
            indexes.taken_ports.insert((protocol, port, self.id));
        }
        indexes.nodes_by_key.insert((self.public_key_digest, self.id));
        for name in names_of(self) {
            indexes.nodes_by_any_name.insert((name.to_ascii_lowercase(), self.id));
        }
        indexes.nodes_by_wireguard_key.extend(wireguard_keys_of(self).map(|key| (key, self.id)));
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        if let Some(mesh) = self.mesh {
            indexes.mesh.remove(&IpAddr::from(mesh.ipv4));
            indexes.mesh.remove(&IpAddr::from(mesh.ipv6));
        }
        indexes.nodes_down.remove(&self.id);
        indexes.nodes_present.remove(&self.id);
        indexes.nodes_in_raft.remove(&self.id);
        indexes.nodes_with_data.remove(&self.id);
        for &(protocol, port) in self.taken_ports() {
            indexes.taken_ports.remove(&(protocol, port, self.id));
        }
        indexes.nodes_by_key.remove(&(self.public_key_digest, self.id));
        for name in names_of(self) {
            indexes.nodes_by_any_name.remove(&(name.to_ascii_lowercase(), self.id));
        }
        for key in wireguard_keys_of(self) {
            indexes.nodes_by_wireguard_key.remove(&(key, self.id));
        }
    }

    fn indexed_like(&self, before: &Self) -> bool {
        self.mesh == before.mesh
            && self.is_down() == before.is_down()
            && self.description.is_some() == before.description.is_some()
            && self.manager.is_some() == before.manager.is_some()
            && has_data(self) == has_data(before)
            && self.taken_ports() == before.taken_ports()
            && self.public_key_digest == before.public_key_digest
            && names_of(self).eq(names_of(before))
            && wireguard_keys_of(self).eq(wireguard_keys_of(before))
    }
}

fn has_data(node: &Node) -> bool {
    node.data.owes_report || !node.data.strays.is_empty()
}

fn names_of(node: &Node) -> impl Iterator<Item = &String> {
    let hostname = node.description.iter().map(|it| &it.hostname);
    hostname.chain([&node.spec.name]).filter(|name| !name.is_empty())
}

fn wireguard_keys_of(node: &Node) -> impl Iterator<Item = [u8; 32]> {
    let keys = node.description.iter().flat_map(|it| &it.wireguard);
    keys.flat_map(|key| [Some(key.public_key), key.next_key]).flatten()
}

impl Rules for Node {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.public_key_digest != before.public_key_digest)
            .then_some("a node's key is its identity and can't change")
    }

    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let key = ObjectKey::Node(self.id);
        if let Some(manager) = &self.manager {
            check_raft_id(state, self.id, manager)?;
        }
        check_allocations(state, self, before)?;
        within(key, bounds::node_spec_bytes(&self.spec), NODE_SPEC_BYTES_MAX)
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        if self.manager.is_some() {
            return Some("the node is a member of Raft");
        }
        state
            .tasks_by_node(self.id)
            .any(|task| holds_node(task))
            .then_some("the node still has tasks")
    }
}

impl Transaction<'_> {
    pub(crate) fn set_node_status(
        &mut self,
        id: NodeId,
        status: &NodeStatus,
        description: Option<&NodeDescription>,
    ) {
        // The dispatcher checks this too, but another node's report or a task assignment may have
        // been committed since. A report that is rejected here is checked again.
        let is_refused = |description: &NodeDescription| {
            let claim = (description, status.addr.as_str());
            let node = self.state.node(id);
            node.is_some_and(|node| {
                takes_from_others(self.state, node, claim, self.time)
                    || strands_data(self.state, node, description)
            })
        };
        let description = description.filter(|description| !is_refused(description));
        self.change(id, |node: &mut Node| {
            node.status = status.clone();
            bounds::cut_text(&mut node.status.message);
            if let Some(description) = description {
                node.description = Some(description.clone());
            }
        });
    }

    pub(crate) fn set_node_role(
        &mut self,
        id: NodeId,
        role: NodeRole,
        manager: Option<&ManagerStatus>,
    ) -> Result<(), Rejection> {
        let key = ObjectKey::Node(id);
        if self.state.node(id).is_none() {
            return Err(Rejection::NotFound(key));
        }
        if let Some(manager) = manager {
            check_raft_id(self.state, id, manager)?;
            self.note_raft_id(manager);
        }
        self.change(id, |node: &mut Node| {
            node.role = role;
            node.manager = manager.cloned();
        });
        Ok(())
    }

    /// Raises the cluster's last Raft id to this manager's id if that is higher, so that no Raft id
    /// is ever allocated twice.
    fn note_raft_id(&mut self, manager: &ManagerStatus) {
        let Some(cluster) = self.state.cluster() else {
            return;
        };
        if manager.raft_id.0 > cluster.last_raft_id {
            let mut cluster = Cluster::clone(cluster);
            cluster.last_raft_id = manager.raft_id.0;
            self.replace(cluster);
        }
    }

    pub(crate) fn set_node_mesh(
        &mut self,
        node_id: NodeId,
        mesh: MeshAddress,
    ) -> Result<(), Rejection> {
        check_mesh(self.state, node_id, mesh)?;
        self.change(node_id, |node: &mut Node| {
            node.mesh.get_or_insert(mesh);
        });
        Ok(())
    }
}

/// Checks that a node's new Raft id or mesh address is one that the cluster could have allocated to
/// it.
fn check_allocations(state: &State, node: &Node, before: Option<&Node>) -> Result<(), Rejection> {
    let raft_id = |node: &Node| node.manager.as_ref().map(|manager| manager.raft_id.0);
    if raft_id(node) != before.and_then(raft_id)
        && state.cluster().is_some_and(|cluster| raft_id(node) > Some(cluster.last_raft_id))
    {
        return Err(invalid(ObjectKey::Node(node.id), "its Raft id was never allocated"));
    }
    let new_mesh = node.mesh.filter(|_| node.mesh != before.and_then(|before| before.mesh));
    new_mesh.map_or(Ok(()), |mesh| check_mesh(state, node.id, mesh))
}

fn check_mesh(state: &State, node_id: NodeId, mesh: MeshAddress) -> Result<(), Rejection> {
    for address in [IpAddr::from(mesh.ipv4), IpAddr::from(mesh.ipv6)] {
        if let Some(holder) = state.mesh_holder(address)
            && holder != node_id
        {
            return Err(invalid(
                ObjectKey::Node(node_id),
                format!("node `{holder}` has the address {address} in the mesh"),
            ));
        }
    }
    Ok(())
}

fn check_raft_id(state: &State, node_id: NodeId, manager: &ManagerStatus) -> Result<(), Rejection> {
    let taken = state.nodes_in_raft().any(|other| {
        other.id != node_id
            && other.manager.as_ref().is_some_and(|held| held.raft_id == manager.raft_id)
    });
    if taken {
        return Err(invalid(ObjectKey::Node(node_id), "its Raft id belongs to another node"));
    }
    Ok(())
}
