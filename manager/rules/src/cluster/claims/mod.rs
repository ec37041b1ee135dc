//! Reports from nodes are untrusted claims. This module validates and truncates them before they
//! are stored, forwarded or shown.
//!
//! Each message is taken apart field by field, without `..`, so a new field does not compile until
//! it has a rule here. A bad part is clipped or left out and the rest is kept, because an honest
//! node with an unusual report must not lose its session or its tasks. See
//! docs/explanations/security.md.
//!
//! The answer to a question is bounded by that question: see
//! [`shoal_model::rpc::query::NodeQuery::check`].
//!
//! Requests to join and to leave hold no text or list that is kept. Their handlers take them apart
//! in the same way.
//!
//! * `check`: the rules for each message, and `Checked`, which only they can make.
//! * `description`, `status`, `holdings`, `proxy`, `volume`, `text`: the rules for the parts of
//!   messages.
//! * `rivals`: host names and keys that another node has.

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
