//! The state of a playground, which is saved on disk so that later commands can find its hosts.

use crate::error::PlaygroundError;
use crate::host::{Host, wait_until};
use crate::{Switch, cgroups};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use shoal_atomic_file::Durability;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longest time for the kernel to end all processes of all hosts.
const HOSTS_END_MAX: Duration = Duration::from_secs(20);

/// Returns the parent cgroup of all hosts of the playground in `dir`. Different playgrounds get
/// different cgroups.
pub fn cgroup_root(dir: &Path) -> String {
    let tag = shoal_overlay_net::InstanceTag::derive(&dir.to_string_lossy());
    format!("/shoal-playground-{}", tag.as_str())
}

/// Sends SIGKILL to every process in the pinned network namespaces, until none is left.
async fn kill_inhabitants(pins: &Path, cgroup_root: &str) -> Result<(), PlaygroundError> {
    let namespaces: Vec<_> = match std::fs::read_dir(pins) {
        Ok(entries) => entries.flatten().filter_map(|pin| namespace(&pin.path())).collect(),
        Err(_) => Vec::new(),
    };
    wait_until("the exit of the hosts' processes", HOSTS_END_MAX, || {
        let left = inhabitants(&namespaces);
        // A process that has already exited is no error.
        let refused: Vec<_> = left
            .iter()
            .filter_map(|pid| kill(Pid::from_raw(*pid), Signal::SIGKILL).err())
            .filter(|errno| *errno != Errno::ESRCH)
            .collect();
        cgroups::thaw_tree(cgroup_root);
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("processes {left:?} are left {refused:?}"))
        }
    })
    .await
}

/// The unique identifier of a namespace.
fn namespace(path: &Path) -> Option<(u64, u64)> {
    let meta = std::fs::metadata(path).ok()?;
    Some((meta.dev(), meta.ino()))
}

fn inhabitants(namespaces: &[(u64, u64)]) -> Vec<i32> {
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .flatten()
        .filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let inside = namespace(&entry.path().join("ns/net"))?;
            namespaces.contains(&inside).then_some(pid)
        })
        .collect()
}

/// The stored state of a playground.
#[derive(Debug, Serialize, Deserialize)]
pub struct State {
    /// Format of this file.
    pub version: u32,
    /// The directory for all of the playground's files.
    pub dir: PathBuf,
    /// The hosts, in order.
    pub hosts: Vec<Host>,
}

impl State {
    const VERSION: u32 = 1;

