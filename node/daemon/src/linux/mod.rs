//! The implementation for a real machine: QUIC endpoints on dedicated threads, the container
//! engine, and kernel networking.

mod bulk_port;
mod disk;
pub(crate) mod events;
mod ingress;
mod machine;
mod memory;
mod neighbours;
mod overlay;
pub(crate) mod ports;
mod priority;
mod proxy;
mod registries;
pub(crate) mod resident;

pub(crate) use bulk_port::ThisNode;
pub(crate) use disk::{DiskWatch, disk_shortage, note_past_releases};
pub(crate) use machine::LinuxMachine;
pub(crate) use memory::MemoryWatch;
pub(crate) use overlay::{OverlaySettings, default_mesh_port, release_floating};
pub(crate) use proxy::{QueriedProxy, failure_recorder, proxy_handle, request_source};
