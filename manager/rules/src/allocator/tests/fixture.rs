//! A test state with nodes and networks, which is changed only by applying log entries.

use crate::allocator::{Addresses, AllocationError, subnets};
use shoal_model::network::{Attachment, IpamConfig, MeshAddress, NetworkAttachment, NetworkSpec};
use shoal_model::store::command::{Command, Object, ObjectKey, Outcome, StoreAction};
use shoal_model::{
    Cluster, ClusterSpec, ContainerId, Meta, Network, NetworkId, Node, NodeDescription, NodeId,
    NodeSpec, Service, ServiceId, ServiceSpec, Timestamp, testing,
};
use shoal_store::{State, check_invariants};
use std::net::{Ipv4Addr, Ipv6Addr};

pub(super) struct Fixture {
    pub(super) state: State,
}

pub(super) const NETWORK: NetworkId = NetworkId::from_bits(7);

pub(super) fn node_id(number: u128) -> NodeId {
    NodeId::from_bits(number)
}

pub(super) fn container(number: u64) -> ContainerId {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    ContainerId::from_bytes(bytes)
}

/// Returns the spec of a network with this subnet, to which standalone containers can attach too.
pub(super) fn network_spec(name: &str, subnet: Option<&str>) -> NetworkSpec {
    let ipam = subnet.map(|subnet| IpamConfig {
        subnet: subnet.parse().unwrap(),
        gateway: None,
        ip_range: None,
    });
    NetworkSpec {
        name: name.to_owned(),
        attachable: true,
        ipam: ipam.into_iter().collect(),
        ..NetworkSpec::default()
    }
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with_spec(ClusterSpec::default())
    }

    pub(super) fn with_spec(spec: ClusterSpec) -> Self {
        let mut fixture = Self { state: State::new() };
        fixture.apply(vec![StoreAction::Create(Object::Cluster(Box::new(testing::cluster(spec))))]);
        fixture
    }

    /// Applies one entry, which must succeed, and checks the invariants.
    pub(super) fn apply(&mut self, actions: Vec<StoreAction>) {
        let index = self.state.version().0 + 1;
        let time = Timestamp(1);
        let (outcome, _) = self.state.apply(index, &Command { time, author: None, actions });
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
        assert_eq!(check_invariants(&self.state), []);
    }

    pub(super) fn cluster(&self) -> &Cluster {
        self.state.cluster().unwrap()
    }

    pub(super) fn add_node(&mut self, number: u128, local: &[&str]) {
        let ipv4 = Ipv4Addr::from_bits(0x0aff_0000 + u32::try_from(number).unwrap());
        let node = Node {
            spec: NodeSpec { name: format!("n{number}"), ..NodeSpec::default() },
            description: Some(NodeDescription {
                local_networks: local.iter().map(|net| net.parse().unwrap()).collect(),
                ..NodeDescription::default()
            }),
            mesh: Some(MeshAddress { ipv4, ipv6: Ipv6Addr::from_bits(number + 1) }),
            ..testing::ready_node(node_id(number))
        };
        self.apply(vec![StoreAction::Create(Object::Node(Box::new(node)))]);
    }

    pub(super) fn remove_node(&mut self, number: u128) {
        let attachments: Vec<_> = self
            .state
            .attachments_of(node_id(number))
            .map(|attachment| ObjectKey::Attachment(attachment.container_id))
            .collect();
        let keys = attachments.into_iter();
        let keys = keys.chain([ObjectKey::Node(node_id(number))]);
        let actions = keys.map(|key| StoreAction::Remove { key, version: None });
        self.apply(actions.collect());
    }

    pub(super) fn add_network(
        &mut self,
        id: NetworkId,
        spec: NetworkSpec,
    ) -> Result<&Network, AllocationError> {
        let subnets = subnets::choose(&self.state, self.cluster(), &spec)?;
        let network = Network {
            id,
            meta: Meta::default(),
            spec,
            subnets,
            stack: Default::default(),
            freed_vips: Vec::new(),
        };
        self.apply(vec![StoreAction::Create(Object::Network(Box::new(network)))]);
        Ok(self.state.network(id).unwrap())
    }

    /// Allocates an address for a container: the requested address if there is one, or else any.
    pub(super) fn attach(
        &mut self,
        number: u64,
        node: u128,
        fixed: Option<Ipv4Addr>,
    ) -> Result<Ipv4Addr, AllocationError> {
        let place = NetworkAttachment { network_id: NETWORK, aliases: Vec::new() };
        let mut addresses = Addresses::new(&self.state);
        let endpoint = match fixed {
            Some(address) => addresses.fixed(&place, node_id(node), address)?,
            None => addresses
                .endpoints(std::slice::from_ref(&place), node_id(node), number.into())?
                .remove(0),
        };
        let mut actions = addresses.into_actions();
        let ipv4 = endpoint.ipv4;
        actions.push(attachment(number, node, vec![endpoint]));
        self.apply(actions);
        Ok(ipv4)
    }

    pub(super) fn detach(&mut self, number: u64) {
        let key = ObjectKey::Attachment(container(number));
        self.apply(vec![StoreAction::Remove { key, version: None }]);
    }

    /// Creates a service with the virtual IPs and ports that `fill` allocates.
    pub(super) fn add_service(
        &mut self,
        number: u128,
        spec: ServiceSpec,
    ) -> Result<&Service, AllocationError> {
        let mut service = testing::service(ServiceId::from_bits(number), spec);
        let mut actions = crate::allocator::service::fill(&self.state, &mut service)?;
        actions.push(StoreAction::Create(Object::Service(Box::new(service))));
        self.apply(actions);
        Ok(self.state.service(ServiceId::from_bits(number)).unwrap())
    }

    pub(super) fn remove_service(&mut self, number: u128) {
        let key = ObjectKey::Service(ServiceId::from_bits(number));
        self.apply(vec![StoreAction::Remove { key, version: None }]);
    }

    /// Prefix lengths of the blocks of a node, in the order of their addresses.
    pub(super) fn blocks(&self, node: u128) -> Vec<u8> {
        let lease = self.state.lease(NETWORK, node_id(node));
        let blocks = lease.iter().flat_map(|lease| &lease.blocks);
        blocks.map(|block| block.prefix_len()).collect()
    }
}

pub(super) fn attachment(
    number: u64,
    node: u128,
    endpoints: Vec<shoal_model::network::Endpoint>,
) -> StoreAction {
    StoreAction::Create(Object::Attachment(Box::new(Attachment {
        container_id: container(number),
        meta: Meta::default(),
        node_id: node_id(node),
        name: format!("c{number}"),
        endpoints,
    })))
}
