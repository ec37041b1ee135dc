//! Converts the cluster's nodes to and from their API form.

use super::cluster::tls_info;
use super::local_out::NETWORK_DRIVERS;
use super::mirror::Mirror as _;
use super::{common, resources};
use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_engine::LOG_DRIVERS;
use shoal_model::NodeSpec;
use shoal_model::cluster::node::NodeDescription;
use shoal_model::control::NodeView;
use shoal_model::spec::platform::kernel_architecture;
use shoal_model::volume::BtrfsSupport;
use shoal_wire::docker::node::{self as wire, Reachability};
use shoal_wire::docker::task_spec::Platform;

/// Reads the body of a node update request.
pub(crate) fn read_spec(body: wire::NodeSpec, at: &BodyPath) -> ApiResult<NodeSpec> {
    let wire::NodeSpec { name, labels, role, availability } = body;
    let role = role.ok_or_else(|| at.error("Role", "expected worker or manager"))?.mirror();
    let missing = || at.error("Availability", "expected active, pause or drain");
    let availability = availability.ok_or_else(missing)?.mirror();
    Ok(NodeSpec { name, labels, role, availability, drain_timeout_ms: None })
}

/// Writes a node.
pub(crate) fn write(view: &NodeView) -> wire::Node {
    let node = &view.node;
    let reason = match (node.is_shutting_down(), node.is_down()) {
        (true, false) => Some("the machine is shutting down".to_owned()),
        (true, true) => Some("the machine was shut down".to_owned()),
        (false, _) => Some(node.status.message.clone()).filter(|it| !it.is_empty()),
    };
    let shortage = node.disk_shortage().map(|it| format!("{it}: the node accepts no new tasks"));
    let messages: Vec<_> = reason.or(shortage).into_iter().chain(node.corrections()).collect();
    let (version, created_at, updated_at) = common::meta(&node.meta);
    wire::Node {
        id: node.id.to_string(),
        version,
        created_at,
        updated_at,
        spec: wire::NodeSpec {
            name: node.spec.name.clone(),
            labels: node.spec.labels.clone(),
            role: Some(node.spec.role.mirror()),
            availability: Some(node.spec.availability.mirror()),
        },
        description: node.description.as_ref().map(description).unwrap_or_default(),
        status: wire::NodeStatus {
            state: node.status.state.mirror(),
            addr: node.status.addr.clone(),
            message: messages.join("; "),
        },
        manager_status: node.manager.as_ref().map(|manager| wire::ManagerStatus {
            reachability: if view.reachable {
                Reachability::Reachable
            } else {
                Reachability::Unreachable
            },
            addr: manager.addr.to_string(),
            leader: view.leader,
        }),
        disk_shortage: node.disk_shortage().map(|it| it.mirror()),
        missing_programs: node.description.as_ref().map(missing_programs).unwrap_or_default(),
    }
}

fn missing_programs(description: &NodeDescription) -> Vec<String> {
    let programs = description.volumes.programs;
    let lacks = [
        ("restic", programs.is_some_and(|programs| !programs.has_restic)),
        ("ssh", programs.is_some_and(|programs| !programs.has_ssh)),
        ("btrfs", description.volumes.btrfs == BtrfsSupport::NoPrograms),
    ];
    lacks
        .into_iter()
        .filter(|(_, is_missing)| *is_missing)
        .map(|(name, _)| name.to_owned())
        .collect()
}

fn description(description: &NodeDescription) -> wire::NodeDescription {
    // Swarm shows the kernel's architecture name here, not the OCI name.
    let architecture = kernel_architecture(&description.architecture).to_owned();
    let mut volumes = vec!["local"];
    volumes.extend(description.volumes.plugins.iter().map(|plugin| plugin.name.as_str()));
    let kinds =
        [("Log", &LOG_DRIVERS[..]), ("Network", &NETWORK_DRIVERS[..]), ("Volume", &volumes[..])];
    let plugins = kinds.into_iter().flat_map(|(kind, names)| {
        names
            .iter()
            .map(move |name| wire::Plugin { kind: kind.to_owned(), name: (*name).to_owned() })
    });
    let trust = description.trust.as_ref();
    wire::NodeDescription {
        hostname: description.hostname.clone(),
        platform: Platform { architecture, os: description.os.clone() },
        resources: resources::of_node(description.resources, &description.generic_resources),
        engine: wire::EngineDescription {
            engine_version: description.engine_version.clone(),
            plugins: plugins.collect(),
            labels: description.engine_labels.clone(),
        },
        tls_info: Some(trust.map(|trust| tls_info(trust, &trust.root_der)).unwrap_or_default()),
    }
}
