//! A manager's audit log: who has done what. See docs/reference/audit.md.
//!
//! There are four journals, each of a bounded size. `budget` keeps a flood in its own journal, and
//! `open` makes sure that a crash hides no request. Serials order the records of all four.

mod budget;
mod log;
mod open;
mod read;
mod record;
mod writer;

pub use log::{AuditLog, Delivery, JournalUsage, LogState, RequestId};
pub use read::{PAGE_RECORDS_MAX, Page, Query};
pub use record::{NO_CREDENTIAL, Record};
