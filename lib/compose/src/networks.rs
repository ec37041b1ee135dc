//! Networks, a service's network attachments, and its published ports.

use crate::error::Result;
use crate::fields::{Fields, Section, each, word};
use crate::node::Node;
use crate::read;
use crate::report::suggestion;
use crate::stack::{Namespace, Network};
use shoal_model::spec::NodeNetwork;
use shoal_model::stack::Dialect;
use shoal_wire::docker::network::{Ipam, IpamConfig, NetworkCreate};
use shoal_wire::docker::service::{PortConfig, Protocol, PublishMode};
use shoal_wire::docker::task_spec::NetworkAttachmentConfig;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The network for services that don't specify any.
pub(crate) const DEFAULT: &str = "default";
/// The most ports that a service may publish. A range counts in full, because it is expanded port
/// by port.
const PORTS_MAX: usize = 1_024;

/// Bridge options that block traffic, each with the value that blocks nothing. An overlay network
/// does not support them.
const BRIDGE_PROTECTIONS: [(&str, &str); 3] = [
    ("com.docker.network.bridge.enable_icc", "true"),
    ("com.docker.network.bridge.enable_ip_masquerade", "true"),
    ("com.docker.network.bridge.host_binding_ipv4", "0.0.0.0"),
];

/// How a service's ports can be published. This depends on its networks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Cluster,
    /// Only on the task's own node, because the task is attached to that node's `bridge` network.
    OwnNode,
    /// A task listens directly on the ports of its node.
    HostNetwork,
    Nowhere,
}

/// The name of a network, volume, secret or config in the cluster, and whether it is external.
pub(crate) fn identity<'a>(
    fields: &mut Fields<'a>,
    key: &'a str,
    stack: Namespace<'_>,
) -> Result<(String, bool)> {
    // As in Docker, an empty string, as from an unset variable, counts as absent.
    let name_in =
        |fields: &mut Fields<'a>| fields.with("name", Node::name).filter(|it| !it.is_empty());
    let mut name = name_in(fields);
    let is_external = match fields.take("external") {
        None => false,
        Some(node) if node.as_text().is_some() => read::flag(node)?,
        Some(node) => {
            let mut old_form = Fields::of(node)?;
            let inner = name_in(&mut old_form);
            if name.zip(inner).is_some_and(|(name, inner)| name != inner) {
                return Err(node.error("`external.name` conflicts with `name`: use only `name`"));
            }
            name = name.or(inner);
            old_form.done();
            true
        }
    };
    let name = name.or(is_external.then_some(key));
    Ok((name.map_or_else(|| stack.scoped(key), str::to_owned), is_external))
}

pub(crate) fn network(
    key: &str,
    node: &Node,
    stack: Namespace<'_>,
    dialect: Dialect,
) -> Result<Network> {
    let mut fields = Fields::of(node)?;
    let (name, is_external) = identity(&mut fields, key, stack)?;
    if is_external {
        let keys = "driver driver_opts internal attachable enable_ipv4 enable_ipv6 labels ipam";
        fields.disregard(keys, "the network is external");
        fields.done();
        return Ok(Network { name, place: node.place(), spec: None });
    }
    let driver = fields.with("driver", |node| driver(node, dialect)).unwrap_or("overlay");
    if driver == "overlay" {
        for (key, open) in BRIDGE_PROTECTIONS {
            let option = node.get("driver_opts").and_then(|options| options.get(key));
            if let Some(option) = option.filter(|option| option.as_text() != Some(open)) {
                option.refuse(
                    "an overlay network does not provide this protection: use `internal`, or \
                     publish each port on a specific address",
                );
            }
        }
    }
    let spec = NetworkCreate {
        name: name.clone(),
        driver: driver.to_owned(),
        scope: if driver == "overlay" { "" } else { "swarm" }.to_owned(),
        options: fields.read("driver_opts", read::pairs),
        internal: fields.read("internal", read::flag),
        attachable: fields.read("attachable", read::flag),
        enable_ipv4: fields.with("enable_ipv4", read::flag),
        enable_ipv6: fields.with("enable_ipv6", read::flag),
        labels: stack.labelled(fields.read("labels", read::pairs)),
        ipam: fields.inner("ipam", |fields| ipam(fields, driver != "overlay")),
        ..NetworkCreate::default()
    };
    fields.done();
    if driver != "overlay" {
        node.warn(
            "every node assigns the same IP addresses in this network: use a constraint to keep \
             the network's services on one node",
        );
    }
    Ok(Network { name, place: node.place(), spec: Some(spec) })
}

