//! Reads a container's counters without involving its actor or its shim. This is cheap enough for
//! continuous polling.

use crate::config::NetworkMode;
use crate::container::record::ContainerDir;
use crate::host;
use crate::info::ContainerInfo;
use shoal_runtime::{Bundle, Counters, read_counters};
use std::path::PathBuf;

/// Locates and reads the counters of one run of a container. Its methods block.
#[derive(Debug)]
pub struct Meter {
    cgroups: Vec<PathBuf>,
    /// A process in the container's own network namespace. If the container uses the network of the
    /// host or of another container, its traffic is counted for that owner instead.
    pid: Option<u32>,
}

impl Meter {
    /// Creates a meter for the container. Returns `None` if the container is not running.
    pub fn of(info: &ContainerInfo) -> Option<Self> {
        let dir = ContainerDir::at(info.upper_dir.parent()?.to_owned());
        let cgroups = Bundle::new(dir.bundle()).read_cgroups().ok()?;
        let borrows = matches!(info.network_mode, NetworkMode::Host | NetworkMode::Container(_));
        let pid = (!borrows).then_some(info.state.pid);
        info.state.status.is_running().then_some(Self { cgroups, pid })
    }

    /// Reads the counters. Returns `None` once the run has ended.
    pub fn read(&self) -> Option<Counters> {
        let links = self.pid.map(host::interfaces).unwrap_or_default();
        let net_bytes = links.iter().fold([0_u64; 2], |[received, sent], (_, link)| {
            [received.saturating_add(link.rx_bytes), sent.saturating_add(link.tx_bytes)]
        });
        Some(Counters { net_bytes, ..read_counters(&self.cgroups)? })
    }
}
