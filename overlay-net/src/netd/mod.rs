//! `shoal netd`: the part of a node's data plane that must keep running while the daemon restarts.
//!
//! It holds the userspace WireGuard device, the resolvers of containers, and the responder to other
//! nodes' probes. The daemon starts it, configures it over `netd.sock` below its run root, and may
//! end or crash at any time: netd keeps running with its last configuration. It makes no decisions
//! of its own, and keeps nothing on disk.

mod client;
mod device;
mod dns_feed;
mod local_feed;
mod process;
mod protocol;
mod server;

pub use client::{Netd, NetdError, NetdOptions};
pub use dns_feed::{Names, Resolver};
pub use local_feed::LocalFeed;
pub use process::{NetdArgs, NetdMainError, main};
pub use protocol::{
    DeviceInfo, DevicePeer, DevicePeerStatus, DeviceSpec, DeviceStatus, FrameError, LocalNeeds,
    NetdReply, NetdRequest, PROTOCOL_VERSION, PeerUpdate, ProxySpec, Refusal,
};
use shoal_model::primitives::error::chain;

/// Name of the control socket below the run root.
pub const SOCKET: &str = "netd.sock";
/// The name of the lock file. A running netd holds the lock on it.
const LOCK: &str = "netd.lock";
/// The line that netd prints once its socket exists.
const READY_LINE: &[u8; 6] = b"ready\n";
