//! The proxy of an ingress node as a process, and the daemon's handle to it.
//!
//! ```text
//! daemon ──proxy.sock──► shoal proxy-keeper ──socket pair──► shoal proxy ◄── ports 80 and 443
//! ```
//!
//! The keeper is root and outlives the daemon. It holds the listeners and the last state, restarts the proxy, and writes
//! its logs. It never reads from the network, and never decodes a state. The proxy does both, without any privilege.

mod confine;
mod frame;
mod handle;
mod keeper;
mod log_file;
mod orphans;
mod ports;
mod proxies;
mod proxy;
mod upkeep;

pub use handle::{PortHolder, ProxyError, ProxyHandle, ProxyOptions};
pub use keeper::{KeeperArgs, keeper_main};
pub use proxy::proxy_main;
