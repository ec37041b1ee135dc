//! The decisions of a stack's deployment, as pure functions of a view.
//!
//! `commit` tries a whole version on a copy of the store, and makes the write by which it counts. `loops::deployer`
//! then carries it out. Both take each step from `steps`, so what the trial accepts is what happens. `order` says
//! whose turn it is.

pub(crate) mod commit;
pub(crate) mod order;
pub(crate) mod steps;
