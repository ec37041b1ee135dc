//! Who reaches what, and what a hostile container, node or user can do.

mod access;
pub(crate) mod ca;
mod escape;
mod hostile;
pub(crate) mod identities;
mod inputs;
mod isolation;
mod read_only;
mod team;
