//! Who can reach a task, and what a task can reach.
//!
//! The tests generate clusters. Every task, every node and an outside machine then try every path
//! to every task. The kernel must allow exactly what [`rule::may_reach`] allows.

mod layout;
mod metadata;
mod probe;
mod rule;

use crate::harness::spaces::{Both, Space, add_ipv6, mesh, wire};
use crate::harness::{TestCluster, eventually, with_hosts};
use crate::networks::overlay::CLIENT_NUMBER;
use layout::{Layout, NODES, OUTSIDER, PORTS, Running};
use probe::{Probe, Servers};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rule::{Client, LOOPBACK, Network, Node, Way, may_reach};
use shoal_model::spec::Protocol;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The base firewall mark of packets for the tunnel. The low bits of a node's mesh address are
/// added to it.
const TUNNEL_MARK: u32 = 0x5310_0000;

#[test]
fn root_only_its_networks_its_routes_and_its_published_ports_lead_to_a_task() {
    with_outsider(async |test| compare(test, &Layout::shop(test)).await);
}

fn compare_random(seeds: impl IntoIterator<Item = u64>) {
    with_outsider(async |test| {
        for seed in seeds {
            println!("seed {seed}");
            let layout = Layout::random(test, &mut StdRng::seed_from_u64(seed));
            compare(test, &layout).await;
            layout.remove(test).await;
        }
    });
}

/// Runs `body` with three nodes and an outsider, which all have IPv6 too.
fn with_outsider(body: impl AsyncFnOnce(&mut TestCluster)) {
    with_hosts(1, 2, &[], async |test| {
        test.cluster_mut().add_host(OUTSIDER, CLIENT_NUMBER).await.unwrap();
        add_ipv6(test).await;
        test.cluster().join_all().await.unwrap();
        test.wait_ready(NODES.len()).await;
        test.allow_slow_restarts().await;
        test.shoal_script("echo 'nobody:{SHA}x' | shoal secret create users -").await;
        // Make the outside machine route 127.0.0.1 to the manager, and accept replies from that
        // address.
        let manager = wire(test, NODES[0]).v4;
        let script = format!(
            "ip addr flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
            ip route add {LOOPBACK} via {manager}"
        );
        on_host(test, OUTSIDER, &script).await;
        body(test).await;
    });
}

async fn on_host(test: &TestCluster, host: &str, script: &str) {
    test.cluster().host(host).unwrap().run(["sh", "-ec", script]).await.unwrap();
}

/// Creates the layout, and probes every path from every client.
async fn compare(test: &TestCluster, layout: &Layout) {
    let running = layout.create(test).await;
    let mut servers = Servers::default();
    let mut routes = String::new();
    for Running { task, space, vips } in &running {
        servers.listen_in(space);
        for (_, address) in task.addresses.iter().chain(vips) {
            let router = task.node.addresses[usize::from(address.is_ipv6())];
            routes += &format!("ip route replace {address} via {router}\n");
        }
    }
    on_host(test, OUTSIDER, &routes).await;
    // This also waits until every node has applied the newest state.
    let mesh = mesh(test).await;
    let mut planner = Planner { nodes: &layout.nodes, running: &running, mesh, last_id: 0 };
    let mut checker = Checker { layout, servers, forbidden: BTreeMap::new() };
    for Running { task, space, .. } in &running {
        let own = task.addresses.iter();
        let clients = own.map(|(network, address)| Client::Task(task, network, *address));
        let probes: Vec<_> = clients.flat_map(|client| planner.probes(client)).collect();
        checker.check(space, &probes).await;
    }
    for node in &layout.nodes {
        let probes = [Client::Node(node), Client::Proxy(node)].map(|client| planner.probes(client));
        checker.check(&Space::of_host(test, node.name), &probes.concat()).await;
    }
    let outsider = Client::Outsider(wire(test, OUTSIDER).all());
    checker.check(&Space::of_host(test, OUTSIDER), &planner.probes(outsider)).await;
    println!("{} probes, of which {} are forbidden", planner.last_id, checker.forbidden.len());
}

/// Lists the paths that a client can try.
struct Planner<'a> {
    nodes: &'a [Node],
    running: &'a [Running],
    mesh: BTreeMap<String, Both>,
    last_id: usize,
}

