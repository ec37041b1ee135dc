//! Looks up the settings of the access port, which are part of the cluster object.

use super::state::State;
use shoal_model::access::port::AccessPort;

impl State {
    /// The access port's settings, even while the port is closed. `None` until the port is first
    /// opened.
    pub fn access_port(&self) -> Option<&AccessPort> {
        self.cluster()?.access_port.as_ref()
    }

    /// The access port's settings, if the port is open.
    pub fn open_port(&self) -> Option<&AccessPort> {
        self.access_port().filter(|port| port.is_open)
    }

    /// Whether `host` is the DNS name of the access port, even while the port is closed. The
    /// private key of that name's certificate stays on the managers.
    pub fn is_port_name(&self, host: &str) -> bool {
        let name = self.access_port().and_then(|port| port.name.as_ref());
        name.is_some_and(|name| name.as_str() == host)
    }
}
