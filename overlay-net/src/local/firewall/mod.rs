//! The host's own firewall: ufw, firewalld, or any other rules in nftables. See
//! docs/reference/firewalls.md.
//!
//! A connection to a published port is translated and forwarded, so the firewall's input rules
//! never see it. This module reads those rules from the kernel, and mirrors their decisions in a
//! forward chain of our own (`gate`). It also lets containers' traffic through chains that would
//! drop it (`accepts`). It never opens a port to other machines.

mod accepts;
mod controller;
mod decisions;
mod expressions;
mod flows;
mod gate;
mod iptables;
mod legacy;
mod packet;
mod program;
mod report;
mod tables;

pub use controller::FirewallController;
pub use program::{ChainName, NFTABLES_CONF, Program};
pub use report::{Firewall, ListenPort};
