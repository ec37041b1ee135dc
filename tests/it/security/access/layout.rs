//! Generates the networks, services and labels of a test cluster, and creates them.

use super::rule::{LOOPBACK, Network, Node, Published, Task};
use crate::harness::spaces::{Space, wire};
use crate::harness::{TestCluster, eventually};
use crate::networks::overlay::container_on;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde_json::Value;
use shoal_model::spec::Protocol;
use std::net::IpAddr;

pub(super) const NODES: [&str; 3] = ["manager1", "worker1", "worker2"];
/// A machine outside of the cluster.
pub(super) const OUTSIDER: &str = "client";
/// Every task listens on these, with TCP and UDP.
pub(super) const PORTS: [u16; 3] = [81, 82, 83];
const RANDOM_SERVICES: usize = 6;

/// The cluster configuration, as a user declares it.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) nodes: Vec<Node>,
    networks: Vec<Network>,
    services: Vec<Service>,
}

#[derive(Debug)]
struct Service {
    /// An index into the layout's nodes.
    node: usize,
    /// Indexes into its networks.
    networks: Vec<usize>,
    published: Vec<Published>,
    route: Option<Route>,
}

#[derive(Debug)]
struct Route {
    port: u16,
    guard: Guard,
}

#[derive(Debug)]
enum Guard {
    None,
    Allow,
    BasicAuth,
    /// The index of a service, and its port.
    ForwardAuth(usize, u16),
    /// The route needs no task.
    Redirect,
}

/// A task that runs.
pub(super) struct Running {
    pub(super) task: Task,
    pub(super) space: Space,
    pub(super) vips: Vec<(Network, IpAddr)>,
}

fn nodes(test: &TestCluster, is_ingress: [bool; 3]) -> Vec<Node> {
    let node = |(name, is_ingress)| Node { name, is_ingress, addresses: wire(test, name).all() };
    NODES.into_iter().zip(is_ingress).map(node).collect()
}

fn overlay(number: usize, internal: bool, ipv6: bool) -> Network {
    Network::Overlay { name: format!("net{number}"), internal, ipv6 }
}

fn name_of(network: &Network) -> &str {
    match network {
        Network::Overlay { name, .. } => name,
        Network::Ingress => "ingress",
        Network::Bridge(_) => "bridge",
    }
}

impl Layout {
    /// Returns a fixed layout of a shop, a blog and an internal service, which covers every known
    /// past bypass of a route's access control.
    pub(super) fn shop(test: &TestCluster) -> Self {
        let tcp = |port, addrs| {
            vec![Published { protocol: Protocol::Tcp, port, target: 81, addrs, allow: Vec::new() }]
        };
        let service = |node, networks: &[usize], published, route| Service {
            node,
            networks: networks.to_vec(),
            published,
            route,
        };
        let route = |guard| Some(Route { port: 82, guard });
        let services = vec![
            // A database that is published for its own machines only, and an unrelated container on
            // the same node and on another.
            service(0, &[0], tcp(5432, vec![LOOPBACK]), None),
            service(0, &[1], tcp(8001, Vec::new()), route(Guard::BasicAuth)),
            service(1, &[], tcp(8002, Vec::new()), None),
            // An internal service, whose `forward-auth` service runs on a worker that is not an
            // ingress node.
            service(1, &[2], Vec::new(), route(Guard::ForwardAuth(4, 83))),
            service(2, &[2], Vec::new(), None),
            service(2, &[], Vec::new(), route(Guard::Allow)),
            service(1, &[], Vec::new(), None),
        ];
        let networks =
            vec![overlay(0, false, false), overlay(1, false, false), overlay(2, true, true)];
        Self { nodes: nodes(test, [true, false, false]), networks, services }
    }

