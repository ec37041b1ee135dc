//! Rules about persistent data: volumes, bind mounts, and services that share or replicate them.
//!
//! [`inventory`] is the one list of the data on a node.

pub mod binds;
pub mod colocation;
pub mod database;
pub mod host_paths;
pub mod inventory;
pub mod path_reports;
pub mod preferred_node;
pub mod replica_group;
pub(crate) mod second_writer;
pub mod task_data;
pub mod uploaded_mounts;
pub mod volumes;
