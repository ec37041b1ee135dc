//! New versions of services and stacks: deployments, updates, canaries and rollbacks.

mod deployments;
mod project_files;
mod release_table;
mod replacements;
mod rollbacks;
mod rollouts;
mod stacks;
mod update_faults;
pub(crate) mod updates;
mod whole_stack;
