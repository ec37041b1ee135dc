//! `shoal daemon`: the node's lifecycle, and the wiring of engine, agent, manager and API.
//!
//! The entry points of this crate are synchronous or return a boxed future, so that their code is
//! compiled here and not in the caller.
//!
//! # Modules
//!
//! * [`main`] runs the process, and `process` starts and stops all its parts.
//! * [`Lifecycle`] creates, joins, resumes and leaves a cluster, handles promotion and demotion,
//!   and renews the node's certificate. `lifecycle/state.rs` holds the single node state that the
//!   API and both ports read. `lifecycle/keys.rs` seals a manager's keys, and
//!   `lifecycle/recovery.rs` makes a manager the only manager of its cluster
//!   (docs/guides/recovery.md).
//! * [`Machine`] is everything that the lifecycle needs from its machine. `linux` implements it
//!   with QUIC, the engine and the overlay, and the simulation has an implementation of its own.
//! * `linux/events.rs` passes the events of the manager to the node's history.
//! * `linux/disk` reserves the last free disk space for application data, and never touches a
//!   volume. `reserve.rs` reserves disk space so that the node can start on a full disk.
//! * `audit` decides whether this manager records requests, and sends its audit log to receivers.
//! * `heap` returns freed buffers to the kernel.
//! * `config` describes the flags and `daemon.json` in one table. See docs/reference/daemon.md.
//! * `ops` implements the API's other interfaces on top of the lifecycle and the manager.
//!   `linux/bulk_port.rs` passes queries from managers to `shoal_queries`.
//!
//! # What it never does
//!
//! This crate decides nothing about services, tasks or other nodes.
//!
//! # Invariants
//!
//! * The transitions of the lifecycle run one at a time, and finish even if their client hangs up.
//! * Writing `node.json` commits a membership (`lifecycle/files.rs`). After a crash the node is
//!   therefore either wholly inside its cluster or wholly outside.
//! * Loading the configuration changes nothing on the machine.
//! * When the daemon stops, it leaves its containers running, unless the machine is shutting down.
//!   The daemon assumes a shutdown only if systemd reports one, or if it receives SIGPWR
//!   (docs/reference/systemd.md).

mod access_port;
mod audit;
mod builder;
mod clock;
mod cluster_backup;
mod config;
mod heap;
mod lifecycle;
mod linux;
mod logging;
mod machine;
mod metrics;
mod ops;
mod options;
mod preflight;
mod process;
mod reserve;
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
pub use shoal_api::ServePage;
