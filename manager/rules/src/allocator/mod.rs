//! Allocates the resources of a cluster's networks: subnets, addresses, virtual IPs, published
//! ports.
//!
//! Everything here is a function of a view of the store and of the request: no clock, no
//! randomness, no I/O. An allocation takes effect when its entry is applied; the store rejects it
//! if a conflicting one came first.
//!
//! * [`subnets`] and [`mesh`] divide the cluster's pools.
//! * [`addresses`] gives addresses to tasks, containers and services, and blocks of addresses to
//!   nodes.
//! * [`service`] allocates a service's virtual IPs and port numbers.

pub mod addresses;
mod blocks;
mod error;
pub mod mesh;
pub mod service;
pub mod subnets;
#[cfg(test)]
mod tests;

pub use addresses::Addresses;
pub use error::AllocationError;
