//! Tests of the API over a real socket, with real clients, a real engine and fake managers. They
//! need root. The test binary also acts as the shim, so it uses a custom harness, because a shim
//! must be single-threaded from its start.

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
