//! Creates a container: the code that runs between the clone and the program's first instruction.
//!
//! The shim calls [`spawn_init`] and [`spawn_exec`]. Both clone a process that reports over its
//! [`Sync`] socket: first it sends the terminal, then "ready" or a failure. The socket is closed on
//! exec, which is how the shim detects success.

mod apparmor;
mod credentials;
mod devices;
mod exec;
mod hooks;
mod init;
mod mounts;
mod paths;
mod program;
mod reaper;
mod remap;
mod rootfs;
mod sync;
mod sys;
mod system;
mod terminal;
mod validate;

pub(crate) use exec::{ExecContext, spawn_exec};
pub(crate) use init::{InitContext, own_namespaces, spawn_init};
pub use mounts::open_subpath;
pub(crate) use sync::{Message, ShimSide};
pub(crate) use sys::{Ended, mount_setattr, pidfd_send_signal, readonly_mount, reap};
pub(crate) use terminal::set_window_size;
pub(crate) use validate::{validate, validate_resources};

use std::os::fd::OwnedFd;

/// The standard streams of a new process.
#[derive(Debug)]
pub(crate) enum ChildStdio {
    /// The descriptors that the process gets as standard input, output and error.
    Pipes(OwnedFd, OwnedFd, OwnedFd),
    /// A new terminal in the container, with its size (columns, rows). The shim gets the master
    /// side.
    Terminal(Option<(u16, u16)>),
}

/// A cloned process.
#[derive(Debug)]
pub(crate) struct Child {
    /// The process's id in the shim's PID namespace, which may not be the host's.
    pub(crate) pid: i32,
    pub(crate) pidfd: OwnedFd,
    pub(crate) sync: ShimSide,
}
