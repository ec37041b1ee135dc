//! Tests of the mesh on the real kernel, between hosts that are network namespaces. They need root.
//! The test binary also acts as `shoal netd`.
//!
//! `SHOAL_TEST_WIREGUARD=kernel` runs the tests on the kernel's WireGuard device, if the kernel has
//! one.

#![expect(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod bench;
mod flows;
mod hosts;
mod keys;
mod life;
mod overlay;
#[path = "../../../tests/own_main.rs"]
mod own_main;
mod paths;
mod traffic;

use own_main::Test;
use std::process::ExitCode;

/// The harness is our own, so that the same binary can be netd.
fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().collect();
    if args.get(1).map(String::as_str) == Some("netd") {
        return netd(args.get(3).map_or("", String::as_str));
    }
    if args.get(1).map(String::as_str) == Some("bench") {
        bench::run();
        return ExitCode::SUCCESS;
    }
    let ignored = if hosts::on_kernel() { USERSPACE_ONLY } else { &[] };
    let groups = [traffic::TESTS, life::TESTS, keys::TESTS, paths::TESTS, overlay::TESTS];
    own_main::run_all(&groups, ignored)
}

/// The tests that stop or restart netd. They don't apply to the kernel's device.
const USERSPACE_ONLY: &[&str] =
    &["a_killed_netd_is_back_within_a_second", "netd_ends_with_its_run_root"];

fn netd(run_root: &str) -> ExitCode {
    let args = shoal_overlay_net::netd::NetdArgs { run_root: run_root.into() };
    match shoal_overlay_net::netd::main(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => {
            eprintln!("netd: {}", shoal_model::primitives::error::chain(&err));
            ExitCode::FAILURE
        }
    }
}
