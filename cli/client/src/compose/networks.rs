//! Networks, a service's place in them, and its published ports.

use super::fields::Fields;
use super::node::Node;
use super::read;
use super::stack::{Namespace, Network};
use crate::error::Result;
use crate::json::{number, text};
use serde_json::{Value, json};
use shoal_model::spec::NodeNetwork;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The network of services that name none.
pub(super) const DEFAULT: &str = "default";
/// A range is written out port by port.
const PORTS_MAX: usize = 1_024;

/// The name of a network, volume, secret or config in the cluster, and whether it is external.
pub(super) fn identity(
    fields: &mut Fields<'_>,
    key: &str,
    stack: Namespace<'_>,
) -> Result<(String, bool)> {
    let mut name = fields.take("name").map(Node::name).transpose()?;
    let is_external = match fields.take("external") {
        None => false,
        Some(node) if node.as_text().is_some() => read::flag(node)? == true,
        Some(node) => {
            let mut old_form = Fields::of(node)?;
            let inner = old_form.take("name").map(Node::name).transpose()?;
            if name.zip(inner).is_some_and(|(name, inner)| name != inner) {
                return Err(node.error("`external.name` conflicts with `name`: use only `name`"));
            }
            name = name.or(inner);
            old_form.done().map(|()| true)?
        }
    };
    let name = name.or(is_external.then_some(key));
    Ok((name.map_or_else(|| stack.scoped(key), str::to_owned), is_external))
}

pub(super) fn network(key: &str, node: &Node, stack: Namespace<'_>) -> Result<Network> {
    let mut fields = Fields::of(node)?;
    let (name, is_external) = identity(&mut fields, key, stack)?;
    fields.read("driver", |node| read::word(node, &["overlay"]))?;
    if is_external {
        return fields.done().map(|()| Network { name, place: node.place(), spec: None });
    }
    let mut spec = fields.rest(&[
        ("driver_opts", "Options", read::pairs),
        ("internal", "Internal", read::flag),
        ("attachable", "Attachable", read::flag),
        ("enable_ipv4", "EnableIPv4", read::flag),
        ("enable_ipv6", "EnableIPv6", read::flag),
        ("labels", "Labels", read::pairs),
        ("ipam", "IPAM", ipam),
    ])?;
    spec["Labels"] = stack.labelled(spec["Labels"].take());
    (spec["Name"], spec["Driver"]) = (json!(name), json!("overlay"));
    Ok(Network { name, place: node.place(), spec: Some(spec) })
}

fn ipam(node: &Node) -> Result<Value> {
    fn subnet(node: &Node) -> Result<Value> {
        Fields::of(node)?.rest(&[
            ("subnet", "Subnet", read::text),
            ("ip_range", "IPRange", read::text),
            ("gateway", "Gateway", read::text),
        ])
    }
    Fields::of(node)?.rest(&[
        ("driver", "Driver", |node| read::word(node, &["default"])),
        ("config", "Config", |node| node.items()?.iter().map(subnet).collect()),
    ])
}

/// The `Networks` of the service `name`, in Docker's order.
pub(super) fn attachments(
    service: &mut Fields<'_>,
    name: &str,
    known: &BTreeMap<&str, Network>,
) -> Result<Value> {
    let wanted = service.entries("networks")?;
    if let Some(mode) = service.take("network_mode") {
        if !wanted.is_empty() {
            return Err(mode.error("it can't be combined with `networks`"));
        }
        return Ok(json!([{ "Target": read::word(mode, &["host", "bridge"])? }]));
    }
    let mut all = Vec::new();
    for (key, node) in wanted {
        let network =
            known.get(key).ok_or_else(|| node.error("no such network under `networks`"))?;
        let settings = Fields::of(node)?.rest(&[
            ("aliases", "Aliases", read::texts),
            ("driver_opts", "DriverOpts", read::pairs),
        ])?;
        all.push((network, settings));
    }
    if all.is_empty() {
        all.extend(known.get(DEFAULT).map(|network| (network, json!({}))));
    }
    all.sort_by_key(|(network, _)| &network.name);
    let attached = all.into_iter().map(|(network, mut settings)| {
        if NodeNetwork::named(&network.name).is_none() {
            let aliases = crate::json::items(&settings["Aliases"]);
            settings["Aliases"] = aliases.iter().cloned().chain([json!(name)]).collect();
        }
        settings["Target"] = json!(network.name);
        settings
    });
    Ok(attached.collect())
}

