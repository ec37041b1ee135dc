//! The daemon's own view of this machine, which the binary passes to `doctor`.

use shoal_model::cluster::node::DiskShortage;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The settings and state that the daemon would start with, according to its configuration file or
/// else its defaults.
#[derive(Debug)]
pub struct DaemonSetup {
    /// The error in the configuration file, if it is invalid.
    pub config_error: Option<String>,
    /// The daemon's data directory, which need not exist yet.
    pub data_root: PathBuf,
    pub disk_shortage: Option<DiskShortage>,
    /// Whether a daemon has ever run on the data root.
    pub has_run: bool,
    /// Whether the data root belongs to a cluster member. This and `has_run` are true if this user
    /// can't read the data root.
    pub is_member: bool,
    /// The UDP ports that a new member would use, each with the setting that chooses it.
    pub ports: [(&'static str, SocketAddr); 3],
    /// Whether a Docker on this machine is in a swarm.
    pub docker_is_in_swarm: bool,
}
