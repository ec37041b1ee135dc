//! Provides the version of Node.js that the dashboard's tests and lints need. Debian's is too old
//! for Playwright and ESLint.

use crate::commands::{output, run};
use crate::machine;
use crate::tools::{self, NODEJS_VERSION, installed_node, node_directory};
use anyhow::{Context as _, Result, ensure};
use std::path::PathBuf;
use std::process::Command;

/// Debian's packages, each with its program. Their npm works with any Node.js.
pub(crate) const PACKAGES: &[(&str, &str)] = &[("nodejs", "node"), ("npm", "npm")];

/// Returns the `npm` command. It installs npm if this machine lacks it.
pub(crate) fn npm() -> Result<Command> {
    machine::install(PACKAGES)?;
    Ok(Command::new("npm"))
}

/// Installs [`NODEJS_VERSION`] below `target`, unless the machine's own Node.js is new enough. It
/// comes from conda-forge, or, on Linux without micromamba, from npm's registry.
pub(crate) fn install() -> Result<()> {
    let own = output(Command::new("node").arg("--version"));
    if installed_node().is_some() || own.is_ok_and(|version| is_new_enough(&version)) {
        return Ok(());
    }
    let program =
        tools::from_conda_forge("nodejs", NODEJS_VERSION, "node").map_or_else(from_npm, Ok)?;
    // A link keeps the other programs of conda-forge's package, such as openssl, off the `PATH`.
    std::fs::create_dir_all(node_directory()?)?;
    std::os::unix::fs::symlink(program, node_directory()?.join("node"))
        .context("failed to link Node.js")
}

fn from_npm() -> Result<PathBuf> {
    let advice = format!("install Node.js {NODEJS_VERSION} or later");
    ensure!(cfg!(target_os = "linux"), advice);
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let package = format!("node-linux-{architecture}@{NODEJS_VERSION}");
    let mut npm = npm()?;
    npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", &package, "--prefix"]);
    run(npm.arg(node_directory()?)).context(advice)?;
    Ok(node_directory()?.join("node_modules/.bin/node"))
}

/// Whether the output of `node --version`, such as `v18.20.4`, has at least the major version of
/// [`NODEJS_VERSION`].
fn is_new_enough(version: &str) -> bool {
    let major = |text: &str| text.trim_start_matches('v').split('.').next()?.parse::<u32>().ok();
    major(version) >= major(NODEJS_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::root;

    #[test]
    fn the_accepted_versions_are_those_that_the_dashboard_requires() {
        let manifest = std::fs::read(root().join("web/package.json")).unwrap();
        let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
        let required = manifest["engines"]["node"].as_str().unwrap().trim_start_matches(">=");
        let major: u32 = required.parse().unwrap();
        let versions = [major - 1, major, major + 100].map(|major| format!("v{major}.0.0"));
        assert_eq!(versions.map(|version| is_new_enough(&version)), [false, true, true]);
        assert!(!is_new_enough(""));
    }
}
