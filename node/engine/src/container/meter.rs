//! Reads a container's counters without its actor and its shim, cheaply enough to do so all day.

use crate::config::NetworkMode;
use crate::container::record::ContainerDir;
use crate::host;
use crate::info::ContainerInfo;
use shoal_runtime::{Bundle, Counters, read_counters};
use std::path::PathBuf;

/// Where the counters of one run of a container are. Its methods block.
#[derive(Debug)]
pub struct Meter {
    cgroups: Vec<PathBuf>,
    /// A process in the container's network. Traffic in the network of the host or of another
    /// container is counted there.
    pid: Option<u32>,
}

impl Meter {
    /// `None` if the container does not run.
    pub fn of(info: &ContainerInfo) -> Option<Self> {
        let dir = ContainerDir::at(info.upper_dir.parent()?.to_owned());
        let cgroups = Bundle::new(dir.bundle()).read_cgroups().ok()?;
        let borrows = matches!(info.network_mode, NetworkMode::Host | NetworkMode::Container(_));
        let pid = (!borrows).then_some(info.state.pid);
        info.state.status.is_running().then_some(Self { cgroups, pid })
    }

    /// `None` once the run has ended.
    pub fn read(&self) -> Option<Counters> {
        let links = self.pid.map(host::interfaces).unwrap_or_default();
        let net_bytes = links.iter().fold([0_u64; 2], |[received, sent], (_, link)| {
            [received.saturating_add(link.rx_bytes), sent.saturating_add(link.tx_bytes)]
        });
        Some(Counters { net_bytes, ..read_counters(&self.cgroups)? })
    }
}
