//! A manager's audit log: who has done what. See docs/reference/audit.md.
//!
//! There are four journals, each with a size limit. `budget` keeps a flood of records from
//! displacing the records of other sources, and `open` ensures that no request goes unrecorded
//! after a crash. Serial numbers order the records across all four journals.

mod budget;
mod log;
mod open;
mod read;
mod record;
mod writer;

pub use log::{AuditLog, Delivery, JournalUsage, LogState, RequestId};
pub use read::{PAGE_RECORDS_MAX, Page, Query};
pub use record::{NO_CREDENTIAL, Record};
