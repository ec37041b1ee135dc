//! DNS for containers.
//!
//! [`DnsTable`] lists the names. It is a pure function of the network state that this node has
//! applied, excluding the nodes that it suspects to be unreachable. [`DnsServer`] answers queries
//! from that table, inside each container's network namespace. The server runs in the process that
//! outlives the daemon, and keeps answering from its last table. The engine adds the names in local
//! networks ([`LocalNames`]). Responses are not cached. [`crate::netd::Names`] is the daemon's
//! handle to the server.

mod answer;
mod local;
mod message;
mod offline;
mod options;
mod redirect;
mod server;
mod sockets;
mod table;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;
mod upstream;
mod wire;
mod zone;

pub use answer::{DnsContainer, DnsCounters};
pub use local::{LocalNames, LocalPlace};
pub use offline::OfflineResolver;
pub use options::{DnsOptions, RESOLVER, resolv_conf};
pub use server::{DnsError, DnsServer, DnsServerOptions};
pub use table::{
    Addresses, DnsChange, DnsKey, DnsMember, DnsNames, DnsNetwork, DnsService, DnsServiceUpdate,
    DnsTable, DnsUpdate, NameOwner,
};
