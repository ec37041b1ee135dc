//! The `shoal` binary: the client, the daemon, and the small processes that the daemon starts.

mod allocator;
mod daemon;
mod editor;
#[cfg(test)]
mod guides;
#[cfg(test)]
mod reference;

use shoal_client::PageFiles;
use shoal_client::server::{Server, ServerCommand};
use shoal_daemon::{Program, ServePage};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

static PAGE: PageFiles = include!(concat!(env!("OUT_DIR"), "/page_files.rs"));

/// The handler with which the access port serves the dashboard. It uses the same code as `shoal
/// ui`.
const SERVE_PAGE: ServePage = |request, connect| shoal_client::serve_page(PAGE, request, connect);

const SERVER: Server = Server {
    daemon_flags: |command| daemon::with_flags(command, Program::Shoal),
    run: serve,
    examine: |data_root| shoal_host::examine(&daemon::setup(data_root)),
};

fn main() -> ExitCode {
    if cfg!(panic = "unwind") {
        abort_on_panic();
    }
    shoal_spawn::runtime::release_memory_with(allocator::release_free_pages);
    match shim_bundle(std::env::args_os()) {
        Some(bundle) => shim(bundle),
        None => daemon::run_if_invoked(SERVE_PAGE)
            .or_else(editor::run_if_invoked)
            .unwrap_or_else(|| shoal_client::main(Some(SERVER), PAGE)),
    }
}

/// Makes a panic abort the whole process, as in the optimised builds, instead of ending only one
/// task. The quick build uses unwinding, because it shares its crates with the tests.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

/// Returns the bundle path if the daemon started this process as a shim. There is one shim per
/// container, so shims avoid the time and memory cost of the full command-line parser.
fn shim_bundle(mut args: impl Iterator<Item = OsString>) -> Option<PathBuf> {
    let mode = args.nth(1)?;
    let flag = args.next()?;
    let bundle = args.next()?;
    (mode == "shim" && flag == "--bundle" && args.next().is_none()).then(|| bundle.into())
}

fn shim(bundle: PathBuf) -> ExitCode {
    shoal_runtime::shim_main(shoal_runtime::ShimArgs { bundle })
}

fn serve(command: ServerCommand) -> ExitCode {
    match command {
        ServerCommand::Daemon(flags) => {
            shoal_daemon::main(&daemon::invocation(&flags, Program::Shoal), SERVE_PAGE)
        }
        ServerCommand::Shim { bundle } => shim(bundle),
        ServerCommand::Netd { run_root, log } => shoal_daemon::netd_main(&run_root, &log),
        ServerCommand::Proxy { listeners } => shoal_daemon::proxy_main(listeners),
        ServerCommand::ProxyKeeper { run_root, access_log } => {
            shoal_daemon::proxy_keeper_main(run_root, access_log)
        }
        ServerCommand::Streams { socket } => shoal_daemon::streams_main(&socket),
        ServerCommand::SocketKeeper { socket, inode } => {
            shoal_daemon::socket_keeper_main(socket, inode)
        }
        ServerCommand::Host(command) => shoal_host::run(command, || daemon::setup(None)),
    }
}