    pub(super) fn random(test: &TestCluster, random: &mut StdRng) -> Self {
        let nodes = nodes(test, [0.7, 0.4, 0.4].map(|share| random.random_bool(share)));
        let networks =
            (0..3).map(|number| overlay(number, random.random_bool(0.35), random.random_bool(0.5)));
        let mut layout = Self { nodes, networks: networks.collect(), services: Vec::new() };
        let outsider = wire(test, OUTSIDER).all();
        for _ in 0..RANDOM_SERVICES {
            let service = layout.random_service(outsider, random);
            layout.services.push(service);
        }
        layout
    }

    fn random_service(&self, outsider: [IpAddr; 2], random: &mut StdRng) -> Service {
        let mut networks = vec![0, 1, 2];
        networks.shuffle(random);
        networks.truncate(*[0, 1, 1, 2].choose(random).unwrap());
        let first_port = 8000 + 10 * u16::try_from(self.services.len()).unwrap();
        let ports = first_port..first_port + random.random_range(0..3);
        let published = ports.map(|port| self.random_port(port, outsider, random)).collect();
        let port = *PORTS.choose(random).unwrap();
        let guards =
            (0..self.services.len()).filter(|index| !self.services[*index].networks.is_empty());
        let guard = match (random.random_range(0..6), guards.collect::<Vec<_>>().choose(random)) {
            (0, _) => Guard::Allow,
            (1, _) => Guard::BasicAuth,
            (2, _) => Guard::Redirect,
            (3 | 4, Some(index)) => Guard::ForwardAuth(*index, *PORTS.choose(random).unwrap()),
            _ => Guard::None,
        };
        let route = random.random_bool(0.6).then_some(Route { port, guard });
        Service { node: random.random_range(0..NODES.len()), networks, published, route }
    }

    fn random_port(&self, port: u16, outsider: [IpAddr; 2], random: &mut StdRng) -> Published {
        let node = self.nodes.choose(random).unwrap().addresses;
        let mut one_of = |lists: &[&[IpAddr]]| lists.choose(random).unwrap().to_vec();
        let addrs = one_of(&[&[], &[], &[], &[LOOPBACK], &node[..1], &node]);
        let allow = one_of(&[&[], &[], &[], &[LOOPBACK], &outsider[..1], &outsider, &node]);
        let protocol = *[Protocol::Tcp, Protocol::Tcp, Protocol::Udp].choose(random).unwrap();
        Published { protocol, port, target: *PORTS.choose(random).unwrap(), addrs, allow }
    }

    /// Creates everything, and returns the tasks once they run.
    pub(super) async fn create(&self, test: &TestCluster) -> Vec<Running> {
        for Node { name, is_ingress, .. } in &self.nodes {
            let add = format!("node update --label-add shoal.ingress={is_ingress} {name}");
            test.shoal("manager1", &add).await;
            // Remove the label where the node's role gives the same result: without it, only
            // managers are ingress nodes.
            if *is_ingress == name.starts_with("manager") {
                test.shoal("manager1", &format!("node update --label-rm shoal.ingress {name}"))
                    .await;
            }
        }
        for network in &self.networks {
            let Network::Overlay { name, internal, ipv6 } = network else { continue };
            let internal = if *internal { "--internal" } else { "" };
            let ipv6 = if *ipv6 { "--ipv6" } else { "" };
            test.shoal("manager1", &format!("network create -d overlay {internal} {ipv6} {name}"))
                .await;
        }
        for index in 0..self.services.len() {
            test.shoal("manager1", &self.command(index)).await;
        }
        let mut running = Vec::new();
        for index in 0..self.services.len() {
            running.push(self.running(test, index).await);
        }
        running
    }

    pub(super) async fn remove(&self, test: &TestCluster) {
        let services: Vec<_> =
            (0..self.services.len()).map(|index| format!("svc{index}")).collect();
        test.shoal("manager1", &format!("svc rm {}", services.join(" "))).await;
        for network in &self.networks {
            let line = format!("network rm {}", name_of(network));
            eventually("the network is free", async || {
                test.try_shoal("manager1", &line).await.map_err(|error| error.to_string())
            })
            .await;
        }
        for node in NODES {
            eventually("the tasks are gone", async || {
                let left = test.shoal(node, "ps -q").await;
                if left.trim().is_empty() { Ok(()) } else { Err(left) }
            })
            .await;
        }
    }

