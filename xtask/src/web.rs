//! Builds the dashboard in `web/`. Cargo only embeds the result, so that the product builds without
//! Node.js.

use crate::commands::{cargo, example, output, root, run, sealed};
use crate::machine::{install, is_installed, require_root};
use crate::{nodejs, tools};
use anyhow::Result;
use std::process::Command;

const BUILT: &str = "web/dist/index.html.gz";

/// Installs the libraries of the lock file, without running any script of theirs, and builds
/// `web/dist`.
pub(crate) fn build() -> Result<()> {
    npm(&["ci", "--ignore-scripts", "--no-audit", "--no-fund"])?;
    npm(&["run", "build"])
}

/// Builds the dashboard if it can, for a user's first build, which must not depend on Node.js.
/// Returns whether there is a page to embed.
pub(crate) fn build_if_possible() -> bool {
    if !nodejs::PACKAGES.iter().all(|(_, program)| is_installed(program)) {
        println!("The dashboard is not built, because that needs Node.js and npm.");
    } else if let Err(error) = build_if_stale() {
        println!("WARNING: continuing without building the dashboard: {error:#}");
    }
    root().join(BUILT).exists()
}

/// Builds the dashboard only if a source file is newer than the output, because each build makes
/// cargo link `shoal` again.
pub(crate) fn build_if_stale() -> Result<()> {
    if ![BUILT, "web/node_modules"].iter().all(|path| root().join(path).exists()) {
        return build();
    }
    let mut find = Command::new("find");
    // The types that `check` generates don't count as sources, because they are no part of the
    // built dashboard.
    find.current_dir(root()).arg("web");
    find.args([
        "(",
        "-name",
        "node_modules",
        "-o",
        "-name",
        "dist",
        "-o",
        "-name",
        "*.d.ts",
        ")",
        "-prune",
        "-o",
    ]);
    find.args(["-type", "f", "-newer", BUILT, "-print", "-quit"]);
    if output(&mut find)?.is_empty() { Ok(()) } else { build() }
}

/// Runs `web/test/bench.ts` against the `dist` profile.
pub(crate) fn bench() -> Result<()> {
    require_root()?;
    install(&[
        ("chromium-headless-shell", "chromium-headless-shell"),
        ("busybox-static", "busybox"),
    ])?;
    nodejs::install()?;
    build_if_stale()?;
    run(&mut cargo(&["build", "--profile", "dist", "--package", "shoal-cli", "--bin", "shoal"]))?;
    let shoal = example("", "dist")?.with_file_name("shoal");
    npm(&["run", "bench", "--", &shoal.to_string_lossy()])
}

/// Checks the page's types against the OpenAPI document, and its format.
pub(crate) fn check() -> Result<()> {
    nodejs::install()?;
    build_if_stale()?;
    // npm is cut off from the network only on Linux, because other systems have no network
    // namespaces.
    let mut npm = if cfg!(target_os = "linux") { sealed("npm") } else { Command::new("npm") };
    run_in_web(npm.args(["run", "check"]))
}

fn npm(args: &[&str]) -> Result<()> {
    run_in_web(nodejs::npm()?.args(args))
}

fn run_in_web(npm: &mut Command) -> Result<()> {
    run(npm.env("PATH", tools::path_with(&[])?).current_dir(root().join("web")))
}
