//! The real machine: QUIC on threads of its own, the engine, and the kernel's networks.

pub(crate) mod bulk_port;
mod disk;
pub(crate) mod events;
mod ingress;
pub(crate) mod journal;
mod log_reader;
mod machine;
mod memory;
mod neighbours;
mod overlay;
pub(crate) mod ports;
mod priority;
mod proxy;
pub(crate) mod task_logs;
pub(crate) mod usage;

pub(crate) use disk::{DiskWatch, disk_shortage};
pub(crate) use machine::LinuxMachine;
pub(crate) use memory::MemoryWatch;
pub(crate) use overlay::{OverlaySettings, default_mesh_port, docker_is_in_swarm};
pub(crate) use proxy::proxy_handle;
