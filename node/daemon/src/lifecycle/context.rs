//! The values that all transitions and loops of a node share.

use super::address::CONTROL_PORT;
use super::files::NodeFiles;
use super::record::NodeRecord;
use super::state::SharedState;
use super::whereabouts::Directions;
use crate::machine::Machine;
use crate::options::NodeOptions;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::{Mutex, Notify};

pub(super) struct Context {
    pub(super) options: NodeOptions,
    pub(super) machine: Arc<dyn Machine>,
    pub(super) files: NodeFiles,
    pub(super) state: SharedState,
    pub(super) directions: Arc<Directions>,
    /// Held from the request for the unlock key until that key has been used, so that an older key
    /// is never applied after a newer one.
    pub(super) seal_turn: Mutex<()>,
    /// Held by any task that may start or stop the manager of an active node: usually the role
    /// loop.
    pub(super) role_turn: Mutex<()>,
    /// Asks the role loop to release `role_turn`.
    pub(super) role_turn_wanted: Notify,
}

impl Context {
    /// See [`crate::Ports::local_address`]. `None` while the ports are closed.
    pub(super) fn local_address(&self, advertised: SocketAddr) -> Option<IpAddr> {
        self.state.get().ports()?.local_address(advertised)
    }

    pub(super) fn has_address(&self, ip: IpAddr) -> bool {
        self.local_address(SocketAddr::new(ip, CONTROL_PORT)) == Some(ip)
    }

    /// Returns the address at which `peer` can reach this machine. The configured advertise address
    /// may be outdated, so it is used only if the machine still has it.
    pub(super) fn address_for(&self, peer: IpAddr) -> Option<IpAddr> {
        let configured = self.options.advertise.filter(|ip| self.has_address(*ip));
        configured.or_else(|| self.local_address(SocketAddr::new(peer, CONTROL_PORT)))
    }

    pub(super) fn hardware_id(&self) -> Option<String> {
        self.state.get().ports()?.hardware_id()
    }

    /// Updates the record to show that this machine, at its current address, owns the node's
    /// identity.
    pub(super) fn claim(&self, record: &mut NodeRecord) {
        record.local_addr = self.local_address(record.advertise);
        record.hardware_id = self.hardware_id();
    }

    /// Returns whether the machine's address differs from the node's recorded address. If so, the
    /// machine may be a clone.
    pub(super) fn has_moved(&self, record: &NodeRecord) -> bool {
        self.local_address(record.advertise) != record.local_addr.or(Some(record.advertise.ip()))
    }
}
