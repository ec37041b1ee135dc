//! Reports the configuration and environment that the daemon would find if it started, for `shoal
//! doctor`. This module changes nothing on the machine.

use crate::config::{Config, Invocation};
use crate::linux::{default_mesh_port, disk_shortage};
use crate::options::{DaemonOptions, Program};
use shoal_model::cluster::DEFAULT_DATA_PATH_PORT;
use shoal_model::cluster::node::DiskShortage;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The daemon's setup on this machine, according to its configuration file. If that file is
/// invalid, the defaults are used.
#[derive(Debug)]
pub struct Preflight {
    /// Why the configuration file is invalid. It is also `None` if this user may not read the file.
    pub config_error: Option<String>,
    pub data_root: PathBuf,
    pub disk_shortage: Option<DiskShortage>,
    pub has_run: bool,
    pub is_member: bool,
    /// The control, bulk and mesh ports of a new member, each with the key of its setting.
    pub ports: [(&'static str, SocketAddr); 3],
    pub docker_is_in_swarm: bool,
}

/// Reads the configuration and looks at the data root. `data_root` overrides the configured one.
pub fn preflight(data_root: Option<&Path>) -> Preflight {
    let program = Program::Shoal;
    let invocation = Invocation {
        program,
        config_file: None,
        validate: true,
        stop_containers: false,
        flags: [].into(),
    };
    let (options, config_error) = match Config::load(&invocation) {
        Ok(config) => (config.options, None),
        Err(err) => {
            let is_readable = std::fs::File::open(program.config_file()).is_ok();
            (DaemonOptions::new(program), is_readable.then(|| err.to_string()))
        }
    };
    let data_root = data_root.unwrap_or(&options.engine.data_root).to_owned();
    let at = |port| SocketAddr::new(options.listen.ip(), port);
    let bulk = options.bulk_port.unwrap_or(options.listen.port().saturating_add(1));
    let docker_is_in_swarm = shoal_queries::docker::is_in_swarm_blocking(&data_root);
    let mesh = options
        .wireguard_port
        .unwrap_or_else(|| default_mesh_port(DEFAULT_DATA_PATH_PORT, docker_is_in_swarm));
    let nearest = data_root.ancestors().find(|dir| dir.exists()).unwrap_or(&data_root);
    // If this user can't access the data root, assume that it is in use, so that a running daemon's
    // ports are not reported as conflicts.
    let may_have = |name: &str| data_root.join(name).try_exists().unwrap_or(true);
    Preflight {
        config_error,
        disk_shortage: disk_shortage(nearest, options.min_free_disk_percent, false),
        has_run: may_have("engine-id"),
        is_member: may_have("node.json"),
        ports: [("listen", options.listen), ("bulk-port", at(bulk)), ("wireguard-port", at(mesh))],
        docker_is_in_swarm,
        data_root,
    }
}
