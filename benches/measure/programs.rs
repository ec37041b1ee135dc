//! Finds the programs of rivals on the `PATH`, and reports their versions.

use crate::figures::record_version;
use anyhow::{Context as _, Result};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

/// Returns the path of the first program with that name on the `PATH`.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH")?;
    std::env::split_paths(&directories).map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Prints and records the first line of `program --version`.
pub(crate) fn report_version(program: impl AsRef<OsStr>) -> Result<()> {
    let program = program.as_ref();
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("failed to run `{}`", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next();
    let line = line.with_context(|| format!("`{}` prints no version", program.display()))?;
    record_version(&line.replace(" Version:", "").replace(" version", ""))
}
