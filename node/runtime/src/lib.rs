//! Runs one container: Shoal's own OCI runtime, the shim that is the container's parent, and the
//! daemon's client for that shim.
//!
//! The daemon and the shim share a directory, the [`Bundle`]. The daemon writes OCI's `config.json`
//! and our `shoal.json` into it, and the shim adds `state.json`, `exit.json` and its socket
//! `shim.sock`.
//!
//! # Modules
//!
//! * `client` is the daemon's side. A [`ShimHandle`] spawns a shim, or finds one that has outlived
//!   an earlier daemon.
//! * `shim` is the process that starts in [`shim_main`], one for each container. It holds the
//!   container's standard streams, writes its log, reaps it, records its exit and enforces the
//!   fencing deadline.
//! * `container` runs inside the shim and makes the container: namespaces, cgroups, mounts,
//!   credentials, seccomp, and finally `exec`.
//! * `proto` is the protocol between client and shim. `logs` has the writer and the reader of log
//!   files.
//! * [`oom_score`], [`Groups`] and [`NodeGroup`] tell the kernel what to kill or throttle first on
//!   an overloaded node.
//! * [`sandbox`] confines the node's own helper processes, which are no containers.
//!
//! # What it never does
//!
//! The shim never starts a thread and never uses tokio, because it clones processes, and the clone
//! of a multithreaded process can safely do almost nothing. The shim also never blocks on another
//! process.
//!
//! # Invariants
//!
//! * All essential state of a container is in its bundle, so the daemon and the shim can each be
//!   killed at any time.
//! * A container never outlives its shim.
//! * The value of a [`SecretVariable`] is in no file of the bundle.
//! * The fencing deadline is enforced even while the daemon is dead or stopped. So is stopping a
//!   container whose attached client has left.
//! * The process of an exec gets the same seccomp filter, capabilities, namespaces and cgroup as
//!   its container.
//! * The shim's protocol is frozen, because shims outlive upgrades
//!   (docs/explanations/shim-and-netd.md). A daemon never kills a shim just because it can't
//!   understand it.
//! * A path inside a container is resolved once, to a descriptor, and without following the magic
//!   links of `/proc` (`container/paths.rs`).
//! * The runtime's own files on the host reach a container only through read-only mounts.

pub mod bundle;
pub mod capabilities;
mod cgroup;
pub mod client;
mod container;
pub mod failure;
pub mod fd_message;
mod id_map;
pub mod logs;
pub mod oom_score;
mod procfs;
mod proto;
pub mod sandbox;
pub mod seccomp;
mod secret_env;
mod shim;
pub mod spec;
pub mod stats;
mod stream_fd;

pub use bundle::{Bundle, BundleError, Exit, LogConfig, Rootfs, ShimSpec, StdioSpec};
pub use cgroup::{
    Counters, Groups, KillCounter, KillCounts, Memory, NodeGroup, Processes, Thrashing,
    kills_on_machine, memory_stall, read_counters,
};
pub use client::{
    AttachInput, AttachOptions, AttachOutput, AttachStreams, EndWatch, ExecExit, ExecHandle,
    ExecSpec, ExecStdio, Existing, Frozen, IdleShim, RunningBundle, ShimError, ShimHandle,
    SpawnOptions, StartError,
};
pub use container::open_subpath;
pub use failure::{Failure, Stage};
pub use id_map::{IdMap, IdRanges};
pub use procfs::boot_name;
pub use secret_env::{SecretVariable, UnreadableVariable};
pub use shim::{ShimArgs, shim_main};
pub use spec::default_spec;
pub use stats::{BlockIoStats, Stats};
pub use stream_fd::StreamFd;
