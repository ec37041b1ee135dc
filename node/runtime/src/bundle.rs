//! The bundle: a directory that holds all on-disk state of one container.
//!
//! `config.json` is the OCI runtime configuration (`runc` can run it too, once the root file system
//! is mounted), and `shoal.json` holds the settings that OCI lacks. The shim adds `state.json` once
//! the container exists and `exit.json` once it has exited, and listens on `shim.sock`.

use crate::cgroup::KillCounts;
use crate::secret_env::SecretVariable;
use oci_spec::runtime::{LinuxNamespace, LinuxNamespaceType, Spec};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shoal_atomic_file::Durability;
use shoal_model::Timestamp;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The version of `shoal.json`, `state.json` and `exit.json` that this binary reads and writes.
pub const RECORD_VERSION: u32 = 1;

/// Maximum bytes of a record that are read: 16 MiB. A larger one is damaged, or not ours.
pub const RECORD_BYTES_MAX: u64 = 16 << 20;

/// Shim settings that the OCI configuration does not cover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShimSpec {
    /// Always [`RECORD_VERSION`].
    pub version: u32,
    /// The container's id, for messages and for the default cgroup.
    pub container_id: String,
    /// The file system that becomes `/`. It is mounted inside the container's own mount namespace,
    /// never on the host.
    pub rootfs: Rootfs,
    /// The container's standard input. `config.json` determines whether there is a terminal.
    pub stdio: StdioSpec,
    /// Where output goes besides attached clients.
    pub log: LogConfig,
    /// `CLOCK_BOOTTIME` nanoseconds at which the container is killed, unless renewed before.
    pub fencing_deadline_ns: Option<u64>,
    /// The signal that asks the program to stop, sent
    /// [shortly](shoal_model::primitives::fencing::grace) before the fencing deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_signal: Option<i32>,
    /// Run a small reaper as process 1, and the program as its child (`docker run --init`).
    pub init: bool,
    /// If set, the container runs in the user namespace that owns its network namespace. That user
    /// namespace must have this id mapping.
    #[serde(default)]
    pub remap: Option<crate::IdMap>,
    /// Whether the writable layer and the bundle are discarded after a power cut, so that they need
    /// not be synced. Otherwise the container's exit waits until the layer's whole file system is
    /// synced.
    #[serde(default)]
    pub volatile: bool,
    /// Variables that the shim adds to those of `config.json`, so that their values are never in
    /// the bundle.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secret_env: Vec<SecretVariable>,
    /// If set, the container is stopped as soon as no client is attached to it, and killed this
    /// many seconds later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattended_grace_s: Option<u64>,
}

impl ShimSpec {
    /// Returns the settings for a plain container on `rootfs`, without stdin, log or fencing
    /// deadline.
    pub fn new(container_id: impl Into<String>, rootfs: Rootfs) -> Self {
        Self {
            version: RECORD_VERSION,
            container_id: container_id.into(),
            rootfs,
            stdio: StdioSpec::default(),
            log: LogConfig::None,
            fencing_deadline_ns: None,
            fencing_signal: None,
            init: false,
            remap: None,
            volatile: false,
            secret_env: Vec::new(),
            unattended_grace_s: None,
        }
    }
}

/// The root file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rootfs {
    /// An overlayfs of image layers and a writable layer; its mount point is `config.json`'s
    /// `root.path`.
    Overlay {
        /// Read-only layers, top first.
        lower: Vec<PathBuf>,
        /// The writable layer.
        upper: PathBuf,
        /// overlayfs' work directory, on the file system of `upper`.
        work: PathBuf,
    },
    /// The directory `root.path` of `config.json`, as it is.
    Directory,
}

/// The container's standard input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StdioSpec {
    /// Whether stdin is a pipe that attached clients write to, instead of `/dev/null`. With a
    /// terminal: whether input is accepted.
    pub open_stdin: bool,
    /// Close the pipe when the first client that attached to it leaves.
    pub stdin_once: bool,
}

