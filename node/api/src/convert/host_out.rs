//! Writes a container's mounts, and the part of `HostConfig` that is not about networks, logs or restarts.
//!
//! Defaults are filled in as Docker does it. Posting the result makes the same container.

use super::{common, limits, mount};
use serde_json::{Value, json};
use shoal_engine::info::{MountPoint, MountPointKind};
use shoal_engine::{
    ContainerInfo, DeviceMapping, DeviceRequest, HostConfig, IpcSharing, Limit, NamespaceMode,
    Policy, Security,
};

/// Adds the fields to `out`.
pub(super) fn put_host_config(out: &mut Value, host: &HostConfig) {
    let [masked, read_only] = Security::of(host).unwrap_or_default().system_paths(host);
    let requests: Vec<_> = host.device_requests.iter().map(device_request).collect();
    let always = json!({
        "Binds": null_if_empty(&host.binds),
        "ContainerIDFile": host.container_id_file,
        "VolumeDriver": host.volume_driver,
        "VolumesFrom": null_if_empty(&host.volumes_from),
        "ConsoleSize": host.console_size.map_or([0, 0], |size| [size.height, size.width]),
        "CapAdd": null_if_empty(&host.cap_add),
        "CapDrop": null_if_empty(&host.cap_drop),
        "CgroupnsMode": host.cgroupns_mode.clone().unwrap_or_default().to_string(),
        "GroupAdd": null_if_empty(&host.group_add),
        "IpcMode": ipc_mode(host),
        "Cgroup": "",
        "OomScoreAdj": host.oom_score_adj,
        "PidMode": namespace(&host.pid_mode),
        "Privileged": host.privileged,
        "ReadonlyRootfs": host.read_only_rootfs,
        "SecurityOpt": null_if_empty(&host.security_opt),
        "UTSMode": namespace(&host.uts_mode),
        "UsernsMode": if host.userns_host { "host" } else { "" },
        "ShmSize": host.shm_bytes(),
        "Runtime": if host.runtime.is_empty() { "runc" } else { &host.runtime },
        "Isolation": host.isolation,
        "CgroupParent": host.cgroup_parent,
        "Devices": host.devices.iter().map(device).collect::<Value>(),
        "DeviceCgroupRules": null_if_empty(&host.device_cgroup_rules),
        "DeviceRequests": null_if_empty(&requests),
        "OomKillDisable": host.oom_kill_disable,
        "Ulimits": common::ulimits_json(&host.ulimits),
        "MaskedPaths": masked,
        "ReadonlyPaths": read_only,
    });
    let optional = mount::without_empty(json!({
        "Mounts": host.mounts.iter().map(mount::write).collect::<Vec<_>>(),
        "Tmpfs": host.tmpfs,
        "Sysctls": host.sysctls,
        "Annotations": host.annotations,
        "StorageOpt": host.storage_opt,
    }));
    for part in [always, optional, limits::write(&host.resources)] {
        if let (Value::Object(out), Value::Object(part)) = (&mut *out, part) {
            out.extend(part);
        }
    }
    if let Some(mask) = host.umask {
        out["Umask"] = mask.into();
    }
    if let Some(init) = host.init {
        out["Init"] = init.into();
    }
}

/// Adds to `/info` what containers can have on this machine.
pub(crate) fn put_abilities(out: &mut Value, policy: &Policy) {
    for (name, limit) in [
        ("MemoryLimit", Limit::Memory),
        ("SwapLimit", Limit::Swap),
        ("CpuCfsPeriod", Limit::CpuQuota),
        ("CpuCfsQuota", Limit::CpuQuota),
        ("CPUShares", Limit::CpuShares),
        ("CPUSet", Limit::Cpuset),
        ("PidsLimit", Limit::Pids),
        ("OomKillDisable", Limit::OomKillDisable),
    ] {
        out[name] = limit.is_supported().into();
    }
    out["SecurityOptions"] = policy.security_options().into();
    out["CDISpecDirs"] = policy.cdi_spec_dirs().iter().map(|dir| dir.to_string_lossy()).collect();
    let devices = policy.cdi_devices();
    if !devices.is_empty() {
        out["DiscoveredDevices"] =
            devices.iter().map(|id| json!({ "Source": "cdi", "ID": id })).collect();
    }
}

pub(super) fn null_if_empty<T: serde::Serialize>(items: &[T]) -> Value {
    if items.is_empty() { Value::Null } else { json!(items) }
}

/// Docker writes nothing for the default.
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

fn device(device: &DeviceMapping) -> Value {
    json!({
        "PathOnHost": device.host_path,
        "PathInContainer": device.container_path,
        "CgroupPermissions": device.permissions,
    })
}

fn device_request(request: &DeviceRequest) -> Value {
    json!({
        "Driver": request.driver,
        "Count": request.count,
        "DeviceIDs": null_if_empty(&request.device_ids),
        "Capabilities": null_if_empty(&request.capabilities),
        "Options": (!request.options.is_empty()).then_some(&request.options),
    })
}

/// Writes `Mounts`. Docker lists a tmpfs only if `--mount` made it.
pub(super) fn mount_points(info: &ContainerInfo) -> Value {
    let is_short_tmpfs = |point: &&MountPoint| {
        let mut targets = info.config.host.tmpfs.keys();
        targets.any(|target| std::path::Path::new(target) == std::path::Path::new(&point.target))
    };
    info.mounts.iter().filter(|point| !is_short_tmpfs(point)).map(mount_point).collect()
}

fn mount_point(mount: &MountPoint) -> Value {
    let mut out = json!({
        "Type": mount.kind.as_str(),
        "Source": mount.source,
        "Destination": mount.target,
        "Mode": if mount.kind == MountPointKind::Tmpfs { "" } else { &mount.mode },
        "RW": mount.writable,
        "Propagation": mount.propagation,
    });
    if !mount.name.is_empty() {
        out["Name"] = json!(mount.name);
    }
    if mount.kind == MountPointKind::Volume {
        out["Driver"] = json!("local");
    }
    out
}
