//! The daemon's settings for all of its containers. Each has the meaning of dockerd's flag of the
//! same name.

use shoal_model::spec::Ulimit;
use std::path::PathBuf;

/// Settings that apply unless a container overrides them. The engine checks the values when it
/// starts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerDefaults {
    pub ulimits: Vec<Ulimit>,
    /// Zero: 64 MiB.
    pub shm_size_bytes: i64,
    /// `default-ipc-mode` is `shareable` instead of `private`.
    pub ipc_shareable: bool,
    /// `default-cgroupns-mode` is `host` instead of `private`.
    pub cgroupns_host: bool,
    pub no_new_privileges: bool,
    /// The path of a profile in Docker's format, `unconfined` or `builtin`. Empty: `builtin`.
    pub seccomp_profile: String,
    pub init: bool,
    /// `USER[:GROUP]` or `default`: the user whose subordinate ids the containers use. Empty: no
    /// user namespaces.
    pub userns_remap: String,
    /// Later directories win. `None`: /etc/cdi and /var/run/cdi. An empty list turns CDI off.
    pub cdi_spec_dirs: Option<Vec<PathBuf>>,
    /// Microseconds, for the parent cgroup of all containers. Zero: unchanged.
    pub cpu_rt_period_us: i64,
    /// Microseconds of real-time scheduling that all containers together may have in each period.
    pub cpu_rt_runtime_us: i64,
    /// `overlay2.size=10G`.
    pub storage_opts: Vec<String>,
}
