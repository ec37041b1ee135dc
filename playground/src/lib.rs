//! Hosts as namespaces on one machine: behind `shoal playground`, the multi-host tests and chaos.
//!
//! A host is a network namespace (which outlives it, as a machine's place in the rack does), and a
//! process tree with its own mount, process, UTS and IPC namespaces under a small init. *Host
//! killed* is SIGKILL to that init: the kernel then kills all it ran, at once. *Cable cut* is the
//! host's port on the switch set down: no FIN, no RST. A host with a disk of its own also loses
//! what it has not synced when it is killed. The switch is a bridge in a namespace of its own
//! without an uplink, so that no traffic can leave the machine.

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
