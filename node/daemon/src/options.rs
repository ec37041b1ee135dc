//! The daemon's settings.

use crate::roots::{apart_from_docker, default_data_root};
use crate::systemd;
use shoal_agent::images::SpreadOptions;
use shoal_api::{BindError, TlsFiles};
use shoal_engine::{EngineOptions, OWN_PROGRAM};
use shoal_image::RegistrySettings;
use shoal_model::primitives::id::BootId;
use shoal_model::primitives::resources::GenericResources;
use shoal_overlay_net::{InstanceTag, WireGuardChoice};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

const DOCKER_SOCKET: &str = "/var/run/docker.sock";
const TLS_PORT: u16 = 2376;

/// The name under which the daemon was invoked. It selects the defaults, and has no other effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Shoal,
    Dockerd,
}

impl Program {
    /// The program's name as a user types it.
    pub fn name(self) -> &'static str {
        self.choose("shoal daemon", "dockerd")
    }

    /// The program's name in errors. Scripts that start `dockerd` look for Docker's wording.
    pub(crate) fn description(self) -> &'static str {
        self.choose("daemon", "Docker daemon")
    }

    /// The default configuration file.
    pub fn config_file(self) -> &'static str {
        self.choose("/etc/shoal/daemon.json", "/etc/docker/daemon.json")
    }

    /// The default group of the sockets. It need not exist.
    pub(crate) fn group(self) -> &'static str {
        self.choose("shoal", "docker")
    }

    fn choose(self, shoal: &'static str, dockerd: &'static str) -> &'static str {
        if self == Self::Shoal { shoal } else { dockerd }
    }
}

/// Where the API is served.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Unix(PathBuf),
    /// A TCP address, as `HOST:PORT`.
    Tcp(String),
    /// One descriptor from socket activation, or all of them if `None`.
    Inherited(Option<i32>),
}

/// The error for a string that is not a valid [`Host`].
#[derive(Debug, thiserror::Error)]
#[error("invalid bind address: expected unix://PATH, tcp://HOST:PORT or fd://")]
pub(crate) struct InvalidHost;

impl std::str::FromStr for Host {
    type Err = InvalidHost;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once("://").unwrap_or(("tcp", text)) {
            ("unix", "") => Self::Unix(DOCKER_SOCKET.into()),
            ("unix", path) => Self::Unix(path.into()),
            ("fd", "" | "*") => Self::Inherited(None),
            ("fd", number) => Self::Inherited(Some(number.parse().map_err(|_| InvalidHost)?)),
            ("tcp", address) if !address.contains('/') => {
                let split = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
                let (host, port) = split.unwrap_or((address, ""));
                let port = if port.is_empty() {
                    TLS_PORT
                } else {
                    port.parse().map_err(|_| InvalidHost)?
                };
                Self::Tcp(format!("{}:{port}", if host.is_empty() { "127.0.0.1" } else { host }))
            }
            _ => return Err(InvalidHost),
        })
    }
}

/// The options merged from flags and the config file. The tables in `config` describe the fields.
pub(crate) struct DaemonOptions {
    pub(crate) program: Program,
    pub(crate) engine: EngineOptions,
    pub(crate) registries: RegistrySettings,
    pub(crate) spread: SpreadOptions,
    /// The node accepts no new tasks while its free space or inodes are below this percentage. Zero
    /// disables the check.
    pub(crate) min_free_disk_percent: u8,
    /// The interval between samples in the usage history.
    pub(crate) usage_period: std::time::Duration,
    /// The node has the condition `memory_low` while its available memory is below this percentage.
    /// Zero disables the check.
    pub(crate) min_free_memory_percent: u8,
    pub(crate) pidfile: Option<PathBuf>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) group: Option<String>,
    pub(crate) read_only_socket: bool,
    /// The group of the read-only socket. `None` means the same as `group`.
    pub(crate) read_only_group: Option<String>,
    pub(crate) tls: bool,
    pub(crate) tls_verify: Option<bool>,
    pub(crate) tls_files: TlsFiles,
    pub(crate) live_restore: bool,
    /// The shutdown timeout in seconds. A negative value means no limit.
    pub(crate) shutdown_timeout_s: i64,
    pub(crate) listen: SocketAddr,
    pub(crate) bulk_port: Option<u16>,
    pub(crate) advertise_addr: Option<IpAddr>,
    pub(crate) wireguard: WireGuardChoice,
    pub(crate) wireguard_port: Option<u16>,
    pub(crate) generic_resources: GenericResources,
    pub(crate) hostname: Option<String>,
    /// The engine's labels, each as `KEY[=VALUE]`.
    pub(crate) labels: Vec<String>,
    pub(crate) metrics_addr: Option<SocketAddr>,
    pub(crate) experimental: bool,
    pub(crate) features: std::collections::BTreeMap<String, bool>,
    pub(crate) debug: bool,
    pub(crate) log: String,
    pub(crate) log_json: bool,
}

