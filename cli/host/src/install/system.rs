//! Runs the machine's system tools: those of systemd, and those that manage groups.

use shoal_client::server::{CliError, PACKAGE_BINARY, PACKAGE_UNITS, Result};
use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(super) const UNIT: &str = "shoal.service";
/// The daemon lets the members of this group use its socket.
pub(super) const GROUP: &str = "shoal";
/// The path of the running executable. It works even if the file has been replaced.
pub(super) const OWN_BINARY: &str = "/proc/self/exe";
const LOCK: &str = "/run/shoal-install.lock";

/// An exclusive lock on the installation, released when dropped.
pub(super) struct Installation {
    /// Whether the installed files belong to the package manager.
    pub(super) is_packaged: bool,
    _lock: File,
}

impl Installation {
    /// Takes the lock, waiting for any other run to finish. A run continues even after it has lost
    /// its ssh connection.
    pub(super) fn lock() -> Result<Self> {
        if !nix::unistd::geteuid().is_root() {
            return Err(CliError::refused("only root can do this: run the command with `sudo`"));
        }
        if !Path::new("/run/systemd/system").exists() {
            return Err(CliError::refused(
                "this machine does not run systemd: configure its service manager to start `shoal \
                 daemon`",
            ));
        }
        let is_packaged = PACKAGE_UNITS.iter().any(|unit| Path::new(unit).exists());
        if is_packaged && !is_same_file(OWN_BINARY, PACKAGE_BINARY) {
            return Err(CliError::Refused(format!(
                "Shoal was installed from a package: use the package manager, or `{PACKAGE_BINARY}`"
            )));
        }
        let lock = File::options().append(true).create(true).mode(0o600).open(LOCK);
        let lock = lock.and_then(|lock| lock.lock().map(|()| lock));
        Ok(Self { is_packaged, _lock: lock.map_err(CliError::file("lock", LOCK.as_ref()))? })
    }
}

/// The state of a systemd unit. A unit that does not exist is neither active nor enabled.
#[derive(Default)]
pub(super) struct Unit {
    pub(super) is_active: bool,
    /// Whether the unit is neither active, nor starting, nor stopping.
    pub(super) is_stopped: bool,
    pub(super) is_enabled: bool,
    pub(super) needs_reload: bool,
    pub(super) file: PathBuf,
    pid: u32,
}

impl Unit {
    pub(super) fn of(name: &str) -> Result<Self> {
        let wanted = "--property=ActiveState,UnitFileState,NeedDaemonReload,FragmentPath,MainPID";
        let mut unit = Self::default();
        for line in output(&["systemctl", "show", wanted, name])?.lines() {
            match line.split_once('=') {
                Some(("ActiveState", state)) => {
                    unit.is_active = matches!(state, "active" | "reloading");
                    unit.is_stopped = matches!(state, "inactive" | "failed");
                }
                Some(("UnitFileState", state)) => unit.is_enabled = state == "enabled",
                Some(("NeedDaemonReload", answer)) => unit.needs_reload = answer == "yes",
                Some(("FragmentPath", path)) => unit.file = path.into(),
                Some(("MainPID", pid)) => unit.pid = pid.parse().unwrap_or_default(),
                _ => {}
            }
        }
        Ok(unit)
    }

    pub(super) fn runs(&self, binary: &Path) -> bool {
        is_same_file(format!("/proc/{}/exe", self.pid), binary)
    }
}

pub(super) fn is_same_file(one: impl AsRef<Path>, other: impl AsRef<Path>) -> bool {
    let identity =
        |path: &Path| std::fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    identity(one.as_ref()).is_some_and(|one| Some(one) == identity(other.as_ref()))
}

pub(super) fn has_group() -> bool {
    run(&["getent", "group", GROUP]).is_ok()
}

pub(super) fn run(words: &[&str]) -> Result<()> {
    output(words).map(drop)
}

/// Runs a program, which is the first of `words`. If it fails, the error includes the program's
/// message.
pub(super) fn output(words: &[&str]) -> Result<String> {
    let line = words.join(" ");
    let mut command = Command::new(words.first().copied().unwrap_or_default());
    // After `su`, the user's PATH lacks the directories of root's tools.
    command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    let output = command.args(words.iter().skip(1)).stdin(Stdio::null()).output();
    let output = output.map_err(CliError::io(format!("run `{line}`")))?;
    if !output.status.success() {
        let status = output.status;
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(CliError::Refused(format!("`{line}` failed ({status}): {}", stderr.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
