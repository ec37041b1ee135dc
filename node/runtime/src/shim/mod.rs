//! The shim: the parent of one container. Single-threaded, without an asynchronous runtime, and it
//! outlives the daemon that started it.
//!
//! It sits in one poll(2) loop over its control socket, connections, the container's streams, child
//! signals and the fencing deadline. Nothing in the loop may wait for the container, a client or
//! the daemon: the deadline must be met whatever they do.

mod connection;
mod execs;
mod freeze;
mod poll;
mod requests;
mod setup;
mod state;
mod streams;

pub(crate) use state::wall_clock;

use crate::Bundle;
use std::path::PathBuf;
use std::process::ExitCode;

/// The arguments of `shoal shim`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimArgs {
    /// The directory with `config.json` and `shoal.json`.
    pub bundle: PathBuf,
}

/// Runs the shim. Its standard input is the first control connection. Must be called before the
/// process has started any thread, because the shim's clones continue to run Rust code.
///
/// The exit code is the shim's, not the container's: 0 if it exited on request or reported why
/// there is no container; 1 if it could not even report that.
pub fn shim_main(args: ShimArgs) -> ExitCode {
    let bundle = Bundle::new(args.bundle);
    if setup::become_shim().is_err() {
        return ExitCode::FAILURE;
    }
    match setup::start(bundle) {
        Ok(Some(mut shim)) => match shim.run() {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        },
        // Creating the container failed, and the daemon has been told why.
        Ok(None) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
