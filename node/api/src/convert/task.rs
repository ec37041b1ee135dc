//! Writes tasks.

use super::mirror::Mirror as _;
use super::{common, resources, service_spec, task_spec};
use crate::time::rfc3339;
use shoal_model::network::{Endpoint, Network, Subnets};
use shoal_model::task::ExitRecord;
use shoal_model::{NetworkId, Task, TaskState, TaskStatus};
use shoal_wire::docker::task as wire;
use shoal_wire::docker::value::{Driver, Labels, Version};
use std::collections::BTreeMap;

/// Writes a task, with the networks that it is in.
pub(crate) fn write(task: &Task, networks: &BTreeMap<NetworkId, Network>) -> wire::Task {
    let mut spec = task_spec::write(&task.spec);
    task_spec::add_healthcheck_alias(&mut spec);
    let (version, created_at, updated_at) = common::meta(&task.meta);
    let attachments =
        task.endpoints.iter().map(|end| attachment(end, networks.get(&end.network_id)));
    wire::Task {
        id: task.id.to_string(),
        version,
        created_at,
        updated_at,
        name: task.name(),
        labels: Labels::new(),
        spec,
        service_id: task.service_id.to_string(),
        status: status(task),
        desired_state: desired_state(task).mirror(),
        // Docker numbers a job's slots from 0, and its client waits for exactly those slot numbers,
        // so subtract one for a job.
        slot: (task.slot != 0).then(|| task.slot - u64::from(task.of_job)),
        job_iteration: task.of_job.then_some(Version { index: task.spec_version }),
        node_id: task.node_id.map(|id| id.to_string()).unwrap_or_default(),
        assigned_generic_resources: task
            .node_id
            .map(|_| resources::of_task(task))
            .unwrap_or_default(),
        networks_attachments: attachments.collect(),
        shoal: wire::TaskDetails {
            ready: task.status.ready,
            restarts: task.status.restarts.into(),
            exits: task.status.exits.iter().map(exit).collect(),
            task_id: String::new(),
        },
    }
}

/// The desired state in Docker's terms.
pub(crate) fn desired_state(task: &Task) -> TaskState {
    if task.of_job && task.desired == TaskState::Running {
        TaskState::Complete
    } else {
        task.desired
    }
}

fn status(task: &Task) -> wire::TaskStatus {
    let status = &task.status;
    wire::TaskStatus {
        timestamp: rfc3339(status.at),
        state: shown_state(task).mirror(),
        message: status.message.clone(),
        err: error_text(status),
        container_status: status.container.as_ref().map(|container| wire::ContainerStatus {
            container_id: container.container_id.to_string(),
            pid: container.pid.into(),
            exit_code: container.exit_code.into(),
        }),
        port_status: wire::PortStatus {
            ports: status.ports.iter().map(service_spec::write_published).collect(),
        },
    }
}

/// Docker shows a task with a health check as starting until it is healthy. We do so whenever a
/// task is not ready, unless the reason is that it is being stopped.
fn shown_state(task: &Task) -> TaskState {
    match (task.status.state, task.status.ready) {
        (TaskState::Running, false) if task.desired <= TaskState::Running => TaskState::Starting,
        (state, _) => state,
    }
}

/// Returns the task's error message. For a task that could not be scheduled, the message lists why
/// the nodes were unsuitable.
fn error_text(status: &TaskStatus) -> String {
    if !status.err.is_empty() || status.refusals.is_empty() {
        return status.err.clone();
    }
    let reasons: Vec<&str> = status.refusals.iter().map(|r| r.reason.as_str()).collect();
    format!("no suitable node ({})", reasons.join("; "))
}

fn exit(exit: &ExitRecord) -> wire::Exit {
    wire::Exit {
        container_id: exit.container_id.map(|id| id.to_string()).unwrap_or_default(),
        at: rfc3339(exit.at),
        exit_code: exit.exit_code.into(),
        reason: exit.reason.clone(),
    }
}

/// Converts a task's endpoint to a network attachment. `network` is `None` if the network was
/// removed.
pub(super) fn attachment(end: &Endpoint, network: Option<&Network>) -> wire::NetworkAttachment {
    let prefix = network.map_or(32, |network| network.subnets.ipv4.prefix_len());
    let prefix_ipv6 =
        network.and_then(|network| network.subnets.ipv6).map_or(128, |it| it.prefix_len());
    let ipv6 = end.ipv6.map(|ipv6| format!("{ipv6}/{prefix_ipv6}"));
    wire::NetworkAttachment {
        network: wire::SwarmNetwork {
            id: end.network_id.to_string(),
            ..network.map(swarm_network).unwrap_or_default()
        },
        addresses: [format!("{}/{prefix}", end.ipv4)].into_iter().chain(ipv6).collect(),
    }
}

fn swarm_network(network: &Network) -> wire::SwarmNetwork {
    let driver = |name: &str| Driver { name: name.to_owned(), options: Labels::new() };
    let spec = &network.spec;
    let (version, created_at, updated_at) = common::meta(&network.meta);
    wire::SwarmNetwork {
        id: network.id.to_string(),
        version: Some(version),
        created_at,
        updated_at,
        spec: Some(wire::SwarmNetworkSpec {
            name: spec.name.clone(),
            labels: spec.labels.clone(),
            driver_configuration: wire::NetworkDriver {
                name: "overlay".to_owned(),
                options: spec.options.clone(),
            },
            ipv6_enabled: network.subnets.ipv6.is_some(),
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            ipam_options: wire::IpamOptions { driver: driver("default"), configs: Vec::new() },
            scope: "swarm".to_owned(),
        }),
        driver_state: driver("overlay"),
        ipam_options: wire::IpamOptions {
            driver: driver("default"),
            configs: subnets(&network.subnets),
        },
    }
}

fn subnets(subnets: &Subnets) -> Vec<wire::Subnet> {
    let ipv4 = wire::Subnet {
        subnet: subnets.ipv4.to_string(),
        gateway: subnets.gateway.to_string(),
        ip_range: if subnets.range == subnets.ipv4 {
            String::new()
        } else {
            subnets.range.to_string()
        },
    };
    let ipv6 = subnets.ipv6.zip(subnets.gateway_ipv6).map(|(subnet, gateway)| wire::Subnet {
        subnet: subnet.to_string(),
        gateway: gateway.to_string(),
        ip_range: String::new(),
    });
    [ipv4].into_iter().chain(ipv6).collect()
}
