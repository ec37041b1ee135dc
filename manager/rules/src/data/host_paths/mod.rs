//! The rules about the host paths that tasks bind-mount. Their placement rules are in the
//! scheduler.
//!
//! * `records`: changes of what the store knows about paths.
//! * `scan`: what the leader asks the nodes between deployments.
//! * `admission`: whether a version of a stack can have its paths, and which of them are created.
//! * `holders`: which data a node has, and how an admin assigns a path to another node.

pub mod admission;
pub mod holders;
mod records;
pub mod scan;
#[cfg(test)]
mod tests;
