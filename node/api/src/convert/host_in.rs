//! Reads `HostConfig`.

use super::common;
use crate::error::ApiResult;
use crate::fields::Fields;
use shoal_engine::{
    ContainerPort, DeviceMapping, HostConfig, LogConfig, NamespaceMode, NetworkMode, PortBinding,
    ResourceLimits, RestartPolicy,
};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

/// Reads the supported fields of `HostConfig`; the caller refuses the rest.
pub(crate) fn host_config(fields: &mut Fields) -> ApiResult<HostConfig> {
    let mut policy = fields.object_or_empty("RestartPolicy")?;
    let name = policy.string("Name")?;
    let restart_policy = restart_policy(&name, &mut policy)?;
    policy.done()?;
    let config = HostConfig {
        binds: fields.strings("Binds")?,
        mounts: common::mounts(fields)?,
        tmpfs: fields.labels("Tmpfs")?,
        volumes_from: fields.strings("VolumesFrom")?,
        network_mode: NetworkMode::parse(&fields.string("NetworkMode")?),
        port_bindings: port_bindings(fields)?,
        publish_all_ports: fields.bool("PublishAllPorts")?,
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
        pid_mode: namespace(fields, "PidMode")?,
        ipc_mode: namespace(fields, "IpcMode")?,
        uts_mode: namespace(fields, "UTSMode")?,
        cgroupns_mode: namespace(fields, "CgroupnsMode")?,
        resources: resources(fields)?,
        oom_score_adj: fields.int("OomScoreAdj")?,
        oom_kill_disable: fields.bool("OomKillDisable")?,
        shm_size_bytes: fields.int("ShmSize")?,
        sysctls: fields.labels("Sysctls")?,
        ulimits: common::ulimits(fields)?,
        devices: devices(fields)?,
        group_add: fields.strings("GroupAdd")?,
        console_size: super::common::console_size(fields)?,
        init: fields.bool("Init")?,
        log: log_config(fields)?,
        masked_paths: fields.opt_strings("MaskedPaths")?,
        readonly_paths: fields.opt_strings("ReadonlyPaths")?,
    };
    refuse_the_rest(fields)?;
    Ok(config)
}

fn refuse_the_rest(fields: &mut Fields) -> ApiResult<()> {
    let volume_driver = fields.string("VolumeDriver")?;
    if !matches!(volume_driver.as_str(), "" | "local") {
        let reason = format!("`{volume_driver}`: only `local` is supported");
        return Err(fields.error("VolumeDriver", reason));
    }
    let isolation = fields.string("Isolation")?;
    if !matches!(isolation.to_ascii_lowercase().as_str(), "" | "default") {
        return Err(fields.error("Isolation", format!("`{isolation}` only applies to Windows")));
    }
    let runtime = fields.string("Runtime")?;
    // Definitions saved from Docker name its default runtime.
    if !matches!(runtime.as_str(), "" | "shoal" | "runc" | "io.containerd.runc.v2") {
        return Err(fields.error("Runtime", format!("unknown or invalid runtime name: {runtime}")));
    }
    let userns = fields.string("UsernsMode")?;
    if !matches!(userns.as_str(), "" | "host") {
        let reason = format!("`{userns}`: user namespaces are not supported yet");
        return Err(fields.error("UsernsMode", reason));
    }
    fields.refuse(&[
        ("Links", "links are not supported yet"),
        ("Cgroup", "sharing a cgroup is not supported"),
        ("StorageOpt", "quotas are not supported"),
        ("Annotations", "annotations are not supported yet"),
    ])?;
    // A note of the client to itself.
    fields.ignore(&["ContainerIDFile"]);
    Ok(())
}

fn namespace(fields: &mut Fields, name: &str) -> ApiResult<NamespaceMode> {
    let text = fields.string(name)?;
    Ok(NamespaceMode::parse(&fields.path_of(name), &text)?)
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
            let port = ContainerPort::from_str(&port)?;
            let mut bindings: Vec<PortBinding> =
                bindings.into_iter().map(port_binding).collect::<ApiResult<_>>()?;
            if bindings.is_empty() {
                bindings.push(PortBinding::default());
            }
            Ok((port, bindings))
        })
        .collect()
}

fn port_binding(mut fields: Fields) -> ApiResult<PortBinding> {
    let host_ip = match fields.string("HostIp")?.as_str() {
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
            return Err(
                fields.error("HostPort", format!("`{text}` is not a valid port or port range"))
            );
        }
    };
    fields.done()?;
    Ok(PortBinding { host_ip, host_ports })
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

/// Reads the limits, which stand flat in `HostConfig` and in the body of an update.
pub(crate) fn resources(fields: &mut Fields) -> ApiResult<ResourceLimits> {
    let limits = ResourceLimits {
        memory_bytes: fields.int("Memory")?,
        memory_swap_bytes: fields.int("MemorySwap")?,
        memory_reservation_bytes: fields.int("MemoryReservation")?,
        nano_cpus: fields.int("NanoCpus")?,
        cpu_shares: fields.int("CpuShares")?,
        cpu_quota: fields.int("CpuQuota")?,
        cpu_period: fields.int("CpuPeriod")?,
        cpuset_cpus: fields.string("CpusetCpus")?,
        cpuset_mems: fields.string("CpusetMems")?,
        pids_limit: fields.int("PidsLimit")?,
    };
    let swappiness = fields.opt_int::<i64>("MemorySwappiness")?.unwrap_or(-1);
    if swappiness != -1 {
        return Err(fields.error("MemorySwappiness", "not supported: leave it at -1"));
    }
    fields.refuse(&[
        ("CgroupParent", "containers always run under the daemon's own cgroup"),
        ("BlkioWeight", "block device limits are not supported yet"),
        ("BlkioWeightDevice", "block device limits are not supported yet"),
        ("BlkioDeviceReadBps", "block device limits are not supported yet"),
        ("BlkioDeviceWriteBps", "block device limits are not supported yet"),
        ("BlkioDeviceReadIOps", "block device limits are not supported yet"),
        ("BlkioDeviceWriteIOps", "block device limits are not supported yet"),
        ("CpuRealtimePeriod", "real-time scheduling is not supported"),
        ("CpuRealtimeRuntime", "real-time scheduling is not supported"),
        ("DeviceCgroupRules", "device rules are not supported yet"),
        ("DeviceRequests", "device drivers are not supported"),
        ("KernelMemory", "the kernel no longer supports it"),
        ("KernelMemoryTCP", "the kernel no longer supports it"),
        ("CpuCount", "it only applies to Windows"),
        ("CpuPercent", "it only applies to Windows"),
        ("IOMaximumIOps", "it only applies to Windows"),
        ("IOMaximumBandwidth", "it only applies to Windows"),
    ])?;
    Ok(limits)
}
