//! Networks on one machine and across hosts, observed with real traffic.

mod attachments;
mod bridges;
mod changed_ports;
mod cuts;
mod cycles;
pub(crate) mod flows;
mod host_ports;
mod ipv6;
mod mtu;
mod names;
mod outbound;
pub(crate) mod overlay;
mod reach;
mod redis;
