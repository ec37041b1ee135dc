//! Tasks on the real engine and the real shim. Needs root; the binary of these tests is its own
//! shim.

#![expect(clippy::unwrap_used, reason = "a test ends at what it did not expect")]

#[path = "../../../../tests/own_main.rs"]
mod own_main;
#[path = "../../../engine/tests/it/shared.rs"]
mod shared;
mod site;
mod tasks;

use std::process::ExitCode;

/// The harness is our own, so that the same binary can be the shim: a shim must be single-threaded
/// from its start.
fn main() -> ExitCode {
    if let Some(code) = shared::as_shim() {
        return code;
    }
    shared::leave_machines_network();
    own_main::run_all(&[tasks::TESTS], &[])
}
