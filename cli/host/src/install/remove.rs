//! `shoal uninstall`

use super::changes::{Changes, warn};
use super::files::{self, Layout};
use super::system::{self, GROUP, Installation, OWN_BINARY, UNIT, Unit};
use crate::doctor::setup::DaemonSetup;
use nix::mount::{MntFlags, umount2};
use shoal_client::server::{
    CliError, DOCKER_STAND_IN, DOCKER_STAND_IN_PATH, Result, UninstallArgs,
};
use shoal_model::primitives::error::chain;
use shoal_overlay_net::{InstanceTag, LocalNet, OverlayHandle};
use std::io;
use std::path::{Path, PathBuf};

const CONTAINERS_UNIT: &str = "shoal-containers.service";
const DATA_ROOT: &str = "/var/lib/shoal";
const RUN_ROOT: &str = "/run/shoal";
const SETTINGS: &str = "/etc/shoal";

pub(crate) async fn uninstall(args: &UninstallArgs, setup: &DaemonSetup) -> Result<()> {
    let installation = Installation::lock()?;
    if setup.is_member && args.purge && !args.force {
        return Err(CliError::refused(
            "this machine is part of a cluster, and may hold the only copy of some data: remove \
             it from the cluster with `shoal machine rm` or `shoal leave` first, or add --force",
        ));
    }
    let mut changes = Changes::new(args.dry_run);
    let layout = Layout::local();
    stop(&mut changes, &setup.data_root).await?;
    for step in crate::firewall::plan_uninstall()? {
        changes.make(&step, || step.run())?;
    }
    if args.purge {
        purge(&mut changes, &setup.data_root)?;
    } else if setup.is_member {
        warn(
            "this machine stays a node of its cluster, and is down until Shoal is installed again",
        );
    }
    remove_each(&mut changes, docker_stand_in().into_iter())?;
    if !installation.is_packaged {
        remove_files(&mut changes, &layout)?;
    }
    changes.finish(&match setup.data_root.exists() && !args.purge {
        true => format!("Shoal is uninstalled. Its data stays in {}.", setup.data_root.display()),
        false => "Shoal is uninstalled.".to_owned(),
    });
    Ok(())
}

/// Stops everything that is running, and removes what Shoal has created in the kernel.
async fn stop(changes: &mut Changes, data_root: &Path) -> Result<()> {
    let unit = Unit::of(UNIT)?;
    if unit.is_enabled {
        changes.make(format!("disable {UNIT}"), || system::run(&["systemctl", "disable", UNIT]))?;
    }
    if !unit.is_stopped {
        changes.make(format!("stop {UNIT}, once clients use other nodes"), stop_daemon)?;
    }
    // The run root is removed last, so if it exists, there may be work left from an earlier run.
    if Path::new(RUN_ROOT).exists() {
        let stop = || system::run(&[OWN_BINARY, "daemon", "--stop-containers"]);
        changes.make("stop the containers", stop)?;
        if changes.announce("remove Shoal's network links and packet filter") {
            remove_networks(data_root).await?;
        }
        // The daemon's helper processes end when their sockets disappear.
        remove_tree(changes, RUN_ROOT)?;
    }
    Ok(())
}

/// Stops the daemon as a machine shutdown does, by sending `SIGPWR` first. The daemon treats a
/// plain stop as a restart, and would leave the node in service.
fn stop_daemon() -> Result<()> {
    let announce = ["systemctl", "kill", "--kill-who=main", "--signal=SIGPWR", UNIT];
    // An error is ignored: the signal fails if the daemon is between two starts, and then there is
    // no process to notify.
    drop(system::run(&announce));
    system::run(&["systemctl", "stop", UNIT])
}

async fn remove_networks(data_root: &Path) -> Result<()> {
    let failed = |err: &(dyn std::error::Error + 'static)| {
        CliError::Refused(format!("failed to remove Shoal's networks: {}", chain(err)))
    };
    let tag = InstanceTag::derive(&data_root.to_string_lossy());
    let overlay = OverlayHandle::remove_leftovers(&tag, RUN_ROOT.as_ref(), OWN_BINARY.as_ref());
    overlay.await.map_err(|err| failed(&err))?;
    let local = LocalNet::open(tag).map_err(|err| failed(&err))?;
    local.remove_everything().await.map_err(|err| failed(&err))
}

