//! The membership data that the daemon stores besides its certificate: addresses, and managers to
//! try first.

use serde::{Deserialize, Serialize};
use shoal_agent::FileDisk;
use shoal_atomic_file::{Durability, state};
use shoal_model::Timestamp;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::id::BootId;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// Where the agent keeps its files, below the data root.
pub(crate) fn agent_directory(root: &Path) -> PathBuf {
    root.join("agent")
}

/// Why the record can't be used.
#[derive(Debug, thiserror::Error)]
#[error("failed to {action} `{path}`")]
pub(crate) struct RecordError {
    action: &'static str,
    path: PathBuf,
    /// The file is not a valid record, or was lost, so it will never be readable.
    damaged: bool,
    #[source]
    err: io::Error,
}

impl RecordError {
    /// Returns whether the error is caused by the file's content rather than by the disk.
    pub(crate) const fn is_damage(&self) -> bool {
        self.damaged
    }
}

/// The record, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    /// The format version of this file.
    pub(crate) version: u32,
    /// Where the control port listens.
    pub(crate) listen: SocketAddr,
    /// The address at which other nodes reach the control port.
    pub(crate) advertise: SocketAddr,
    /// Managers to talk to after a restart.
    pub(crate) managers: Vec<ManagerPeer>,
    /// The cluster's port for WireGuard, if it has chosen one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data_path_port: Option<u16>,
    /// The address at which other nodes reach this node's WireGuard, if it is not the advertised
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data_path_addr: Option<IpAddr>,
    /// The machine's local address when a leader last accepted it as the node. `None` means the
    /// advertised address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) local_addr: Option<IpAddr>,
    /// The mark that identifies this machine as a clone. It is set while another machine is acting
    /// as this node. See [`shoal_model::cluster::clones`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mark: Option<BootId>,
    /// The [`crate::Ports::hardware_id`] of the machine that had `local_addr`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hardware_id: Option<String>,
    /// The node's former address. It is set for a while after the node has lost that address and
    /// adopted a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former: Option<FormerAddress>,
    /// See [`shoal_model::NodeDescription::moved_at`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) moved_at: Option<Timestamp>,
}

/// The address that a node has advertised before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerAddress {
    pub(crate) addr: SocketAddr,
    /// Whether the original machine is only presumed to be off: neither other managers nor the
    /// operator have confirmed that this machine is the node.
    pub(crate) is_presumed_off: bool,
}

impl NodeRecord {
    const VERSION: u32 = 2;

    pub(crate) const fn new(
        listen: SocketAddr,
        advertise: SocketAddr,
        managers: Vec<ManagerPeer>,
    ) -> Self {
        Self {
            version: Self::VERSION,
            listen,
            advertise,
            managers,
            data_path_port: None,
            data_path_addr: None,
            local_addr: None,
            mark: None,
            hardware_id: None,
            former: None,
            moved_at: None,
        }
    }

    /// Returns whether the control port may move to the machine's new address `ip` without the
    /// user's consent.
    pub(crate) fn may_listen_on(&self, ip: IpAddr) -> bool {
        self.listen.ip().is_unspecified() || super::address::may_replace(self.listen.ip(), ip)
    }

    /// Whether the advertised address is known to have been the machine's own, and not a NAT's.
    pub(crate) fn advertises_own_address(&self) -> bool {
        self.local_addr == Some(self.advertise.ip())
    }

    /// Returns the bulk port's public address. If the bulk port directly follows the control port
    /// locally, the same is assumed for the public ports of a NAT.
    pub(crate) fn bulk_addr(&self, bound: Option<u16>) -> SocketAddr {
        let own = bound.filter(|port| *port != self.listen.port().saturating_add(1));
        SocketAddr::new(self.advertise.ip(), own.unwrap_or(self.advertise.port().saturating_add(1)))
    }

    fn path(data_root: &Path) -> PathBuf {
        data_root.join("node.json")
    }

    pub(crate) fn load(data_root: &Path) -> Result<Option<Self>, RecordError> {
        let path = Self::path(data_root);
        let error = |damaged, err| RecordError { action: "read", path: path.clone(), damaged, err };
        let failed = |err| error(false, err);
        if !path.try_exists().map_err(failed)? && !Self::was_lost(data_root) {
            drop(fs::remove_file(state::spare_path(&path)));
            return Ok(None);
        }
        let record =
            match state::parse_with_spare(&path, |text| serde_json::from_slice::<Self>(text)) {
                Ok(parsed) => parsed.map_err(|err| error(true, err.into()))?,
                Err(err) => {
                    let is_damage = err.kind() == io::ErrorKind::NotFound || state::is_damage(&err);
                    return Err(error(is_damage, err));
                }
            };
        if record.version != Self::VERSION {
            let text = format!("version {} is not supported by this binary", record.version);
            return Err(failed(io::Error::other(text)));
        }
        Ok(Some(record))
    }

    /// Returns whether a missing `node.json` was lost rather than removed. The agent's record and
    /// the spare copy of `node.json` are both written after `node.json` and removed before it, so
    /// either one indicates a loss. Version 0.1.0 leaves the spare copy behind but removes the
    /// certificate, so a spare copy counts only if a certificate exists too.
    fn was_lost(data_root: &Path) -> bool {
        let has_spare = state::spare_path(&Self::path(data_root)).exists();
        FileDisk::new(&agent_directory(data_root)).exists()
            || (has_spare && data_root.join("certs/node.crt").exists())
    }

    /// Replaces the record atomically, so that a crash leaves either the old or the new record.
    pub(crate) fn save(&self, data_root: &Path) -> Result<(), RecordError> {
        let path = Self::path(data_root);
        let write = || {
            let text = serde_json::to_string(self)? + "\n";
            state::write_with_spare(&path, text.as_bytes(), Durability::Synced)
        };
        write().map_err(|err| RecordError {
            action: "write",
            path: path.clone(),
            damaged: false,
            err,
        })
    }

    pub(crate) fn remove(data_root: &Path) -> Result<(), RecordError> {
        let path = Self::path(data_root);
        drop(fs::remove_file(state::spare_path(&path)));
        // The record's removal must be durable before the membership's other files are deleted.
        match fs::remove_file(&path).and_then(|()| fs::File::open(data_root)?.sync_all()) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => {
                Err(RecordError { action: "remove", path, damaged: false, err })
            }
            _ => Ok(()),
        }
    }
}
