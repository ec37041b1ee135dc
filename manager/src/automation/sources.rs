//! The data sources for autoscaling and automatic image updates: nodes and registries.

use crate::registries::Registries;
use shoal_transport::query::Nodes;
use std::sync::Arc;

pub(crate) struct Sources {
    pub(crate) nodes: Nodes,
    pub(crate) registries: Arc<dyn Registries>,
}
