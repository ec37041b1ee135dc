//! The single entry point: Docker's Engine API on a unix socket, over the engine of this node and the managers of the
//! cluster.
//!
//! Extensions to Docker's API use the prefix `/shoal/v1/` on the same socket. This crate makes no decisions about
//! containers or the cluster: it parses a request into engine and model types, makes the call, and writes the response
//! in Docker's format. A field that Docker knows is honoured or refused by name; any other is ignored and reported.

// Docker's larger objects are written as one literal each.
#![recursion_limit = "256"]

mod body;
mod cluster;
mod connections;
mod convert;
mod edge;
mod error;
mod feed;
mod first_line;
mod handover;
mod hangup;
mod hijack;
mod json;
mod keeper;
mod metrics;
mod neighbours;
mod ops;
mod ps;
mod refusal;
mod request;
mod routes;
mod server;
mod settings;
mod socket_file;
mod socket_keeper;
mod state;
mod stream;
mod task_list;
mod time;
mod upload;
mod version;

pub use edge::listener::{BindError, Listener, TlsFiles};
pub use edge::tunnel::{TaskTunnels, TunnelClients};
pub use error::ApiError;
pub use handover::OpenStreams;
pub use keeper::streams_main;
pub use metrics::{MetricsBindError, MetricsServer};
pub use ops::{
    ClusterOps, ControlFrames, InitOptions, JoinOptions, LocalNode, LocalState, StateRepository,
};
pub use routes::ResourceCalls;
pub use server::{ApiOptions, ApiServer, BuildCache};
pub use settings::DaemonSettings;
pub use socket_file::SocketFile;
pub use socket_keeper::socket_keeper_main;
pub use version::{API_VERSION, API_VERSION_MIN};
