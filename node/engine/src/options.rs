//! The settings of an engine. Nothing is assumed to be global, because several engines may run on
//! one machine.

use crate::config::defaults::ContainerDefaults;
use crate::config::network_options::NetworkOptions;
use shoal_overlay_net::InstanceTag;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Settings for starting an engine.
#[derive(Debug, Clone)]
pub struct EngineOptions {
    /// The directory for persistent data: images, containers and volumes.
    pub data_root: PathBuf,
    /// The directory for data that need not survive a reboot, such as namespaces and sockets.
    pub run_root: PathBuf,
    /// The daemon's unix socket. It is mounted in place of `/var/run/docker.sock` if a container
    /// binds that path and the path does not exist.
    pub api_socket: Option<PathBuf>,
    /// The program that is run as `EXE shim --bundle DIR`.
    pub exe: PathBuf,
    /// Parent of the containers' cgroups: `/shoal`.
    pub cgroup_parent: String,
    /// Short unique tag of this engine on this machine, part of the names of kernel objects.
    pub instance: InstanceTag,
    pub registries: shoal_image::SharedRegistrySettings,
    /// How many layers are pulled concurrently. `None` selects the store's default.
    pub layers_at_once: Option<std::num::NonZeroU16>,
    /// The grace period for containers that don't set their own.
    pub stop_timeout: std::time::Duration,
    /// The log driver for containers that don't specify one.
    pub log_driver: String,
    /// Default options of `log_driver`.
    pub log_options: BTreeMap<String, String>,
    pub network: NetworkOptions,
    /// Where the host's resolver settings are.
    pub resolv_conf: PathBuf,
    /// Whether the node is part of a cluster, so that overlay networks will become available.
    /// Container starts that need them wait until then.
    pub overlay_expected: bool,
    /// The engine runs only to stop containers: it starts none, whatever their restart policies
    /// say.
    pub closing: bool,
    pub containers: ContainerDefaults,
}

impl EngineOptions {
    /// Returns the default options for the given data root and run root.
    pub fn new(
        data_root: impl Into<PathBuf>,
        run_root: impl Into<PathBuf>,
        exe: impl Into<PathBuf>,
    ) -> Self {
        Self {
            data_root: data_root.into(),
            run_root: run_root.into(),
            api_socket: None,
            exe: exe.into(),
            cgroup_parent: "/shoal".to_owned(),
            instance: InstanceTag::derive("0"),
            registries: Default::default(),
            layers_at_once: None,
            stop_timeout: crate::requests::STOP_TIMEOUT_DEFAULT,
            log_driver: "json-file".to_owned(),
            log_options: BTreeMap::new(),
            network: NetworkOptions::default(),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            overlay_expected: false,
            closing: false,
            containers: ContainerDefaults::default(),
        }
    }
}
