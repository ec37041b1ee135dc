//! Installs the programs that checks need below `target`, if this machine lacks them.

use crate::{cargo, is_installed, root, run};
use anyhow::Result;
use std::path::PathBuf;
use std::process::Command;

/// The path of a program that is written in Rust. It is compiled only if conda-forge's build can't be had.
pub(crate) fn rust_program(name: &str, version: &str) -> Result<PathBuf> {
    if is_installed(name) {
        return Ok(name.into());
    }
    if let Some(program) = from_conda_forge(name, version, name) {
        return Ok(program);
    }
    let dir = root().join(format!("target/{name}-{version}"));
    let package = format!("{name}@{version}");
    run(cargo(&["install", &package, "--locked", "--debug", "--root"]).arg(&dir))?;
    Ok(dir.join("bin").join(name))
}

/// The path of `program` in a package of conda-forge. `None` if the machine has no micromamba, or that fails.
pub(crate) fn from_conda_forge(package: &str, version: &str, program: &str) -> Option<PathBuf> {
    let dir = root().canonicalize().ok()?.join(format!("target/{package}-{version}"));
    let program = dir.join("bin").join(program);
    if !program.exists() && is_installed("micromamba") {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        if let Err(error) = run(create.arg(&dir).arg(format!("{package}={version}"))) {
            println!("{error:#}; compiling {package} instead");
        }
    }
    program.exists().then_some(program)
}
