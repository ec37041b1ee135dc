//! The managers' state, read through the API.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use shoal_playground::Host;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A block of addresses: its first address and its prefix length.
pub(super) type Block = (IpAddr, u8);

/// A node.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Node {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) down: bool,
    /// It is a manager, and so relays packets between other nodes.
    is_relay: bool,
    pub(super) mesh: Option<(Ipv4Addr, Ipv6Addr)>,
    pub(super) key: Vec<u8>,
}

/// A network.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Network {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) ingress: bool,
    pub(super) subnet: (Ipv4Addr, u8),
    pub(super) subnet6: Option<(Ipv6Addr, u8)>,
    /// The address blocks that each node leases, by the node's id.
    pub(super) leases: BTreeMap<String, BTreeSet<Block>>,
}

impl Network {
    /// Returns an endpoint's addresses. The IPv6 address has the same offset in its subnet as the
    /// IPv4 address.
    fn addresses(&self, ipv4: Ipv4Addr) -> BTreeSet<IpAddr> {
        let place = u128::from(u32::from(ipv4) - u32::from(self.subnet.0));
        let ipv6 = self.subnet6.map(|(net, _)| Ipv6Addr::from(u128::from(net) | place));
        let ipv4 = std::iter::once(IpAddr::V4(ipv4));
        ipv4.chain(ipv6.map(IpAddr::V6)).collect()
    }
}

/// A service.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Service {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) round_robin: bool,
    /// Its networks in the order of its specification, by id.
    pub(super) networks: Vec<String>,
    /// Virtual IPs by network.
    pub(super) vips: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Protocol and number of the ports that every node publishes.
    pub(super) ports: BTreeSet<(String, u16)>,
}

/// A network endpoint: a task or container that is attached to networks.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct End {
    pub(super) service: Option<String>,
    pub(super) node: String,
    pub(super) container: Option<String>,
    pub(super) addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    pub(super) rotation: bool,
    /// It would be in rotation, but its node is down.
    last_resort: bool,
}

/// The cluster's network state, as the managers report it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Store {
    pub(super) nodes: Vec<Node>,
    pub(super) networks: Vec<Network>,
    pub(super) services: Vec<Service>,
    pub(super) ends: Vec<End>,
}

/// Sends a GET request to a host's daemon, and returns the JSON response.
pub(crate) async fn get(host: &Host, path: &str) -> Result<Value, String> {
    let output = tokio::process::Command::new("curl")
        .args(["-sS", "--fail-with-body", "-m", "10", "--unix-socket"])
        .arg(host.socket())
        .arg(format!("http://shoal{path}"))
        .output()
        .await
        .map_err(|error| format!("curl: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {path}: {error} {text}", host.name));
    }
    serde_json::from_str(&text).map_err(|error| format!("{path}: {error}: {text}"))
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Parses a CIDR block such as `10.0.1.0/24`, or a single address.
pub(super) fn block(text: &str) -> Option<Block> {
    let (address, bits) = text.split_once('/').unwrap_or((text, ""));
    let address: IpAddr = address.parse().ok()?;
    let all = if address.is_ipv4() { 32 } else { 128 };
    Some((address, bits.parse().unwrap_or(all)))
}

impl Store {
    pub(super) async fn read(host: &Host) -> Result<Self, String> {
        let nodes = nodes(host).await?;
        let networks = networks(host, &nodes).await?;
        let services = get(host, "/services").await?;
        let services: Vec<Service> = list(&services).map(service).collect();
        let tasks = get(host, "/tasks").await?;
        let tasks = list(&tasks).filter_map(|value| task(value, &networks, &nodes));
        let mut ends: Vec<End> = tasks.collect();
        for network in &networks {
            ends.extend(attached(host, network, &nodes).await?);
        }
        Ok(Self { nodes, networks, services, ends })
    }

