//! Docker's Engine API.

pub mod affinity;
pub mod autoscale;
pub mod bind_rule;
pub mod container;
pub mod exec;
pub mod health;
pub mod host;
pub mod image;
pub mod labels;
pub mod mount;
pub mod network;
pub mod node;
pub mod progress;
pub mod route;
pub mod secret;
pub mod service;
pub mod settings;
pub mod stats;
pub mod swarm;
pub mod system;
pub mod task;
pub mod task_spec;
pub mod usage;
pub mod value;
pub mod volume;
pub mod volume_policy;
