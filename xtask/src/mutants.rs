//! Runs cargo-mutants for a bounded time. `.cargo/mutants.toml` chooses the rules and their tests.

use crate::commands::{cargo, root, without_package};
use crate::tools;
use anyhow::{Context, Result, bail, ensure};
use std::process::Command;

const VERSION: &str = "27.1.0";

/// The exit codes after which there are results: cargo-mutants has ended, with or without mutants
/// that survived or hung, or `timeout` has ended it.
const CODES_WITH_RESULTS: [i32; 4] = [0, 2, 3, 124];

/// Tries mutants in a random order, until all are tried or `minutes` are over. Fails if one
/// survives, or if none was tested.
pub(crate) fn mutants(minutes: &str, flags: &[&str]) -> Result<()> {
    let Ok(minutes @ 1..) = minutes.parse::<u16>() else {
        bail!("`{minutes}` is not a number of minutes: use `cargo xtask mutants MINUTES [FLAG…]`");
    };
    let mut command = Command::new("timeout");
    // After SIGINT, cargo-mutants ends its children and removes its copy of the sources.
    command.args(["--foreground", "--signal", "INT", &format!("{minutes}m")]);
    command.arg(tools::rust_program("cargo-mutants", VERSION)?);
    command.args(["mutants", "--shuffle", "--output", "target"]).args(flags);
    if !flags.contains(&"--package") {
        command.args([
            "--package",
            "shoal-model",
            "--package",
            "shoal-store",
            "--package",
            "shoal-rules",
        ]);
    }
    command.env("CARGO", cargo(&[]).get_program()).env("CARGO_INCREMENTAL", "1");
    // Disable proptest's shrinking, because it only matters here whether a test fails.
    command.env("PROPTEST_MAX_SHRINK_ITERS", "0").current_dir(root());
    let status = without_package(&mut command).status().context("failed to run cargo-mutants")?;
    let has_results = status.code().is_some_and(|code| CODES_WITH_RESULTS.contains(&code));
    ensure!(has_results, "cargo-mutants ended with {status}");

    let listed = |name: &str| {
        let path = root().join("target/mutants.out").join(name);
        std::fs::read_to_string(&path).with_context(|| format!("failed to read {path:?}"))
    };
    let caught = listed("caught.txt")?.lines().count() + listed("timeout.txt")?.lines().count();
    let missed = listed("missed.txt")?;
    println!("\nthe tests caught {caught} mutants, and missed {}", missed.lines().count());
    ensure!(
        missed.is_empty(),
        "each missed mutant needs a test, or a reason in .cargo/mutants.toml:\n{missed}"
    );
    ensure!(caught > 0, "no mutant was tested: allow more minutes, or use other flags");
    Ok(())
}
