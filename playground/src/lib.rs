//! Simulates hosts with Linux namespaces on one machine, for `shoal playground`, the multi-host
//! tests and the chaos tests.
//!
//! A host is a process tree under a small init, with its own mount, PID, UTS and IPC namespaces. It
//! also has a network namespace, which persists while the host is off. Two faults can be injected:
//!
//! * *Killing a host* sends SIGKILL to its init, and the kernel then kills all its processes at
//!   once. A host with its own disk also loses its unsynced writes.
//! * *Cutting a cable* sets the host's port on the switch down, so peers get no FIN and no RST.
//!
//! The switch is a bridge in its own namespace. It has no uplink, so no traffic leaves the machine.

mod cgroups;
mod check;
mod cluster;
mod demo;
mod disk;
mod enter;
mod error;
mod host;
mod image;
mod shop;
mod size;
mod state;
mod switch;

pub use check::{MissingFeature, check_machine};
pub use cluster::{Cluster, ClusterOptions};
pub use demo::{DemoError, demo};
pub use enter::{EnterArgs, HostInitArgs, enter_main, host_init_main};
pub use error::PlaygroundError;
pub use host::{DaemonOptions, Host};
pub use image::{DEMO_IMAGE, import_demo_image, write_demo_image};
pub use size::HostSize;
pub use state::{State, cgroup_root};
pub use switch::Switch;
