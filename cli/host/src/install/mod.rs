//! `shoal install` and `shoal uninstall`, on the machine that runs them.
//!
//! Each step first looks whether it is needed. So a second run changes nothing, and finishes one
//! that was interrupted.

mod changes;
mod files;
mod remove;
mod set_up;
mod system;

pub(crate) use remove::uninstall;
pub(crate) use set_up::install;
