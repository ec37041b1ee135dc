//! Writes node-local objects: volumes, networks, events, facts.

use crate::ops::LocalNode;
use crate::time::rfc3339;
use crate::version::ApiVersion;
use serde_json::{Value, json};
use shoal_engine::info::VolumeInfo;
use shoal_engine::{EngineInfo, Event};
use shoal_model::SERVER_VERSION;
use shoal_model::Timestamp;

pub(super) const NETWORK_DRIVERS: [&str; 6] =
    ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"];

/// Writes a volume.
pub(crate) fn volume(info: &VolumeInfo) -> Value {
    let options = if info.options.is_empty() { Value::Null } else { json!(info.options) };
    let labels = if info.labels.is_empty() { Value::Null } else { json!(info.labels) };
    json!({
        "Name": info.name,
        "Driver": info.driver,
        "Mountpoint": info.mountpoint,
        "CreatedAt": rfc3339(info.created),
        "Labels": labels,
        "Options": options,
        "Scope": "local",
    })
}

/// Writes an event as one object, unless the client's version does not know its kind.
pub(crate) fn event(event: &Event, version: ApiVersion) -> Option<Value> {
    if version.before(46)
        && event.kind == shoal_engine::EventType::Image
        && event.action == "create"
    {
        return None;
    }
    let mut out = json!({
        "Type": event.kind.as_str(),
        "Action": event.action,
        "Actor": { "ID": event.actor_id, "Attributes": event.attributes },
        "scope": event.scope,
        "time": crate::time::unix_seconds(event.time),
        "timeNano": event.time.0,
    });
    // The fields of API versions before 1.22, which old clients still read for these two kinds.
    match event.kind {
        _ if version.since(52) => {}
        shoal_engine::EventType::Container => {
            out["status"] = json!(event.action);
            out["id"] = json!(event.actor_id);
            out["from"] = json!(event.attributes.get("image").cloned().unwrap_or_default());
        }
        shoal_engine::EventType::Image => {
            out["status"] = json!(event.action);
            out["id"] = json!(event.actor_id);
        }
        _ => {}
    }
    Some(out)
}

/// Adds the fields of `GET /info` that only some versions have.
pub(crate) fn put_info_of_version(out: &mut Value, version: ApiVersion) {
    if version.since(49) {
        out["FirewallBackend"] = json!({ "Driver": "nftables" });
    } else {
        for name in ["ContainerdCommit", "RuncCommit", "InitCommit"] {
            out[name]["Expected"] = out[name]["ID"].clone();
        }
    }
    if version.before(50) {
        // Obsolete, and always false in Docker. Clients before 1.42 would print a warning for that.
        for name in ["BridgeNfIptables", "BridgeNfIp6tables"] {
            out[name] = version.before(42).into();
        }
    }
}

/// Writes `GET /info` but for the cluster's counts, which the caller adds when this node is a manager.
pub(crate) fn info(info: &EngineInfo, local: &LocalNode, version: &str, now: Timestamp) -> Value {
    json!({
        "ID": local.node_id.map(|id| id.to_string()).unwrap_or_else(|| info.hostname.clone()),
        "Containers": info.containers,
        "ContainersRunning": info.containers_running,
        "ContainersPaused": info.containers_paused,
        "ContainersStopped": info.containers_stopped,
        "Images": info.images,
        "Driver": info.storage_driver,
        "DriverStatus": [["Backing", "overlayfs"]],
        "Plugins": {
            "Volume": ["local"],
            "Network": NETWORK_DRIVERS,
            "Authorization": null,
            "Log": shoal_engine::LOG_DRIVERS,
        },
        "IPv4Forwarding": info.ipv4_forwarding,
        "Debug": false,
        "NEventsListener": info.event_listeners,
        "SystemTime": rfc3339(now),
        "LoggingDriver": info.log_driver,
        "CgroupDriver": info.cgroup_driver,
        "CgroupVersion": info.cgroup_version.to_string(),
        "KernelVersion": info.kernel_version,
        "OperatingSystem": info.operating_system,
        "OSVersion": info.os_version,
        "OSType": "linux",
        "Architecture": info.architecture,
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": {
            "InsecureRegistryCIDRs": ["127.0.0.0/8"],
            "IndexConfigs": {},
            "Mirrors": null,
        },
        "NCPU": info.cpus,
        "MemTotal": info.memory_bytes,
        "GenericResources": null,
        "DockerRootDir": info.data_root,
        "HttpProxy": "",
        "HttpsProxy": "",
        "NoProxy": "",
        "Name": info.hostname,
        "Labels": local.engine_labels,
        "ExperimentalBuild": false,
        "ServerVersion": SERVER_VERSION,
        "ShoalVersion": version,
        "Runtimes": {
            "io.containerd.runc.v2": { "path": "shoal shim" },
            "runc": { "path": "shoal shim" },
            "shoal": { "path": "shoal shim" },
        },
        "DefaultRuntime": "runc",
        "Swarm": swarm(local),
        "LiveRestoreEnabled": true,
        "Isolation": "",
        "InitBinary": "shoal",
        "ContainerdCommit": { "ID": "" },
        "RuncCommit": { "ID": "" },
        "InitCommit": { "ID": "" },
        "Warnings": if info.warnings.is_empty() { Value::Null } else { json!(info.warnings) },
    })
}

fn swarm(local: &LocalNode) -> Value {
    let managers: Vec<Value> = local
        .managers
        .iter()
        .map(|peer| json!({ "NodeID": peer.node_id.to_string(), "Addr": peer.addr.to_string() }))
        .collect();
    let error = match &local.state {
        crate::LocalState::Error(text) => text.as_str(),
        _ => local.manager_trouble.as_deref().unwrap_or_default(),
    };
    json!({
        "NodeID": local.node_id.map(|id| id.to_string()).unwrap_or_default(),
        "NodeAddr": local.advertise_addr.map(|a| a.to_string()).unwrap_or_default(),
        "LocalNodeState": local.state.as_str(),
        "ControlAvailable": local.control_available,
        "Error": error,
        "RemoteManagers": if managers.is_empty() { Value::Null } else { json!(managers) },
    })
}
