//! Configures the node resources that a task uses, other than its limits: its CPU weight, devices,
//! generic resources, and network interface settings.

use shoal_engine::{ContainerConfig, DeviceMapping, DeviceRequest, HostConfig, NetworkMode};
use shoal_model::Task;
use shoal_model::network::{ENDPOINT_INTERFACE_NAME, endpoint_sysctls};
use shoal_model::primitives::resources::generic_needs;
use shoal_model::spec::NodeNetwork;
use shoal_model::spec::device::Device;

/// Adds the task's hardware settings to its container's configuration. The managers have already
/// validated all of the strings.
pub(crate) fn grant(task: &Task, config: &mut ContainerConfig) {
    let spec = &task.spec.container;
    let host = &mut config.host;
    host.privileged = spec.privileged;
    host.cloud_metadata = spec.cloud_metadata;
    host.shm_size_bytes = spec.shm_size_bytes;
    host.resources.cpu_shares = spec.cpu_shares.into();
    for device in spec.devices.iter().filter_map(|text| Device::parse(text)) {
        add_device(host, device);
    }
    for (kind, count) in
        generic_needs(&task.spec.generic_resources).iter().filter(|it| !it.0.contains('='))
    {
        let units = task.named_resources.iter().filter(|(own, _)| own == kind);
        let names: Vec<&str> = units.map(|(_, name)| name.as_str()).collect();
        // If the name of a generic resource is a device, that device is added to the container.
        for device in names.iter().filter_map(|name| Device::parse(name)) {
            add_device(host, device);
        }
        let value = if names.is_empty() { count.to_string() } else { names.join(",") };
        config.env.push(format!("DOCKER_RESOURCE_{}={value}", kind.to_uppercase()));
    }
    if task.spec.node_network == Some(NodeNetwork::Host) {
        host.network_mode = NetworkMode::Host;
        // On the host network, the program listens directly on the node, so no port is forwarded.
        // The published ports only keep the scheduler from placing two such tasks on one node.
        host.port_bindings.clear();
    }
    // Local networks get the first interface numbers, so the other networks are numbered after
    // them.
    let local = task.spec.local_networks.iter();
    let first =
        local.filter(|network| !network.options.contains_key(ENDPOINT_INTERFACE_NAME)).count();
    for (place, endpoint) in (first..).zip(&task.endpoints) {
        let Some(options) = task.spec.network_options.get(&endpoint.network_id) else { continue };
        for (path, value) in endpoint_sysctls(options, &format!("eth{place}")).unwrap_or_default() {
            host.sysctls.insert(format!("net.{}", path.replace('/', ".")), value);
        }
    }
}

fn add_device(host: &mut HostConfig, device: Device<'_>) {
    match device {
        Device::Node { host_path, container_path, permissions } => {
            host.devices.push(DeviceMapping {
                host_path: host_path.to_owned(),
                container_path: container_path.to_owned(),
                permissions: permissions.to_owned(),
            })
        }
        Device::Cdi(name) => host.device_requests.push(DeviceRequest {
            driver: "cdi".to_owned(),
            count: 0,
            device_ids: vec![name.to_owned()],
            capabilities: Vec::new(),
            options: Default::default(),
        }),
    }
}
