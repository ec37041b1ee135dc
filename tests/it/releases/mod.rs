//! New versions of services and stacks: deployments, updates, canaries and rollbacks.

mod deployments;
mod faulty_nodes;
mod framework_examples;
mod outcomes;
mod release_table;
mod replacements;
mod replica_groups;
mod rollbacks;
mod rollouts;
mod stacks;
mod update_faults;
pub(crate) mod updates;
mod uploaded_mounts;
mod whole_stack;
