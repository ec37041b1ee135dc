//! The services that the daemon provides to the manager that it runs.

use crate::automation::Sources;
use crate::context::Context;
use crate::events::{self, EventSink};
use crate::nodes::{MeshAddresses, StoreDirectory};
use crate::registries::Registries;
use shoal_model::NodeId;
use shoal_transport::Connector;
use shoal_transport::query::{Nodes, OtherNodes, OwnNode};
use std::sync::Arc;

/// A manager's interfaces to the node that it runs on.
pub struct Host {
    /// Handles queries to this node.
    pub own_node: Arc<dyn OwnNode>,
    /// Calls the bulk ports of other nodes.
    pub calls: Arc<dyn Connector>,
    /// Makes the long-lasting calls to the bulk ports of other nodes.
    pub long_calls: Arc<dyn Connector>,
    pub mesh: MeshAddresses,
    pub registries: Arc<dyn Registries>,
    pub events: Arc<dyn EventSink>,
}

impl Host {
    /// Starts emitting events, and returns the sources that the manager can query.
    pub(super) fn connect(self, context: &Context, node_id: NodeId) -> Sources {
        let Self { own_node, calls, long_calls, mesh, registries, events } = self;
        events::start(context, events);
        let directory = Arc::new(StoreDirectory { store: context.store.clone(), mesh });
        let others = Some(OtherNodes { directory, calls, long_calls });
        Sources {
            nodes: Nodes { own_id: Some(node_id), own: own_node, others, share: None },
            registries,
        }
    }
}
