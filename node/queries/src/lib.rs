//! The questions that a manager asks a node, and the node's answers to them. It serves no HTTP.
//!
//! [`questions`] declares each question as a [`shoal_model::rpc::query::NodeQuery`], with its
//! deadline and its bounds. The API sends them through [`shoal_transport::query::Nodes`].
//! [`Responder`] answers them from the engine, the build cache, the history and the backups, both
//! at the bulk port and for the node's own API.
//!
//! This crate does not decide who may ask, and knows neither the store nor where other nodes are. A
//! measurement of the disk or a prune that has begun runs to its end, even if its caller gives up.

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
