//! The API over a real socket: real clients, a real engine, and a cluster that stands in for the
//! managers. Needs root; the binary of these tests is its own shim, so the harness is our own: a
//! shim is single-threaded from its start.

#![expect(
    clippy::unwrap_used,
    reason = "a test fails by panicking; without the built-in harness clippy does not know that this is one"
)]

mod cluster;
mod containers;
mod dialect;
mod docker_cli;
mod harness;
#[path = "../../../../tests/own_main.rs"]
mod own_main;
mod refusals;
#[path = "../../../engine/tests/it/shared.rs"]
mod shared;

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Some(code) = shared::as_shim() {
        return code;
    }
    shared::leave_machines_network();
    own_main::run_all(&[containers::TESTS, dialect::TESTS, docker_cli::TESTS, refusals::TESTS], &[])
}
