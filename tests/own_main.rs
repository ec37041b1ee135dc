//! Runs the tests of a program that has a `main` of its own, because it is also a shim or netd for
//! those tests.
//!
//! It takes the arguments that nextest gives to a test program, and prints its result as Rust's own
//! harness does, which is what `tests/guest` reads. The test programs of the engine, the agent, the
//! API and the mesh include this file.

use std::process::ExitCode;

/// A test: its name and what it does.
pub(crate) type Test = (&'static str, fn());

/// Lists or runs the tests that the arguments select, one after the other. Those named in `ignored`
/// are only counted.
pub(crate) fn run_all(groups: &[&[Test]], ignored: &[&str]) -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let has_flag = |flag: &str| args.iter().any(|arg| arg == flag);
    // `terse` is the value of `--format`, the only flag with a value that nextest passes.
    let filters: Vec<_> =
        args.iter().filter(|arg| !arg.starts_with('-') && *arg != "terse").collect();
    let matches = |name: &str, filter: &str| {
        if has_flag("--exact") { name == filter } else { name.contains(filter) }
    };
    let is_selected = |(name, _): &&Test| {
        (filters.is_empty() || filters.iter().any(|filter| matches(name, filter)))
            && (!has_flag("--ignored") || ignored.contains(name))
    };
    let selected = groups.iter().copied().flatten().filter(is_selected);
    if has_flag("--list") {
        selected.for_each(|(name, _)| println!("{name}: test"));
        return ExitCode::SUCCESS;
    }
    assert!(nix::unistd::geteuid().is_root(), "these tests make namespaces: run as root");
    let mut passed = 0;
    let mut failed = 0;
    let mut skipped = 0;
    for (name, test) in selected {
        let (count, outcome) = if ignored.contains(name) {
            (&mut skipped, "ignored")
        } else if std::panic::catch_unwind(test).is_ok() {
            (&mut passed, "ok")
        } else {
            (&mut failed, "FAILED")
        };
        *count += 1;
        println!("test {name} ... {outcome}");
    }
    let outcome = if failed == 0 { "ok" } else { "FAILED" };
    println!("\ntest result: {outcome}. {passed} passed; {failed} failed; {skipped} ignored");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
