//! Decides the DNS records for the host names of routes. The manager's `ingress::records` calls the
//! provider.
//!
//! * `target` says which addresses the names should have.
//! * `names` keeps one object for each name, and says when it needs work.
//! * `plan` turns what a name has and should have into edits.
//! * `requests` checks what users ask for, and `report` tells them how the names stand.
//! * `waits` holds back a node that leaves, and the order of a certificate, until the records are
//!   right.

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
