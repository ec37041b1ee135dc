//! The leader keeps the DNS records of the routes' names in line with the nodes in service.
//!
//! `shoal_rules::ingress::dns_records` decides. `controller` follows the store and starts an
//! `attempt` for each name whose records must change. Apart from that it looks at one name now and
//! then, to notice what others have done.

mod attempt;
mod controller;

pub(crate) use controller::RecordController;