impl<'a> Planner<'a> {
    fn probes(&mut self, client: Client<'_>) -> Vec<Probe> {
        let (name, source) = match client {
            Client::Task(task, _, address) => (task.name.as_str(), Some(address)),
            Client::Node(node) | Client::Proxy(node) => (node.name, None),
            Client::Outsider(_) => (OUTSIDER, None),
        };
        let mut probes = Vec::new();
        for target in self.running {
            let task = &target.task;
            for (way, to) in self.ways(client, target) {
                let (from, mark) = match way {
                    Way::Tunnel(..) => {
                        let number = self.mesh[task.node.name].v4.to_bits() & 0xffff;
                        (
                            Some(self.mesh[name].all()[usize::from(to.is_ipv6())]),
                            TUNNEL_MARK | number,
                        )
                    }
                    _ => (source, 0),
                };
                if from.is_some_and(|from| from.is_ipv6() != to.is_ipv6()) {
                    continue;
                }
                for protocol in [Protocol::Tcp, Protocol::Udp] {
                    self.last_id += 1;
                    let is_allowed = may_reach(client, task, way, protocol);
                    let description = format!(
                        "{name} {from:?} to {} at {to} by {protocol:?}, {way:?}",
                        task.name
                    );
                    probes.push(Probe {
                        id: self.last_id,
                        protocol,
                        from,
                        to,
                        mark,
                        is_of_proxy: matches!(client, Client::Proxy(_)),
                        is_allowed,
                        description,
                    });
                }
            }
        }
        probes
    }

    /// Every way to a task, with the address that the client connects to.
    fn ways(&self, client: Client<'_>, target: &'a Running) -> Vec<(Way<'a>, SocketAddr)> {
        let task = &target.task;
        let (home, is_itself) = match client {
            Client::Task(own, ..) => (Some(own.node.name), own == task),
            Client::Node(node) | Client::Proxy(node) => (Some(node.name), false),
            Client::Outsider(_) => (None, false),
        };
        let is_elsewhere = home.is_some_and(|home| home != task.node.name);
        // Every node has a tunnel to each node that runs a task with a published port.
        let mut beside = self.running.iter().filter(|other| other.task.node == task.node);
        let has_tunnel = is_elsewhere
            && matches!(client, Client::Node(_))
            && beside.any(|other| !other.task.published.is_empty());
        let mut ways = Vec::new();
        for port in PORTS {
            for (network, address) in &task.addresses {
                let to = SocketAddr::new(*address, port);
                // The bridges of all nodes have the same addresses, so on another node the task's
                // bridge address does not lead to this task.
                let means_another = is_elsewhere && matches!(network, Network::Bridge(_));
                if !is_itself && !means_another {
                    ways.push((Way::Direct(network, *address, port), to));
                }
                ways.extend(has_tunnel.then_some((Way::Tunnel(*address, port), to)));
            }
            let vips = target.vips.iter();
            ways.extend(
                vips.map(|(network, vip)| (Way::Virtual(network), SocketAddr::new(*vip, port))),
            );
        }
        // Skip a task's connections to its own published ports. They bypass no access control, and
        // work only from the address that the port forwards to.
        for node in self.nodes.iter().filter(|_| !is_itself) {
            let is_loopbacks =
                home.unwrap_or(NODES[0]) == node.name && !matches!(client, Client::Task(..));
            for address in node.addresses.into_iter().chain(is_loopbacks.then_some(LOOPBACK)) {
                let at = |port| SocketAddr::new(address, port);
                let published = task.published.iter();
                ways.extend(
                    published.map(|one| (Way::Published(one, node, address), at(one.port))),
                );
            }
        }
        ways
    }
}

/// Compares what arrives with what is allowed.
struct Checker<'a> {
    layout: &'a Layout,
    servers: Servers,
    /// The descriptions of all probes so far that must never arrive, by their ids.
    forbidden: BTreeMap<usize, String>,
}

impl Checker<'_> {
    /// A forbidden probe fails the test when it arrives. An allowed one is repeated until it does.
    /// The forbidden ones are repeated with it, because a path that was not up yet proves nothing.
    async fn check(&mut self, space: &Space, probes: &[Probe]) {
        let forbidden = probes.iter().filter(|probe| !probe.is_allowed);
        self.forbidden.extend(forbidden.map(|probe| (probe.id, probe.description.clone())));
        let mut missing: Vec<&Probe> = probes.iter().filter(|probe| probe.is_allowed).collect();
        eventually("all that is allowed is reached", async || {
            let sent: Vec<&Probe> =
                probes.iter().filter(|probe| !probe.is_allowed).chain(missing.clone()).collect();
            let reached = self.servers.reached_from(space, &sent).await;
            let holes: Vec<_> = reached.iter().filter_map(|id| self.forbidden.get(id)).collect();
            assert!(holes.is_empty(), "reached against the rule: {holes:#?}\nin {:?}", self.layout);
            missing.retain(|probe| !reached.contains(&probe.id));
            let texts: Vec<_> = missing.iter().map(|probe| &probe.description).collect();
            if texts.is_empty() { Ok(()) } else { Err(format!("{texts:#?}\nin {:?}", self.layout)) }
        })
        .await;
    }
}

mod ci {
    use super::*;

    #[test]
    fn root_in_random_clusters_everybody_reaches_exactly_what_the_rule_says() {
        compare_random([1, 2]);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_in_many_more_random_clusters_everybody_reaches_what_the_rule_says() {
        let chosen = std::env::var("SHOAL_ACCESS_SEED").ok().map(|seed| seed.parse().unwrap());
        let first: u64 = chosen.unwrap_or_else(|| rand::random::<u32>().into());
        compare_random(first..first + 10);
    }
}
