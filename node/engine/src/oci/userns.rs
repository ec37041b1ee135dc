//! `userns-remap`: the subordinate ids of a user, and a user namespace with them for each
//! container.

use crate::config::HostConfig;
use crate::error::{EngineError, Result, chain};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{SIGKILL, kill};
use nix::unistd::Pid;
use shoal_runtime::{IdMap, IdRanges};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// The user name that the setting `default` stands for. No account with that name is needed.
const DEFAULT_NAME: &str = "dockremap";
/// The first subordinate id that `useradd` assigns, and how many it gives to a user.
const DEFAULT_RANGE: (u32, u32) = (100_000, 65_536);

/// Reads the subordinate ids for `USER[:GROUP]`. For `default`, they are reserved on first use.
pub(crate) fn id_map(setting: &str) -> Result<Option<IdMap>> {
    if setting.is_empty() {
        return Ok(None);
    }
    let (user, group) = setting.split_once(':').unwrap_or((setting, setting));
    let users = subordinate_ids(user, "/etc/passwd", "/etc/subuid")?;
    Ok(Some(IdMap { users, groups: subordinate_ids(group, "/etc/group", "/etc/subgid")? }))
}

fn subordinate_ids(mut owner: &str, accounts: &str, table: &str) -> Result<IdRanges> {
    if owner == "default" {
        owner = DEFAULT_NAME;
        reserve_default(table).map_err(EngineError::disk("reserve ids in", table))?;
    }
    // Both the setting and the subordinate id file may use either the name or the numeric id.
    let accounts = fs::read_to_string(accounts).unwrap_or_default();
    let mut accounts =
        accounts.lines().map(|line| line.split(':').step_by(2).take(2).collect::<Vec<_>>());
    let names = accounts.find(|names| names.contains(&owner)).unwrap_or_else(|| vec![owner]);
    let text = fs::read_to_string(table).map_err(EngineError::disk("read", table))?;
    let ranges: Vec<_> =
        rows(&text).filter(|row| names.contains(&row.0)).map(|row| row.1).collect();
    if ranges.is_empty() || ranges.iter().any(|(first, _)| *first == 0) {
        let reason =
            format!("`{table}` must have ranges for `{owner}`, and no range may include id 0");
        return Err(EngineError::invalid("userns-remap", reason));
    }
    Ok(IdRanges(ranges))
}

fn rows(table: &str) -> impl Iterator<Item = (&str, (u32, u32))> {
    table.lines().filter_map(|line| {
        let mut parts = line.trim().split(':');
        Some((parts.next()?, (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?)))
    })
}

fn reserve_default(table: &str) -> io::Result<()> {
    let is_reserved = |text: &str| rows(text).any(|(name, _)| name == DEFAULT_NAME);
    if fs::read_to_string(table).is_ok_and(|text| is_reserved(&text)) {
        return Ok(());
    }
    let file = File::options().append(true).create(true).open(table)?;
    let mut file = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
    let text = fs::read_to_string(table)?;
    if !is_reserved(&text) {
        let ends = rows(&text).map(|(_, (first, count))| first.saturating_add(count));
        let first = ends.fold(DEFAULT_RANGE.0, u32::max);
        let count = DEFAULT_RANGE.1;
        let gap = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        file.write_all(format!("{gap}{DEFAULT_NAME}:{first}:{count}\n").as_bytes())?;
    }
    file.sync_all()
}

/// Replaces the new network namespace at `path` with one in which a remapped container's
/// capabilities are effective.
pub(crate) async fn own_network(host: &HostConfig, path: &Path) -> Result<()> {
    let Some(map) = host.id_map.clone() else { return Ok(()) };
    let failed = EngineError::disk("create a user namespace for", path.to_owned());
    let network =
        crate::disk::blocking("user namespace", move || owned_network(&map).map_err(failed))
            .await?;
    let pinned = shoal_overlay_net::netns::replace(path.to_owned(), network).await;
    pinned.map_err(|err| EngineError::Network { action: "remap users", reason: chain(&err) })
}

/// Creates a network namespace that is owned by a new user namespace with this id mapping. This
/// function blocks.
///
/// A multi-threaded process can't create a user namespace, so a child process creates it and then
/// just waits to be killed.
fn owned_network(map: &IdMap) -> io::Result<File> {
    let flags = libc::c_long::from(libc::CLONE_NEWUSER | libc::CLONE_NEWNET | libc::SIGCHLD);
    let daemon = Pid::this();
    // SAFETY: without a stack this is a fork. The child makes only plain system calls, and never
    // returns.
    let pid = Errno::result(unsafe {
        libc::syscall(libc::SYS_clone, flags, 0usize, 0usize, 0usize, 0usize)
    })?;
    if pid == 0 {
        // SAFETY: these calls take only integer arguments, and acquire no lock that another thread
        // may have held.
        unsafe {
            libc::close_range(0, libc::c_uint::MAX, 0);
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::c_long::from(libc::SIGKILL));
            while Pid::parent() == daemon {
                libc::syscall(libc::SYS_ppoll, 0usize, 0usize, 0usize, 0usize, 0usize);
            }
            libc::_exit(0);
        }
    }
    let network = fs::write(format!("/proc/{pid}/uid_map"), map.users.table())
        .and_then(|()| fs::write(format!("/proc/{pid}/gid_map"), map.groups.table()))
        .and_then(|()| File::open(format!("/proc/{pid}/ns/net")));
    let child = Pid::from_raw(i32::try_from(pid).map_err(io::Error::other)?);
    kill(child, SIGKILL)?;
    nix::sys::wait::waitpid(child, None)?;
    network
}
