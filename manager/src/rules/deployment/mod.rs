//! The decisions of a stack's deployment, as pure functions of a view.
//!
//! `control::stack_commit` validates a whole version on a copy of the store, and commits it in one entry.
//! `loops::deployer` then carries it out. Both take each step from `steps`, so what the validation accepts is what
//! happens. `order` says which service is next.

pub(crate) mod order;
pub(crate) mod steps;