    /// Returns the networks that must be configured on a node: those in which it leases addresses
    /// or, for a relay, those in which any node does.
    pub(super) fn networks_of(&self, node: &str) -> impl Iterator<Item = &Network> {
        let is_relay = self.is_relay(node);
        self.networks.iter().filter(move |network| {
            network.leases.contains_key(node) || (is_relay && !network.leases.is_empty())
        })
    }

    fn is_relay(&self, node: &str) -> bool {
        self.nodes.iter().any(|it| it.id == node && it.is_relay)
    }

    /// The tasks of a service that take new connections.
    pub(super) fn rotation(&self, service: &str) -> impl Iterator<Item = &End> {
        let ends = self.ends.iter().filter(move |end| end.service.as_deref() == Some(service));
        let has_listed = ends.clone().any(|end| end.rotation);
        ends.filter(move |end| if has_listed { end.rotation } else { end.last_resort })
    }

    /// Returns the expected peers of `node`: the nodes in its networks, and the nodes with a task
    /// behind a published port. A relay, or a node with such a task, has all other nodes as peers.
    pub(super) fn known_to(&self, node: &str) -> Vec<&Node> {
        let doors: BTreeSet<&str> = self
            .ends
            .iter()
            .filter(|end| {
                let service = |one: &&Service| end.service.as_ref() == Some(&one.id);
                self.services.iter().find(service).is_some_and(|one| !one.ports.is_empty())
            })
            .map(|end| end.node.as_str())
            .collect();
        let near =
            |other: &Node| self.networks_of(node).any(|net| net.leases.contains_key(&other.id));
        self.nodes
            .iter()
            .filter(|other| other.id != node && other.mesh.is_some())
            .filter(|other| {
                (other.is_relay || self.is_relay(node))
                    || doors.contains(node)
                    || doors.contains(other.id.as_str())
                    || near(other)
            })
            .collect()
    }
}

async fn nodes(host: &Host) -> Result<Vec<Node>, String> {
    let listed = get(host, "/nodes").await?;
    let known = get(host, "/shoal/v1/net/check").await?;
    let nodes = list(&listed).map(|value| {
        let id = text(&value["ID"]);
        let said = list(&known["Nodes"]).find(|node| text(&node["ID"]) == id);
        let said = said.cloned().unwrap_or_default();
        let mesh = |field: &str| text(&said[field]);
        let key = BASE64_STANDARD.decode(text(&said["WireGuard"]["PublicKey"]));
        Node {
            name: text(&value["Description"]["Hostname"]),
            down: value["Status"]["State"] == "down",
            is_relay: value["ManagerStatus"].is_object(),
            mesh: mesh("IPv4").parse().ok().zip(mesh("IPv6").parse().ok()),
            key: key.unwrap_or_default(),
            id,
        }
    });
    Ok(nodes.collect())
}

async fn networks(host: &Host, nodes: &[Node]) -> Result<Vec<Network>, String> {
    let listed = get(host, "/networks").await?;
    let mut networks = Vec::new();
    for value in list(&listed).filter(|value| value["Scope"] == "swarm") {
        let id = text(&value["Id"]);
        let value = get(host, &format!("/networks/{id}?verbose=true&scope=swarm")).await?;
        let configs = list(&value["IPAM"]["Config"]);
        let subnets: Vec<Block> =
            configs.filter_map(|config| block(config["Subnet"].as_str()?)).collect();
        let mut leases = BTreeMap::new();
        for peer in list(&value["Peers"]) {
            let name = text(&peer["Name"]);
            let node = nodes.iter().find(|node| node.name == name);
            let node = node.ok_or_else(|| format!("`{name}` has a lease and is no node"))?;
            let blocks = list(&peer["Blocks"]).filter_map(|text| block(text.as_str()?));
            leases.insert(node.id.clone(), blocks.collect());
        }
        let mut subnet = None;
        let mut subnet6 = None;
        for (address, bits) in subnets {
            match address {
                IpAddr::V4(net) => subnet = Some((net, bits)),
                IpAddr::V6(net) => subnet6 = Some((net, bits)),
            }
        }
        networks.push(Network {
            name: text(&value["Name"]),
            ingress: value["Ingress"] == true,
            subnet: subnet.ok_or_else(|| format!("network `{id}` has no subnet"))?,
            subnet6,
            leases,
            id,
        });
    }
    Ok(networks)
}

