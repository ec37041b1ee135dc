//! The processes of a host, as this machine sees them.

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use shoal_playground::Host;

/// Digits of a container's id.
const ID_DIGITS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Daemon,
    Netd,
    Shim,
    Program,
}

pub(super) const ALL_ROLES: &[Role] = &[Role::Daemon, Role::Netd, Role::Shim, Role::Program];

pub(super) fn signal(pids: &[Pid], signal: Signal) {
    for &pid in pids {
        let sent = kill(pid, signal);
        assert!(matches!(sent, Ok(()) | Err(Errno::ESRCH)), "{signal} to {pid}: {sent:?}");
    }
}

/// Returns this host's processes with the given roles. A process belongs to the host if it names
/// the host's directory, or is in its cgroups.
pub(super) fn processes(host: &Host, roles: &[Role]) -> Vec<Pid> {
    let dir = format!("{}/", host.dir.display());
    let cgroup = format!("{}/", host.cgroup_parent);
    let role_of = |pid: i32| {
        let read = |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
        let line = read("cmdline")?;
        let role = match line.split('\0').nth(1)? {
            "daemon" => Role::Daemon,
            "netd" => Role::Netd,
            "shim" => Role::Shim,
            _ => return read("cgroup")?.contains(&cgroup).then_some(Role::Program),
        };
        line.contains(&dir).then_some(role)
    };
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|&pid| role_of(pid).is_some_and(|role| roles.contains(&role)))
        .map(Pid::from_raw)
        .collect()
}

/// Returns the id of a process's container: from the arguments for a shim, and from the cgroup for
/// a container's program.
pub(super) fn container_of(pid: Pid) -> Option<String> {
    let read = |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let text = read("cgroup") + &read("cmdline");
    let mut words = text.split(|c: char| !c.is_ascii_hexdigit());
    words.find(|word| word.len() == ID_DIGITS).map(str::to_owned)
}
