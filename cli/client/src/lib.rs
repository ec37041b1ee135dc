//! The command line of `shoal`, and the client commands.
//!
//! A command parses its arguments, makes a request and renders the answer. Data goes to standard
//! output, and everything else to standard error. Called by the name `docker`, the program behaves
//! as Docker's client (docs/reference/client.md).
//!
//! # Modules
//!
//! * `args` defines what can be typed, `spec` turns flags into the API's objects, `commands` makes
//!   the requests, and `render` turns the answers into text.
//! * `connection` chooses the daemon and connects to it, and `client` speaks HTTP with it. Over
//!   ssh, all connections to a machine share one login and one session.
//! * `commands::login` creates the contexts that point to an access port, and
//!   `connection::access_port` verifies that port by its root CA.
//! * `commands::scope` says whether a command is about one machine or about the cluster. For the
//!   cluster, `connection::managers` finds a manager that answers, among those that
//!   `connection::roster` has stored.
//! * `commands::directory` gives a command the stack and the cluster of the working directory.
//! * `commands::stack` also finds the Compose files, builds their images, and gets a release's
//!   commit, branch and message from `git`.
//! * `masking` keeps the values of a stack's variables out of the output.
//! * `escaping` replaces `eprint!` and `eprintln!`, so that no message sends control characters to
//!   a terminal.
//! * `archive` packs and unpacks the user's files, and `checkout` makes them the same on every
//!   laptop.
//! * `doctor` checks a daemon and its cluster without changing them, and writes the file for a bug
//!   report. See docs/reference/doctor.md.
//! * `machine` sets up servers over ssh, and keeps no state of its own. See
//!   docs/reference/machines.md.
//! * [`server`] dispatches the commands that run only on a Linux server.
//! * `ui` is the dashboard's server. It keeps no state, and decides nothing about rights.
//!   `cli/build.rs` embeds the page from `web/dist`. The daemon serves it on the access port
//!   through [`serve_page`]. See docs/reference/dashboard.md.
//!
//! # What it never does
//!
//! The client makes no decisions about the cluster. It depends on neither the engine nor the
//! manager, so changing them does not recompile it.
//!
//! It uses nothing that only Linux has, because it is also built for macOS. `cargo xtask cross`
//! checks that.
//!
//! # Invariants
//!
//! * After any failure of `machine`, running the same command again finishes the job.
//! * A machine-scoped command never fails over to another machine. No write is sent to a manager
//!   that has not proved that it belongs to the context's cluster, and no write is retried unless
//!   that is safe.
//! * A server's binary that was downloaded is used only if the key in this program has signed it.
//! * The output of another machine is bounded, and never becomes part of a command.
//! * The dashboard's server asks the daemon to limit the rights of each connection. It passes on no
//!   request of the page until the daemon has confirmed that limit.

// Declared first, because its macros are visible only in the modules that follow it.
#[macro_use]
mod escaping;

mod archive;
mod args;
mod checkout;
mod client;
mod commands;
mod connection;
mod destination;
mod doctor;
mod error;
#[cfg(test)]
mod golden;
mod help;
mod installed;
mod interrupt;
mod invocation;
mod json;
mod local_time;
mod machine;
mod masking;
mod membership;
mod program;
mod render;
mod repository;
pub mod server;
mod spec;
mod terminal;
mod ui;
mod volume_programs;
mod wait;

pub use error::usage;
pub use ui::{EDITOR_MODE, PageFiles, editor_main, serve_page};

use args::daemon::{NetdArgs, ShimArgs};
use args::{Cli, Command};
use clap::CommandFactory;
use error::{CliError, Result};
use server::{HostCommand, Server, ServerCommand, run_to_end};
use std::process::ExitCode;

/// The definitions of all commands. `daemon_flags` completes the command `daemon`.
pub fn grammar(daemon_flags: fn(clap::Command) -> clap::Command) -> clap::Command {
    let root = Cli::command().mut_subcommand("daemon", |daemon| daemon.defer(daemon_flags));
    // Scripts look for commands under the heading `Commands:` in the help of `docker`.
    if program::program_name() == "docker" { root } else { root.help_template(help::FIRST_SCREEN) }
}

/// Parses this process's command line and runs it. `server` is `None` in the binary that has only
/// the client. `page` is for `ui`.
// Not inlined, so that its stack frame does not add to the memory of every shim process.
#[inline(never)]
pub fn main(server: Option<Server>, page: PageFiles) -> ExitCode {
    program::set_has_server(server.is_some());
    let grammar = || grammar(server.map_or(any_flags, |server| server.daemon_flags));
    let cli = match invocation::parse(&grammar) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    let (name, command) = match cli.command {
        Command::Daemon(args) => ("daemon", ServerCommand::Daemon(args.0)),
        Command::Shim(ShimArgs { bundle }) => ("shim", ServerCommand::Shim { bundle }),
        Command::Netd(NetdArgs { run_root, log }) => {
            ("netd", ServerCommand::Netd { run_root, log })
        }
        Command::Proxy { http, https } => {
            ("proxy", ServerCommand::Proxy { listeners: [http, https] })
        }
        Command::ProxyKeeper { run_root, access_log } => {
            ("proxy-keeper", ServerCommand::ProxyKeeper { run_root, access_log })
        }
        Command::Streams { socket } => ("streams", ServerCommand::Streams { socket }),
        Command::SocketKeeper { socket, inode } => {
            ("socket-keeper", ServerCommand::SocketKeeper { socket, inode })
        }
        Command::Install(args) => {
            let grammar = Box::new(grammar());
            ("install", ServerCommand::Host(HostCommand::Install { args, grammar }))
        }
        Command::Uninstall(args) => {
            ("uninstall", ServerCommand::Host(HostCommand::Uninstall(args)))
        }
        Command::Playground(command) => {
            ("playground", ServerCommand::Host(HostCommand::Playground(command)))
        }
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut grammar(), program::program_name(), &mut script);
            return show(&String::from_utf8_lossy(&script));
        }
        Command::Commands => return show(&help::grouped(grammar()).render_help().to_string()),
        _ => return run_to_end(client_main(cli, server, page)),
    };
    match server {
        Some(server) => (server.run)(command),
        None => CliError::needs_server(name).report(),
    }
}

fn show(text: &str) -> ExitCode {
    commands::print(text).map_or_else(|err| err.exit_code(), |()| ExitCode::SUCCESS)
}

/// The client-only binary does not know the daemon's flags. It accepts any flags, so that it can
/// tell the user where to run the command.
fn any_flags(daemon: clap::Command) -> clap::Command {
    let flags = clap::Arg::new("flags").num_args(0..).allow_hyphen_values(true).hide(true);
    daemon
        .arg(flags)
        .after_help("The daemon runs on a Linux server. This program is only the client.")
}

async fn client_main(mut cli: Cli, server: Option<Server>, page: PageFiles) -> Result<()> {
    connection::config::choose_dir(cli.flags.config.as_deref());
    let directory = commands::directory::enter(&mut cli)?;
    match cli.command {
        Command::Doctor(args) => {
            doctor::run(&cli.flags, args, server.map(|server| server.examine)).await
        }
        Command::Machine(command) => machine::dispatch(&cli.flags, command).await,
        Command::Ui(args) => ui::run(&cli.flags, args, page).await,
        _ => commands::dispatch(cli, &directory).await,
    }
}
