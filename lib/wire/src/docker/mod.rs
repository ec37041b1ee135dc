//! Docker's Engine API.

pub mod health;
pub mod mount;
pub mod node;
pub mod secret;
pub mod service;
pub mod settings;
pub mod swarm;
pub mod task;
pub mod task_spec;
pub mod value;
