//! This node's networks, and the places of containers in them. docs/reference/local-networks.md describes the behaviour.
//!
//! Nothing here knows actors: a container is an id, a name, a configuration and a [`Lease`].

mod allocate;
mod attacher;
mod catalogue;
mod default_bridge;
mod definition;
pub(crate) mod etc_files;
mod give_back;
pub(crate) mod hosts;
mod ipam;
pub(crate) mod lease;
mod network_request;
mod networks;
mod object;
pub(crate) mod options;
pub(crate) mod overlay;
mod ports;
pub(crate) mod request;
mod restore;
mod subnets;
mod wiring;

pub use attacher::Attacher;
pub use definition::NetworkCreate;
pub use ipam::PoolUsage;
pub use network_request::{Link, Mac, NetworkRequest};
pub use object::{Driver, Network, Pool};

pub(crate) use lease::Lease;
pub(crate) use networks::Networks;
pub(crate) use wiring::Wiring;
