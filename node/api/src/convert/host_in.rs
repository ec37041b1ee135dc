//! Reads `HostConfig`.

use super::{common, endpoint_in, limits, mount};
use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_engine::{
    ContainerPort, DeviceMapping, DeviceRequest, HostConfig, IpcSharing, Link, LogConfig,
    NamespaceMode, NetworkMode, PortBinding, RestartPolicy, TerminalSize,
};
use shoal_wire::docker::host as wire;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Reads `HostConfig`. Each field is either converted, or rejected with an error that names it.
pub(crate) fn host_config(mut host: wire::HostConfig, at: &BodyPath) -> ApiResult<HostConfig> {
    check(&host, at)?;
    let resources = limits::take(&mut host, at)?;
    let (ipc_mode, ipc_sharing) = ipc(&host.ipc_mode, at)?;
    let requests = host.device_requests.into_iter().flatten();
    Ok(HostConfig {
        binds: host.binds.unwrap_or_default(),
        mounts: mount::of_container(host.mounts, at)?,
        tmpfs: host.tmpfs,
        volumes_from: host.volumes_from.unwrap_or_default(),
        network_mode: NetworkMode::parse(&host.network_mode),
        port_bindings: port_bindings(host.port_bindings, &at.field("PortBindings"))?,
        publish_all_ports: host.publish_all_ports,
        publish_exposed_only: at.version().before(52),
        links: host.links.iter().flatten().map(|text| Link::parse(text)).collect(),
        restart_policy: restart_policy(&host.restart_policy, &at.field("RestartPolicy"))?,
        auto_remove: host.auto_remove,
        privileged: host.privileged,
        cloud_metadata: false,
        cap_add: host.cap_add.unwrap_or_default(),
        cap_drop: host.cap_drop.unwrap_or_default(),
        security_opt: host.security_opt.unwrap_or_default(),
        read_only_rootfs: host.readonly_rootfs,
        dns: host.dns,
        dns_search: host.dns_search,
        dns_options: host.dns_options,
        extra_hosts: host.extra_hosts.unwrap_or_default(),
        pid_mode: namespace(&host.pid_mode, "PID mode")?.unwrap_or_default(),
        ipc_mode,
        ipc_sharing,
        uts_mode: namespace(&host.uts_mode, "UTS mode")?.unwrap_or_default(),
        cgroupns_mode: cgroup_namespace(&host.cgroupns_mode, at)?,
        resources,
        oom_score_adj: host.oom_score_adj,
        oom_kill_disable: host.oom_kill_disable,
        shm_size_bytes: host.shm_size,
        sysctls: host.sysctls,
        ulimits: common::read_ulimits(host.ulimits),
        devices: host.devices.into_iter().map(device).collect(),
        group_add: host.group_add.unwrap_or_default(),
        console_size: console_size(host.console_size, at)?,
        init: host.init,
        log: LogConfig { driver: host.log_config.driver, options: host.log_config.config },
        masked_paths: host.masked_paths,
        readonly_paths: host.readonly_paths,
        annotations: host.annotations,
        cgroup_parent: host.cgroup_parent,
        device_cgroup_rules: host.device_cgroup_rules.unwrap_or_default(),
        device_requests: requests.map(|request| device_request(request, at)).collect(),
        storage_opt: host.storage_opt,
        volume_driver: host.volume_driver,
        umask: host.umask,
        userns_host: !host.userns_mode.is_empty(),
        id_map: None,
        owns_binds: false,
        runtime: host.runtime,
        isolation: host.isolation,
        container_id_file: host.container_id_file,
    })
}

/// Rejects the values that the engine does not support.
fn check(host: &wire::HostConfig, at: &BodyPath) -> ApiResult<()> {
    let wire::HostConfig { isolation, runtime, userns_mode, .. } = host;
    if !matches!(isolation.to_ascii_lowercase().as_str(), "" | "default") {
        return Err(at.error("Isolation", format!("invalid isolation '{isolation}' on linux")));
    }
    // Container definitions saved from Docker name its default runtime, so the names of runc are
    // accepted too.
    if !matches!(runtime.as_str(), "" | "shoal" | "runc" | "io.containerd.runc.v2") {
        return Err(at.error("Runtime", format!("unknown or invalid runtime name: {runtime}")));
    }
    if !matches!(userns_mode.to_ascii_lowercase().as_str(), "" | "host") {
        return Err(at.error("UsernsMode", format!("`{userns_mode}`: expected one of host")));
    }
    if host.umask.is_some_and(|mask| mask > 0o777) {
        return Err(at.error("Umask", "must be at most 0777 in octal"));
    }
    at.refuse("Cgroup", !host.cgroup.is_empty(), "sharing a cgroup is not supported")?;
    at.refuse("Capabilities", !host.capabilities.is_empty(), "use CapAdd and CapDrop")
}