/// The `Ports` of a service, in Docker's order. Addresses become `labels`.
pub(super) fn ports(nodes: &[Node], labels: &mut Value) -> Result<Value> {
    // No address means all of them.
    let mut all = BTreeMap::<_, (Value, Vec<Option<IpAddr>>)>::new();
    let mut total = 0;
    for node in nodes {
        let Written { address, published, targets, settings } = written(node)?;
        let count = published.len().max(targets.len());
        if *published.start() != 0 && targets.len() != 1 && targets.len() != published.len() {
            return Err(node.error("give as many published ports as targets, or one target"));
        }
        total += count;
        if total > PORTS_MAX {
            return Err(node.error(format!("a service has at most {PORTS_MAX} ports")));
        }
        if address.is_some() && settings["PublishMode"] == "host" {
            return Err(node.error("a port of mode `host` is open on all addresses of its node"));
        }
        for (published, target) in published.cycle().zip(targets.cycle()).take(count) {
            let key = (published, target, text(&settings["Protocol"]).to_owned());
            let (port, addresses) = all.entry(key).or_default();
            if addresses.first().is_some_and(|other| other.is_some() != address.is_some()) {
                return Err(node.error(format!(
                    "{published}:{target} is published both on one address and on all: \
                     remove one, or replace the ports of an earlier file with `ports: !override`"
                )));
            }
            *port = settings.clone();
            (port["PublishedPort"], port["TargetPort"]) = (published.into(), target.into());
            addresses.push(address);
        }
    }
    for (port, addresses) in all.values() {
        let addresses = addresses.iter().map(|address| Some(address.as_ref()?.to_string()));
        if let Some(addresses) = addresses.collect::<Option<Vec<_>>>() {
            let (published, target) = (number(&port["PublishedPort"]), number(&port["TargetPort"]));
            let label =
                format!("shoal.publish.{published}:{target}/{}.addr", text(&port["Protocol"]));
            labels[label] = addresses.join(",").into();
        }
    }
    Ok(all.into_values().map(|(port, _)| port).collect())
}

/// One item of `ports`.
struct Written {
    address: Option<IpAddr>,
    /// 0 lets the cluster choose.
    published: RangeInclusive<u16>,
    targets: RangeInclusive<u16>,
    settings: Value,
}

fn written(node: &Node) -> Result<Written> {
    let mut settings = json!({ "Protocol": "tcp", "PublishMode": "ingress" });
    let (address, published, target, protocol) = match node.as_text() {
        Some(short) => {
            let (ports, protocol) = short.split_once('/').unwrap_or((short, "tcp"));
            let mut parts = ports.rsplitn(3, ':');
            let (target, published) = (parts.next().unwrap_or_default(), parts.next());
            (parts.next(), published, target, protocol)
        }
        None => {
            let mut fields = Fields::of(node)?;
            let parts = (
                fields.text("host_ip")?,
                fields.text("published")?,
                fields.required("target", node)?.text()?,
                fields.text("protocol")?.unwrap_or("tcp"),
            );
            // A hint for readers.
            fields.text("app_protocol")?;
            let more = fields.rest(&[
                ("mode", "PublishMode", |node| read::word(node, &["ingress", "host"])),
                ("name", "Name", |node| node.name().map(Value::from)),
            ])?;
            crate::json::fields(&more).for_each(|(key, value)| settings[key] = value.clone());
            parts
        }
    };
    settings["Protocol"] = read::word(&node.with_text(protocol.to_lowercase()), &["tcp", "udp"])?;
    let range = |text: &str, least: u16| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.parse().ok().zip(last.parse().ok());
        let ends = ends.filter(|(first, last): &(u16, u16)| least <= *first && first <= last);
        let wrong = || read::expected(&node.with_text(text), "a port or a range of ports");
        ends.map(|(first, last)| first..=last).ok_or_else(wrong)
    };
    let address = address.filter(|text| !text.is_empty()).map(|text| {
        let wrong = |_| read::expected(&node.with_text(text), "an IP address");
        text.trim_matches(['[', ']']).parse::<IpAddr>().map_err(wrong)
    });
    Ok(Written {
        address: address.transpose()?.filter(|address| !address.is_unspecified()),
        published: range(published.filter(|text| !text.is_empty()).unwrap_or("0"), 0)?,
        targets: range(target, 1)?,
        settings,
    })
}
