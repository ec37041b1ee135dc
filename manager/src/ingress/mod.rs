//! The leader's loops that direct clients to the ingress nodes.
//!
//! * `in_service` maintains the set of ingress nodes that are in service, by the rules in
//!   `shoal_rules::ingress`. It queries nothing and writes nothing until a user has set up
//!   something that depends on this set, or a load balancer is detected.
//! * `reachability` asks ingress nodes whether their ports are open and their tasks answer.
//!   Conditions follow from that.
//! * `floating` tells the ingress nodes which floating IPs to hold, and asks a provider to assign
//!   those that need it. A new owner is stored before any node or provider is told, and the manager
//!   confirms its leadership before each message.
//! * `records` keeps the routes' DNS records in sync with the nodes in service. It records its
//!   ownership of an address record before it asks the provider to add it, and never changes a
//!   record that it doesn't own.
//! * `lookups` resolves the names whose DNS records the user manages.
//! * `certificates` gets the certificates of routes. Each step of an order is stored before the CA
//!   learns of it. A new leader therefore continues the order, and still knows how long it must
//!   wait before the next attempt.

pub(crate) mod certificates;
pub(crate) mod floating;
pub(crate) mod in_service;
pub(crate) mod lookups;
pub(crate) mod reachability;
pub(crate) mod records;
