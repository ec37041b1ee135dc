//! Writes a container's `HostConfig` and its mounts.
//!
//! Defaults are filled in as Docker does. Sending the result in a create request produces an
//! identical container.

use super::{common, endpoint_out, limits, mount};
use shoal_engine::info::{MountPoint, MountPointKind};
use shoal_engine::{
    ContainerInfo, DeviceMapping, DeviceRequest, HostConfig, IpcSharing, NamespaceMode,
    PortBinding, RestartPolicy, Security,
};
use shoal_wire::docker::{container, host as wire};
use shoal_wire::go::non_empty;

pub(super) fn host_config(info: &ContainerInfo) -> wire::HostConfig {
    let host = &info.config.host;
    let [masked_paths, readonly_paths] = Security::of(host).unwrap_or_default().system_paths(host);
    let ports = host.port_bindings.iter();
    let ports = ports.map(|(port, all)| (port.to_string(), all.iter().map(port_binding).collect()));
    wire::HostConfig {
        binds: non_empty(host.binds.clone()),
        container_id_file: host.container_id_file.clone(),
        log_config: wire::LogConfig {
            driver: host.log.driver.clone(),
            config: host.log.options.clone(),
        },
        network_mode: info.network_mode.to_string(),
        port_bindings: ports.collect(),
        restart_policy: restart_policy(host.restart_policy),
        auto_remove: host.auto_remove,
        volume_driver: host.volume_driver.clone(),
        volumes_from: non_empty(host.volumes_from.clone()),
        console_size: Some(
            host.console_size
                .map_or([0, 0], |terminal_size| [terminal_size.height, terminal_size.width])
                .into(),
        ),
        annotations: host.annotations.clone(),
        cap_add: non_empty(host.cap_add.clone()),
        cap_drop: non_empty(host.cap_drop.clone()),
        cgroupns_mode: host.cgroupns_mode.clone().unwrap_or_default().to_string(),
        dns: host.dns.clone(),
        dns_options: host.dns_options.clone(),
        dns_search: host.dns_search.clone(),
        extra_hosts: non_empty(host.extra_hosts.clone()),
        group_add: non_empty(host.group_add.clone()),
        ipc_mode: ipc_mode(host),
        links: endpoint_out::links(info),
        oom_score_adj: host.oom_score_adj,
        pid_mode: namespace(&host.pid_mode),
        privileged: host.privileged,
        publish_all_ports: host.publish_all_ports,
        readonly_rootfs: host.read_only_rootfs,
        security_opt: non_empty(host.security_opt.clone()),
        storage_opt: host.storage_opt.clone(),
        tmpfs: host.tmpfs.clone(),
        uts_mode: namespace(&host.uts_mode),
        userns_mode: if host.userns_host { "host" } else { "" }.into(),
        shm_size: host.shm_bytes().cast_signed(),
        sysctls: host.sysctls.clone(),
        runtime: non_empty(host.runtime.as_str()).unwrap_or("runc").into(),
        umask: host.umask,
        isolation: host.isolation.clone(),
        cgroup_parent: host.cgroup_parent.clone(),
        devices: host.devices.iter().map(device).collect(),
        device_cgroup_rules: non_empty(host.device_cgroup_rules.clone()),
        device_requests: non_empty(host.device_requests.iter().map(device_request).collect()),
        oom_kill_disable: host.oom_kill_disable,
        ulimits: common::write_ulimits(&host.ulimits),
        mounts: host.mounts.iter().map(mount::write).collect(),
        masked_paths,
        readonly_paths,
        init: host.init,
        ..limits::write(&host.resources)
    }
}

fn restart_policy(policy: RestartPolicy) -> wire::RestartPolicy {
    let (name, retries) = match policy {
        RestartPolicy::No => ("no", 0),
        RestartPolicy::Always => ("always", 0),
        RestartPolicy::UnlessStopped => ("unless-stopped", 0),
        RestartPolicy::OnFailure { retries_max } => ("on-failure", retries_max),
    };
    wire::RestartPolicy { name: name.into(), maximum_retry_count: retries.cast_signed() }
}

fn port_binding(binding: &PortBinding) -> wire::PortBinding {
    wire::PortBinding {
        host_ip: if binding.names_address() { binding.host_ip.to_string() } else { String::new() },
        host_port: match binding.host_ports {
            (0, _) => String::new(),
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        },
    }
}

/// Writes a namespace mode. As in Docker, the default (private) is written as empty text.
fn namespace(mode: &NamespaceMode) -> String {
    if *mode == NamespaceMode::Private { String::new() } else { mode.to_string() }
}

fn ipc_mode(host: &HostConfig) -> String {
    match host.ipc_sharing {
        Some(IpcSharing::Shareable) => "shareable".to_owned(),
        Some(IpcSharing::NoMemory) => "none".to_owned(),
        Some(IpcSharing::Private) | None => host.ipc_mode.to_string(),
    }
}

fn device(device: &DeviceMapping) -> wire::DeviceMapping {
    wire::DeviceMapping {
        path_on_host: device.host_path.clone(),
        path_in_container: device.container_path.clone(),
        cgroup_permissions: device.permissions.clone(),
    }
}

fn device_request(request: &DeviceRequest) -> wire::DeviceRequest {
    wire::DeviceRequest {
        driver: request.driver.clone(),
        count: request.count,
        device_ids: non_empty(request.device_ids.clone()),
        capabilities: non_empty(request.capabilities.clone()),
        options: non_empty(request.options.clone()),
    }
}

/// Builds the `Mounts` field. As in Docker, a tmpfs is listed only if it was specified with
/// `--mount`.
pub(super) fn mount_points(info: &ContainerInfo) -> Vec<container::MountPoint> {
    let is_short_tmpfs = |point: &&MountPoint| {
        let mut targets = info.config.host.tmpfs.keys();
        targets.any(|target| std::path::Path::new(target) == std::path::Path::new(&point.target))
    };
    info.mounts.iter().filter(|point| !is_short_tmpfs(point)).map(mount_point).collect()
}

fn mount_point(mount: &MountPoint) -> container::MountPoint {
    container::MountPoint {
        kind: mount.kind.as_str().into(),
        name: mount.name.clone(),
        source: mount.source.clone(),
        destination: mount.target.clone(),
        driver: mount.driver().into(),
        mode: if mount.kind == MountPointKind::Tmpfs { "" } else { &mount.mode }.into(),
        writable: mount.writable,
        propagation: mount.propagation.clone(),
    }
}