fn service(value: &Value) -> Service {
    let mut vips: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
    for vip in list(&value["Endpoint"]["VirtualIPs"]) {
        let address = block(&text(&vip["Addr"])).map(|(address, _)| address);
        vips.entry(text(&vip["NetworkID"])).or_default().extend(address);
    }
    let networks = &value["Spec"]["TaskTemplate"]["Networks"];
    let ports = list(&value["Endpoint"]["Ports"]).filter(|port| port["PublishMode"] == "ingress");
    let port = |port: &Value| {
        let number = u16::try_from(port["PublishedPort"].as_u64()?).ok()?;
        Some((text(&port["Protocol"]), number))
    };
    Service {
        id: text(&value["ID"]),
        name: text(&value["Spec"]["Name"]),
        round_robin: value["Spec"]["EndpointSpec"]["Mode"] == "dnsrr",
        networks: list(networks).map(|one| text(&one["Target"])).collect(),
        vips,
        ports: ports.filter_map(port).collect(),
    }
}

/// Parses a task into an endpoint. Returns `None` if it has ended or has no addresses.
fn task(value: &Value, networks: &[Network], nodes: &[Node]) -> Option<End> {
    const ENDED: [&str; 6] = ["complete", "shutdown", "failed", "rejected", "remove", "orphaned"];
    let state = text(&value["Status"]["State"]);
    let node = text(&value["NodeID"]);
    let down = nodes.iter().find(|one| one.id == node).is_none_or(|node| node.down);
    let serves =
        state == "running" && value["DesiredState"] == "running" && value["Shoal"]["Ready"] == true;
    let mut addresses = BTreeMap::new();
    for attachment in list(&value["NetworksAttachments"]) {
        let id = text(&attachment["Network"]["ID"]);
        let network = networks.iter().find(|network| network.id == id)?;
        let listed = list(&attachment["Addresses"]).filter_map(|address| block(address.as_str()?));
        let ipv4 = listed.filter_map(|(address, _)| match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
        addresses.insert(id, ipv4.flat_map(|address| network.addresses(address)).collect());
    }
    if addresses.is_empty() || ENDED.contains(&state.as_str()) {
        return None;
    }
    Some(End {
        service: Some(text(&value["ServiceID"])),
        container: Some(text(&value["Status"]["ContainerStatus"]["ContainerID"])),
        addresses,
        rotation: serves && !down,
        last_resort: serves && down,
        node,
    })
}

/// The standalone containers that are attached to a network.
async fn attached(host: &Host, network: &Network, nodes: &[Node]) -> Result<Vec<End>, String> {
    let path = format!("/networks/{}?verbose=true&scope=swarm", network.id);
    let value = get(host, &path).await?;
    let mut ends = Vec::new();
    for one in list(&value["Services"][""]["Tasks"]) {
        let address = text(&one["Info"]["Host IP"]);
        let peer = list(&value["Peers"]).find(|peer| text(&peer["IP"]) == address);
        let name = peer.map(|peer| text(&peer["Name"])).unwrap_or_default();
        let node = nodes.iter().find(|node| node.name == name);
        let node =
            node.ok_or_else(|| format!("a container is on `{address}`, which has no lease"))?;
        let ipv4 = text(&one["EndpointIP"]).parse::<Ipv4Addr>();
        let ipv4 = ipv4.map_err(|error| format!("{one}: {error}"))?;
        ends.push(End {
            service: None,
            node: node.id.clone(),
            container: None,
            addresses: BTreeMap::from([(network.id.clone(), network.addresses(ipv4))]),
            rotation: !node.down,
            last_resort: node.down,
        });
    }
    Ok(ends)
}