    fn command(&self, index: usize) -> String {
        let service = &self.services[index];
        let node = self.nodes[service.node].name;
        let mut line =
            format!("svc create -d --name svc{index} --constraint node.hostname=={node}");
        for network in &service.networks {
            line += &format!(" --network {}", name_of(&self.networks[*network]));
        }
        for Published { protocol, port, target, addrs, allow } in &service.published {
            line += &format!(" -p published={port},target={target},protocol={}", protocol.as_str());
            for (key, list) in [("addr", addrs), ("allow", allow)] {
                let bits = |address: &IpAddr| if address.is_ipv4() { 32 } else { 128 };
                line.extend(
                    list.iter().map(|address| format!(",{key}={address}/{}", bits(address))),
                );
            }
        }
        if let Some(Route { port, guard }) = &service.route {
            let rest = match guard {
                Guard::None => format!(":{port}"),
                Guard::Allow => format!(":{port},allow=192.0.2.0/24"),
                Guard::BasicAuth => format!(":{port},basic-auth=users"),
                Guard::ForwardAuth(guard, asked) => {
                    format!(":{port},forward-auth=svc{guard}:{asked}")
                }
                Guard::Redirect => ",redirect=elsewhere.test".to_owned(),
            };
            line += &format!(" --route svc{index}.test{rest}");
            // Add a mount, because a task with data counts as running without waiting for its port.
            // The test starts listening in the task only once it runs.
            line += " --mount type=bind,src=/dev/null,dst=/data";
        }
        line + " --stop-signal KILL busybox sleep 100000"
    }

    fn routed_ports(&self, index: usize) -> Vec<u16> {
        let own = self.services[index].route.iter();
        let own = own.filter(|route| !matches!(route.guard, Guard::Redirect));
        let all = self.services.iter().filter_map(|service| service.route.as_ref());
        let asked = all.filter_map(|route| match route.guard {
            Guard::ForwardAuth(guard, port) if guard == index => Some(port),
            _ => None,
        });
        own.map(|route| route.port).chain(asked).collect()
    }

    async fn running(&self, test: &TestCluster, index: usize) -> Running {
        let service = &self.services[index];
        let name = format!("svc{index}");
        let node = self.nodes[service.node].clone();
        test.wait_running("manager1", &name, 1).await;
        let id = container_on(test, node.name, &name).await;
        let container: Value =
            test.shoal(node.name, &format!("inspect {id}")).await.parse().unwrap();
        let spec: Value =
            test.shoal("manager1", &format!("svc inspect {name}")).await.parse().unwrap();
        let virtuals = spec[0]["Endpoint"]["VirtualIPs"].as_array().cloned().unwrap_or_default();
        let own = service.networks.iter().map(|network| self.networks[*network].clone());
        let mut addresses = Vec::new();
        let mut vips = Vec::new();
        for network in own.chain([Network::Ingress, Network::Bridge(node.name)]) {
            let end = &container[0]["NetworkSettings"]["Networks"][name_of(&network)];
            let found = ["IPAddress", "GlobalIPv6Address"].map(|key| address(&end[key]));
            addresses.extend(found.into_iter().flatten().map(|own| (network.clone(), own)));
            let here = virtuals.iter().filter(|vip| vip["NetworkID"] == end["NetworkID"]);
            vips.extend(here.filter_map(|vip| Some((network.clone(), address(&vip["Addr"])?))));
        }
        assert_eq!(vips.len(), virtuals.len(), "{name}: {virtuals:?}");
        let space = Space::of_container(test, node.name, &id);
        let published = service.published.clone();
        let task = Task { name, node, addresses, published, routed: self.routed_ports(index) };
        Running { task, space, vips }
    }
}

/// The address in a text of the API, which may end in a prefix length.
fn address(text: &Value) -> Option<IpAddr> {
    text.as_str()?.split('/').next()?.parse().ok()
}
