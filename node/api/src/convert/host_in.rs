//! Reads `HostConfig`.

use super::common;
use crate::error::ApiResult;
use crate::fields::Fields;
use shoal_engine::{
    ContainerPort, DeviceMapping, DeviceRequest, HostConfig, IpcSharing, LogConfig, NamespaceMode,
    NetworkMode, PortBinding, RestartPolicy,
};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Reads the supported fields of `HostConfig`; the caller refuses the rest.
pub(crate) fn host_config(fields: &mut Fields) -> ApiResult<HostConfig> {
    let mut policy = fields.object_or_empty("RestartPolicy")?;
    let name = policy.string("Name")?;
    let restart_policy = restart_policy(&name, &mut policy)?;
    policy.done()?;
    let (ipc_mode, ipc_sharing) = ipc(fields)?;
    let config = HostConfig {
        binds: fields.strings("Binds")?,
        mounts: super::mount::of_container(fields)?,
        tmpfs: fields.labels("Tmpfs")?,
        volumes_from: fields.strings("VolumesFrom")?,
        network_mode: NetworkMode::parse(&fields.string("NetworkMode")?),
        port_bindings: port_bindings(fields)?,
        publish_all_ports: fields.bool("PublishAllPorts")?,
        publish_exposed_only: fields.version().before(52),
        links: fields
            .strings("Links")?
            .iter()
            .map(|text| shoal_engine::Link::parse(text))
            .collect(),
        restart_policy,
        auto_remove: fields.bool("AutoRemove")?,
        privileged: fields.bool("Privileged")?,
        cap_add: fields.strings("CapAdd")?,
        cap_drop: fields.strings("CapDrop")?,
        security_opt: fields.strings("SecurityOpt")?,
        read_only_rootfs: fields.bool("ReadonlyRootfs")?,
        dns: fields.strings("Dns")?,
        dns_search: fields.strings("DnsSearch")?,
        dns_options: fields.strings("DnsOptions")?,
        extra_hosts: fields.strings("ExtraHosts")?,
        pid_mode: namespace(fields, "PidMode", "PID mode")?.unwrap_or_default(),
        ipc_mode,
        ipc_sharing,
        uts_mode: namespace(fields, "UTSMode", "UTS mode")?.unwrap_or_default(),
        cgroupns_mode: cgroup_namespace(fields)?,
        resources: super::limits::read(fields)?,
        oom_score_adj: fields.int("OomScoreAdj")?,
        oom_kill_disable: fields.bool("OomKillDisable")?,
        shm_size_bytes: fields.int("ShmSize")?,
        sysctls: fields.labels("Sysctls")?,
        ulimits: common::ulimits(fields)?,
        devices: devices(fields)?,
        group_add: fields.strings("GroupAdd")?,
        console_size: super::common::console_size(fields)?,
        init: fields.opt_bool("Init")?,
        log: log_config(fields)?,
        masked_paths: fields.opt_strings("MaskedPaths")?,
        readonly_paths: fields.opt_strings("ReadonlyPaths")?,
        annotations: fields.labels("Annotations")?,
        cgroup_parent: fields.string("CgroupParent")?,
        device_cgroup_rules: fields.strings("DeviceCgroupRules")?,
        device_requests: device_requests(fields)?,
        storage_opt: fields.labels("StorageOpt")?,
        volume_driver: fields.string("VolumeDriver")?,
        umask: fields.opt_int("Umask")?,
        userns_host: fields.word("UsernsMode", &[("host", ())])?.is_some(),
        id_map: None,
        owns_binds: false,
        runtime: fields.string("Runtime")?,
        isolation: fields.string("Isolation")?,
        container_id_file: fields.string("ContainerIDFile")?,
    };
    refuse_the_rest(fields, &config)?;
    Ok(config)
}

fn refuse_the_rest(fields: &mut Fields, config: &HostConfig) -> ApiResult<()> {
    let HostConfig { isolation, runtime, .. } = config;
    if !matches!(isolation.to_ascii_lowercase().as_str(), "" | "default") {
        return Err(fields.error("Isolation", format!("invalid isolation '{isolation}' on linux")));
    }
    // Definitions saved from Docker name its default runtime.
    if !matches!(runtime.as_str(), "" | "shoal" | "runc" | "io.containerd.runc.v2") {
        return Err(fields.error("Runtime", format!("unknown or invalid runtime name: {runtime}")));
    }
    if config.umask.is_some_and(|mask| mask > 0o777) {
        return Err(fields.error("Umask", "must be at most 0777 in octal"));
    }
    fields.refuse(&[
        ("Cgroup", "sharing a cgroup is not supported"),
        ("Capabilities", "use CapAdd and CapDrop"),
    ])
}

