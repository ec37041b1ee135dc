//! The commands that work on the Linux machine that runs them. The client, which also runs on
//! macOS, only parses them.
//!
//! # Modules
//!
//! * `install` sets up this machine and removes Shoal from it, and `firewall` opens the cluster's
//!   ports for it. They keep no state of their own. See docs/reference/machines.md.
//! * `doctor` checks this machine without changing it. See docs/reference/doctor.md.
//! * `playground` has the commands of `shoal playground`.
//!
//! # What it never does
//!
//! It never contacts a daemon. It depends on neither the engine nor the manager, so changing them
//! does not recompile this crate.
//!
//! # Invariants
//!
//! After any failure of `install` or `uninstall`, running the same command again finishes the job.

mod doctor;
mod firewall;
mod install;
mod playground;

pub use doctor::examine;
pub use doctor::setup::DaemonSetup;

use shoal_client::server::{HostCommand, run_to_end};
use std::process::ExitCode;

/// Runs `command`. It must be called before any thread is spawned. `read_setup` returns the
/// settings and state that the daemon would start with.
pub fn run(command: HostCommand, read_setup: fn() -> DaemonSetup) -> ExitCode {
    match command {
        HostCommand::Install { args, grammar } => install::install(&args, *grammar)
            .map_or_else(|err| err.report(), |()| ExitCode::SUCCESS),
        HostCommand::Uninstall(args) => run_to_end(install::uninstall(&args, &read_setup())),
        HostCommand::Playground(command) => playground::run(command),
    }
}
