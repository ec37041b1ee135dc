//! Writes a container's `NetworkSettings`.

use super::network_out::endpoint_id;
use crate::version::ApiVersion;
use serde_json::{Map, Value, json};
use shoal_engine::info::Endpoint;
use shoal_engine::{ContainerInfo, NetworkWish};
use std::path::Path;

/// Older versions of the API repeat these fields of the default bridge at the top.
const REPEATED: [&str; 8] = [
    "EndpointID",
    "Gateway",
    "GlobalIPv6Address",
    "GlobalIPv6PrefixLen",
    "IPAddress",
    "IPPrefixLen",
    "IPv6Gateway",
    "MacAddress",
];

pub(crate) fn settings(info: &ContainerInfo, version: ApiVersion) -> Value {
    let mut out = json!({
        "SandboxID": text(info.network.sandbox.as_ref().map(|_| info.id)),
        "SandboxKey": info.network.sandbox.as_deref().unwrap_or(Path::new("")),
        "Ports": ports(info),
        "Networks": networks(info, version),
    });
    if version.before(52) {
        let default = out["Networks"]
            .get("bridge")
            .cloned()
            .unwrap_or_else(|| endpoint(info, &Endpoint::default(), version));
        for field in REPEATED {
            out[field] = default[field].clone();
        }
        out["Bridge"] = json!("");
        out["HairpinMode"] = json!(false);
        out["LinkLocalIPv6Address"] = json!("");
        out["LinkLocalIPv6PrefixLen"] = json!(0);
        out["SecondaryIPAddresses"] = Value::Null;
        out["SecondaryIPv6Addresses"] = Value::Null;
    }
    out
}

/// The attachments. A container that does not run shows the networks that it will be in.
pub(crate) fn networks(info: &ContainerInfo, version: ApiVersion) -> Map<String, Value> {
    let write = |end: &Endpoint| (end.network.clone(), endpoint(info, end, version));
    if !info.network.endpoints.is_empty() {
        return info.network.endpoints.iter().map(write).collect();
    }
    let wishes =
        info.config.wishes().into_iter().chain(info.config.sole_network().map(NetworkWish::to));
    wishes
        .map(|wish| {
            write(&Endpoint {
                network: wish.network.clone(),
                network_id: wish.local_id.clone().unwrap_or_default(),
                aliases: wish.aliases.clone(),
                mac: text(wish.mac),
                wish,
                ..Endpoint::default()
            })
        })
        .collect()
}

/// `HostConfig.Links`.
pub(crate) fn links(info: &ContainerInfo) -> Option<Vec<String>> {
    let links = &info.config.host.links;
    (!links.is_empty()).then(|| {
        links.iter().map(|link| format!("/{}:/{}/{}", link.name, info.name, link.alias)).collect()
    })
}

fn ports(info: &ContainerInfo) -> Map<String, Value> {
    let exposed = info.config.exposed_ports.iter().filter(|_| info.network.sandbox.is_some());
    let mut ports: Map<_, _> = exposed.map(|port| (port.to_string(), Value::Null)).collect();
    for port in &info.network.ports {
        let binding = json!({ "HostIp": port.host_ip.to_string(), "HostPort": text(Some(port.host_port).filter(|port| *port != 0)) });
        match ports.entry(port.container.to_string()).or_insert(Value::Null) {
            Value::Array(bindings) => bindings.push(binding),
            nothing => *nothing = json!([binding]),
        }
    }
    ports
}

fn endpoint(info: &ContainerInfo, end: &Endpoint, version: ApiVersion) -> Value {
    let wish = &end.wish;
    let mut ipam = Value::Null;
    let link_local = (!wish.link_local.is_empty()).then_some(&wish.link_local);
    for (field, value) in [
        ("IPv4Address", json!(wish.ipv4)),
        ("IPv6Address", json!(wish.ipv6)),
        ("LinkLocalIPs", json!(link_local)),
    ] {
        if !value.is_null() {
            ipam[field] = value;
        }
    }
    let mut aliases = end.aliases.clone();
    if version.before(45) {
        aliases.extend(
            end.dns_names.iter().skip(1).filter(|name| !end.aliases.contains(name)).cloned(),
        );
    }
    let list = |texts: &[String]| json!((!texts.is_empty()).then_some(texts));
    let live = !info.network.endpoints.is_empty() && !end.network_id.is_empty();
    json!({
        "IPAMConfig": ipam,
        "Links": list(&wish.links),
        "Aliases": list(&aliases),
        "MacAddress": end.mac,
        "DriverOpts": (!wish.driver_options.is_empty()).then_some(&wish.driver_options),
        "GwPriority": wish.gateway_priority,
        "NetworkID": end.network_id,
        "EndpointID": text(live.then(|| endpoint_id(&info.id.to_string(), &end.network_id))),
        "Gateway": text(end.gateway),
        "IPAddress": text(end.address),
        "IPPrefixLen": end.prefix_len,
        "IPv6Gateway": text(end.ipv6_gateway),
        "GlobalIPv6Address": text(end.ipv6),
        "GlobalIPv6PrefixLen": end.ipv6_prefix_len,
        "DNSNames": list(&end.dns_names),
    })
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}
