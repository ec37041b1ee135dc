//! Runs programs, cargo among them, and finds what cargo has built.

use anyhow::{Context, Result, bail};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The cargo arguments of the quick build. They decide the features of all crates. Selecting the
/// whole workspace and an example gives the same features as in the tests, so the two builds share
/// every crate.
pub(crate) const QUICK_BUILD: [&str; 5] = ["--workspace", "--bin", "shoal", "--example", "shim"];

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(crate) fn run(command: &mut Command) -> Result<()> {
    let words: Vec<_> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
    // An argument of several lines is printed as `…`, because a filter for tests can fill pages.
    let words = words.iter().map(|word| word.to_string_lossy());
    let words = words.map(|word| if word.contains('\n') { "…".into() } else { word });
    let line = words.collect::<Vec<_>>().join(" ");
    println!("\n$ {line}");
    let status = command.status().with_context(|| format!("failed to run `{line}`"))?;
    if !status.success() {
        bail!("`{line}` ended with {status}");
    }
    Ok(())
}

/// Runs a command, and returns its output without the blanks around it.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("failed to run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?} ended with {}", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Cargo's target directory. This program is in `TARGET/debug` below it.
pub(crate) fn target_dir() -> Result<PathBuf> {
    let own = std::env::current_exe().context("failed to find this program")?;
    Ok(own.ancestors().nth(3).context("this program is not in a target directory")?.to_owned())
}

pub(crate) fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    without_package(&mut command).args(args).current_dir(root());
    command
}

/// A command that runs in a network without outbound access, as all tests and benchmarks do.
pub(crate) fn sealed(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(root().join("tests/sealed.sh"));
    command.arg(program);
    command
}

/// Removes the package variables that `cargo run` sets for this program. ring's build script
/// watches them, so ring and all its dependents would be compiled again.
pub(crate) fn without_package(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        let starts = |prefix| name.to_string_lossy().starts_with(prefix);
        if starts("CARGO_PKG_") || starts("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Makes the quick build of `shoal`, and returns its path.
pub(crate) fn quick_build() -> Result<PathBuf> {
    run(cargo(&["build"]).args(QUICK_BUILD))?;
    Ok(example("", "debug")?.with_file_name("shoal"))
}

/// Returns the path of an example that was built with `profile`.
pub(crate) fn example(name: &str, profile: &str) -> Result<PathBuf> {
    // This program is in `debug`, beside `dist`.
    let own = std::env::current_exe().context("failed to find this program")?;
    let profiles = own.ancestors().nth(2);
    let profiles = profiles.context("this program is not in a target directory")?;
    Ok(profiles.join(profile).join("examples").join(name))
}