    /// Creates an empty playground in `dir`, which must be either missing or empty.
    ///
    /// # Errors
    /// Fails if a playground already exists, or `dir` can't be created.
    pub fn create(dir: &Path) -> Result<Self, PlaygroundError> {
        if dir.join("playground.json").exists() {
            let dir = dir.display();
            return Err(PlaygroundError::State(format!(
                "a playground already exists in `{dir}`: remove it first with `shoal playground \
                 down --dir {dir}`"
            )));
        }
        if std::fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some()) {
            // Refuse a directory that has files in it, because the whole directory is deleted when
            // the playground is removed.
            return Err(PlaygroundError::State(format!(
                "`{}` is not empty: choose another directory with `--dir`",
                dir.display()
            )));
        }
        std::fs::create_dir_all(dir.join("netns")).map_err(|err| PlaygroundError::File {
            action: "make",
            path: dir.to_owned(),
            err,
        })?;
        let state = Self { version: Self::VERSION, dir: dir.to_owned(), hosts: Vec::new() };
        state.save()?;
        Ok(state)
    }

    /// Finds the playground in `dir`.
    ///
    /// # Errors
    /// Fails if there is no playground, or its state file can't be read.
    pub fn load(dir: &Path) -> Result<Self, PlaygroundError> {
        let path = dir.join("playground.json");
        let text = std::fs::read_to_string(&path).map_err(|_| {
            let dir = dir.display();
            PlaygroundError::State(format!(
                "no playground found in `{dir}`: start one with `shoal playground up`"
            ))
        })?;
        serde_json::from_str(&text).map_err(|err| PlaygroundError::File {
            action: "read",
            path,
            err: err.into(),
        })
    }

    /// Loads the playground in `dir` for modification. Other writers wait until the returned guard
    /// is dropped.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn load_to_change(dir: &Path) -> Result<(Self, Flock<File>), PlaygroundError> {
        let failed = |err| PlaygroundError::File { action: "lock", path: dir.to_owned(), err };
        Self::load(dir)?;
        let file = File::open(dir).map_err(failed)?;
        let lock = Flock::lock(file, FlockArg::LockExclusive);
        let lock = lock.map_err(|(_, errno)| failed(errno.into()))?;
        Ok((Self::load(dir)?, lock))
    }

    /// Saves the state to `playground.json`.
    ///
    /// # Errors
    /// When the file can't be written.
    pub fn save(&self) -> Result<(), PlaygroundError> {
        let path = self.dir.join("playground.json");
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::from);
        text.and_then(|text| {
            shoal_atomic_file::replace(&path, text.as_bytes(), 0o644, Durability::Cached)
        })
        .map_err(|err| PlaygroundError::File { action: "write", path, err })
    }

    /// The host of that name.
    ///
    /// # Errors
    /// Fails if there is no such host. The error lists the existing hosts.
    pub fn host(&self, name: &str) -> Result<&Host, PlaygroundError> {
        self.hosts.iter().find(|host| host.name == name).ok_or_else(|| self.no_host(name))
    }

    /// The host of that name.
    ///
    /// # Errors
    /// Fails if there is no such host. The error lists the existing hosts.
    pub fn host_mut(&mut self, name: &str) -> Result<&mut Host, PlaygroundError> {
        let error = self.no_host(name);
        self.hosts.iter_mut().find(|host| host.name == name).ok_or(error)
    }

    fn no_host(&self, name: &str) -> PlaygroundError {
        let known: Vec<_> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        PlaygroundError::NoHost { name: name.to_owned(), known: known.join(", ") }
    }

    /// Stops the hosts, and removes everything that the playground has created.
    ///
    /// # Errors
    /// Returns the first failure. Everything else is still removed.
    pub async fn remove(&mut self) -> Result<(), PlaygroundError> {
        let mut first = Ok(());
        let mut note = |result: Result<(), PlaygroundError>| {
            if first.is_ok() {
                first = result;
            }
        };
        // Ignore the recorded process ids: one may have been reused, and a host may have started
        // without being recorded. These namespaces contain only the playground's processes.
        note(kill_inhabitants(&self.dir.join("netns"), &cgroup_root(&self.dir)).await);
        for host in &mut self.hosts {
            host.forget();
        }
        note(Switch::remove(&self.dir).await);
        note(cgroups::remove_tree(&cgroup_root(&self.dir)));
        note(remove_directory(&self.dir).await.map_err(|err| PlaygroundError::File {
            action: "remove",
            path: self.dir.clone(),
            err,
        }));
        first
    }
}

/// Removes a playground's directory. On btrfs it can contain read-only snapshots of volumes, which
/// are made writable first.
async fn remove_directory(dir: &Path) -> io::Result<()> {
    /// The inode number of the top directory of every subvolume.
    const SUBVOLUME_INODE: &str = "256";
    match std::fs::remove_dir_all(dir) {
        Err(err) if err.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
        removed => return removed,
    }
    let mut find = tokio::process::Command::new("find");
    find.arg(dir).args(["-type", "d", "-inum", SUBVOLUME_INODE, "-exec"]);
    find.args(["btrfs", "property", "set", "-f", "-t", "subvol", "{}", "ro", "false", ";"]);
    // The exit status of `find` is ignored: if a snapshot is still read-only, the removal fails
    // again.
    find.output().await?;
    std::fs::remove_dir_all(dir)
}
