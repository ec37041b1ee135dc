//! Tests with complete overlays, which check that a restarted daemon keeps what the previous daemon
//! had discovered.

use super::Test;
use super::hosts::{CLUSTER, Fixture, Host, WAIT_MAX, chosen, eventually, ip, ip_says};
use shoal_model::messages::netstate::{
    EndpointId, NetEndpoint, NetLease, NetNetwork, NetNode, NetRecord, NetService, NetState,
};
use shoal_model::network::{Endpoint, NetworkAttachment, ServiceVip, Subnets};
use shoal_model::spec::{EndpointMode, OnPartition};
use shoal_model::{NetworkId, ServiceId, TaskId, Version};
use shoal_overlay_net::{InstanceTag, OverlayHandle, OverlayOptions, PeerCheck};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

pub(crate) const TESTS: &[Test] = &[
    ("a_suspect_stays_out_of_rotation_across_a_restart", suspect),
    ("a_small_path_mtu_survives_a_restart", narrow),
    ("a_restart_neither_gives_nor_takes_a_lease", lease),
];

const NETWORK: NetworkId = NetworkId::from_bits(1);
const SERVICE: ServiceId = ServiceId::from_bits(1);

fn suspect() {
    let mut pair = Pair::new();
    eventually("an answer", WAIT_MAX, || pair.peer().probes_answered > 0);
    ip(&format!("-n {} link set h2 nomaster", pair.fixture.switch));
    eventually("a suspicion", WAIT_MAX, || !pair.uses_remote_task());
    pair.restart();
    assert!(!pair.uses_remote_task() && pair.peer().suspect);
    ip(&format!("-n {} link set h2 master br0", pair.fixture.switch));
    eventually("trust", WAIT_MAX, || pair.uses_remote_task());
}

fn narrow() {
    let mut pair = Pair::new();
    ip(&format!("-n {} link set h2 mtu 1460", pair.fixture.switch));
    let routes = format!("-n {} route", pair.fixture.hosts[0].namespace);
    eventually("a smaller MTU", WAIT_MAX, || ip_says(&routes).contains("1380"));
    pair.restart();
    assert!(ip_says(&routes).contains("1380"), "{}", ip_says(&routes));
    pair.apply(0);
    assert_eq!(pair.peer().mtu, 1_380);
}

fn lease() {
    let mut pair = Pair::new();
    for live in [false, true, false] {
        let overlay = pair.overlays[0].clone();
        pair.fixture.hosts[0].run(async move { overlay.lease(live).await });
        pair.restart();
        assert_eq!(pair.uses_remote_task(), live);
    }
    // Leaving the overlay discards the saved state of the lease.
    let overlay = pair.overlays[0].clone();
    pair.fixture.hosts[0].run(async move { overlay.leave().await }).unwrap();
    pair.replace_daemon();
    assert!(pair.uses_remote_task());
}

/// Two hosts, and a service with one task on each host. The service's tasks stop in a network
/// partition.
struct Pair {
    overlays: Vec<OverlayHandle>,
    state: Arc<NetState>,
    fixture: Fixture,
}

impl Pair {
    fn new() -> Self {
        let fixture = Fixture::new(2);
        let overlays = fixture.hosts.iter().map(start).collect();
        let pair = Self { overlays, state: Arc::new(state(&fixture)), fixture };
        pair.apply(0);
        pair.apply(1);
        pair
    }

    fn apply(&self, host: usize) {
        let overlay = self.overlays[host].clone();
        let state = Arc::clone(&self.state);
        self.fixture.hosts[host].run(async move { overlay.apply(state).await }).unwrap();
    }

    /// Lets the first host's daemon finish its round, and replaces it.
    fn restart(&mut self) {
        self.apply(0);
        self.replace_daemon();
    }

    fn replace_daemon(&mut self) {
        self.fixture.hosts[0].restart_daemon();
        self.overlays[0] = start(&self.fixture.hosts[0]);
        self.apply(0);
    }

