//! The state of one host: packet filter, links, routes, the mesh's device, containers, names.

use super::Differences;
use super::store::{Block, End, Network, Service, Store, block, list, text};
use serde_json::Value;
use shoal_overlay_net::netd::{Netd, NetdOptions, NetdReply, NetdRequest};
use shoal_playground::Host;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

/// A table of the packet filter.
#[derive(Default)]
struct Filter {
    /// Elements of sets and maps, as `nft` writes them.
    elements: BTreeMap<String, Vec<Value>>,
    /// Rules by chain.
    rules: BTreeMap<String, Vec<Value>>,
}

async fn json(host: &Host, words: &[&str]) -> Result<Value, String> {
    let output = host.run(words).await.map_err(|error| error.to_string())?;
    let output = if output.trim().is_empty() { "[]" } else { &output };
    serde_json::from_str(output).map_err(|error| format!("{words:?}: {error}: {output}"))
}

/// Compares `host` with the store, and records each mismatch in `differences`.
pub(super) async fn compare(
    host: &Host,
    store: &Store,
    differences: &mut Differences,
) -> Result<(), String> {
    let node = store.nodes.iter().find(|node| node.name == host.name);
    let node = node.ok_or_else(|| format!("`{}` is no node", host.name))?.id.clone();
    let Some((tag, filter)) = Filter::read(host).await? else {
        if store.networks_of(&node).next().is_some() {
            differences.found.push(format!("{}: there is no table", host.name));
        }
        return Ok(());
    };
    let own: Vec<&End> = store.ends.iter().filter(|end| end.node == node).collect();
    let addresses: BTreeSet<IpAddr> =
        own.iter().flat_map(|end| end.addresses.values()).flatten().copied().collect();
    containers(host, &tag, &filter, &addresses, differences).await?;
    virtual_addresses(store, &node, &filter, differences);
    published_ports(store, &node, &filter, differences);
    routes(host, &tag, store, &node, &addresses, differences).await?;
    marks(host, &tag, store, &node, differences).await?;
    device(host, store, &node, own.len(), differences).await?;
    for end in own.iter().filter(|end| end.rotation) {
        inside(host, store, end, differences).await?;
    }
    Ok(())
}

impl Filter {
    /// Reads the overlay's single nftables table, and returns it with the daemon instance's tag.
    async fn read(host: &Host) -> Result<Option<(String, Self)>, String> {
        let tables = json(host, &["nft", "-j", "list", "tables"]).await?;
        let tables = list(&tables["nftables"]).map(|one| text(&one["table"]["name"]));
        let tags: Vec<String> = tables
            .filter_map(|name| Some(name.strip_prefix("shoal-")?.strip_suffix("-net")?.to_owned()))
            .collect();
        let tag = match tags.as_slice() {
            [] => return Ok(None),
            [only] => only.clone(),
            several => return Err(format!("{}: several instances: {several:?}", host.name)),
        };
        let table = format!("shoal-{tag}-net");
        let listed = json(host, &["nft", "-j", "list", "table", "inet", &table]).await?;
        let mut filter = Self::default();
        for one in list(&listed["nftables"]) {
            for kind in ["set", "map"] {
                if let Some(set) = one.get(kind) {
                    let elements = list(&set["elem"]).cloned().collect();
                    filter.elements.insert(text(&set["name"]), elements);
                }
            }
            if let Some(rule) = one.get("rule") {
                let chain = text(&rule["chain"]);
                filter.rules.entry(chain).or_default().push(rule["expr"].clone());
            }
        }
        Ok(Some((tag, filter)))
    }

    fn elements(&self, name: &str) -> impl Iterator<Item = &Value> {
        self.elements.get(name).into_iter().flatten()
    }

    /// Returns the keys of an nftables `verdict` map, each with the addresses that its chain
    /// forwards to, following nested chains.
    fn backends(&self, map: &str) -> BTreeMap<String, BTreeSet<IpAddr>> {
        let pairs = self.elements(map).map(|element| {
            let mut found = BTreeSet::new();
            self.addresses_behind(&element[1], &mut found);
            (joined(&element[0]), found)
        });
        pairs.collect()
    }

