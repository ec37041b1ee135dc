//! Tests of the engine against the real kernel and the real runtime. They need root. The test
//! binary also serves as the shim.
//!
//! Each run has a network namespace of its own. Each engine has its own data root, run root, cgroup
//! parent, instance tag and bridge subnet, and removes what it has made.

#![expect(clippy::unwrap_used, reason = "a test ends at what it did not expect")]

mod bench;
mod containers;
mod freeze;
mod objects;
mod options;
#[path = "../../../../tests/own_main.rs"]
mod own_main;
mod restart;
mod shared;
mod support;

use std::process::ExitCode;

/// A custom test harness, so that this binary can also run as the shim, which must be
/// single-threaded from its start.
fn main() -> ExitCode {
    if let Some(code) = shared::as_shim() {
        return code;
    }
    if std::env::args().nth(1).as_deref() == Some("engine") {
        return restart::engine_process();
    }
    if std::env::args().nth(1).as_deref() == Some("freezer") {
        return freeze::engine_process();
    }
    shared::leave_machines_network();
    own_main::run_all(
        &[
            freeze::TESTS,
            containers::TESTS,
            options::TESTS,
            objects::TESTS,
            restart::TESTS,
            bench::TESTS,
        ],
        &[],
    )
}
