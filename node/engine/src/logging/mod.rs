//! Log drivers. The shim always writes files; for a collector, the daemon forwards from those
//! files.
//!
//! Nothing here ever makes a container wait.

mod collector;
pub(crate) mod driver;
mod formats;
mod link;
mod options;
pub(crate) mod queue;
pub(crate) mod subject;
pub(crate) mod syslog;
mod tag;
