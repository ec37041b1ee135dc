//! Maps the user and group ids of a container with user namespace remapping to host ids.

use serde::{Deserialize, Serialize};

/// Ranges of host ids, each as its first id and its count. Inside the container, they are numbered
/// consecutively from 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRanges(pub Vec<(u32, u32)>);

/// The user and group id mappings of a user namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMap {
    pub users: IdRanges,
    pub groups: IdRanges,
}

impl IdRanges {
    /// Returns each range as a tuple: first id in the container, first id on the host, and count.
    fn rows(&self) -> impl Iterator<Item = (u32, u32, u32)> {
        self.0.iter().scan(0u32, |next, &(host, count)| {
            Some((std::mem::replace(next, next.checked_add(count)?), host, count))
        })
    }

    /// Maps a container id to the host id.
    pub fn to_host(&self, id: u32) -> Option<u32> {
        self.rows().find_map(|(inside, host, count)| shift(id, inside, host, count))
    }

    /// Maps a host id to the container id.
    pub fn to_container(&self, id: u32) -> Option<u32> {
        self.rows().find_map(|(inside, host, count)| shift(id, host, inside, count))
    }

    /// The text of `/proc/PID/uid_map`.
    pub fn table(&self) -> String {
        self.rows().map(|(inside, host, count)| format!("{inside} {host} {count}\n")).collect()
    }
}

fn shift(id: u32, from: u32, to: u32, count: u32) -> Option<u32> {
    id.checked_sub(from).filter(|offset| *offset < count)?.checked_add(to)
}

impl IdMap {
    /// Makes the calling thread create files as the container's root user, while keeping all of its
    /// capabilities. This is needed because an idmapped mount rejects new files from a user that it
    /// does not map. The thread must not be reused afterwards.
    ///
    /// # Errors
    /// When the map is empty, or the thread lacks `CAP_SETPCAP`.
    pub fn create_files_as_root(&self) -> nix::Result<()> {
        let root = self.users.to_host(0).zip(self.groups.to_host(0));
        let (user, group) = root.ok_or(nix::Error::EINVAL)?;
        let bits = libc::c_long::from(libc::SECBIT_NO_SETUID_FIXUP);
        // SAFETY: this prctl takes an integer and touches no memory.
        nix::Error::result(unsafe { libc::prctl(libc::PR_SET_SECUREBITS, bits, 0, 0, 0) })?;
        nix::unistd::setfsgid(group.into());
        nix::unistd::setfsuid(user.into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_follow_each_other() {
        let ranges = IdRanges(vec![(1000, 1), (100_000, 10)]);
        assert_eq!(ranges.table(), "0 1000 1\n1 100000 10\n");
        assert_eq!([0, 10, 11].map(|id| ranges.to_host(id)), [Some(1000), Some(100_009), None]);
        assert_eq!([0, 100_000].map(|id| ranges.to_container(id)), [None, Some(1)]);
    }
}
