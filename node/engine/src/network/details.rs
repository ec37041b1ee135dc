//! A network as users see it.

use super::ipam::PoolUsage;
use super::object::Network;
use crate::info::Endpoint;
use shoal_model::ContainerId;
use std::sync::Arc;

/// A network of this node.
#[derive(Debug, Clone)]
pub struct NetworkInfo {
    pub network: Arc<Network>,
    /// The address usage of each of the network's pools, in their order.
    pub usage: Vec<PoolUsage>,
    /// The running containers in the network, each as its id, its name and its endpoint.
    pub containers: Vec<(ContainerId, String, Endpoint)>,
}
