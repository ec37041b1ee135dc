//! `shoal daemon`: the node's lifecycle, and the wiring of engine, agent, manager and API.
//!
//! * [`Lifecycle`] founds, joins, resumes and leaves a cluster, follows the node's role, and renews its certificate.
//! * [`Machine`] holds the lifecycle's seams. `linux` implements them for the daemon; the simulation has its own.
//! * [`main`] runs the process, and `cluster_ops` answers the API's questions about the cluster.
//!
//! This crate decides nothing about services, tasks or other nodes. Its entry points are synchronous or boxed, so that
//! their code is compiled here.

mod answers;
mod automation;
mod calls;
mod clock;
mod cluster_backup;
mod cluster_ops;
mod config;
mod lifecycle;
mod linux;
mod logging;
mod machine;
mod metrics;
mod options;
mod preflight;
mod process;
mod roots;
mod service;
mod status;
mod systemd;
#[cfg(test)]
mod tests;

pub use config::{Invocation, Setting, Shape, settings};
pub use lifecycle::{Lifecycle, join_token};
pub use machine::{KnownManagers, Machine, MeshPlace, Overlay, PortError, PortOptions, Ports};
pub use options::{NodeOptions, Program};
pub use preflight::{Preflight, preflight};
pub use process::{
    main, netd_main, proxy_keeper_main, proxy_main, socket_keeper_main, streams_main,
};