    /// The virtual IPs of IPv4 or IPv6, with their backends in the shared maps and in their
    /// own chains.
    fn virtual_addresses(&self, version: u8) -> BTreeMap<String, BTreeSet<IpAddr>> {
        let mut found = self.backends(&format!("vip{version}"));
        for address in self.elements(&format!("virtual{version}")) {
            found.entry(joined(address)).or_default();
        }
        let suffix = format!("_v{version}");
        for map in self.elements.keys().filter(|name| name.ends_with(&suffix)) {
            for (address, backend) in self.backends(map) {
                found.entry(address).or_default().extend(backend);
            }
        }
        // The dedicated chain of a virtual IP serves both IP families, so the backends of the
        // other family are dropped.
        for backends in found.values_mut() {
            backends.retain(|backend| backend.is_ipv4() == (version == 4));
        }
        found
    }

    fn addresses_behind(&self, value: &Value, found: &mut BTreeSet<IpAddr>) {
        match value {
            Value::String(text) => found.extend(text.parse::<IpAddr>()),
            Value::Array(items) => {
                for item in items {
                    self.addresses_behind(item, found);
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    match (name.as_str(), value["target"].as_str()) {
                        ("goto" | "jump", Some(chain)) => {
                            for rule in self.rules.get(chain).into_iter().flatten() {
                                self.addresses_behind(rule, found);
                            }
                        }
                        // A port's allowed clients are not backends.
                        ("prefix", _) => {}
                        _ => self.addresses_behind(value, found),
                    }
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// A key of one or several parts.
fn joined(key: &Value) -> String {
    match &key["concat"] {
        Value::Array(parts) => parts.iter().map(joined).collect::<Vec<_>>().join(" "),
        _ => key.as_str().map_or_else(|| key.to_string(), str::to_owned),
    }
}

/// Checks that the filter's permitted senders, the links, and the filter's local addresses all
/// match this host's containers.
async fn containers(
    host: &Host,
    tag: &str,
    filter: &Filter,
    addresses: &BTreeSet<IpAddr>,
    differences: &mut Differences,
) -> Result<(), String> {
    let mut senders = BTreeSet::new();
    let mut links = BTreeSet::new();
    for element in ["own4", "own6"].iter().flat_map(|name| filter.elements(name)) {
        let key = joined(element);
        let (link, address) = key.split_once(' ').unwrap_or((&key, ""));
        senders.extend(address.parse::<IpAddr>());
        links.insert(link.to_owned());
    }
    differences.sets("addresses that may send", &senders, addresses);
    let local = ["local4", "local6"].iter().flat_map(|name| filter.elements(name));
    let local: BTreeSet<IpAddr> = local.filter_map(|one| joined(one).parse().ok()).collect();
    differences.sets("local addresses", &local, addresses);
    let prefix = format!("s{tag}o");
    let shown = json(host, &["ip", "-j", "link"]).await?;
    let there = list(&shown).map(|link| text(&link["ifname"]));
    let there: BTreeSet<String> = there.filter(|name| name.starts_with(&prefix)).collect();
    differences.sets("links of containers", &there, &links);
    Ok(())
}

fn virtual_addresses(store: &Store, node: &str, filter: &Filter, differences: &mut Differences) {
    let mut found = filter.virtual_addresses(4);
    found.extend(filter.virtual_addresses(6));
    let mut wanted: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
    for network in store.networks_of(node) {
        for service in &store.services {
            for vip in service.vips.get(&network.id).into_iter().flatten() {
                let mut backends = in_network(store, service, network);
                backends.retain(|backend| backend.is_ipv4() == vip.is_ipv4());
                // A relay has no container in this network, so it need not know all of the
                // network's tasks.
                if !network.leases.contains_key(node) {
                    let Some(known) = found.get(&vip.to_string()) else { continue };
                    backends.retain(|backend| known.contains(backend));
                }
                wanted.insert(vip.to_string(), backends);
            }
        }
    }
    compare_backends("virtual IP", found, wanted, differences);
}

/// The addresses of a service's tasks in rotation in a network.
fn in_network(store: &Store, service: &Service, network: &Network) -> BTreeSet<IpAddr> {
    let ends = store.rotation(&service.id);
    ends.filter_map(|end| end.addresses.get(&network.id)).flatten().copied().collect()
}

/// Returns the addresses to which a task's published ports are forwarded: those in its service's
/// first network. If that network has no IPv6, the IPv6 address comes from the extra network that
/// exists for published ports.
fn behind_ports(service: &Service, end: &End) -> Vec<IpAddr> {
    let first = match service.networks.first() {
        Some(first) => end.addresses.get(first),
        None => end.addresses.values().next(),
    };
    let mut found: Vec<IpAddr> = first.into_iter().flatten().copied().collect();
    if !found.iter().any(IpAddr::is_ipv6) {
        let mut others = end.addresses.iter();
        let beside = others.find(|(network, _)| !service.networks.contains(network));
        let addresses = beside.into_iter().flat_map(|(_, addresses)| addresses);
        found.extend(addresses.filter(|address| address.is_ipv6()));
    }
    found
}

fn published_ports(store: &Store, node: &str, filter: &Filter, differences: &mut Differences) {
    let known: BTreeSet<&str> =
        store.known_to(node).iter().map(|other| other.id.as_str()).collect();
    let mut wanted: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
    for service in &store.services {
        let reached = store.rotation(&service.id);
        let reached = reached.filter(|end| end.node == node || known.contains(end.node.as_str()));
        let backends: BTreeSet<IpAddr> =
            reached.flat_map(|end| behind_ports(service, end)).collect();
        for (protocol, number) in &service.ports {
            wanted.entry(format!("{protocol} {number}")).or_default().extend(&backends);
        }
    }
    compare_backends("published port", filter.backends("published"), wanted, differences);
}

fn compare_backends(
    what: &str,
    found: BTreeMap<String, BTreeSet<IpAddr>>,
    wanted: BTreeMap<String, BTreeSet<IpAddr>>,
    differences: &mut Differences,
) {
    let keys = |map: &BTreeMap<String, _>| map.keys().cloned().collect::<BTreeSet<String>>();
    differences.sets(format!("{what}es"), &keys(&found), &keys(&wanted));
    for (key, backends) in &wanted {
        if let Some(there) = found.get(key) {
            differences.sets(format!("backends of {what} {key}"), there, backends);
        }
    }
}

/// A route's destination and output device. Without a device, the route leads nowhere.
type Route = (Block, Option<String>);

/// Compares Shoal's routes in the main routing table with the store.
async fn routes(
    host: &Host,
    tag: &str,
    store: &Store,
    node: &str,
    addresses: &BTreeSet<IpAddr>,
    differences: &mut Differences,
) -> Result<(), String> {
    let mesh = format!("s{tag}w");
    let own = format!("s{tag}o");
    let mut wanted: BTreeSet<Route> = BTreeSet::new();
    let single = |address: IpAddr| (address, if address.is_ipv4() { 32 } else { 128 });
    for address in addresses {
        wanted.insert((single(*address), Some(own.clone())));
    }
    for network in store.networks_of(node) {
        let (ipv4, bits) = network.subnet;
        wanted.insert(((IpAddr::V4(ipv4), bits), None));
        let ipv6 = network.subnet6.map(|(net, bits)| (IpAddr::V6(net), bits));
        wanted.extend(ipv6.map(|subnet| (subnet, None)));
    }
    for other in store.known_to(node) {
        if let Some((ipv4, ipv6)) = other.mesh {
            let both = [IpAddr::V4(ipv4), IpAddr::V6(ipv6)];
            wanted.extend(both.map(|address| (single(address), Some(mesh.clone()))));
        }
        for network in store.networks_of(node) {
            let blocks = network.leases.get(&other.id).into_iter().flatten();
            wanted.extend(blocks.map(|block| (*block, Some(mesh.clone()))));
        }
    }
    let mut found = BTreeSet::new();
    for family in ["-4", "-6"] {
        let shown = json(host, &["ip", "-j", family, "route", "show", "proto", "83"]).await?;
        for route in list(&shown) {
            let Some(destination) = block(&text(&route["dst"])) else {
                continue;
            };
            let device = route["dev"].as_str().filter(|_| route["type"] != "unreachable");
            // Which container has which link is compared elsewhere.
            let device = device
                .map(|name| if name.starts_with(&own) { own.clone() } else { name.to_owned() });
            found.insert((destination, device));
        }
    }
    differences.sets("routes", &found, &wanted);
    Ok(())
}

/// Checks that each remote end of the tunnel has a neighbour entry and a routing rule.
async fn marks(
    host: &Host,
    tag: &str,
    store: &Store,
    node: &str,
    differences: &mut Differences,
) -> Result<(), String> {
    let known = store.known_to(node);
    let meshes: BTreeSet<IpAddr> =
        known.iter().filter_map(|other| other.mesh).map(|(ipv4, _)| IpAddr::V4(ipv4)).collect();
    let tunnel = format!("s{tag}x");
    let links = json(host, &["ip", "-j", "link"]).await?;
    let mut neighbours = BTreeSet::new();
    if list(&links).any(|link| link["ifname"] == tunnel.as_str()) {
        let shown = json(host, &["ip", "-j", "-4", "neigh", "show", "dev", &tunnel]).await?;
        neighbours.extend(list(&shown).filter_map(|one| text(&one["dst"]).parse::<IpAddr>().ok()));
    }
    differences.sets("ends of the tunnel", &neighbours, &meshes);
    let wanted: BTreeSet<u32> = meshes
        .iter()
        .filter_map(|address| match address {
            IpAddr::V4(address) => Some(0x5310_0000 | u32::from(*address) & 0xffff),
            IpAddr::V6(_) => None,
        })
        .collect();
    for family in ["-4", "-6"] {
        let shown = json(host, &["ip", "-j", family, "rule"]).await?;
        let ours = list(&shown).filter(|rule| rule["priority"] == 21_301);
        let marks = ours.filter_map(|rule| {
            let mark = text(&rule["fwmark"]);
            u32::from_str_radix(mark.trim_start_matches("0x"), 16).ok()
        });
        differences.sets(format!("marks of IPv{}", &family[1..]), &marks.collect(), &wanted);
    }
    Ok(())
}

/// The public keys that the kernel's WireGuard knows.
async fn kernel_peers(host: &Host) -> Result<Vec<Vec<u8>>, String> {
    let script = "keys=$(wg show all peers | cut -f2); for key in $keys; do echo $key | base64 -d | od -An -v -tu1 -w32; done";
    let listed = host.run(["bash", "-euo", "pipefail", "-c", script]).await;
    let bytes = |line: &str| line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    Ok(listed.map_err(|error| error.to_string())?.lines().map(bytes).collect())
}

/// Checks the WireGuard device's peers, as reported by the kernel or netd, and the containers that
/// have a resolver.
async fn device(
    host: &Host,
    store: &Store,
    node: &str,
    containers: usize,
    differences: &mut Differences,
) -> Result<(), String> {
    let options = NetdOptions {
        // netd must already be running. The nonexistent path ensures that the test can't start
        // another netd outside of the host.
        exe: PathBuf::from("/nonexistent"),
        run_root: host.dir.join("run"),
        log: "off".to_owned(),
    };
    let failed = |error: shoal_overlay_net::netd::NetdError| format!("{}: {error}", host.name);
    let netd = Netd::start(options).await.map_err(failed)?;
    let wanted: BTreeSet<(String, Vec<u8>)> =
        store.known_to(node).iter().map(|other| (other.id.clone(), other.key.clone())).collect();
    let links = json(host, &["ip", "-j", "link", "show", "type", "wireguard"]).await?;
    if list(&links).any(|link| link["ifname"].is_string()) {
        let owner = |key: &[u8]| {
            store.nodes.iter().find(|node| node.key == key).map(|node| node.id.clone())
        };
        let keys = kernel_peers(host).await?.into_iter();
        let found = keys.map(|key| (owner(&key).unwrap_or_default(), key));
        differences.sets("peers of the kernel's device", &found.collect(), &wanted);
    } else {
        let found = match netd.call(NetdRequest::DeviceStatus).await {
            Ok(NetdReply::Status(status)) => status.peers,
            // There is no device before the first peer.
            Ok(_) | Err(_) => BTreeMap::new(),
        };
        let found = found.iter().map(|(id, peer)| (id.to_string(), peer.public_key.to_vec()));
        differences.sets("peers of the device", &found.collect(), &wanted);
    }
    match netd.call(NetdRequest::DnsContainers).await.map_err(failed)? {
        NetdReply::DnsContainers(resolvers) if resolvers.len() == containers => {}
        other => differences
            .found
            .push(format!("{}: {containers} containers, with resolvers: {other:?}", host.name)),
    }
    Ok(())
}

/// Checks a container's addresses and name resolution from inside its network namespace.
async fn inside(
    host: &Host,
    store: &Store,
    end: &End,
    differences: &mut Differences,
) -> Result<(), String> {
    let Some(container) = &end.container else {
        return Ok(());
    };
    let netns = host.dir.join("run/netns").join(container);
    let netns = format!("--net={}", netns.display());
    let enter = ["nsenter", &netns];
    let words = [&enter[..], &["ip", "-j", "addr", "show", "scope", "global"]].concat();
    let shown = json(host, &words).await?;
    let there = list(&shown).flat_map(|link| list(&link["addr_info"]));
    let there: BTreeSet<IpAddr> = there
        .filter(|one| one["prefixlen"] == 32 || one["prefixlen"] == 128)
        .filter_map(|one| text(&one["local"]).parse().ok())
        .collect();
    let wanted = end.addresses.values().flatten().copied().collect();
    differences.sets(format!("addresses in {container}"), &there, &wanted);

    let names = names(store, end);
    if names.is_empty() {
        return Ok(());
    }
    let dig = ["dig", "@127.0.0.11", "+noall", "+answer", "+tries=1", "+time=2"];
    let asked: Vec<&str> = names.keys().map(String::as_str).collect();
    let words = [&enter[..], &dig, &asked].concat();
    let answer = host.run(words).await.map_err(|error| error.to_string())?;
    for (name, wanted) in &names {
        let lines = answer.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let addresses = lines.filter_map(|line| match line.as_slice() {
            [of, _, _, "A", address] if of.trim_end_matches('.') == name => address.parse().ok(),
            _ => None,
        });
        differences.sets(format!("{name} in {container}"), &addresses.collect(), wanted);
    }
    Ok(())
}

/// Names of services in the networks of a container, with the IPv4 addresses that they have.
fn names(store: &Store, end: &End) -> BTreeMap<String, BTreeSet<IpAddr>> {
    let mut names = BTreeMap::new();
    let networks = store.networks.iter();
    for network in networks.filter(|net| !net.ingress && end.addresses.contains_key(&net.id)) {
        for service in store.services.iter().filter(|one| one.networks.contains(&network.id)) {
            let only_ipv4 = |addresses: BTreeSet<IpAddr>| -> BTreeSet<IpAddr> {
                addresses.into_iter().filter(IpAddr::is_ipv4).collect()
            };
            let tasks = only_ipv4(in_network(store, service, network));
            let vips = service.vips.get(&network.id).cloned().map(only_ipv4);
            let own = if service.round_robin { Some(tasks.clone()) } else { vips };
            let qualified = format!("{}.{}", service.name, network.name);
            names.insert(format!("tasks.{qualified}"), tasks);
            names.extend(own.map(|own| (qualified, own)));
        }
    }
    names
}
