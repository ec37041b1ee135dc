//! Containers. Times are RFC 3339 unless a field says otherwise.

use super::health::HealthConfig;
use super::host::{HostConfig, PortBinding};
use super::image::{Descriptor, GraphDriver};
use super::network::EndpointSettings;
use super::value::Labels;
use crate::define::{objects, objects_named};
use crate::go;
use std::collections::BTreeMap;

objects! {
    /// A container's configuration: the body of `POST /containers/create` and `POST /commit`, and
    /// `Config` when inspected.
    pub struct ContainerConfig {
        hostname: String,
        domainname: String,
        user: String,
        attach_stdin: bool,
        attach_stdout: bool,
        attach_stderr: bool,
        tty: bool,
        open_stdin: bool,
        stdin_once: bool,
        env: Option<Vec<String>>,
        #[serde(deserialize_with = "go::command")]
        cmd: Option<Vec<String>>,
        image: String,
        /// The keys are the paths of anonymous volumes.
        volumes: Option<BTreeMap<String, Empty>>,
        working_dir: String,
        #[serde(deserialize_with = "go::command")]
        entrypoint: Option<Vec<String>>,
        labels: Labels,
    } omitempty {
        /// The keys are like `80/tcp`.
        exposed_ports: BTreeMap<String, Empty>,
        healthcheck: Option<HealthConfig>,
        /// Ignored: it only applies to Windows, but builders set it in images for Linux too.
        args_escaped: bool,
        network_disabled: bool,
        mac_address: String,
        /// An empty list is `null` before API 1.52, and absent since then.
        on_build: Option<Option<Vec<String>>>,
        stop_signal: String,
        /// In seconds.
        stop_timeout: Option<i64>,
        #[serde(deserialize_with = "go::command")]
        shell: Option<Vec<String>>,
        /// Only in a request to create.
        host_config: Option<Box<HostConfig>>,
        /// Only in a request to create.
        networking_config: NetworkingConfig,
    }

    /// `{}`. Go writes a set as a map with this value.
    pub struct Empty {}

    /// The networks of a new container, by name or id.
    pub struct NetworkingConfig { endpoints_config: BTreeMap<String, EndpointSettings> }

    /// The answer of `POST /containers/create`.
    pub struct ContainerCreated { id: String, warnings: Vec<String> }

    /// The answer of a request that creates an exec or commits a container.
    pub struct IdResponse { id: String }

    /// The answer of `GET /containers/{id}/json`.
    pub struct ContainerInspect {
        id: String,
        created: String,
        path: String,
        args: Vec<String>,
        state: ContainerState,
        /// The id of the image.
        image: String,
        resolv_conf_path: String,
        hostname_path: String,
        hosts_path: String,
        log_path: String,
        name: String,
        restart_count: u32,
        driver: String,
        platform: String,
        mount_label: String,
        process_label: String,
        app_armor_profile: String,
        #[serde(rename = "ExecIDs")]
        exec_ids: Option<Vec<String>>,
        host_config: HostConfig,
        graph_driver: GraphDriver,
        mounts: Vec<MountPoint>,
        config: ContainerConfig,
        network_settings: NetworkSettings,
    } omitempty {
        /// With `size`: the bytes that the container has written.
        size_rw: Option<i64>,
        /// With `size`: the bytes that the container has written, plus the size of its image.
        size_root_fs: Option<i64>,
    }

    /// The lifecycle state of a container.
    pub struct ContainerState {
        status: String,
        running: bool,
        paused: bool,
        restarting: bool,
        #[serde(rename = "OOMKilled")]
        oom_killed: bool,
        dead: bool,
        pid: u32,
        exit_code: i32,
        error: String,
        started_at: String,
        finished_at: String,
    } omitempty { health: Option<Health> }

    /// The results of a container's health check.
    pub struct Health { status: String, failing_streak: u64 } omitempty {
        /// Absent in a list of containers.
        log: Option<Vec<HealthProbe>>,
    }

    /// One run of a health check.
    pub struct HealthProbe { start: String, end: String, exit_code: i32, output: String }

    /// Something that is mounted in a container.
    pub struct MountPoint {
        #[serde(rename = "Type")]
        kind: String,
        source: String,
        destination: String,
        mode: String,
        #[serde(rename = "RW")]
        writable: bool,
        propagation: String,
    } omitempty { name: String, driver: String }

    /// The networks and ports of an inspected container.
    pub struct NetworkSettings {
        #[serde(rename = "SandboxID")]
        sandbox_id: String,
        sandbox_key: String,
        /// The bindings by port, such as `80/tcp`. A port with `None` is exposed, but not
        /// published.
        ports: BTreeMap<String, Option<Vec<PortBinding>>>,
        networks: BTreeMap<String, EndpointSettings>,
        /// Present only before API 1.52.
        #[serde(flatten, skip_deserializing)]
        legacy: Option<LegacyNetworkSettings>,
    }

    /// The endpoint in the default bridge, and fields that have long been empty.
    pub struct LegacyNetworkSettings {
        #[serde(rename = "EndpointID")]
        endpoint_id: String,
        gateway: String,
        #[serde(rename = "GlobalIPv6Address")]
        global_ipv6_address: String,
        #[serde(rename = "GlobalIPv6PrefixLen")]
        global_ipv6_prefix_len: u8,
        #[serde(rename = "IPAddress")]
        ip_address: String,
        #[serde(rename = "IPPrefixLen")]
        ip_prefix_len: u8,
        #[serde(rename = "IPv6Gateway")]
        ipv6_gateway: String,
        mac_address: String,
        bridge: String,
        hairpin_mode: bool,
        #[serde(rename = "LinkLocalIPv6Address")]
        link_local_ipv6_address: String,
        #[serde(rename = "LinkLocalIPv6PrefixLen")]
        link_local_ipv6_prefix_len: u8,
        #[serde(rename = "SecondaryIPAddresses")]
        secondary_ip_addresses: (),
        #[serde(rename = "SecondaryIPv6Addresses")]
        secondary_ipv6_addresses: (),
    }

    /// One row of `GET /containers/json`.
    pub struct ContainerSummary {
        id: String,
        /// The container's own name and the names of links to it, each with a leading slash.
        names: Vec<String>,
        image: String,
        #[serde(rename = "ImageID")]
        image_id: String,
        command: String,
        /// Seconds since 1970.
        created: i64,
        ports: Vec<PortSummary>,
        labels: Labels,
        state: String,
        status: String,
        host_config: HostSummary,
        network_settings: NetworkSummary,
        mounts: Vec<MountPoint>,
    } omitempty {
        image_manifest_descriptor: Option<Descriptor>,
        size_rw: Option<i64>,
        size_root_fs: Option<i64>,
        /// Present since API 1.52.
        health: Option<Health>,
    }

    /// A port of a listed container. One that is only exposed has no address and no public port.
    pub struct PortSummary {
        private_port: u16,
        #[serde(rename = "Type")]
        protocol: String,
    } omitempty {
        #[serde(rename = "IP")]
        ip: String,
        public_port: Option<u16>,
    }

    /// The part of [`HostConfig`] that a list shows.
    pub struct HostSummary { network_mode: String } omitempty { annotations: Labels }

    /// The part of [`NetworkSettings`] that a list shows.
    pub struct NetworkSummary { networks: BTreeMap<String, EndpointSettings> }

    /// The answer of `POST /containers/{id}/wait`.
    pub struct WaitResponse { status_code: i64 } omitempty { error: Option<WaitError> }

    /// Why a container could not be waited for, or could not run.
    pub struct WaitError { message: String }

    /// The answer of `GET /containers/{id}/top`: a table.
    pub struct Top { titles: Vec<String>, processes: Vec<Vec<String>> }

    /// One row of `GET /containers/{id}/changes`.
    pub struct Change {
        path: String,
        /// 0: modified, 1: added, 2: deleted.
        kind: u8,
    }
}

objects_named! {
    "camelCase";

    /// The header `X-Docker-Container-Path-Stat`, before it is encoded in base64.
    pub struct PathStat {
        name: String,
        size: u64,
        /// The bits of Go's `os.FileMode`.
        mode: u32,
        mtime: String,
        link_target: String,
    }
}