/// Reads `ConsoleSize`: `[height, width]`.
pub(crate) fn console_size(
    size: Option<Vec<u16>>,
    at: &BodyPath,
) -> ApiResult<Option<TerminalSize>> {
    match size.unwrap_or_default()[..] {
        [] | [0, 0] => Ok(None),
        [height, width] => Ok(Some(TerminalSize { width, height })),
        _ => Err(at.error("ConsoleSize", "expected [height, width]")),
    }
}

/// Parses a namespace mode. Empty text yields `None`, which means the daemon's default.
fn namespace(text: &str, noun: &str) -> ApiResult<Option<NamespaceMode>> {
    Ok((!text.is_empty()).then(|| NamespaceMode::parse(noun, text)).transpose()?)
}

/// Reads the mode of the cgroup namespace. Clients before API 1.41 predate such namespaces, so on a
/// host with cgroup v1 their default is the host's namespace.
fn cgroup_namespace(text: &str, at: &BodyPath) -> ApiResult<Option<NamespaceMode>> {
    let of_host = at.version().before(41) && !shoal_engine::has_cgroup_v2();
    Ok(namespace(text, "cgroup namespace mode")?.or(of_host.then_some(NamespaceMode::Host)))
}

fn ipc(text: &str, at: &BodyPath) -> ApiResult<(NamespaceMode, Option<IpcSharing>)> {
    let sharing = match text {
        "" if at.version().before(40) => IpcSharing::Shareable,
        "shareable" => IpcSharing::Shareable,
        "private" => IpcSharing::Private,
        "none" => IpcSharing::NoMemory,
        other => return Ok((NamespaceMode::parse("IPC mode", other)?, None)),
    };
    Ok((NamespaceMode::Private, Some(sharing)))
}

fn device(device: wire::DeviceMapping) -> DeviceMapping {
    DeviceMapping {
        host_path: device.path_on_host,
        container_path: device.path_in_container,
        permissions: device.cgroup_permissions,
    }
}

fn device_request(request: wire::DeviceRequest, at: &BodyPath) -> DeviceRequest {
    let options = request.options.unwrap_or_default();
    if !options.is_empty() {
        at.warn("CDI devices take no options. Options of DeviceRequests discarded.");
    }
    DeviceRequest {
        driver: request.driver,
        count: request.count,
        device_ids: request.device_ids.unwrap_or_default(),
        capabilities: request.capabilities.unwrap_or_default(),
        options,
    }
}

pub(crate) fn restart_policy(
    given: &wire::RestartPolicy,
    at: &BodyPath,
) -> ApiResult<RestartPolicy> {
    let name = given.name.as_str();
    let invalid =
        |field: &str, why: &str| at.error(field, format!("invalid restart policy: {why}"));
    let retries_max = u32::try_from(given.maximum_retry_count)
        .map_err(|_| invalid("MaximumRetryCount", "maximum retry count cannot be negative"))?;
    let policy = match name {
        "" | "no" => RestartPolicy::No,
        "always" => RestartPolicy::Always,
        "unless-stopped" => RestartPolicy::UnlessStopped,
        "on-failure" => return Ok(RestartPolicy::OnFailure { retries_max }),
        other => {
            let reason = format!(
                "unknown policy '{other}'; use one of no, always, unless-stopped, on-failure"
            );
            return Err(invalid("Name", &reason));
        }
    };
    if retries_max != 0 && !name.is_empty() {
        let why = "maximum retry count can only be used with 'on-failure'";
        return Err(invalid("MaximumRetryCount", why));
    }
    Ok(policy)
}

fn port_bindings(
    ports: BTreeMap<String, Vec<wire::PortBinding>>,
    at: &BodyPath,
) -> ApiResult<BTreeMap<ContainerPort, Vec<PortBinding>>> {
    let read = |(key, bindings): (String, Vec<wire::PortBinding>)| {
        let port = endpoint_in::port(&key)?;
        let mut bindings = at.each(&key, bindings, port_binding)?;
        if bindings.is_empty() {
            if at.version().since(52) {
                // Shoal does not plan to discard such bindings, but moby's integration tests
                // compare this warning word for word.
                at.warn(format!(
                    "Following container port(s) have an empty list of port-bindings: {port}. \
                     Such bindings will be discarded in a future version."
                ));
            }
            bindings.push(PortBinding::default());
        }
        Ok((port, bindings))
    };
    ports.into_iter().map(read).collect()
}

fn port_binding(binding: wire::PortBinding, at: &BodyPath) -> ApiResult<PortBinding> {
    let wire::PortBinding { host_ip: address, host_port: text } = binding;
    let host_ip = super::network_in::parsed(&address, at, "HostIp", "a valid IP address")?;
    let host_ip = host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let parse = |text: &str| if text.is_empty() { Some(0u16) } else { text.parse().ok() };
    let range = parse(first).zip(parse(last)).filter(|(first, last)| first <= last);
    let host_ports = range.ok_or_else(|| {
        let reason = "is not a valid port or port range: invalid port specification";
        at.error("HostPort", format!("`{text}` {reason}"))
    })?;
    Ok(PortBinding { host_ip: host_ip.to_canonical(), host_ports, ipv4_only: address == "0.0.0.0" })
}
