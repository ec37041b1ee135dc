//! Log drivers. The shim always writes files; for a collector, the daemon forwards from those
//! files.
//!
//! Nothing in this module ever blocks a container.

mod collector;
pub(crate) mod driver;
mod formats;
mod link;
mod options;
pub(crate) mod queue;
pub(crate) mod subject;
pub(crate) mod syslog;
mod tag;
