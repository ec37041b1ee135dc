//! DNS for containers.
//!
//! [`DnsTable`] lists the names: a pure function of the network state that this node has applied,
//! minus the nodes that it suspects. [`DnsServer`] answers from it, inside each container's network
//! namespace; it lives in the process that outlives the daemon and keeps answering from its last
//! table. The engine adds the names of local networks ([`LocalNames`]). Answers are not cached.
//! [`crate::netd::Names`] is the daemon's handle to it.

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
