//! Runs the proxy of an ingress node as a sandboxed process, and keeps it running.
//!
//! ```text
//! daemon ──proxy.sock──► shoal proxy-keeper ──socket pair──► shoal proxy ◄── ports 80 and 443
//! ```
//!
//! `shoal proxy-keeper` runs as root and outlives the daemon. It holds the listeners and the last
//! state, starts the proxy again after a crash and for an upgrade, and writes the proxy's logs.
//!
//! # Modules
//!
//! * `handle` is the daemon's side, `supervisor` is the process in the middle, and `proxy` is the
//!   process that serves clients.
//! * `frame` is the protocol between the three. It is frozen, because they may all be of different
//!   versions.
//! * `confine` builds the proxy's sandbox.
//!
//! # Invariants
//!
//! * The process that runs as root never reads from the network, and never decodes a state. The
//!   proxy does both, without any privilege.
//! * The private keys of sites are written to no disk, apart from the managers' Raft data.

mod confine;
mod frame;
mod handle;
mod log_file;
mod orphans;
mod ports;
mod proxies;
mod proxy;
mod supervisor;
mod upkeep;

pub use handle::{PortHolder, ProxyError, ProxyHandle, ProxyOptions};
pub use proxy::proxy_main;
pub use supervisor::{SupervisorArgs, supervisor_main};