fn purge(changes: &mut Changes, data_root: &Path) -> Result<()> {
    let is_chosen = data_root != Path::new(DATA_ROOT);
    if is_chosen {
        // A custom data directory is not deleted, because the user may keep other files in it.
        warn(format!("the data in `{}` is not deleted: delete it manually", data_root.display()));
    }
    let chosen = std::fs::canonicalize(data_root).ok().filter(|_| is_chosen);
    for path in [DATA_ROOT, SETTINGS] {
        // Skip a directory that overlaps the user's custom data directory. It may contain that
        // directory, or be a symlink into it.
        let overlaps = match (&chosen, std::fs::canonicalize(path)) {
            (Some(chosen), Ok(dir)) => chosen.starts_with(&dir) || dir.starts_with(chosen),
            _ => false,
        };
        if !overlaps {
            remove_tree(changes, path)?;
        }
    }
    if system::has_group() {
        changes.make(format!("remove the group {GROUP}"), || system::run(&["groupdel", GROUP]))?;
    }
    Ok(())
}

fn remove_files(changes: &mut Changes, layout: &Layout) -> Result<()> {
    let help = layout.installed_help();
    if !help.is_empty() {
        let remove = || help.iter().try_for_each(|path| files::remove(path));
        changes.make("remove the completions and manual pages", remove)?;
    }
    remove_each(changes, layout.network_settings().into_iter().map(|file| file.path))?;
    let had_units = remove_each(changes, layout.units().into_iter().map(|file| file.path))?;
    // systemd refuses to stop the containers' unit while its unit file is loaded, so stop it only
    // after removing the file and reloading systemd.
    let containers = Unit::of(CONTAINERS_UNIT)?;
    if had_units || !containers.is_stopped {
        changes.make("reload systemd", || system::run(&["systemctl", "daemon-reload"]))?;
    }
    if !containers.is_stopped {
        let stop = || system::run(&["systemctl", "stop", CONTAINERS_UNIT]);
        changes.make(format!("stop {CONTAINERS_UNIT}"), stop)?;
    }
    // The binary is removed last, because repeating an interrupted run needs it. `shoal machine`
    // may have left `shoal.new` and `shoal.previous` next to it.
    let binary = layout.binary_path();
    let left = ["new", "previous"].map(|suffix| binary.with_extension(suffix));
    remove_each(changes, left.into_iter().chain([binary])).map(drop)
}

/// Returns the path of the `docker` stand-in that `shoal machine` installed, unless another program
/// has replaced it.
fn docker_stand_in() -> Option<PathBuf> {
    let content = std::fs::read(DOCKER_STAND_IN_PATH).ok()?;
    (content == DOCKER_STAND_IN.as_bytes()).then(|| DOCKER_STAND_IN_PATH.into())
}

/// Removes the files, and returns whether any of them existed.
fn remove_each(changes: &mut Changes, paths: impl Iterator<Item = PathBuf>) -> Result<bool> {
    let found: Vec<_> = paths.filter(|path| path.exists()).collect();
    for path in &found {
        changes.make(format!("remove {}", path.display()), || files::remove(path))?;
    }
    Ok(!found.is_empty())
}

/// Deletes a directory, or empties it if it is a mount point or a link. What is mounted below it,
/// such as a volume on a file server, is unmounted and keeps its content.
fn remove_tree(changes: &mut Changes, path: &str) -> Result<()> {
    let Ok(dir) = std::fs::canonicalize(path) else { return Ok(()) };
    let table = std::fs::read_to_string("/proc/self/mounts");
    let mounts = mount_points(&table.map_err(CliError::io("list the mounts"))?, &dir);
    let is_empty = std::fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_none());
    let stays = mounts.contains(&dir) || Path::new(path).is_symlink();
    if stays && is_empty {
        return Ok(());
    }
    changes.make(format!("remove {path}"), || {
        for point in mounts.iter().rev().filter(|point| **point != dir) {
            let unmounted = umount2(point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
            unmounted.map_err(io::Error::from).map_err(CliError::file("unmount", point))?;
        }
        let removed = if stays { empty(&dir) } else { std::fs::remove_dir_all(&dir) };
        removed.map_err(CliError::file("remove", &dir))
    })
}

fn empty(dir: &Path) -> io::Result<()> {
    std::fs::read_dir(dir)?.try_for_each(|entry| {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())
        } else {
            std::fs::remove_file(entry.path())
        }
    })
}

/// The mount points at or below `dir`, oldest first, from a table in the format of fstab(5).
fn mount_points(table: &str, dir: &Path) -> Vec<PathBuf> {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    let unescape = |text: &str| {
        escapes.iter().fold(text.to_owned(), |text, (code, letter)| text.replace(code, letter))
    };
    let points = table.lines().filter_map(|line| line.split(' ').nth(1));
    points.map(|point| PathBuf::from(unescape(point))).filter(|it| it.starts_with(dir)).collect()
}
