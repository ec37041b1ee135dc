//! The leader's loops that direct clients to the ingress nodes.
//!
//! * `in_service` keeps the set of ingress nodes that are in service, by the rules in
//!   `shoal_rules::ingress`. It asks nothing and writes nothing until a user has set up something
//!   that follows this set, or a load balancer shows up.
//! * `reachability` asks ingress nodes whether their ports are open and their tasks answer.
//!   Conditions follow from that.
//! * `floating` gives the ingress nodes their orders about floating IPs, and has a provider assign
//!   those that need it. A new owner is stored before anybody hears of it, and each order follows a
//!   check that this manager still leads.
//! * `records` keeps the records of the routes' names in line with the nodes in service. It stores
//!   its claim on an address before it asks the provider to add it, and touches no record that it
//!   has not claimed.
//! * `lookups` finds out where the names lead whose records the user keeps.
//! * `certificates` gets the certificates of routes. Each step of an order is stored before the CA
//!   learns of it. A new leader therefore continues the order, and still knows how long it must
//!   wait before the next attempt.

pub(crate) mod certificates;
pub(crate) mod floating;
pub(crate) mod in_service;
pub(crate) mod lookups;
pub(crate) mod reachability;
pub(crate) mod records;
