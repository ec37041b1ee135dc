//! The rules about the paths of nodes that tasks bind. The scheduler has those of placement.
//!
//! * `records`: changes of what the store knows about paths.
//! * `survey`: what the leader asks the nodes between deployments.
//! * `admission`: whether a version of a stack can have its paths, and which of them are made.
//! * `holders`: which data a node has, and how an admin names another node for it.

pub mod admission;
pub mod holders;
mod records;
pub mod survey;
#[cfg(test)]
mod tests;
