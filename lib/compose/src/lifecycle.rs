//! Gives services the lifecycle that their containers would have under Compose. Rejects settings
//! that need something a task can't have: a fixed address, hooks, or another container's
//! namespaces.

use crate::node::Node;
use shoal_model::spec::exposed::ExposedPorts;
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::settings::Lifecycle;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Adds the lifecycle settings that Compose's defaults imply for `service`.
pub(crate) fn add(spec: &mut ServiceSpec, service: &Node) {
    spec.shoal.lifecycle = Lifecycle::Compose;
    let exposed = service.get("expose").map(Node::children).unwrap_or_default();
    spec.shoal.expose = exposed.into_iter().filter_map(exposed_ports).collect();
    spec.shoal.may_be_job = spec.task_template.restart_policy.is_none()
        && ["deploy", "scale", "x-routes", "x-autoscale", "x-readiness", "x-liveness"]
            .iter()
            .all(|key| service.get(key).is_none_or(Node::is_null));
}

/// Reads an item of `expose`. A malformed item is ignored, as in Compose.
fn exposed_ports(node: &Node) -> Option<String> {
    let ports = node.as_text().and_then(ExposedPorts::parse);
    if ports.is_none() {
        node.disregard(&format!("expected {}", ExposedPorts::FORM));
    }
    ports.map(|ports| ports.to_string())
}

/// Rejects services that would start, but then not work.
pub(crate) fn check(root: &Node, services: &[(&str, &Node)]) {
    let mut owners = BTreeMap::new();
    for &(key, service) in services {
        refuse_shared_namespaces(service);
        refuse_hooks(service);
        owners.extend(fixed_addresses(service).into_iter().map(|address| (address, key)));
    }
    if owners.is_empty() {
        return;
    }
    let settings = services.iter().flat_map(|(_, service)| service.entries().unwrap_or_default());
    let settings = settings.filter(|(key, _)| *key != "networks" && !key.starts_with("x-"));
    let mut left: Vec<&Node> = settings.map(|(_, node)| node).chain(root.get("configs")).collect();
    while let Some(node) = left.pop() {
        left.extend(node.children());
        let mut named = addresses_in(node.as_text().unwrap_or_default());
        if let Some((address, owner)) = named.find_map(|address| owners.get_key_value(&address)) {
            node.refuse(format!(
                "`{address}` would be unreachable, because a task can't have a fixed address: use \
                 the name `{owner}` instead; if an IP address is required, publish the port of \
                 `{owner}` and use the address of a node"
            ));
        }
    }
}

fn refuse_shared_namespaces(service: &Node) {
    for node in ["pid", "ipc"].into_iter().filter_map(|key| service.get(key)) {
        if let Some(("service" | "container", other)) =
            node.as_text().and_then(|it| it.split_once(':'))
        {
            node.refuse(format!(
                "not supported: a task can't join a namespace of `{other}`; run both programs in \
                 one image, or remove this key and let them communicate through a network or a \
                 volume"
            ));
        }
    }
}

/// Rejects a service with lifecycle hooks. A hook prepares or saves data that the program needs, so
/// ignoring it would not be safe.
fn refuse_hooks(service: &Node) {
    let hooks = ["pre_start", "post_start", "pre_stop"].map(|key| service.get(key));
    for node in hooks.into_iter().flatten().filter(|node| !node.children().is_empty()) {
        node.refuse(
            "not supported: services have no hooks; run the command in the `entrypoint`, or in a \
             job that this service depends on",
        );
    }
}

fn fixed_addresses(service: &Node) -> Vec<IpAddr> {
    let networks = service.get("networks").map(Node::children).unwrap_or_default();
    let texts = networks
        .into_iter()
        .flat_map(|it| [it.text_at("ipv4_address"), it.text_at("ipv6_address")]);
    texts.flatten().filter_map(|text| text.parse().ok()).collect()
}

/// The addresses in a text such as `http://10.0.0.2:80/`.
fn addresses_in(text: &str) -> impl Iterator<Item = IpAddr> {
    let ipv4 = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let ipv6 = text.split(|letter: char| !letter.is_ascii_hexdigit() && letter != ':');
    ipv4.chain(ipv6).filter_map(|word| word.parse().ok())
}
