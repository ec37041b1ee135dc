//! The `shoal` binary: client commands, `shoal daemon`, and the small processes that the daemon starts.
//!
//! The client is thin: it parses, makes a request, renders the answer. It decides nothing about the cluster.

mod allocator;
mod archive;
mod args;
mod client;
mod commands;
mod compose;
mod connection;
mod error;
#[cfg(test)]
mod golden;
mod invocation;
mod json;
mod local_time;
mod render;
mod spec;
mod terminal;

use args::playground::PlaygroundCommand;
use args::{Cli, Command};
use clap::CommandFactory;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    match shim_bundle(std::env::args_os()) {
        Some(bundle) => shoal_runtime::shim_main(shoal_runtime::ShimArgs { bundle }),
        None => args::daemon::run_if_invoked().unwrap_or_else(parse_and_run),
    }
}

/// The bundle when this is a shim as the daemon starts it. There is one per container: it takes neither the time nor
/// the memory of parsing all commands.
fn shim_bundle(mut args: impl Iterator<Item = OsString>) -> Option<PathBuf> {
    let (mode, flag, bundle) = (args.nth(1)?, args.next()?, args.next()?);
    (mode == "shim" && flag == "--bundle" && args.next().is_none()).then(|| bundle.into())
}

/// Apart from `main`, so that its stack is not part of every shim.
#[inline(never)]
fn parse_and_run() -> ExitCode {
    let cli = match invocation::parse() {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    // These run before any thread exists: they change namespaces and fork.
    match &cli.command {
        Command::Shim(args) => {
            return shoal_runtime::shim_main(shoal_runtime::ShimArgs {
                bundle: args.bundle.clone(),
            });
        }
        Command::Playground(PlaygroundCommand::HostInit { netns, hostname, tethered }) => {
            return shoal_playground::host_init_main(&shoal_playground::HostInitArgs {
                netns: netns.clone(),
                hostname: hostname.clone(),
                tethered: *tethered,
            });
        }
        Command::Playground(PlaygroundCommand::Enter { init_pid, detach, command }) => {
            return shoal_playground::enter_main(&shoal_playground::EnterArgs {
                init_pid: *init_pid,
                detach: *detach,
                command: command.clone(),
            });
        }
        Command::Netd(args) => return shoal_daemon::netd_main(&args.run_root, &args.log),
        Command::Streams { socket } => return shoal_daemon::streams_main(socket),
        Command::Completion { shell } => {
            let mut command = Cli::command();
            let mut script = Vec::new();
            clap_complete::generate(
                *shell,
                &mut command,
                connection::config::program_name(),
                &mut script,
            );
            let printed = commands::print(&String::from_utf8_lossy(&script));
            return printed.map_or_else(|err| err.exit_code(), |()| ExitCode::SUCCESS);
        }
        _ => {}
    }
    if let Command::Daemon(args) = cli.command {
        return shoal_daemon::main(&args.0);
    }
    client_main(cli)
}

/// One thread is enough to wait for one answer, and starts quicker than many.
fn client_main(cli: Cli) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(err) => {
            eprintln!("shoal: failed to start: {err}");
            return ExitCode::FAILURE;
        }
    };
    let outcome = match cli.command {
        Command::Playground(PlaygroundCommand::Web { port }) => {
            let served = runtime.block_on(commands::playground::web(port));
            served.map_err(error::CliError::io(format!("serve on port {port}")))
        }
        _ => runtime.block_on(commands::dispatch(cli)),
    };
    // An abandoned read of standard input must not keep the process alive.
    runtime.shutdown_background();
    outcome.map_or_else(|error| error.report(), |()| ExitCode::SUCCESS)
}
