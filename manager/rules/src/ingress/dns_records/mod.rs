//! Decides the DNS records for the host names of routes. The manager's `ingress::records` calls the
//! provider.
//!
//! * `target` says which addresses the names should have.
//! * `names` keeps one object for each name, and says when it needs work.
//! * `plan` computes the edits from a name's current and desired records.
//! * `requests` validates users' requests, and `report` describes each name's status.
//! * `waits` delays a node's departure, and certificate orders, until the records are correct.

mod names;
mod plan;
mod report;
mod requests;
mod target;
mod waits;

pub use names::{Hosts, align, due_in, forget_all, hosts, is_expired, write};
pub use plan::{Found, Goal, Plan, plan, wildcards_above};
pub use report::{problem, state_of, view};
pub(crate) use requests::change;
pub use requests::{adopt, check_unnamed};
pub use target::{leads_here, own_addresses, settings, target};
pub use waits::order_wait;
pub(crate) use waits::sends_clients_to;
