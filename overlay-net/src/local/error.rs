//! Errors of the local network.

use crate::Transport;
use crate::nft::NftError;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

/// Why a local network operation failed.
#[derive(Debug, thiserror::Error)]
pub enum LocalNetError {
    /// A netlink request about a link, an address or a route failed.
    #[error("failed to {action} `{name}`")]
    Link {
        /// The operation that failed, such as `create bridge` or `attach`.
        action: &'static str,
        name: String,
        #[source]
        err: rtnetlink::Error,
    },
    /// A link that must exist does not.
    #[error("link `{name}` does not exist")]
    NoLink { name: String },
    /// The name for a bridge is taken by a link that is not a bridge.
    #[error("existing interface `{name}` is not a bridge")]
    NoBridge { name: String },
    /// The container's default route could not be added.
    #[error("failed to set gateway: {reason} (the default route through `{interface}`)")]
    Gateway { interface: String, reason: String },
    /// A network namespace could not be made, entered or removed.
    #[error("failed to {action} network namespace `{path}`")]
    Namespace {
        /// The operation that failed: `create`, `enter` or `remove`.
        action: &'static str,
        /// The path at which the namespace is pinned.
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// A kernel setting could not be written.
    #[error("failed to set `{path}`")]
    Setting {
        /// File below /proc/sys.
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("failed to change the packet filter")]
    Filter(#[from] NftError),
    /// The port is in use.
    #[error(
        "port {host_port}/{transport} on {host_ip} is already allocated: it is held by {holder}"
    )]
    PortTaken {
        host_ip: IpAddr,
        host_port: u16,
        transport: Transport,
        /// The current user of the port: a container's id, or `another process`.
        holder: String,
    },
    /// The address can't be bound, because it is not one of this machine's or permission is denied.
    #[error("failed to reserve port {host_port}/{transport} on {host_ip}")]
    Reserve {
        host_ip: IpAddr,
        host_port: u16,
        transport: Transport,
        #[source]
        err: io::Error,
    },
    /// The operation is not implemented.
    #[error("{what} is not supported")]
    Unsupported {
        /// The requested operation.
        what: &'static str,
    },
    /// The runtime is shutting down.
    #[error("network worker was stopped")]
    Stopped,
}
