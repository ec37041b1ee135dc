//! Gives the API server the configuration of this node's access port listener.

use crate::lifecycle::Lifecycle;
use futures_util::future::{self, BoxFuture};
use shoal_api::{PortOps, PortSetup};
use shoal_model::route::Host;
use shoal_rules::access::port;
use std::collections::BTreeSet;

/// Reads the listener configuration from the store of this node's manager. A worker has no store,
/// and so never listens.
pub(crate) struct StoredPort(pub(crate) Lifecycle);

impl PortOps for StoredPort {
    fn setup(&self) -> Option<PortSetup> {
        let (manager, node_id) = self.0.state().require_manager().ok()?;
        let state = manager.store().view();
        let port = state.open_port()?.clone();
        let own = port::view(&state).managers.into_iter().filter(|own| own.node_id == node_id);
        let mut addresses: BTreeSet<_> = own.flat_map(|own| own.addresses).collect();
        let description = state.node(node_id).and_then(|node| node.description.as_ref());
        addresses.extend(description.into_iter().flat_map(|found| &found.local_addresses));
        let name = port.name.as_ref().map(Host::as_str);
        let named = name.and_then(|name| state.certificate_by_name(name)?.served()).cloned();
        Some(PortSetup { port, addresses: Vec::from_iter(addresses), named })
    }

    fn setup_changed(&self) -> BoxFuture<'static, ()> {
        let role = self.0.state_changed();
        let Some(manager) = self.0.manager() else { return role };
        let either = future::select(role, manager.port_changed());
        Box::pin(async move { drop(either.await) })
    }
}
