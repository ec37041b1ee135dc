//! The other versions of `shoal` that `cargo xtask upgrade` needs.

use crate::commands::{QUICK_BUILD, cargo, root, run, target_dir};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Turns the last commit into a made-up next version: one more feature level, and a field in a
/// service, a task and a status.
const NEXT_VERSION: &str = "tests/it/upgrades/next-version.patch";

/// Builds `commit`.
pub(crate) fn build_commit(commit: &str) -> Result<PathBuf> {
    build(commit, None)
}

/// Builds the last commit with [`NEXT_VERSION`] applied.
pub(crate) fn build_next() -> Result<PathBuf> {
    build("HEAD", Some(NEXT_VERSION))
}

/// Builds in a clone. The binary is kept for the next run.
fn build(commit: &str, patch: Option<&str>) -> Result<PathBuf> {
    let mut resolve = Command::new("git");
    resolve.args(["rev-parse", "--verify", "--quiet", &format!("{commit}^{{commit}}")]);
    let resolved = resolve.current_dir(root()).output().context("failed to run git")?;
    ensure!(resolved.status.success(), "`{commit}` is not a commit of this repository");
    let hash = String::from_utf8(resolved.stdout)?.trim().to_owned();
    let binary = place_for(&patch.map_or_else(|| hash.clone(), |_| format!("{hash}-next")))?;
    if !binary.exists() {
        in_clone(&hash, |clone| {
            let mut build = cargo(&["build", "--locked", "--target-dir", "target"]);
            if let Some(patch) = patch {
                run(Command::new("git").args(["apply", patch]).current_dir(clone))?;
                // Share the tests' build directory, to reuse its third-party crates. Cargo keeps
                // the clone's own crates separate, because their `.cargo/rustc.sh` has another
                // path.
                build.args(QUICK_BUILD).env("CARGO_BUILD_BUILD_DIR", target_dir()?);
            }
            build.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
            keep(build.current_dir(clone), &binary)
        })?;
    }
    Ok(binary)
}

/// Runs `body` in a temporary clone at `commit`.
pub(crate) fn in_clone<T>(commit: &str, body: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    // Clone outside of this checkout, because cargo would otherwise apply its configuration twice.
    let clone = std::env::temp_dir().join(format!("shoal-build-{}", std::process::id()));
    std::fs::create_dir(&clone)?;
    let git = || Command::new("git");
    let outcome = run(git().args(["clone", "--quiet"]).arg(root()).arg(&clone))
        .and_then(|()| run(git().args(["checkout", "--quiet", commit]).current_dir(&clone)))
        .and_then(|()| body(&clone));
    std::fs::remove_dir_all(&clone)?;
    outcome
}

/// Runs `build`, and copies the `shoal` that it made to `binary`.
fn keep(build: &mut Command, binary: &Path) -> Result<()> {
    build.arg("--message-format=json-render-diagnostics").stderr(std::process::Stdio::inherit());
    let output = build.output().context("failed to run cargo")?;
    ensure!(output.status.success(), "failed to build `{}`", binary.display());
    let built = String::from_utf8(output.stdout)?.lines().find_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(PathBuf::from(message["executable"].as_str()?)).filter(|path| path.ends_with("shoal"))
    });
    let staged = binary.with_extension("new");
    std::fs::copy(built.context("cargo did not build `shoal`")?, &staged)?;
    Ok(std::fs::rename(staged, binary)?)
}

fn place_for(version: &str) -> Result<PathBuf> {
    let directory = root().join("target/upgrade").join(version);
    std::fs::create_dir_all(&directory)?;
    Ok(directory.canonicalize()?.join("shoal"))
}
