//! What a node says is a claim: this module checks and bounds it before it is stored, sent on or
//! shown.
//!
//! Each message is taken apart field by field, without `..`, so a new field does not compile until
//! it has a rule here. A bad part is clipped or left out and the rest is kept, because an honest
//! node with an unusual report must not lose its session or its tasks. See
//! docs/explanations/security.md.
//!
//! The answer to a question is bounded by that question: see
//! [`shoal_model::query::NodeQuery::check`].
//!
//! Requests to join and to leave hold no text or list that is kept. Their handlers take them apart
//! in the same way.
//!
//! * `check`: the rules for each message, and `Checked`, which only they can make.
//! * `description`, `status`, `holdings`, `proxy`, `volume`, `text`: the rules for the parts of
//!   messages.
//! * `rivals`: host names and keys that another node has.
//! * `budget`: how much one node may make the leader write.

mod budget;
mod check;
mod description;
mod holdings;
mod proxy;
mod rivals;
mod status;
#[cfg(test)]
mod tests;
mod volume;

pub use budget::Budgets;
pub(crate) use budget::Lane;
pub(crate) use check::{Checked, Claim, Reporter};
pub(crate) use proxy::{draining, proxy_report, survey_answer, suspects};
pub(crate) use rivals::yield_to_rivals;
pub(crate) use volume::{CheckedReport, NodeReports, found_data, volume_reports};