fn driver(node: &Node, dialect: Dialect) -> Result<&str> {
    match node.text()? {
        "" => Ok("overlay"),
        // With Compose's defaults a bridge becomes an overlay, so that all its members can still
        // reach each other.
        "bridge" if dialect == Dialect::Compose => Ok("overlay"),
        "bridge" => {
            node.warn(
                "the network is an overlay, so that services on different nodes reach each other",
            );
            Ok("overlay")
        }
        name => word(node, &["overlay", "macvlan", "ipvlan"]).map(|_| name),
    }
}

/// Reads the IPAM settings. With `is_on_lan`, the addresses belong to a physical network, where
/// other machines use the reserved addresses.
fn ipam(fields: &mut Fields<'_>, is_on_lan: bool) -> Ipam {
    let subnet = |fields: &mut Fields<'_>| {
        if !is_on_lan {
            fields
                .disregard("aux_addresses", "use `ip_range` to keep addresses from being assigned");
        }
        IpamConfig {
            subnet: fields.read("subnet", read::text),
            ip_range: fields.read("ip_range", read::text),
            gateway: fields.read("gateway", read::text),
            auxiliary_addresses: fields.read("aux_addresses", read::pairs),
        }
    };
    fields.disregard("options", "the address allocator has no options");
    Ipam {
        driver: fields.word("driver", &["default"]).unwrap_or_default().to_owned(),
        config: each(fields.items("config"), |node| Fields::whole(node, subnet)),
        ..Ipam::default()
    }
}

fn private_name(service: &str, stack: Namespace<'_>) -> String {
    format!("{}_none", stack.service(service))
}

/// Returns the network for a service with `network_mode: none`. A task needs a network, so the
/// service gets an internal one of its own.
pub(crate) fn private(key: &str, service: &Node, stack: Namespace<'_>) -> Option<Network> {
    let mode = service.get("network_mode").filter(|mode| mode.as_text() == Some("none"))?;
    let settings = mode.with_texts(&[("name", &private_name(key, stack)), ("internal", "true")]);
    mode.reported(network(key, &settings, stack, Dialect::default()))
}

/// Returns the network attachments of the service `name`, in Docker's order. `aliases` lists its
/// extra names, each with the key of its network.
pub(crate) fn attachments(
    service: &mut Fields<'_>,
    name: &str,
    aliases: &[(&str, &str)],
    known: &Section<'_, Network>,
    stack: Namespace<'_>,
) -> (Vec<NetworkAttachmentConfig>, Reach) {
    let plain = NetworkAttachmentConfig::default;
    let wanted = service.entries("networks");
    let mode = service.with("network_mode", |node| network_mode(node, !wanted.is_empty()));
    let mut all = match mode.flatten() {
        Some("none") => {
            let target = private_name(name, stack);
            return (vec![NetworkAttachmentConfig { target, ..plain() }], Reach::Nowhere);
        }
        Some(own) => vec![(own, "", plain())],
        None if wanted.is_empty() => {
            let usual = known.iter().filter(|(key, _)| *key == DEFAULT);
            usual.map(|(key, network)| (network.name.as_str(), key, plain())).collect()
        }
        None => {
            let one = |&(key, node): &(_, &Node)| {
                let network = node.reported(known.find(key, node));
                let is_on_lan = network.is_some_and(Network::is_on_lan);
                let settings = Fields::whole(node, |fields| attachment(fields, is_on_lan));
                let settings = node.reported(settings);
                Some((network?.name.as_str(), key, settings?))
            };
            wanted.iter().filter_map(one).collect()
        }
    };
    all.sort_by_key(|(network, ..)| *network);
    let reach = match all.iter().find_map(|(network, ..)| NodeNetwork::named(network)) {
        Some(NodeNetwork::Host) => Reach::HostNetwork,
        Some(NodeNetwork::Bridge) => Reach::OwnNode,
        None => Reach::Cluster,
    };
    let attached = all.into_iter().map(|(network, key, mut settings)| {
        if NodeNetwork::named(network).is_none() {
            let further = aliases.iter().filter(|it| it.0 == key).map(|it| it.1);
            settings.aliases.extend([name].into_iter().chain(further).map(str::to_owned));
        }
        NetworkAttachmentConfig { target: network.to_owned(), ..settings }
    });
    (attached.collect(), reach)
}