    /// The second host as the first sees it.
    fn peer(&self) -> PeerCheck {
        let overlay = self.overlays[0].clone();
        self.fixture.hosts[0].run(async move { overlay.check().await }).peers.remove(0)
    }

    /// Whether the first host's packet filter sends connections to the task of the second.
    fn uses_remote_task(&self) -> bool {
        let rules =
            ip_says(&format!("netns exec {} nft list ruleset", self.fixture.hosts[0].namespace));
        assert!(rules.contains(&task_address(1).to_string()), "{rules}");
        rules.contains(&task_address(2).to_string())
    }
}

/// Starts an overlay, which takes over the host's key and device.
fn start(host: &Host) -> OverlayHandle {
    let started = OverlayHandle::start(OverlayOptions {
        firewall: None,
        instance: InstanceTag::derive(&format!("host {}", host.number)),
        node_id: host.node,
        cluster_id: CLUSTER,
        data_root: host.dir.path().to_owned(),
        run_root: host.dir.path().to_owned(),
        exe: std::env::current_exe().unwrap(),
        wireguard: chosen(),
        wireguard_port: 0,
        spare_ports: 0,
        advertise: host.outside().ip(),
        daemon_ports: BTreeSet::new(),
    });
    host.run(started).unwrap()
}

fn task_address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 1, host * 16 + 1)
}

fn state(fixture: &Fixture) -> NetState {
    let mut state = NetState { version: Version(1), ..NetState::default() };
    let subnet = "10.0.1.0/24".parse().unwrap();
    let gateway = Ipv4Addr::new(10, 0, 1, 1);
    state.put(NetRecord::Network(NetNetwork {
        id: NETWORK,
        name: "net".to_owned(),
        subnets: Subnets { ipv4: subnet, gateway, range: subnet, ipv6: None, gateway_ipv6: None },
        internal: false,
        ingress: false,
        mtu: None,
    }));
    let ipv4 = Ipv4Addr::new(10, 0, 1, 200);
    state.put(NetRecord::Service(NetService {
        id: SERVICE,
        name: "web".to_owned(),
        mode: EndpointMode::Vip,
        sticky_s: None,
        networks: vec![NetworkAttachment { network_id: NETWORK, aliases: Vec::new() }],
        vips: vec![ServiceVip { network_id: NETWORK, ipv4, ipv6: None }],
        ports: Vec::new(),
        former_ports: Vec::new(),
        on_partition: OnPartition::Stop,
        stack: String::new(),
    }));
    for record in fixture.hosts.iter().flat_map(records_of) {
        state.put(record);
    }
    state
}

fn records_of(host: &Host) -> [NetRecord; 3] {
    let peer = host.as_peer();
    let node_id = host.node;
    let ipv4 = task_address(host.number);
    let block = ipnet::Ipv4Net::new(ipv4, 28).unwrap().trunc();
    [
        NetRecord::Node(NetNode {
            id: node_id,
            name: format!("host-{}", host.number),
            public_key: peer.public_key,
            next_key: None,
            addrs: peer.endpoints,
            machine_addrs: [host.outside().ip()].into(),
            mesh: peer.mesh,
            relay: false,
            is_ingress: false,
            daemon_ports: BTreeSet::new(),
        }),
        NetRecord::Lease(NetLease { network_id: NETWORK, node_id, blocks: [block].into() }),
        NetRecord::Endpoint(NetEndpoint {
            id: EndpointId::Task(TaskId::from_bits(host.number.into())),
            node_id,
            service: Some((SERVICE, host.number.into())),
            name: format!("web.{}", host.number),
            endpoints: vec![Endpoint { network_id: NETWORK, ipv4, ipv6: None, aliases: vec![] }],
            in_rotation: true,
            last_resort: false,
            answers_unready: false,
            given_up: None,
            last_exit_at: None,
            targets: None,
            version: 0,
            hostname: String::new(),
        }),
    ]
}
