//! The fields of Docker's responses that a migration needs. The types of `shoal_wire::docker` can't
//! be used: they reject what Shoal does not support, and a Docker container must be readable
//! whatever features it uses.

use serde::{Deserialize, Serialize};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::storage::host_path::is_of_system;
use shoal_wire::docker::value::{Base64, Labels};

const TASK_LABEL: &str = "com.docker.swarm.service.name";

macro_rules! answers {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Clone, Default, Serialize, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub(super) struct $name { $($(#[$meta])* pub(super) $field: $type),* }
    )*};
}

answers! {
    DaemonInfo { docker_root_dir: String, security_options: Vec<String>, swarm: Membership }
    Membership {
        #[serde(rename = "NodeID")]
        node_id: String,
        local_node_state: String,
        control_available: bool,
    }
    Listed { id: String, names: Vec<String>, labels: Labels, state: String, mounts: Vec<Mount> }
    Inspected {
        image: String,
        state: RunState,
        config: ContainerConfig,
        host_config: HostConfig,
        mounts: Vec<Mount>,
    }
    RunState { running: bool, pid: u32, started_at: String, exit_code: i64 }
    ContainerConfig {
        hostname: String,
        image: String,
        labels: Labels,
        entrypoint: Vec<String>,
        cmd: Vec<String>,
        env: Vec<String>,
        stop_signal: String,
        stop_timeout: Option<i64>,
    }
    HostConfig { restart_policy: RestartPolicy }
    RestartPolicy { name: String, maximum_retry_count: i64 }
    Mount {
        #[serde(rename = "Type")]
        kind: String,
        name: String,
        source: String,
        destination: String,
        #[serde(rename = "RW")]
        is_writable: bool,
    }
    Volume { driver: String, mountpoint: String, options: Labels }
    SwarmFile { #[serde(rename = "ID")] id: String, spec: SwarmFileSpec }
    SwarmFileSpec { name: String, data: Base64 }
    Image { id: String, size: u64, repo_digests: Vec<String>, config: ContainerConfig }
    Service { #[serde(rename = "ID")] id: String, spec: ServiceSpec }
    ServiceSpec { name: String, labels: Labels, task_template: TaskSpec }
    TaskSpec { container_spec: ContainerSpec }
    ContainerSpec { secrets: Vec<FileReference>, configs: Vec<FileReference> }
    FileReference { secret_name: String, config_name: String, file: FileTarget }
    FileTarget { name: String }
    Task {
        #[serde(rename = "ServiceID")]
        service_id: String,
        #[serde(rename = "NodeID")]
        node_id: String,
        desired_state: String,
        status: TaskStatus,
    }
    TaskStatus { state: String }
    SwarmNode { #[serde(rename = "ID")] id: String }
}

impl Listed {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.state.as_str(), "running" | "paused" | "restarting")
    }
}

impl Mount {
    pub(super) fn may_hold_data(&self) -> bool {
        let is_own_path = self.kind == "bind" && !is_of_system(&self.source);
        self.is_writable && (self.kind == "volume" || is_own_path)
    }
}

impl RestartPolicy {
    pub(super) fn restarts(&self) -> bool {
        !matches!(self.name.as_str(), "" | "no")
    }
}

pub(super) fn is_task(labels: &Labels) -> bool {
    labels.contains_key(TASK_LABEL)
}

/// Returns the name of a container's service within the stack, or `None` if the container does not
/// belong to `project`.
pub(super) fn service_of(labels: &Labels, project: &str) -> Option<String> {
    let label = |key: &str| labels.get(key).map(String::as_str);
    if let Some(service) = label(TASK_LABEL) {
        return (label(STACK_LABEL)? == project).then(|| service.to_owned());
    }
    // The label `oneoff` is required, because an image that Compose has built passes the labels
    // `project` and `service` on to any container.
    let is_replica = label("com.docker.compose.oneoff")? == "False";
    let key = label("com.docker.compose.service")?.replace('.', "-");
    (is_replica && label("com.docker.compose.project")? == project)
        .then(|| format!("{project}_{}", key.trim_end_matches(['-', '_'])))
}