/// Reads `network_mode`. Returns `host`, `bridge` or `none`, or `None` if the mode has no effect.
fn network_mode(node: &Node, has_networks: bool) -> Result<Option<&str>> {
    match node.text()? {
        "" | "default" => {}
        // People use these modes to force traffic through a VPN or a proxy, so ignoring them would
        // not be safe.
        shared if shared.starts_with("service:") || shared.starts_with("container:") => {
            return Err(node.error(
                "not supported: a task has a network namespace of its own, so its traffic would \
                 bypass the other container; run both programs in one image, or use `networks`",
            ));
        }
        "none" if has_networks => return Err(node.error("it can't be combined with `networks`")),
        _ if has_networks => node.disregard("the service has `networks`"),
        "none" => {
            node.warn("the service gets an internal network that only its own tasks are in");
            return Ok(Some("none"));
        }
        own @ ("host" | "bridge") => return Ok(Some(own)),
        other => match suggestion(other, ["host", "bridge", "none"]).as_str() {
            "" => node.disregard("list other networks under `networks`"),
            hint => return Err(node.error(format!("`{other}` is unknown{hint}"))),
        },
    }
    Ok(None)
}

fn attachment(fields: &mut Fields<'_>, is_on_lan: bool) -> NetworkAttachmentConfig {
    if is_on_lan {
        for fixed in ["ipv4_address", "ipv6_address"].into_iter().filter_map(|key| fields.take(key))
        {
            fixed.refuse(
                "a task can't have a fixed address, and could be assigned another machine's \
                 address: narrow the network's `ip_range` to this address",
            );
        }
    }
    fields.disregard(
        "ipv4_address ipv6_address link_local_ips mac_address",
        "each task gets its own address: use the name of the service",
    );
    fields.disregard("interface_name priority gw_priority", "services have no such setting");
    NetworkAttachmentConfig {
        target: String::new(),
        aliases: fields.read("aliases", read::texts),
        driver_opts: fields.read("driver_opts", read::pairs),
    }
}

/// Ports by their published number, their target and their protocol.
type Ports = BTreeMap<(u16, u16, Protocol), PortConfig>;

/// The published ports of a service, in Docker's order.
pub(crate) fn ports(nodes: &[Node], reach: Reach) -> Vec<PortConfig> {
    let mut all = Ports::new();
    let mut total = 0;
    each(nodes, |node| match within_reach(node, written(node)?, reach)? {
        Some(written) => add_ports(&mut all, &mut total, node, written),
        None => Ok(()),
    });
    all.into_values().collect()
}

/// Converts the port to a publish mode that the service's networks allow. Returns `None` if no mode
/// is allowed.
fn within_reach(node: &Node, mut port: Written, reach: Reach) -> Result<Option<Written>> {
    let is_local = port.settings.publish_mode == PublishMode::Host;
    let has_address = port.address.is_some();
    let mode = match (reach, is_local, has_address) {
        (Reach::Cluster, false, _)
        | (Reach::Cluster | Reach::OwnNode | Reach::HostNetwork, true, false) => {
            return Ok(Some(port));
        }
        (Reach::Cluster, true, true) => {
            node.warn(
                "every node publishes the port on that address, because mode `host` would open it \
                 on all addresses",
            );
            PublishMode::Ingress
        }
        (Reach::OwnNode, false, false) => {
            node.warn(
                "the port is published only on the node that runs the task, since the task is in \
                 that node's `bridge` network",
            );
            PublishMode::Host
        }
        (Reach::OwnNode, _, true) => {
            return Err(node.error(
                "in the network `bridge`, the port would be open on all addresses: remove \
                 `network_mode`",
            ));
        }
        (Reach::HostNetwork, ..) => {
            node.disregard(
                "in the network `host`, a task listens directly on the ports of its node",
            );
            return Ok(None);
        }
        (Reach::Nowhere, ..) => {
            node.disregard("the service has `network_mode: none`");
            return Ok(None);
        }
    };
    port.settings.publish_mode = mode;
    Ok(Some(port))
}

