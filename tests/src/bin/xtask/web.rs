//! Builds the dashboard in `web/`. Cargo only embeds the result, so that the product builds without Node.js.

use crate::{install, output, root, run};
use anyhow::Result;
use std::process::Command;

const TOOLS: &[(&str, &str)] = &[("nodejs", "node"), ("npm", "npm")];
const BUILT: &str = "web/dist/index.html.gz";

/// Installs the libraries of the lock file, without running any script of theirs, and builds `web/dist`.
pub(crate) fn build() -> Result<()> {
    install(TOOLS)?;
    npm(&["ci", "--ignore-scripts", "--no-audit", "--no-fund"])?;
    npm(&["run", "build"])
}

/// Builds if a source is newer than the result. Each build makes cargo link `shoal` again.
pub(crate) fn build_if_stale() -> Result<()> {
    if ![BUILT, "web/node_modules"].iter().all(|path| root().join(path).exists()) {
        return build();
    }
    let mut find = Command::new("find");
    find.current_dir(root()).args(["web", "docs/reference/openapi.json"]);
    find.args(["(", "-name", "node_modules", "-o", "-name", "dist", ")", "-prune", "-o"]);
    find.args(["-type", "f", "-newer", BUILT, "-print", "-quit"]);
    if output(&mut find)?.is_empty() { Ok(()) } else { build() }
}

fn npm(args: &[&str]) -> Result<()> {
    run(Command::new("npm").args(args).current_dir(root().join("web")))
}