/// The log driver of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogConfig {
    /// Nothing is kept.
    None,
    /// Docker's json-file format.
    JsonFile {
        /// The newest file; older ones are `<path>.1`, `<path>.2` and so on.
        path: PathBuf,
        /// The size at which the file is rotated. With `None`, it is never rotated.
        max_size_bytes: Option<u64>,
        /// Files kept, the newest included; at least 1.
        max_files: u32,
        /// Older files are compressed with gzip.
        #[serde(default)]
        compress: bool,
        /// Written into every line (`attrs`), from the options `labels` and `env`.
        attrs: BTreeMap<String, String>,
    },
}

/// How a container ended. On disk as `exit.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The code as docker shows it: the program's own, or 128 + signal.
    pub code: i32,
    /// The signal that ended the program, if one did.
    pub signal: Option<i32>,
    /// The kernel's out-of-memory killer chose a process of the container.
    pub oom_killed: bool,
    /// The fencing deadline was not renewed, so the shim stopped the container.
    pub fenced: bool,
    /// The time of the exit, by the host's wall clock.
    pub at: Timestamp,
}

/// The record that the shim writes once the container's first process exists. On disk as
/// `state.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateRecord {
    pub(crate) version: u32,
    /// `/proc/sys/kernel/random/boot_id`, recorded because process ids are valid only within one
    /// boot.
    pub(crate) boot_id: String,
    pub(crate) shim_pid: u32,
    pub(crate) shim_start_ticks: u64,
    /// Zero until the container's first process was cloned.
    pub(crate) init_pid: u32,
    pub(crate) init_start_ticks: u64,
    /// Every directory that was made for the container in a cgroup hierarchy.
    pub(crate) cgroups: Vec<PathBuf>,
}

#[derive(Serialize, Deserialize)]
struct ExitRecord {
    version: u32,
    #[serde(flatten)]
    exit: Exit,
    /// The counts of out-of-memory kills. They are not in [`Exit`], because the shim's protocol has
    /// frozen that type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kills: Option<KillCounts>,
}

/// Why a bundle can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// A file can't be read.
    #[error("failed to read `{path}`")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A file can't be written.
    #[error("failed to write `{path}`")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A file is malformed.
    #[error("`{path}` is not a valid record")]
    Parse {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
    /// A file is larger than [`RECORD_BYTES_MAX`].
    #[error("`{path}` has more than {RECORD_BYTES_MAX} bytes")]
    TooLarge { path: PathBuf },
    /// A newer version of Shoal wrote the file.
    #[error("`{path}` has version {found}, but this binary reads version {RECORD_VERSION}")]
    UnknownVersion {
        path: PathBuf,
        /// The version found.
        found: u32,
    },
}

/// The directory of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    dir: PathBuf,
}

impl Bundle {
    /// Refers to the bundle in `dir`. Nothing is read or created.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The OCI configuration.
    pub fn config_path(&self) -> PathBuf {
        self.dir.join("config.json")
    }

    /// Path of the shim's own settings.
    pub fn shim_spec_path(&self) -> PathBuf {
        self.dir.join("shoal.json")
    }

    /// Path of the record of how the container ended.
    pub fn exit_path(&self) -> PathBuf {
        self.dir.join("exit.json")
    }

    /// Path of the record of the processes that run the container.
    pub fn state_path(&self) -> PathBuf {
        self.dir.join("state.json")
    }

    /// The shim's control socket.
    pub fn socket_path(&self) -> PathBuf {
        self.dir.join(SOCKET_NAME)
    }

    /// Writes both files that a shim needs; the directory must exist.
    ///
    /// # Errors
    /// [`BundleError::Write`] if a file can't be written.
    pub fn write(&self, spec: &Spec, shim: &ShimSpec) -> Result<(), BundleError> {
        write_json(&self.config_path(), spec, Durability::Cached)?;
        write_json(&self.shim_spec_path(), shim, Durability::Cached)
    }

