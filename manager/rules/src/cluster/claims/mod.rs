//! Reports from nodes are untrusted claims. This module validates and truncates them before they
//! are stored, forwarded or shown.
//!
//! Each message is destructured field by field, without `..`, so a new field does not compile until
//! it has a rule here. An invalid part is truncated or dropped and the rest is kept, because an
//! honest node with an unusual report must not lose its session or its tasks. See
//! docs/explanations/security.md.
//!
//! A node's response to a query is validated against that query: see
//! [`shoal_model::rpc::query::NodeQuery::check`].
//!
//! Join and leave requests contain no text or list that is stored. Their handlers destructure them
//! in the same way.
//!
//! * `check`: the rules for each message, and `Checked`, which only those rules can create.
//! * `description`, `status`, `holdings`, `proxy`, `volume`, `text`: the rules for the parts of
//!   messages.
//! * `rivals`: host names and keys that are already in use by another node.

mod check;
mod description;
mod holdings;
mod proxy;
mod rivals;
mod status;
#[cfg(test)]
mod tests;
mod volume;

pub use check::{Checked, Claim, Reporter};
pub use proxy::{draining, proxy_report, suspects, traffic_poll_answer};
pub use rivals::yield_to_rivals;
pub use volume::{CheckedReport, NodeReports, found_data, volume_reports};
