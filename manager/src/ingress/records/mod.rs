//! The leader keeps the DNS records of the routes' names in line with the nodes in service.
//!
//! `shoal_rules::ingress::dns_records` makes the decisions. `controller` watches the store and
//! starts an `attempt` for each name whose records must change. It also reviews one name from time
//! to time, to detect changes made outside the cluster.

mod attempt;
mod controller;

pub(crate) use controller::RecordController;