    /// Reads the OCI configuration.
    ///
    /// # Errors
    /// The file is missing, or is not a valid OCI configuration.
    pub fn read_config(&self) -> Result<Spec, BundleError> {
        read_json(&self.config_path())
    }

    /// Reads the shim's settings.
    ///
    /// # Errors
    /// When it is missing, damaged or of another version.
    pub fn read_shim_spec(&self) -> Result<ShimSpec, BundleError> {
        let path = self.shim_spec_path();
        let spec: ShimSpec = read_json(&path)?;
        check_version(path, spec.version)?;
        Ok(spec)
    }

    /// Reads the exit record; `None` when the container never ended under a shim.
    ///
    /// # Errors
    /// When it is damaged or of another version.
    pub fn read_exit(&self) -> Result<Option<Exit>, BundleError> {
        let path = self.exit_path();
        let Some(record) = missing_is_none(read_json::<ExitRecord>(&path))? else {
            return Ok(None);
        };
        check_version(path, record.version)?;
        Ok(Some(record.exit))
    }

    /// Returns the kill counts of a container that exited after an out-of-memory kill. Returns
    /// `None` if its shim is too old to record them, or if the disk was full.
    pub fn read_kills(&self) -> Option<KillCounts> {
        read_json::<ExitRecord>(&self.exit_path()).ok()?.kills
    }

    /// Whether the container gets its own PID namespace. Only the namespaces in the configuration
    /// are parsed. If the configuration can't be read, reporting that is left to the shim.
    pub(crate) fn has_new_pid_namespace(&self) -> bool {
        #[derive(Deserialize)]
        struct Config {
            linux: Linux,
        }
        #[derive(Deserialize)]
        struct Linux {
            namespaces: Vec<LinuxNamespace>,
        }
        let is_new = |n: &LinuxNamespace| n.typ() == LinuxNamespaceType::Pid && n.path().is_none();
        read_json::<Config>(&self.config_path())
            .ok()
            .is_none_or(|config| config.linux.namespaces.iter().any(is_new))
    }

    pub(crate) fn write_exit(
        &self,
        exit: Exit,
        kills: Option<KillCounts>,
    ) -> Result<(), BundleError> {
        let record = ExitRecord { version: RECORD_VERSION, exit, kills };
        write_json(&self.exit_path(), &record, Durability::Cached)
    }

    pub(crate) fn read_state(&self) -> Result<Option<StateRecord>, BundleError> {
        let path = self.state_path();
        let Some(record) = missing_is_none(read_json::<StateRecord>(&path))? else {
            return Ok(None);
        };
        check_version(path, record.version)?;
        Ok(Some(record))
    }

    /// The directories of a running container's control groups.
    ///
    /// # Errors
    /// The shim's record can't be read.
    pub fn read_cgroups(&self) -> Result<Vec<PathBuf>, BundleError> {
        Ok(self.read_state()?.map(|state| state.cgroups).unwrap_or_default())
    }

    pub(crate) fn write_state(
        &self,
        state: &StateRecord,
        shim: &ShimSpec,
    ) -> Result<(), BundleError> {
        let durability = if shim.volatile { Durability::Volatile } else { Durability::Cached };
        write_json(&self.state_path(), state, durability)
    }

    /// Removes the files that a shim leaves behind: state, exit record and socket.
    pub(crate) fn remove_run_files(&self) -> Result<(), BundleError> {
        for path in [self.state_path(), self.exit_path(), self.socket_path()] {
            match fs::remove_file(&path) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(source) => return Err(BundleError::Write { path, source }),
            }
        }
        Ok(())
    }
}

/// The control socket's name within the bundle.
pub(crate) const SOCKET_NAME: &str = "shim.sock";

fn check_version(path: PathBuf, found: u32) -> Result<(), BundleError> {
    if found == RECORD_VERSION { Ok(()) } else { Err(BundleError::UnknownVersion { path, found }) }
}

