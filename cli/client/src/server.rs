//! The interface to the commands that only a Linux server runs, and the parts of the client that
//! their code uses.
//!
//! The client defines the flags of these commands, so that its help is the same everywhere. `cli`
//! and `cli/host` implement them.

pub use crate::args::machine::{InstallArgs, UninstallArgs};
pub use crate::args::playground::{DIR_DEFAULT, PlaygroundCommand, PlaygroundDir};
pub use crate::commands::print;
pub use crate::doctor::report::{Check, Examination, Examine, Finding, Status, quoted};
pub use crate::error::{CliError, INTERRUPTED, Result};
pub use crate::installed::{
    DOCKER_STAND_IN, DOCKER_STAND_IN_PATH, LOCAL_BINARY, PACKAGE_BINARY, PACKAGE_UNITS,
};
pub use crate::local_time::absolute as absolute_time;
pub use crate::render::human::size as human_size;

use std::path::PathBuf;
use std::process::ExitCode;

/// The server-side functions that the Linux binary adds to the client.
#[derive(Debug, Clone, Copy)]
pub struct Server {
    /// Adds the daemon's flags to the `daemon` subcommand.
    pub daemon_flags: fn(clap::Command) -> clap::Command,
    /// Runs a server command. It is called before any thread is spawned.
    pub run: fn(ServerCommand) -> ExitCode,
    pub examine: Examine,
}

/// A command line that only a server runs.
#[derive(Debug)]
pub enum ServerCommand {
    /// `shoal daemon`, with its flags.
    Daemon(clap::ArgMatches),
    /// The supervisor of one container.
    Shim {
        bundle: PathBuf,
    },
    /// The data plane of one daemon.
    Netd {
        run_root: PathBuf,
        log: String,
    },
    /// The proxy of an ingress node, with the descriptors of its listeners.
    Proxy {
        listeners: [i32; 2],
    },
    /// The parent of that proxy.
    ProxyKeeper {
        run_root: PathBuf,
        access_log: PathBuf,
    },
    /// The process that keeps serving the streams of a stopped daemon.
    Streams {
        socket: PathBuf,
    },
    /// Keeps a listening socket open while the daemon restarts.
    SocketKeeper {
        socket: PathBuf,
        inode: u64,
    },
    Host(HostCommand),
}

/// A command that a user runs to change this machine.
#[derive(Debug)]
pub enum HostCommand {
    /// `shoal install`. The manual pages and shell completions are generated from `grammar`.
    Install {
        args: InstallArgs,
        grammar: Box<clap::Command>,
    },
    Uninstall(UninstallArgs),
    Playground(PlaygroundCommand),
}

/// Runs `command`, and reports its error. The runtime is single-threaded, which is enough to wait
/// for responses and starts faster.
pub fn run_to_end(command: impl Future<Output = Result<()>>) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(err) => return CliError::io("start")(err).report(),
    };
    let outcome = runtime.block_on(command);
    // An abandoned read of standard input must not keep the process alive.
    runtime.shutdown_background();
    outcome.map_or_else(|error| error.report(), |()| ExitCode::SUCCESS)
}
