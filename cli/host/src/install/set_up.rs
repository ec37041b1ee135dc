//! `shoal install`

use super::changes::{Changes, warn};
use super::files::{self, File, Layout};
use super::system::{self, GROUP, Installation, OWN_BINARY, UNIT, Unit};
use nix::sys::stat::{Mode, umask};
use shoal_atomic_file::Durability;
use shoal_client::server::{CliError, InstallArgs, PACKAGE_BINARY, PACKAGE_UNITS, Result};

/// How long `install` waits for the daemon to start. The systemd unit itself has no timeout, since
/// a boot with many containers may be slow.
const START_SECONDS_MAX: &str = "120";

pub(crate) fn install(args: &InstallArgs, grammar: clap::Command) -> Result<()> {
    umask(Mode::from_bits_truncate(0o022));
    let mut changes = Changes::new(args.dry_run);
    if let Some(root) = &args.root {
        write_files(&mut changes, &Layout::package(root), grammar)?;
        changes.finish("The files are written.");
        return Ok(());
    }
    let (installation, layout) = (Installation::lock()?, Layout::local());
    let is_new_group = set_up_group(&mut changes, args.user.as_deref())?;
    let (binary, written) = if installation.is_packaged {
        (PACKAGE_BINARY.into(), Written::default())
    } else {
        (layout.binary_path(), write_files(&mut changes, &layout, grammar)?)
    };
    for step in crate::firewall::plan_install()? {
        changes.make(&step, || step.run())?;
    }
    let unit = Unit::of(UNIT)?;
    if written.units || unit.needs_reload {
        changes.make("reload systemd", || system::run(&["systemctl", "daemon-reload"]))?;
    }
    if !args.dry_run && !unit.is_active {
        // These commands fail if the network manager is absent or not running. That is fine,
        // because it reads the files when it starts.
        drop(system::run(&["networkctl", "reload"]));
        drop(system::run(&["nmcli", "general", "reload", "conf"]));
    }
    if !unit.is_enabled {
        changes.make(format!("enable {UNIT}"), || system::run(&["systemctl", "enable", UNIT]))?;
    }
    if !unit.is_active {
        changes.make(format!("start {UNIT}"), restart)?;
    } else if is_new_group || written.binary || written.units || !unit.runs(&binary) {
        changes.make(format!("restart {UNIT}; containers keep running"), restart)?;
    }
    let is_ours = if installation.is_packaged {
        PACKAGE_UNITS.iter().any(|path| unit.file.as_os_str() == *path)
    } else {
        layout.units().iter().any(|file| file.path == unit.file)
    };
    if !is_ours && unit.file.exists() {
        warn(format!("`{}` overrides Shoal's own unit", unit.file.display()));
    }
    changes.finish("Shoal is installed, and its daemon is running.");
    Ok(())
}

/// Sets up the `shoal` group, and returns whether it had to be created.
fn set_up_group(changes: &mut Changes, user: Option<&str>) -> Result<bool> {
    let groups = user.map(|user| system::output(&["id", "-nG", "--", user])).transpose()?;
    let is_new = !system::has_group();
    if is_new {
        let create = || system::run(&["groupadd", "--system", GROUP]);
        changes.make(format!("create the group {GROUP}"), create)?;
    }
    if let Some((user, groups)) = user.zip(groups)
        && !groups.split_whitespace().any(|group| group == GROUP)
    {
        let add = || system::run(&["gpasswd", "--add", user, GROUP]);
        changes.make(format!("add {user} to the group {GROUP}"), add)?;
    }
    Ok(is_new)
}

/// Which of the files that the daemon depends on had to be updated.
#[derive(Default)]
struct Written {
    binary: bool,
    units: bool,
}

fn write_files(changes: &mut Changes, layout: &Layout, grammar: clap::Command) -> Result<Written> {
    let binary = if system::is_same_file(OWN_BINARY, layout.binary_path()) {
        Vec::new()
    } else {
        vec![layout.binary(OWN_BINARY.as_ref())?]
    };
    let written = Written {
        binary: write_each(changes, &binary, 0o755)?,
        units: write_each(changes, &layout.units(), 0o644)?,
    };
    write_each(changes, &layout.network_settings(), 0o644)?;

    let help = layout.help(grammar)?;
    let mut obsolete = layout.installed_help();
    obsolete.retain(|path| help.iter().all(|file| file.path != *path));
    let outdated: Vec<_> = help.iter().filter(|file| !file.is_current()).collect();
    if !outdated.is_empty() || !obsolete.is_empty() {
        changes.make("write the completions and manual pages", || {
            outdated.iter().try_for_each(|file| file.write(0o644, Durability::Cached))?;
            obsolete.iter().try_for_each(|path| files::remove(path))
        })?;
    }
    Ok(written)
}

/// Writes the files that are out of date, and returns whether there were any.
fn write_each(changes: &mut Changes, files: &[File], mode: u32) -> Result<bool> {
    let outdated: Vec<_> = files.iter().filter(|file| !file.is_current()).collect();
    for file in &outdated {
        let write = || file.write(mode, Durability::Synced);
        changes.make(format!("write {}", file.path.display()), write)?;
    }
    Ok(!outdated.is_empty())
}

/// Restarts the daemon, and waits until it serves its socket.
fn restart() -> Result<()> {
    system::run(&["timeout", START_SECONDS_MAX, "systemctl", "restart", UNIT]).map_err(|error| {
        // `--unit` would include systemd's own messages, which would push the daemon's error out of
        // the excerpt.
        let own = format!("_SYSTEMD_UNIT={UNIT}");
        let log = system::output(&["journalctl", &own, "--lines=6", "--output=cat"]);
        CliError::Refused(format!(
            "the daemon did not start: see `journalctl -u shoal`. Its last lines:\n{}",
            log.unwrap_or_else(|_| error.to_string()).trim()
        ))
    })
}
