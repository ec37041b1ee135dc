//! Requirements for the machine, checked before anything is created.

use nix::sched::{CloneFlags, unshare};

/// A requirement that this machine does not meet, with a suggested fix.
#[derive(Debug, thiserror::Error)]
#[error("{what}; {way_out}")]
pub struct MissingFeature {
    what: String,
    way_out: &'static str,
}

/// Checks for root and for the kernel features that hosts and containers need.
///
/// # Errors
/// Returns the first requirement that is not met.
pub fn check_machine() -> Result<(), MissingFeature> {
    let missing = |what: &str, way_out| MissingFeature { what: what.to_owned(), way_out };
    if !nix::unistd::geteuid().is_root() {
        return Err(missing(
            "the playground creates namespaces, mounts and network links, which requires root",
            "run the command as root, for example with `sudo`",
        ));
    }
    let filesystems = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    if !filesystems.lines().any(|line| line.ends_with("overlay")) {
        return Err(missing(
            "this kernel does not support overlayfs (or its module is not loaded)",
            "load it with `modprobe overlay`",
        ));
    }
    let flags = CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC;
    // unshare(2) affects the calling thread, so it is tried on a short-lived thread.
    let tried = std::thread::spawn(move || unshare(flags)).join();
    if !matches!(tried, Ok(Ok(()))) {
        return Err(missing(
            "this machine does not let root create namespaces",
            "run on a real or virtual machine, or in a container with `--privileged`",
        ));
    }
    if !std::path::Path::new("/sys/fs/cgroup").join("cgroup.controllers").exists()
        && !std::path::Path::new("/sys/fs/cgroup/memory").exists()
    {
        return Err(missing(
            "no cgroup hierarchy is mounted on /sys/fs/cgroup",
            "mount it, for example with `mount -t cgroup2 none /sys/fs/cgroup`",
        ));
    }
    Ok(())
}
