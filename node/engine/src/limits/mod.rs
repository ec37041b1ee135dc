//! Resource limits: Docker's rules for them, which ones this kernel supports, and their OCI form.

mod check;
mod kernel;
mod oci;
mod update;

pub(crate) use check::admit;
pub(crate) use kernel::grant_real_time;
pub use kernel::{Limit, has_cgroup_v2};
pub(crate) use oci::resources;
pub(crate) use update::{change, merge};
