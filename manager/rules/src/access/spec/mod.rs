//! The allowlist of settings that a deployer may use. See docs/reference/deployers.md.
//!
//! Every spec is destructured without `..`, and every enum is matched without `_`, so a new field
//! or variant does not compile until it is classified here. A field bound to `_` may be set to
//! anything, and the comment above it says why. For string fields, the code always uses an
//! allowlist, never a denylist.
//!
//! The refusal is the same for a nonexistent object as for an object in another stack, unless the
//! name is one that this stack could use itself.
//!
//! * `check` has the [`Check`] that collects the refusals, and `neighbours` what it needs to know
//!   of other stacks.
//! * `service` and `container` check a service, and `version` checks everything that a stack
//!   declares.
//! * `mounts`, `volumes`, `networks`, `secrets`, `routes` and `ports` decide which of those
//!   resources the stack may use.
//! * `lock` finds the stacks to which an admin has given settings beyond the allowlist.
//! * `leftovers` checks an admin's version against the allowlist, where deployers have contributed
//!   to it.

mod check;
mod container;
mod leftovers;
mod lock;
mod mounts;
mod neighbours;
mod networks;
mod ports;
mod routes;
mod secrets;
mod service;
#[cfg(test)]
mod tests;
mod version;
mod volumes;

pub(crate) use check::Check;
pub use leftovers::drop_void_stamps;
pub(crate) use leftovers::{beyond_deployer, has_deployers, is_locked, is_privileged, privileged};
pub use lock::locked_stacks;
pub(crate) use lock::{enterable, is_confined, unlocked};
