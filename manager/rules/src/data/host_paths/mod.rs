//! The rules about the host paths that tasks bind-mount. Their placement rules are in the
//! scheduler.
//!
//! * `records`: updates to the stored records of paths.
//! * `scan`: the leader's queries to the nodes between deployments.
//! * `admission`: whether a stack version's paths are available, and which of them are created.
//! * `holders`: which data a node has, and how an admin assigns a path to another node.

pub mod admission;
pub mod holders;
mod records;
pub mod scan;
#[cfg(test)]
mod tests;