fn missing_is_none<T>(read: Result<T, BundleError>) -> Result<Option<T>, BundleError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(BundleError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, BundleError> {
    let failed = |source| BundleError::Read { path: path.to_owned(), source };
    if fs::metadata(path).map_err(failed)?.len() > RECORD_BYTES_MAX {
        return Err(BundleError::TooLarge { path: path.to_owned() });
    }
    let bytes = shoal_atomic_file::state::read(path).map_err(failed)?;
    serde_json::from_slice(&bytes)
        .map_err(|source| BundleError::Parse { path: path.to_owned(), source })
}

/// Writes to a temporary name and renames. Not synced: these records only identify processes within
/// one boot, and no process survives a reboot.
fn write_json<T: Serialize>(
    path: &Path,
    value: &T,
    durability: Durability,
) -> Result<(), BundleError> {
    let failed = |source| BundleError::Write { path: path.to_owned(), source };
    let bytes = serde_json::to_vec(value).map_err(|e| failed(e.into()))?;
    shoal_atomic_file::state::write(path, &bytes, 0o600, durability).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_survive_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let bundle = Bundle::new(dir.path());
        assert!(bundle.read_exit().unwrap().is_none());
        let exit =
            Exit { code: 137, signal: Some(9), oom_killed: true, fenced: false, at: Timestamp(5) };
        bundle.write_exit(exit, None).unwrap();
        assert_eq!(bundle.read_exit().unwrap(), Some(exit));
        let spec = ShimSpec::new("abc", Rootfs::Directory);
        bundle.write(&Spec::default(), &spec).unwrap();
        assert_eq!(bundle.read_shim_spec().unwrap(), spec);
        bundle.remove_run_files().unwrap();
        assert!(bundle.read_exit().unwrap().is_none());
    }

    #[test]
    fn version_1_records_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let bundle = Bundle::new(dir.path());
        fs::write(
            bundle.exit_path(),
            r#"{"version":1,"code":0,"signal":null,"oom_killed":false,"fenced":false,"at":7}"#,
        )
        .unwrap();
        assert_eq!(bundle.read_exit().unwrap().unwrap().at, Timestamp(7));
        fs::write(
            bundle.shim_spec_path(),
            r#"{"version":1,"container_id":"c","rootfs":{"overlay":{"lower":["/a"],"upper":"/u","work":"/w"}},
               "stdio":{"open_stdin":true,"stdin_once":false},
               "log":{"json_file":{"path":"/l","max_size_bytes":10,"max_files":2,"attrs":{}}},
               "fencing_deadline_ns":null,"init":false}"#,
        )
        .unwrap();
        assert!(bundle.read_shim_spec().unwrap().stdio.open_stdin);
    }

    #[test]
    fn records_of_the_shim_keep_their_bytes_and_may_gain_keys() {
        fn check<T: Serialize + DeserializeOwned>(text: &str) {
            let record: T = serde_json::from_str(&text.replace('}', r#","later":1}"#)).unwrap();
            assert_eq!(serde_json::to_string(&record).unwrap(), text);
        }
        check::<StateRecord>(concat!(
            r#"{"version":1,"boot_id":"b","shim_pid":2,"shim_start_ticks":3,"#,
            r#""init_pid":4,"init_start_ticks":5,"cgroups":["/c"]}"#
        ));
        check::<ExitRecord>(
            r#"{"version":1,"code":137,"signal":9,"oom_killed":true,"fenced":false,"at":7}"#,
        );
    }

    #[test]
    fn newer_and_damaged_records_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let bundle = Bundle::new(dir.path());
        let newer =
            r#"{"version":2,"code":0,"signal":null,"oom_killed":false,"fenced":false,"at":7}"#;
        fs::write(bundle.exit_path(), newer).unwrap();
        assert!(matches!(bundle.read_exit(), Err(BundleError::UnknownVersion { found: 2, .. })));
        fs::write(bundle.exit_path(), "{\"versi").unwrap();
        assert!(matches!(bundle.read_exit(), Err(BundleError::Parse { .. })));
    }
}
