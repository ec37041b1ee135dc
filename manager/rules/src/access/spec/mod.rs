//! The list of what a deployer may set. See docs/reference/deployers.md.
//!
//! Every spec is taken apart without `..`, and every enum is matched without `_`, so a new field or
//! variant does not compile until it is classified here. A field that is bound to `_` is one that a
//! deployer may set to anything, and the comment above it says why. Where a field is a text, the
//! code lists what is allowed, and never what is refused.
//!
//! A refusal reads the same for an object that does not exist and for one of another stack, unless
//! the name is one that the stack itself could have.
//!
//! * `check` has the [`Check`] that collects the refusals, and `neighbours` what it needs to know
//!   of other stacks.
//! * `service` and `container` go through a service, and `version` through all that a stack
//!   declares.
//! * `mounts`, `volumes`, `networks`, `secrets`, `routes` and `ports` say what is the stack's to
//!   use.
//! * `lock` finds the stacks to which an admin has given more than the list allows.
//! * `leftovers` holds an admin's version against the list, where deployers have a part in it.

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