/// Adds the ports of one `ports` item to `all`. `total` counts duplicate ports too, so that its
/// limit also bounds the work.
fn add_ports(all: &mut Ports, total: &mut usize, node: &Node, written: Written) -> Result<()> {
    let Written { address, published, targets, settings } = written;
    let count = published.len().max(targets.len());
    if *published.start() != 0 && targets.len() != 1 && targets.len() != published.len() {
        return Err(
            node.error("specify as many published ports as target ports, or a single target port")
        );
    }
    if *total + count > PORTS_MAX {
        return Err(node.error(format!(
            "a service has at most {PORTS_MAX} ports: use `network_mode: host` for more"
        )));
    }
    *total += count;
    for (published, target) in published.cycle().zip(targets.cycle()).take(count) {
        let key = (published, target, settings.protocol);
        let known = all.get(&key).map(|port| &port.shoal.addresses);
        if known.is_some_and(|addresses| addresses.is_empty() != address.is_none()) {
            return Err(node.error(format!(
                "{published}:{target} is published both on one address and on all addresses: \
                 remove one entry, or replace the ports of an earlier file with `ports: !override`"
            )));
        }
        let mut shoal = all.remove(&key).unwrap_or_default().shoal;
        shoal.addresses.extend(address.map(ipnet::IpNet::from));
        let published_port = published;
        let target_port = target;
        all.insert(key, PortConfig { published_port, target_port, shoal, ..settings.clone() });
    }
    Ok(())
}

/// One item of `ports`, as the file gives it.
struct Written {
    address: Option<IpAddr>,
    /// The published ports. 0 lets the cluster choose.
    published: RangeInclusive<u16>,
    targets: RangeInclusive<u16>,
    /// The name, the protocol and the mode.
    settings: PortConfig,
}

fn written(node: &Node) -> Result<Written> {
    let mut settings = PortConfig::default();
    let (address, published, target, protocol) = match node.as_text() {
        Some(short) => {
            let (ports, protocol) = short.split_once('/').unwrap_or((short, "tcp"));
            let mut parts = ports.rsplitn(3, ':');
            let target = parts.next().unwrap_or_default();
            let published = parts.next();
            (parts.next(), published, target, protocol)
        }
        None => {
            let mut fields = Fields::of(node)?;
            let parts = (
                fields.text("host_ip"),
                fields.text("published"),
                fields.required("target", node)?.text()?,
                fields.text("protocol").filter(|text| !text.is_empty()).unwrap_or("tcp"),
            );
            // This key only informs whoever reads the file, so it is accepted and has no effect.
            fields.text("app_protocol");
            let mode = fields.word("mode", &[PublishMode::Ingress, PublishMode::Host]);
            settings.publish_mode = mode.unwrap_or_default();
            settings.name = fields.read("name", Node::name).to_owned();
            fields.done();
            parts
        }
    };
    let protocol = word(&node.with_text(protocol.to_lowercase()), &[Protocol::Tcp, Protocol::Udp])?;
    settings.protocol = protocol.unwrap_or_default();
    let range = |text: &str, least: u16| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.parse().ok().zip(last.parse().ok());
        let ends = ends.filter(|(first, last): &(u16, u16)| least <= *first && first <= last);
        let wrong = || node.with_text(text).expected("a port or a range of ports");
        ends.map(|(first, last)| first..=last).ok_or_else(wrong)
    };
    let address = address.filter(|text| !text.is_empty()).map(|text| {
        let wrong = |_| node.with_text(text).expected("an IP address");
        text.trim_matches(['[', ']']).parse::<IpAddr>().map_err(wrong)
    });
    Ok(Written {
        address: address.transpose()?.filter(|address| !address.is_unspecified()),
        published: range(published.filter(|text| !text.is_empty()).unwrap_or("0"), 0)?,
        targets: range(target, 1)?,
        settings,
    })
}
