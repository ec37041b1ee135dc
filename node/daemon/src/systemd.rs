//! systemd integration: detecting a machine shutdown, the containers' unit, and the journal.
//!
//! All of this is optional. On a machine without systemd, every check returns false.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

/// The control group of `packaging/shoal-containers.service`, which systemd delegates.
pub(crate) const CONTAINERS_CGROUP: &str = "/system.slice/shoal-containers.service";

/// The directory of the containers' control group on a machine with cgroup v2.
const CONTAINERS_DIR: &str = "/sys/fs/cgroup/system.slice/shoal-containers.service";

/// How long systemd may take to report its state.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether systemd is shutting the machine down. Returns false if unsure, because a false
/// positive stops every container. After a false negative, `shoal-containers.service` still stops
/// them.
pub(crate) async fn is_shutting_down() -> bool {
    // This is the same check for systemd that `sd_booted(3)` makes.
    if !Path::new("/run/systemd/system").is_dir() {
        return false;
    }
    let mut command = tokio::process::Command::new("systemctl");
    command.arg("is-system-running").stdin(Stdio::null()).kill_on_drop(true);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, command.output()).await;
    match answer.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(output) => output.stdout.trim_ascii() == b"stopping",
        Err(err) => {
            tracing::warn!(%err, "failed to ask systemd whether the machine is shutting down");
            false
        }
    }
}

/// Whether containers can have their control groups below [`CONTAINERS_CGROUP`].
pub(crate) fn has_containers_cgroup() -> bool {
    Path::new(CONTAINERS_DIR).join("cgroup.controllers").exists()
}

/// Moves the unit's own process into a group below [`CONTAINERS_CGROUP`]. The kernel lets a group
/// pass controllers on to its children only if it has no process itself.
pub(crate) fn vacate_containers_cgroup() -> io::Result<()> {
    let unit = Path::new(CONTAINERS_DIR);
    let leaf = Path::new(CONTAINERS_DIR).join("unit");
    fs::create_dir_all(&leaf)?;
    let pids = fs::read_to_string(unit.join("cgroup.procs"))?;
    pids.lines().try_for_each(|pid| fs::write(leaf.join("cgroup.procs"), pid))
}

/// Whether standard error goes to the journal. Child processes inherit `JOURNAL_STREAM`, so the
/// device and inode in it are compared with those of standard error.
pub(crate) fn logs_to_journal() -> bool {
    let (Ok(named), Ok(stream)) =
        (std::env::var("JOURNAL_STREAM"), fs::metadata("/proc/self/fd/2"))
    else {
        return false;
    };
    named == format!("{}:{}", stream.dev(), stream.ino())
}

#[cfg(test)]
mod tests {
    use shoal_overlay_net::InstanceTag;

    #[test]
    fn the_files_for_network_managers_match_the_links_of_the_default_data_root() {
        let pattern = format!("s{}*\n", InstanceTag::derive("/var/lib/shoal").as_str());
        for file in [
            include_str!("../../../packaging/05-shoal.link"),
            include_str!("../../../packaging/05-shoal.network"),
            include_str!("../../../packaging/network-manager.conf"),
        ] {
            assert!(file.contains(&pattern), "{pattern} is not in: {file}");
        }
    }
}
