//! The daemon's settings for all of its containers. Each has the meaning of dockerd's flag of the
//! same name.

use shoal_model::spec::Ulimit;
use std::path::PathBuf;

/// Settings that apply unless a container overrides them. The engine checks the values when it
/// starts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerDefaults {
    pub ulimits: Vec<Ulimit>,
    /// The default size of `/dev/shm` in bytes. Zero means 64 MiB.
    pub shm_size_bytes: i64,
    /// Whether `default-ipc-mode` is `shareable` instead of `private`.
    pub ipc_shareable: bool,
    /// Whether `default-cgroupns-mode` is `host` instead of `private`.
    pub cgroupns_host: bool,
    pub no_new_privileges: bool,
    /// The path of a seccomp profile in Docker's format, `unconfined` or `builtin`. An empty string
    /// means `builtin`.
    pub seccomp_profile: String,
    pub init: bool,
    /// The user whose subordinate ids the containers use, as `USER[:GROUP]` or `default`. An empty
    /// string disables user namespaces.
    pub userns_remap: String,
    /// The directories with CDI specs, of which later ones take precedence. `None` means /etc/cdi
    /// and /var/run/cdi. An empty list disables CDI.
    pub cdi_spec_dirs: Option<Vec<PathBuf>>,
    /// The real-time scheduling period in microseconds, for the parent cgroup of all containers.
    /// Zero leaves it unchanged.
    pub cpu_rt_period_us: i64,
    /// Microseconds of real-time scheduling that all containers together may have in each period.
    pub cpu_rt_runtime_us: i64,
    /// The default storage options, such as `overlay2.size=10G`.
    pub storage_opts: Vec<String>,
}
