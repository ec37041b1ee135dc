//! This node's networks, and the containers' attachments to them. docs/reference/local-networks.md
//! describes the behaviour.
//!
//! This module does not depend on actors. Here a container is just an id, a name, a configuration
//! and a [`Lease`].

mod allocate;
mod attacher;
mod catalogue;
mod default_bridge;
mod definition;
mod details;
pub(crate) mod etc_files;
mod give_back;
pub(crate) mod hosts;
mod ipam;
pub(crate) mod lease;
mod networks;
mod object;
pub(crate) mod overlay;
mod ports;
pub(crate) mod request;
mod restore;
mod subnets;
mod wiring;

pub use attacher::Attacher;
pub use definition::NetworkCreate;
pub use details::NetworkInfo;
pub use ipam::PoolUsage;
pub use object::{Network, Pool};

pub(crate) use lease::Lease;
pub(crate) use networks::Networks;
pub(crate) use wiring::Wiring;