impl DaemonOptions {
    pub(crate) fn new(program: Program) -> Self {
        let is_dockerd = program == Program::Dockerd;
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let certificates = variable("DOCKER_CERT_PATH").or_else(|| variable("DOCKER_CONFIG"));
        let home = std::env::home_dir().unwrap_or_else(|| "/root".into());
        let certificates = certificates.map_or_else(|| home.join(".docker"), PathBuf::from);
        let data_root = default_data_root(is_dockerd);
        let mut engine = EngineOptions::new(data_root, "/run/shoal", OWN_PROGRAM);
        engine.network.prefer_docker0 = is_dockerd;
        if systemd::has_containers_cgroup() {
            engine.cgroup_parent = systemd::CONTAINERS_CGROUP.to_owned();
        }
        Self {
            program,
            engine,
            registries: RegistrySettings::default(),
            spread: SpreadOptions::default(),
            min_free_disk_percent: 5,
            min_free_memory_percent: 5,
            usage_period: std::time::Duration::from_secs(10),
            pidfile: is_dockerd.then(|| "/var/run/docker.pid".into()),
            hosts: Vec::new(),
            group: Some(program.group().into()),
            read_only_socket: !is_dockerd,
            read_only_group: None,
            tls: is_dockerd && variable("DOCKER_TLS_VERIFY").is_some(),
            tls_verify: None,
            tls_files: TlsFiles {
                authority: certificates.join("ca.pem"),
                certificate: certificates.join("cert.pem"),
                key: certificates.join("key.pem"),
            },
            live_restore: !is_dockerd,
            shutdown_timeout_s: 15,
            listen: ([0; 4], 2377).into(),
            bulk_port: None,
            advertise_addr: None,
            wireguard: WireGuardChoice::Auto,
            wireguard_port: None,
            generic_resources: GenericResources::new(),
            hostname: None,
            labels: Vec::new(),
            metrics_addr: None,
            experimental: false,
            features: [].into(),
            debug: false,
            log: variable("SHOAL_LOG").unwrap_or_else(|| "info".into()),
            log_json: false,
        }
    }

    /// Fills in and validates the values that depend on several settings. An error contains the
    /// setting's key and the reason.
    pub(crate) fn complete(&mut self) -> Result<(), (&'static str, String)> {
        if self.hosts.is_empty() {
            let socket = self.program.choose("/run/shoal/shoal.sock", DOCKER_SOCKET);
            self.hosts.push(Host::Unix(socket.into()));
        }
        self.hosts.sort();
        self.hosts.dedup();
        if self.tls().is_none() && self.hosts.iter().any(|host| matches!(host, Host::Tcp(_))) {
            return Err(("hosts", BindError::NeedsTls.to_string()));
        }
        if self.debug {
            self.log.push_str(",shoal=debug");
        }
        let engine = &mut self.engine;
        engine.api_socket = self.hosts.iter().find_map(|host| match host {
            Host::Unix(path) => std::path::absolute(path).ok(),
            _ => None,
        });
        for (key, root) in
            [("data-root", &mut engine.data_root), ("exec-root", &mut engine.run_root)]
        {
            *root = apart_from_docker(root).map_err(|err| (key, err.to_string()))?;
        }
        if self.features.get("cdi") == Some(&false) {
            engine.containers.cdi_spec_dirs = Some(Vec::new());
        }
        let log = shoal_engine::LogConfig::default().with_defaults(engine);
        let known = shoal_engine::LOG_DRIVERS.contains(&log.driver.as_str());
        log.check()
            .map_err(|err| (if known { "log-opts" } else { "log-driver" }, err.to_string()))?;
        engine.instance = InstanceTag::derive(&engine.data_root.to_string_lossy());
        engine.registries.send_replace(self.registries.clone());
        Ok(())
    }

    /// Returns the time limit for stopping all containers. A container with a longer grace period
    /// may exceed it.
    pub(crate) fn shutdown_timeout(&self) -> Duration {
        self.shutdown_timeout_s.try_into().map_or(Duration::MAX, Duration::from_secs)
    }

    /// Returns the TLS files if client certificates are verified, and `None` otherwise.
    pub(crate) fn tls(&self) -> Option<&TlsFiles> {
        self.tls_verify.unwrap_or(self.tls).then_some(&self.tls_files)
    }
}

/// The settings of a [`crate::Lifecycle`].
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The boot id. It stays the same when the daemon restarts, and differs after a reboot and in a
    /// clone.
    pub boot: BootId,
    pub data_root: PathBuf,
    /// The default address for `init` and `join`. A member keeps the address that it joined with.
    pub listen: SocketAddr,
    /// The default advertised address for `init` and `join`.
    pub advertise: Option<IpAddr>,
    pub hostname: String,
    /// The engine's labels, each as `KEY[=VALUE]`.
    pub engine_labels: Vec<String>,
    pub generic_resources: GenericResources,
    /// The bulk port. `None` selects the port after the control port, if it is free.
    pub bulk_port: Option<u16>,
}

/// Splits each `KEY[=VALUE]`.
pub(crate) fn pairs(texts: &[String]) -> impl Iterator<Item = (String, String)> {
    let split = texts.iter().map(|text| text.split_once('=').unwrap_or((text, "")));
    split.map(|(key, value)| (key.to_owned(), value.to_owned()))
}
