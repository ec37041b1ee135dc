//! Resource limits: Docker's rules for them, what this kernel has, and their OCI form.

mod check;
mod kernel;
mod oci;
mod update;

pub(crate) use check::admit;
pub use kernel::Limit;
pub(crate) use kernel::{grant_real_time, is_unified};
pub(crate) use oci::resources;
pub(crate) use update::{change, merge};