/// `None`: the daemon's default.
fn namespace(fields: &mut Fields, name: &str, noun: &str) -> ApiResult<Option<NamespaceMode>> {
    let text = fields.string(name)?;
    Ok((!text.is_empty()).then(|| NamespaceMode::parse(noun, &text)).transpose()?)
}

/// Clients from before cgroup namespaces expect the host's, as long as the host has cgroup v1.
fn cgroup_namespace(fields: &mut Fields) -> ApiResult<Option<NamespaceMode>> {
    let of_host = fields.version().before(41) && !shoal_engine::has_cgroup_v2();
    Ok(namespace(fields, "CgroupnsMode", "cgroup namespace mode")?
        .or(of_host.then_some(NamespaceMode::Host)))
}

fn ipc(fields: &mut Fields) -> ApiResult<(NamespaceMode, Option<IpcSharing>)> {
    let sharing = match fields.string("IpcMode")?.as_str() {
        "" if fields.version().before(40) => IpcSharing::Shareable,
        "shareable" => IpcSharing::Shareable,
        "private" => IpcSharing::Private,
        "none" => IpcSharing::NoMemory,
        other => return Ok((NamespaceMode::parse("IPC mode", other)?, None)),
    };
    Ok((NamespaceMode::Private, Some(sharing)))
}

fn device_requests(fields: &mut Fields) -> ApiResult<Vec<DeviceRequest>> {
    let read = |mut fields: Fields| {
        let request = DeviceRequest {
            driver: fields.string("Driver")?,
            count: fields.int("Count")?,
            device_ids: fields.strings("DeviceIDs")?,
            capabilities: fields.string_lists("Capabilities")?,
            options: fields.labels("Options")?,
        };
        if !request.options.is_empty() {
            fields.warn("CDI devices take no options. Options of DeviceRequests discarded.");
        }
        fields.done().map(|()| request)
    };
    fields.objects("DeviceRequests")?.into_iter().map(read).collect()
}

pub(crate) fn restart_policy(name: &str, fields: &mut Fields) -> ApiResult<RestartPolicy> {
    let retries_max: i32 = fields.int("MaximumRetryCount")?;
    let invalid =
        |field: &str, why: &str| fields.error(field, format!("invalid restart policy: {why}"));
    let retries_max = u32::try_from(retries_max)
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

fn port_bindings(fields: &mut Fields) -> ApiResult<BTreeMap<ContainerPort, Vec<PortBinding>>> {
    let Some(ports) = fields.object("PortBindings")? else {
        return Ok(BTreeMap::new());
    };
    ports
        .take_lists()?
        .into_iter()
        .map(|(port, bindings)| {
            let port = super::endpoint_in::port(&port)?;
            let mut bindings: Vec<PortBinding> =
                bindings.into_iter().map(port_binding).collect::<ApiResult<_>>()?;
if bindings.is_empty() {
if fields.version().since(52) {
fields.warn(format!("Following container port(s) have an empty list of port-bindings: {port}. Such bindings will be discarded in a future version."));
}
                bindings.push(PortBinding::default());
            }
            Ok((port, bindings))
        })
        .collect()
}

fn port_binding(mut fields: Fields) -> ApiResult<PortBinding> {
    let address = fields.string("HostIp")?;
    let host_ip = match address.as_str() {
        "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        text => text
            .parse()
            .map_err(|_| fields.error("HostIp", format!("`{text}` is not a valid IP address")))?,
    };
    let text = fields.string("HostPort")?;
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let parse = |text: &str| match text {
        "" => Some(0u16),
        text => text.parse().ok(),
    };
    let host_ports = match (parse(first), parse(last)) {
        (Some(first), Some(last)) if first <= last => (first, last),
        _ => {
            return Err(fields.error(
                "HostPort",
                format!("`{text}` is not a valid port or port range: invalid port specification"),
            ));
        }
    };
    fields.done()?;
    Ok(PortBinding { host_ip: host_ip.to_canonical(), host_ports, ipv4_only: address == "0.0.0.0" })
}

fn devices(fields: &mut Fields) -> ApiResult<Vec<DeviceMapping>> {
    let read = |mut device: Fields| {
        let mapping = DeviceMapping {
            host_path: device.string("PathOnHost")?,
            container_path: device.string("PathInContainer")?,
            permissions: device.string("CgroupPermissions")?,
        };
        device.done()?;
        Ok(mapping)
    };
    fields.objects("Devices")?.into_iter().map(read).collect()
}

fn log_config(fields: &mut Fields) -> ApiResult<LogConfig> {
    let mut log = fields.object_or_empty("LogConfig")?;
    let config = LogConfig { driver: log.string("Type")?, options: log.labels("Config")? };
    log.done()?;
    Ok(config)
}
