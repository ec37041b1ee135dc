//! The daemon itself: its version, its state, its events, and logging in to a registry.

use super::swarm::Swarm;
use super::task_spec::GenericResource;
use super::value::Labels;
use crate::define::{objects, objects_named};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

objects! {
    /// The answer of `GET /version`.
    pub struct Version {
        platform: Product,
        components: Vec<Component>,
        /// The version of Docker that the daemon is compatible with.
        version: String,
        shoal_version: String,
        api_version: String,
        #[serde(rename = "MinAPIVersion")]
        min_api_version: String,
        git_commit: String,
        go_version: String,
        os: String,
        arch: String,
        kernel_version: String,
        build_time: String,
    }

    /// The name of the server product.
    pub struct Product { name: String }

    /// One part of the product.
    pub struct Component { name: String, version: String, details: Labels }

    /// The answer of `GET /info`.
    pub struct Info {
        #[serde(rename = "ID")]
        id: String,
        containers: usize,
        containers_running: usize,
        containers_paused: usize,
        containers_stopped: usize,
        images: usize,
        driver: String,
        driver_status: Vec<Vec<String>>,
        plugins: Plugins,
        /// This field and the next seven say which limits the kernel can enforce.
        memory_limit: bool,
        swap_limit: bool,
        cpu_cfs_period: bool,
        cpu_cfs_quota: bool,
        #[serde(rename = "CPUShares")]
        cpu_shares: bool,
        #[serde(rename = "CPUSet")]
        cpu_set: bool,
        pids_limit: bool,
        oom_kill_disable: bool,
        #[serde(rename = "IPv4Forwarding")]
        ipv4_forwarding: bool,
        debug: bool,
        n_fd: usize,
        n_goroutines: usize,
        n_events_listener: usize,
        system_time: String,
        logging_driver: String,
        cgroup_driver: String,
        cgroup_version: String,
        kernel_version: String,
        operating_system: String,
        #[serde(rename = "OSVersion")]
        os_version: String,
        #[serde(rename = "OSType")]
        os_type: String,
        architecture: String,
        index_server_address: String,
        registry_config: RegistryConfig,
        #[serde(rename = "NCPU")]
        cpus: usize,
        /// In bytes.
        mem_total: i64,
        generic_resources: Option<Vec<GenericResource>>,
        docker_root_dir: String,
        http_proxy: String,
        https_proxy: String,
        no_proxy: String,
        name: String,
        labels: Vec<String>,
        experimental_build: bool,
        server_version: String,
        shoal_version: String,
        runtimes: BTreeMap<String, Runtime>,
        default_runtime: String,
        swarm: SwarmInfo,
        live_restore_enabled: bool,
        isolation: String,
        init_binary: String,
        containerd_commit: Commit,
        runc_commit: Commit,
        init_commit: Commit,
        security_options: Vec<String>,
        #[serde(rename = "CDISpecDirs")]
        cdi_spec_dirs: Vec<String>,
        warnings: Option<Vec<String>>,
    } omitempty {
        /// Present only before API 1.50, like the next field.
        bridge_nf_iptables: Option<bool>,
        bridge_nf_ip6tables: Option<bool>,
        /// Present since API 1.49.
        firewall_backend: Option<Firewall>,
        discovered_devices: Vec<Device>,
    }

    /// The drivers that the daemon has.
    pub struct Plugins {
        volume: Vec<String>,
        network: Vec<String>,
        authorization: Option<Vec<String>>,
        log: Vec<String>,
    }

    /// The mirrors of Docker Hub, and the registries that may lack TLS.
    pub struct RegistryConfig {
        #[serde(rename = "InsecureRegistryCIDRs")]
        insecure_subnets: Vec<String>,
        index_configs: BTreeMap<String, Registry>,
        mirrors: Vec<String>,
    }

    /// One registry of [`RegistryConfig`].
    pub struct Registry { name: String, mirrors: Vec<String>, secure: bool, official: bool }

    /// The source version of a program that Docker's daemon uses.
    pub struct Commit {
        #[serde(rename = "ID")]
        id: String,
    } omitempty {
        /// Present only before API 1.49.
        expected: Option<String>,
    }

    /// The packet filter that the daemon uses.
    pub struct Firewall { driver: String }

    /// A device that containers can request by name.
    pub struct Device {
        source: String,
        #[serde(rename = "ID")]
        id: String,
    }

    /// The node's cluster membership.
    pub struct SwarmInfo {
        #[serde(rename = "NodeID")]
        node_id: String,
        node_addr: String,
        local_node_state: String,
        /// Whether this node is a manager.
        control_available: bool,
        error: String,
        remote_managers: Option<Vec<RemoteManager>>,
    } omitempty {
        /// This field and the following ones are set only on a manager.
        nodes: Option<usize>,
        managers: Option<usize>,
        feature_level: Option<u32>,
        /// When the cluster's state was last backed up to its repository.
        last_backup: Option<String>,
        /// When a backup of the cluster's state last passed a restore test.
        last_rehearsal: Option<String>,
        cluster: Option<Swarm>,
    }

    /// A manager that the node knows.
    pub struct RemoteManager {
        #[serde(rename = "NodeID")]
        node_id: String,
        addr: String,
    }

    /// The object that an [`Event`] is about.
    pub struct Actor {
        #[serde(rename = "ID")]
        id: String,
        attributes: Labels,
    }

    /// The answer of `POST /auth`.
    pub struct LoginResult { status: String, identity_token: String }
}

objects_named! {
    "snake_case";

    /// A container runtime.
    pub struct Runtime { path: String }
}

objects_named! {
    "camelCase";

    /// One record of `GET /events`.
    pub struct Event {
        #[serde(rename = "Type")]
        kind: String,
        #[serde(rename = "Action")]
        action: String,
        #[serde(rename = "Actor")]
        actor: Actor,
        /// `local` or `swarm`.
        scope: String,
        /// Seconds since 1970.
        time: i64,
        time_nano: i64,
    } omitempty {
        /// Before API 1.52, this field and the next two repeat the action, the actor and a
        /// container's image.
        status: Option<String>,
        id: Option<String>,
        from: Option<String>,
    }
}

/// Credentials for one registry: the body of `POST /auth`, and the headers `X-Registry-Auth` and
/// `X-Registry-Config`. It has no `Debug`, so that it can't reach a log.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthConfig {
    pub username: String,
    pub password: String,
    pub serveraddress: String,
    /// An OAuth refresh token, which takes the place of the password.
    pub identitytoken: String,
    /// A bearer token that the registry itself accepts.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub registrytoken: String,
    /// Ignored, like `email`: older clients repeat the credentials here.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub email: String,
}
