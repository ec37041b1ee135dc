//! Checks the dependencies against `deny.toml`.

use crate::{cargo, is_installed, root, run, without_package};
use anyhow::Result;
use std::path::PathBuf;
use std::process::Command;

const VERSION: &str = "0.19.0";

/// Licences, bans and sources are always checked, and advisories if their database can be fetched.
pub(crate) fn deny() -> Result<()> {
    let program = cargo_deny()?;
    let deny = |args: &[&str]| {
        let mut command = Command::new(&program);
        run(without_package(&mut command).current_dir(root()).arg("--workspace").args(args))
    };
    deny(&["check", "licenses", "bans", "sources"])?;
    if deny(&["fetch", "db"]).is_err() {
        println!("\nadvisories were NOT checked: their database could not be fetched");
        return Ok(());
    }
    deny(&["check", "advisories"])
}

/// Installs it below `target` if this machine has none. conda-forge's build saves minutes of compiling.
fn cargo_deny() -> Result<PathBuf> {
    if is_installed("cargo-deny") {
        return Ok("cargo-deny".into());
    }
    let dir = root().canonicalize()?.join(format!("target/cargo-deny-{VERSION}"));
    let program = dir.join("bin/cargo-deny");
    if !program.exists() && is_installed("micromamba") {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        if let Err(error) = run(create.arg(&dir).arg(format!("cargo-deny={VERSION}"))) {
            println!("{error:#}; compiling cargo-deny instead");
        }
    }
    if !program.exists() {
        let package = format!("cargo-deny@{VERSION}");
        run(cargo(&["install", &package, "--locked", "--debug", "--root"]).arg(&dir))?;
    }
    Ok(program)
}
