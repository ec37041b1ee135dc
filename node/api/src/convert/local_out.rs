//! Writes node-local objects: volumes, events, and facts about the daemon.

use super::network_out::text;
use crate::ops::LocalNode;
use crate::time::rfc3339;
use crate::version::ApiVersion;
use shoal_engine::info::VolumeInfo;
use shoal_engine::{EngineInfo, Event, EventType, Limit, Policy};
use shoal_model::SERVER_VERSION;
use shoal_wire::docker::system as wire;
use shoal_wire::docker::volume::Volume;
use shoal_wire::go::non_empty;

pub(super) const NETWORK_DRIVERS: [&str; 6] =
    ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"];

/// Writes a volume.
pub(crate) fn volume(info: &VolumeInfo) -> Volume {
    Volume {
        name: info.name.clone(),
        driver: info.driver.clone(),
        mountpoint: info.mountpoint.display().to_string(),
        created_at: rfc3339(info.created),
        labels: non_empty(info.labels.clone()),
        options: non_empty(info.options.clone()),
        scope: "local".into(),
        usage_data: None,
    }
}

/// Converts an event to its API form. Returns `None` if the client's API version predates this kind
/// of event.
pub(crate) fn event(event: &Event, version: ApiVersion) -> Option<wire::Event> {
    if version.before(46) && event.kind == EventType::Image && event.action == "create" {
        return None;
    }
    // Old clients still read the fields of API versions before 1.22 for these two kinds.
    let is_legacy =
        version.before(52) && matches!(event.kind, EventType::Container | EventType::Image);
    let has_image = is_legacy && event.kind == EventType::Container;
    Some(wire::Event {
        status: is_legacy.then(|| event.full_action()),
        id: is_legacy.then(|| event.actor_id.clone()),
        from: has_image.then(|| text(event.attributes.get("image"))),
        kind: event.kind.as_str().into(),
        action: event.full_action(),
        actor: wire::Actor { id: event.actor_id.clone(), attributes: event.attributes.clone() },
        scope: event.scope.as_str().into(),
        time: crate::time::unix_seconds(event.time),
        time_nano: event.time.0,
    })
}

/// Builds the part of the `GET /info` response that comes from the engine.
pub(crate) fn info(info: EngineInfo, policy: &Policy, version: ApiVersion) -> wire::Info {
    let commit = wire::Commit { id: String::new(), expected: version.before(49).then(String::new) };
    // The fields about bridge netfilter are obsolete, and always false in Docker. Clients before
    // 1.42 would print a warning for that, so they get true.
    let bridge_filter = version.before(50).then_some(version.before(42));
    let runtime = |name: &str| (name.into(), wire::Runtime { path: "shoal shim".into() });
    let device = |id| wire::Device { source: "cdi".into(), id };
    wire::Info {
        containers: info.containers,
        containers_running: info.containers_running,
        containers_paused: info.containers_paused,
        containers_stopped: info.containers_stopped,
        images: info.images,
        driver: info.storage_driver.into(),
        driver_status: vec![vec!["Backing".into(), "overlayfs".into()]],
        plugins: wire::Plugins {
            volume: ["local".to_owned()].into_iter().chain(info.volume_plugins.clone()).collect(),
            network: NETWORK_DRIVERS.map(String::from).into(),
            authorization: None,
            log: shoal_engine::LOG_DRIVERS.iter().map(ToString::to_string).collect(),
        },
        memory_limit: Limit::Memory.is_supported(),
        swap_limit: Limit::Swap.is_supported(),
        cpu_cfs_period: Limit::CpuQuota.is_supported(),
        cpu_cfs_quota: Limit::CpuQuota.is_supported(),
        cpu_shares: Limit::CpuShares.is_supported(),
        cpu_set: Limit::Cpuset.is_supported(),
        pids_limit: Limit::Pids.is_supported(),
        oom_kill_disable: Limit::OomKillDisable.is_supported(),
        ipv4_forwarding: info.ipv4_forwarding,
        bridge_nf_iptables: bridge_filter,
        bridge_nf_ip6tables: bridge_filter,
        n_events_listener: info.event_listeners,
        logging_driver: info.log_driver,
        cgroup_driver: info.cgroup_driver.into(),
        cgroup_version: info.cgroup_version.to_string(),
        kernel_version: info.kernel_version,
        operating_system: info.operating_system,
        os_version: info.os_version,
        os_type: "linux".into(),
        architecture: info.architecture,
        index_server_address: "https://index.docker.io/v1/".into(),
        cpus: info.cpus,
        mem_total: info.memory_bytes.cast_signed(),
        docker_root_dir: info.data_root.display().to_string(),
        name: info.hostname,
        server_version: SERVER_VERSION.into(),
        runtimes: ["io.containerd.runc.v2", "runc", "shoal"].map(runtime).into(),
        default_runtime: "runc".into(),
        init_binary: "shoal".into(),
        containerd_commit: commit.clone(),
        runc_commit: commit.clone(),
        init_commit: commit,
        security_options: policy.security_options(),
        firewall_backend: version.since(49).then(|| wire::Firewall { driver: "nftables".into() }),
        cdi_spec_dirs: policy
            .cdi_spec_dirs()
            .iter()
            .map(|path| path.display().to_string())
            .collect(),
        discovered_devices: policy.cdi_devices().into_iter().map(device).collect(),
        warnings: non_empty(info.warnings),
        ..wire::Info::default()
    }
}

/// Builds the cluster information that a node has locally, without querying the managers.
pub(crate) fn swarm(local: &LocalNode) -> wire::SwarmInfo {
    let managers = local.managers.iter().map(|peer| wire::RemoteManager {
        node_id: peer.node_id.to_string(),
        addr: peer.addr.to_string(),
    });
    wire::SwarmInfo {
        node_id: text(local.node_id),
        node_addr: text(local.advertise_addr),
        local_node_state: local.state.as_str().into(),
        control_available: local.control_available,
        error: match &local.state {
            crate::LocalState::Error(text) => text.clone(),
            _ => local.manager_fault.clone().unwrap_or_default(),
        },
        remote_managers: non_empty(managers.collect()),
        ..wire::SwarmInfo::default()
    }
}
