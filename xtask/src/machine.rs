//! Checks this machine's prerequisites: programs, Debian packages, and root.

use crate::commands::run;
use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::process::Command;

pub(crate) fn is_installed(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from);
    std::env::split_paths(&paths).chain(system).any(|dir| dir.join(program).exists())
}

/// Installs the missing packages without starting any service that they bring.
pub(crate) fn install(wanted: &[(&str, &str)]) -> Result<()> {
    let missing: Vec<_> = wanted
        .iter()
        .filter(|(_, program)| !is_installed(program))
        .map(|(package, _)| *package)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !is_installed("apt-get") || !is_root()? {
        bail!("install these Debian packages first: {}", missing.join(", "));
    }
    run(Command::new("apt-get").args(["update", "-qq"]))?;
    let mut install = Command::new("apt-get");
    install.env("DEBIAN_FRONTEND", "noninteractive").env("RUNLEVEL", "1");
    run(install.args(["install", "-y", "-qq", "--no-install-recommends"]).args(missing))
}

pub(crate) fn is_root() -> Result<bool> {
    let status = std::fs::read_to_string("/proc/self/status").context("failed to read the user")?;
    let uid = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    Ok(uid.and_then(|line| line.split_whitespace().nth(1)) == Some("0"))
}

pub(crate) fn require_root() -> Result<()> {
    if !is_root()? {
        bail!("the tests create namespaces and mounts: run as root, or try `cargo xtask fast`");
    }
    require_namespaces()
}

/// Fails for root in a container without privileges, before minutes are spent on a build.
pub(crate) fn require_namespaces() -> Result<()> {
    let probe = Command::new("unshare").args(["--net", "--mount", "true"]).output();
    if is_root()? && probe.is_ok_and(|output| !output.status.success()) {
        bail!(
            "root can't create namespaces here, as in a container without privileges. Use a \
             virtual machine or `docker run --privileged`, or run `cargo xtask fast` for the \
             tests that need no namespaces"
        );
    }
    Ok(())
}
