//! The daemon's HTTP API: Docker's Engine API, and Shoal's additions under `/shoal/v1/`.
//!
//! A handler parses a request into the types of the engine or the model, calls this node's engine
//! or the cluster's managers, and writes the answer. The server is built on axum. See
//! docs/reference/docker-api.md and docs/reference/shoal-api.md.
//!
//! # Modules
//!
//! * `edge` is where a request enters. It identifies the caller, checks the permission of the
//!   route, and redacts the answers for a caller that may only read. See
//!   docs/reference/permissions.md.
//! * `edge/port` is the access port, which authenticates each request. See
//!   docs/reference/access-port.md.
//! * `audit` records each write and refusal as it passes the route table, and `audit_trail` lets a
//!   handler name its object. `asked` reads what a refused request names in its query and its body.
//! * `routes/docker` and `routes/v1` have the handlers.
//! * `convert` has the pure conversions between Docker's JSON and our types.
//! * `ops` has the interfaces to the daemon, and `cluster` sends requests to the managers. The
//!   questions to nodes are declared in `shoal_queries`.
//! * `routes/v1/resources` reports the usage and the disk of any node. It works without a quorum.
//! * `routes/v1/reach` and `edge/tunnel` lead into a task on any node, or to its builder. See
//!   docs/reference/task-access.md.
//! * `task_list` adds a row for each container that a node has replaced after a crash, because
//!   Docker's users expect a failed task there. These rows are computed, and never stored.
//!
//! # What it never does
//!
//! This crate makes no decisions about containers or the cluster.
//!
//! # Invariants
//!
//! * Every route has a permission. A caller without write permission can send the managers only the
//!   requests that `cluster` lists, and none of those reads the data of a secret.
//! * Every route declares who may use it. `Api::engine` returns the engine only for an admin's
//!   request. If a handler is open to other roles and queries the engine or a node, it restricts
//!   the response by the stack membership that the leader has recorded.
//! * A field of Docker's API is either honoured, or rejected with an error that names it. Any other
//!   field is ignored, and the response says so.
//! * Whatever a read returns can be written back.
//! * An answer has the form of the API version that the request asked for.
//! * A tunnel reaches only the execs, files and ports of one task. A tunnel that breaks never looks
//!   like the regular end of its data.

// Docker's larger objects are written as one macro literal each, which needs a higher recursion
// limit.
#![recursion_limit = "256"]

mod asked;
mod audit;
mod audit_trail;
mod body;
mod caller;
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
mod metrics;
mod ops;
mod pacer;
mod ps;
mod refusal;
mod repositories;
mod request;
mod routes;
mod server;
mod settings;
mod socket_file;
mod socket_keeper;
mod state;
mod stream;
mod streams_process;
mod task_list;
mod time;
mod turns;
mod upload;
mod version;

pub use edge::listener::{BindError, Listener, TlsFiles};
pub use edge::port::{PortOps, PortOptions, PortSetup, ServePage};
pub use edge::tunnel::{TaskTunnels, TunnelClients};
pub use error::ApiError;
pub use handover::OpenStreams;
pub use metrics::{MetricsBindError, MetricsServer};
pub use ops::{
    AuditOps, ControlFrames, ControlOps, ImageOps, ImagePush, InitOptions, JoinOptions,
    LifecycleOps, LocalNode, LocalState, StateRepository, StatusOps,
};
pub use server::{ApiOptions, ApiServer};
pub use settings::DaemonSettings;
pub use socket_file::SocketFile;
pub use socket_keeper::socket_keeper_main;
pub use streams_process::streams_main;
pub use version::{API_VERSION, API_VERSION_MIN};
