//! The queries that a manager sends to a node, and the node's handlers for them. This crate serves
//! no HTTP.
//!
//! [`questions`] declares each query as a [`shoal_model::rpc::query::NodeQuery`], with its deadline
//! and its size limits. The API sends them through [`shoal_transport::query::Nodes`]. [`Responder`]
//! serves them from the engine, the build cache, the history and the backups, both on the bulk port
//! and for the node's own API.
//!
//! This crate does no authorization, and knows neither the store nor the addresses of other nodes.
//! A disk measurement or a prune that has started runs to completion, even if its caller cancels.

#![forbid(unsafe_code)]

mod access_port;
mod disk;
pub mod docker;
mod events;
mod ingress;
mod json;
mod log_reader;
mod log_stream;
mod memory;
mod paths;
mod prune;
pub mod questions;
mod responder;
mod sqlite;
mod storage;
mod task_logs;
mod usage;

pub use events::events;
pub use ingress::OwnProxy;
pub use log_stream::task_logs;
pub use responder::Responder;
pub use storage::Storage;
