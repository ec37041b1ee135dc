//! The daemon of one machine: its settings and its API, and crashes, damaged files and full disks.

mod config;
mod connections;
pub(crate) mod crashes;
pub(crate) mod damage;
pub(crate) mod files;
pub(crate) mod full_disk;
mod handover;
mod kept_socket;
mod own_api;
mod parameters;
