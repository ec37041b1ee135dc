//! `shoal install` and `shoal uninstall`, on the machine that runs them.
//!
//! Each step is idempotent: it first checks whether it is needed. A second run therefore changes
//! nothing, or completes a run that was interrupted.

mod changes;
mod files;
mod remove;
mod set_up;
mod system;

pub(crate) use remove::uninstall;
pub(crate) use set_up::install;
