//! Coordinates several daemons in one network namespace: they choose subnets one at a time, and
//! clean up after dead daemons.
//!
//! The daemons share no file. Instead, each bridge's link alias names its daemon and that daemon's
//! data root.

use super::error::LocalNetError;
use super::{LocalNet, links};
use crate::InstanceTag;
use nix::fcntl::{FcntlArg, Flock, FlockArg, fcntl};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

const NAMESPACE: &str = "/proc/thread-self/ns/net";
/// The longest wait for the lock. Any user can take it, so the wait must be bounded.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);
const TURN_PAUSE: Duration = Duration::from_millis(5);
/// The maximum length in bytes of a data root path that fits into a link's alias.
const HOME_BYTES_MAX: usize = 220;

/// A lock on the network namespace. While it is held, no other daemon chooses a subnet or a member
/// index.
pub struct Turn {
    _lock: Option<Flock<File>>,
}

/// A lock that shows that this daemon runs. While it is held, other daemons leave its bridges
/// alone.
pub struct Presence {
    _locked: File,
}

impl Presence {
    /// Takes a shared byte-range lock on the network namespace's file, on the byte that represents
    /// this instance. The kernel releases the lock when the process exits.
    ///
    /// # Errors
    /// `/proc` is not mounted, or the kernel is out of locks.
    pub fn claim(tag: &InstanceTag) -> io::Result<Self> {
        let file = File::open(NAMESPACE)?;
        fcntl(&file, FcntlArg::F_OFD_SETLK(&byte_of(tag, libc::F_RDLCK)))?;
        Ok(Self { _locked: file })
    }
}

/// Returns the lock on the byte that represents a tag. If two tags share a byte, the only effect is
/// that an abandoned bridge is removed later.
fn byte_of(tag: &InstanceTag, kind: i32) -> libc::flock {
    let number = tag.as_str().bytes().fold(0, |number, byte| (number << 7) | i64::from(byte));
    libc::flock {
        l_type: kind as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: number & i64::MAX,
        l_len: 1,
        l_pid: 0,
    }
}

/// Whether no daemon with this tag runs in the network namespace.
pub(crate) fn is_down(tag: &InstanceTag) -> bool {
    let mut lock = byte_of(tag, libc::F_WRLCK);
    File::open(NAMESPACE).is_ok_and(|file| fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok())
        && i32::from(lock.l_type) == libc::F_UNLCK
}

impl Turn {
    /// Acquires the lock, waiting for other daemons to release it. The lock is on the network
    /// namespace itself.
    pub async fn take() -> Self {
        let deadline = Instant::now() + TURN_WAIT_MAX;
        while Instant::now() < deadline {
            let Ok(file) = File::open(NAMESPACE) else { break };
            match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => return Self { _lock: Some(lock) },
                Err((_, nix::errno::Errno::EWOULDBLOCK)) => tokio::time::sleep(TURN_PAUSE).await,
                Err(_) => break,
            }
        }
        tracing::warn!("continuing without the lock that the daemons on this machine share");
        Self { _lock: None }
    }
}

impl LocalNet {
    /// Returns the link alias that identifies this instance as the owner of its bridges.
    pub(super) fn owner_note(&self, movable: bool) -> String {
        // If the data root's path can't be stored in the alias, store `/` instead. That path always
        // exists, so the data root never appears to have been removed.
        let home = self
            .policy
            .home
            .to_str()
            .filter(|home| home.starts_with('/') && home.len() <= HOME_BYTES_MAX);
        let kind = if movable { "movable" } else { "fixed" };
        format!("shoal {} {kind} {}", self.tag.as_str(), home.unwrap_or("/"))
    }

    /// Removes the empty bridges of daemons that are down, if they are movable or their data root
    /// is gone.
    ///
    /// # Errors
    /// The first failure.
    pub async fn sweep_abandoned(&self, _turn: &Turn) -> Result<(), LocalNetError> {
        let all = links::all(&self.netlink).await?;
        let mut removed = Vec::new();
        for link in &all {
            let words: Vec<_> = link.alias.splitn(4, ' ').collect();
            let ["shoal", tag, kind, home] = words[..] else { continue };
            let Some(tag) = InstanceTag::parse(tag).filter(|tag| *tag != self.tag) else {
                continue;
            };
            let dispensable =
                kind == "movable" || matches!(Path::new(home).try_exists(), Ok(false));
            let empty = !all.iter().any(|port| port.controller == Some(link.index));
            if !(dispensable && empty && link.is_local(&tag) && is_down(&tag)) {
                continue;
            }
            tracing::info!(
                bridge = link.name,
                data_root = home,
                "removing a bridge that another daemon left behind"
            );
            links::delete(&self.netlink, &link.name, link.index).await?;
            removed.push(link.index);
            let mut theirs = all.iter().filter(|link| link.is_local(&tag) || link.is_overlay(&tag));
            if theirs.all(|link| removed.contains(&link.index)) {
                Self::open(tag)?.remove_everything().await?;
            }
        }
        Ok(())
    }
}
