//! Conversions between Docker's JSON and the types of the engine and the model, in both directions.
//! Pure functions only.

pub(crate) mod build_in;
pub(crate) mod cluster;
pub(crate) mod common;
pub(crate) mod container_in;
pub(crate) mod container_out;
pub(crate) mod endpoint_in;
mod endpoint_out;
pub(crate) mod host_in;
pub(crate) mod host_out;
pub(crate) mod image_in;
pub(crate) mod image_out;
mod limits;
pub(crate) mod local_network;
pub(crate) mod local_out;
pub(crate) mod mirror;
mod mount;
pub(crate) mod network_in;
pub(crate) mod network_out;
pub(crate) mod node;
mod oddities;
pub(crate) mod older_client;
mod resources;
pub(crate) mod route;
pub(crate) mod secret;
pub(crate) mod sentences;
pub(crate) mod service;
mod service_networks;
mod service_settings;
pub(crate) mod service_spec;
pub(crate) mod spec_diff;
pub(crate) mod stack_out;
pub(crate) mod stats_out;
pub(crate) mod task;
mod task_spec;
pub(crate) mod traefik;
pub(crate) mod variables;
pub(crate) mod volume;

#[cfg(test)]
mod network_tests;
#[cfg(test)]
mod tests;
