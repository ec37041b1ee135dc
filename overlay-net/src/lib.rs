//! All networking of a node: now the local bridges, network namespaces, NAT and published ports.
//!
//! A plan (pure data: [`local::BridgeSpec`], [`local::ContainerRules`]) says which links and rules there should be; the applier reads the kernel,
//! and adds or removes what differs. Everything goes through netlink, nftables included: a bare machine needs nothing
//! but this binary, and only a running firewalld is asked through its own program. Every kernel object carries the instance's tag or link group, and only
//! such objects are ever deleted. This crate invents no address: subnets and addresses are given to it.

pub mod apply;
pub mod check;
pub mod dns;
mod host_addresses;
pub mod local;
mod memory;
pub mod mesh;
pub mod metrics;
pub mod netd;
mod nft;
mod overlay;
pub mod plan;
pub mod ports;
pub mod probe;

pub use check::{NodeNetCheck, PeerCheck, PeerPath};
pub use dns::DnsOptions;
pub use local::netns;
pub use local::{InstanceTag, LocalNet, LocalNetError, Transport};
pub use memory::Memory;
pub use metrics::OverlayMetrics;
pub use nft::NftError;
pub use overlay::{
    ATTACH_WAIT, OverlayAttach, OverlayAttached, OverlayError, OverlayHandle, OverlayInterface,
    OverlayOptions, WireGuardChoice,
};
