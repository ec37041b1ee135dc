//! The command line of `shoal`, and the client commands.
//!
//! A command parses its arguments, makes a request and renders the answer. Data goes to standard output, and everything
//! else to standard error. Called by the name `docker`, the program behaves as Docker's client
//! (docs/reference/client.md).
//!
//! # Modules
//!
//! * `args` defines what can be typed, `spec` turns flags into the API's objects, `commands` makes the requests, and
//!   `render` turns the answers into text.
//! * `connection` chooses the daemon and connects to it, and `client` speaks HTTP with it.
//! * `commands::stack` also finds the Compose files, builds their images, and asks `git` what a release is called.
//! * `archive` packs and unpacks the user's files.
//! * `doctor` checks a machine without changing it. See docs/reference/doctor.md.
//! * `install` sets up this machine, and `machine` sets up others over ssh. Neither keeps any state of its own. See
//!   docs/reference/machines.md.
//! * `ui` is the dashboard's server. It keeps no state, and decides nothing about rights. `cli/build.rs` embeds the
//!   page from `web/dist`. See docs/reference/dashboard.md.
//!
//! # What it never does
//!
//! The client decides nothing about the cluster. It depends on neither the engine nor the manager, so a change in them
//! does not compile it again.
//!
//! # Invariants
//!
//! * After any failure of `install` or `machine`, running the same command again finishes the job.
//! * The output of another machine is bounded, and never becomes part of a command.
//! * The dashboard's server asks the daemon to limit the rights of each connection. It passes on no request of the page
//!   until the daemon has confirmed that limit.

mod archive;
mod args;
mod client;
mod commands;
mod connection;
mod destination;
mod doctor;
mod error;
mod firewall;
#[cfg(test)]
mod golden;
mod help;
mod install;
mod interrupt;
mod invocation;
mod json;
mod local_time;
mod machine;
mod membership;
mod program;
mod render;
mod repository;
mod spec;
mod terminal;
mod ui;
mod volume_programs;
mod wait;

pub use doctor::{DaemonSetup, ReadSetup};
pub use error::usage;
pub use ui::PageFiles;

use args::daemon::{NetdArgs, ShimArgs};
use args::playground::PlaygroundCommand;
use args::{Cli, Command};
use clap::CommandFactory;
use shoal_playground::{EnterArgs, HostInitArgs};
use std::path::PathBuf;
use std::process::ExitCode;

/// A command line that the binary runs itself.
#[derive(Debug)]
pub enum Server {
    /// `shoal daemon`, with its flags.
    Daemon(clap::ArgMatches),
    /// The supervisor of one container.
    Shim { bundle: PathBuf },
    /// The data plane of one daemon.
    Netd { run_root: PathBuf, log: String },
    /// The proxy of an ingress node, with the descriptors of its listeners.
    Proxy { listeners: [i32; 2] },
    /// The parent of that proxy.
    ProxyKeeper { run_root: PathBuf, access_log: PathBuf },
    /// The process that carries on the streams of a stopped daemon.
    Streams { socket: PathBuf },
    /// The holder of a listening socket between two daemons.
    SocketKeeper { socket: PathBuf, inode: u64 },
}

/// The definitions of all commands. `daemon_flags` completes the command `daemon`.
pub fn grammar(daemon_flags: fn(clap::Command) -> clap::Command) -> clap::Command {
    let root = Cli::command().mut_subcommand("daemon", |daemon| daemon.defer(daemon_flags));
    // Scripts look for commands under the heading `Commands:` in the help of `docker`.
    if program::program_name() == "docker" { root } else { help::grouped(root) }
}

/// Parses this process's command line and runs it. `daemon_flags` completes the command `daemon`, and `serve` is
/// called before any thread exists. `read_setup` is for `doctor` and `uninstall`, and `page` for `ui`.
// Not inlined, so that its stack is not part of every shim.
#[inline(never)]
pub fn main(
    daemon_flags: fn(clap::Command) -> clap::Command,
    serve: fn(Server) -> ExitCode,
    read_setup: ReadSetup,
    page: PageFiles,
) -> ExitCode {
    let grammar = || grammar(daemon_flags);
    let cli = match invocation::parse(&grammar) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    // These run before any thread exists: they change namespaces and fork.
    match cli.command {
        Command::Daemon(args) => serve(Server::Daemon(args.0)),
        Command::Shim(ShimArgs { bundle }) => serve(Server::Shim { bundle }),
        Command::Netd(NetdArgs { run_root, log }) => serve(Server::Netd { run_root, log }),
        Command::Proxy { http, https } => serve(Server::Proxy { listeners: [http, https] }),
        Command::ProxyKeeper { run_root, access_log } => {
            serve(Server::ProxyKeeper { run_root, access_log })
        }
        Command::Streams { socket } => serve(Server::Streams { socket }),
        Command::SocketKeeper { socket, inode } => serve(Server::SocketKeeper { socket, inode }),
        Command::Playground(PlaygroundCommand::HostInit { netns, hostname, tethered }) => {
            shoal_playground::host_init_main(&HostInitArgs { netns, hostname, tethered })
        }
        Command::Playground(PlaygroundCommand::Enter { init_pid, detach, command }) => {
            shoal_playground::enter_main(&EnterArgs { init_pid, detach, command })
        }
        Command::Completion { shell } => {
            let name = program::program_name();
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut grammar(), name, &mut script);
            let printed = commands::print(&String::from_utf8_lossy(&script));
            printed.map_or_else(|err| err.exit_code(), |()| ExitCode::SUCCESS)
        }
        Command::Install(args) => install::install(&args, grammar())
            .map_or_else(|err| err.report(), |()| ExitCode::SUCCESS),
        _ => client_main(cli, read_setup, page),
    }
}

/// One thread is enough to wait for one answer, and starts quicker than many.
fn client_main(cli: Cli, read_setup: ReadSetup, page: PageFiles) -> ExitCode {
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
        Command::Doctor(args) => runtime.block_on(doctor::run(&cli.flags, args, read_setup)),
        Command::Uninstall(args) => runtime.block_on(install::uninstall(&args, &read_setup(None))),
        Command::Machine(command) => runtime.block_on(machine::dispatch(&cli.flags, command)),
        Command::Ui(args) => runtime.block_on(ui::run(&cli.flags, args, page)),
        _ => runtime.block_on(commands::dispatch(cli)),
    };
    // An abandoned read of standard input must not keep the process alive.
    runtime.shutdown_background();
    outcome.map_or_else(|error| error.report(), |()| ExitCode::SUCCESS)
}
