//! All networking of a node: local bridges, containers' namespaces, NAT, published ports, the
//! encrypted mesh between nodes, and DNS.
//!
//! The work is split in two. A plan is plain data that says which links, routes and rules should
//! exist. Applying it reads the kernel's state, and adds or removes whatever differs.
//! docs/explanations/overlay.md follows a packet.
//!
//! # Modules
//!
//! * `local` manages the networks of this machine: bridges ([`local::BridgeSpec`]), the namespaces
//!   and rules of containers ([`local::ContainerRules`]), NAT and published ports. `local/firewall`
//!   applies the input rules of the host's firewall to published ports.
//! * `plan` computes the links, routes, rules, peers and packet filter of the overlay. It is a pure
//!   function of the cluster's network state, this node, its containers, and the peers that it
//!   suspects to be down.
//! * `apply` brings the kernel in line with a plan. The packet filter changes in one transaction.
//! * `conntrack` ends tracked connections whose destination is outdated, and `nudge` makes their
//!   clients notice.
//! * `mesh` has the node's WireGuard keys and its device, which is in the kernel or in netd. It
//!   also handles peers, the rotation of keys, and relays.
//! * `netd` is the process that keeps running while the daemon restarts. It holds the userspace
//!   WireGuard device and the containers' resolvers, and it answers probes.
//! * `dns` resolves the names that come from the managers and from the engine.
//! * `probe` finds the peers that this node can't reach. It probes only a few of them while the
//!   node sends no traffic.
//! * `floating` holds the floating IPs that the leader gives to this node, and announces them
//!   on their links.
//! * `memory` saves what the daemon has learnt about its peers, for use after a restart. The file
//!   is only a hint.
//! * `overlay` has the handle that ties these together, and the loop that applies the latest state.
//!
//! # What it never does
//!
//! This crate never runs `ip`, `nft` or `wg`. Everything goes through netlink, so a bare machine
//! needs nothing but this binary. The only exception is a running firewalld, which is accessed
//! through its own command-line tool. The crate also allocates no addresses: the caller supplies
//! subnets and addresses.
//!
//! # Invariants
//!
//! * Every kernel object that Shoal makes is marked as its own, by the instance's tag in its name,
//!   by its link group, by its origin or, for a floating IP, by its metric. Only such objects
//!   are ever deleted.
//! * Applying a plan a second time changes nothing.
//! * Planning only the services that have changed (`NetState::changed_parts`) gives the same result
//!   as planning all.
//! * Changing a service adds no rule and no chain, unless the service publishes a port, is sticky
//!   or has very many tasks. This matters because the kernel validates the whole table for each
//!   added rule or chain (`plan/balance.rs`).
//! * The node of a task checks every packet that another node sends to that task
//!   (`plan/entrances.rs`). It does not rely on the sender's checks.
//! * The copy of the host's firewall is written before any table that publishes a port.

pub mod apply;
pub mod check;
mod conntrack;
pub mod dns;
mod floating;
mod host_addresses;
mod instance_tag;
pub mod local;
mod memory;
pub mod mesh;
pub mod metrics;
pub mod netd;
mod nft;
mod nudge;
mod overlay;
pub mod plan;
pub mod ports;
pub mod probe;
mod socket;

pub use check::{NodeNetCheck, PeerCheck, PeerPath};
pub use dns::DnsOptions;
pub use floating::{FloatingError, FloatingHandle, forget_floating_addresses};
pub use instance_tag::InstanceTag;
pub use local::netns;
pub use local::{LocalNet, LocalNetError};
pub use memory::Memory;
pub use mesh::WireGuardChoice;
pub use metrics::OverlayMetrics;
pub use nft::{NftError, TableWatch};
pub use overlay::{
    ATTACH_WAIT, IngressBasis, OverlayAttach, OverlayAttached, OverlayError, OverlayHandle,
    OverlayInterface, OverlayOptions,
};
pub use socket::Transport;
