//! The OCI configuration of an ordinary container, with docker's defaults.

use crate::{capabilities, seccomp};
use oci_spec::runtime::{
    Linux, LinuxDeviceCgroup, LinuxDeviceType, LinuxNamespace, LinuxNamespaceType, Mount, Process,
    Root, Spec,
};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Paths that are masked, because they expose or modify the host.
const MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

/// Returns the paths that are masked by default. They include power and thermal readings, which
/// leak information about other workloads.
pub fn masked_paths() -> &'static [String] {
    static PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let exists = |path: &String| Path::new(path).exists();
        let cpus =
            (0u32..).map(|cpu| format!("/sys/devices/system/cpu/cpu{cpu}")).take_while(exists);
        let heat = cpus.map(|cpu| cpu + "/thermal_throttle").filter(exists);
        MASKED_PATHS.map(str::to_owned).into_iter().chain(heat).collect()
    });
    &PATHS
}

/// The prefix of the bind mount option that mounts only a subpath of the source. No link may lead
/// out of the source.
pub const SUBPATH_OPTION: &str = "x-shoal.subpath=";
/// An option of a read-only bind: mounts below the source stay writable.
pub const WRITABLE_SUBMOUNTS_OPTION: &str = "x-shoal.writable-submounts";

/// Paths that may be read and not written.
pub const READONLY_PATHS: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Default size of `/dev/shm`: 64 MiB.
pub const SHM_SIZE_BYTES: u64 = 64 << 20;

/// `PATH` of an image that sets none.
pub const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the configuration of a container with Docker's defaults that runs `args` on `rootfs` in
/// `cgroup` (a path below every hierarchy's root). It has new namespaces of all kinds except user,
/// and the default capabilities, devices, seccomp profile and masked paths.
///
/// The caller applies the user's settings to the result. The `network` entry of [`namespaces`] has
/// no path yet, and without a path the container gets an empty network namespace.
pub fn default_spec(rootfs: impl Into<PathBuf>, args: Vec<String>, cgroup: &Path) -> Spec {
    let mut root = Root::default();
    root.set_path(rootfs.into()).set_readonly(Some(false));
    let mut spec = Spec::default();
    spec.set_version("1.0.2".to_owned())
        .set_root(Some(root))
        .set_mounts(Some(mounts(SHM_SIZE_BYTES)))
        .set_process(Some(process(args)))
        .set_hostname(None)
        .set_linux(Some(linux(cgroup)));
    spec
}

/// The process of [`default_spec`]: root, in `/`, default capabilities, no terminal.
pub fn process(args: Vec<String>) -> Process {
    let mut process = Process::default();
    process
        .set_terminal(Some(false))
        .set_args(Some(args))
        .set_env(Some(vec![DEFAULT_PATH.to_owned()]))
        .set_cwd("/".into())
        .set_capabilities(Some(capabilities::sets(capabilities::DEFAULT)))
        .set_rlimits(None)
        // The field is omitted instead of set to false, because some runtimes load the seccomp
        // filter too late when it is explicitly false.
        .set_no_new_privileges(None)
        .set_oom_score_adj(Some(0));
    process
}

fn linux(cgroup: &Path) -> Linux {
    let mut resources = oci_spec::runtime::LinuxResources::default();
    resources.set_devices(Some(device_rules()));
    let mut linux = Linux::default();
    linux
        .set_namespaces(Some(namespaces()))
        .set_cgroups_path(Some(cgroup.to_owned()))
        .set_resources(Some(resources))
        .set_devices(None)
        .set_masked_paths(Some(masked_paths().to_vec()))
        .set_readonly_paths(Some(READONLY_PATHS.map(str::to_owned).to_vec()))
        .set_seccomp(Some(seccomp::default_profile(&capabilities::DEFAULT)));
    linux
}

/// New namespaces of every kind but user and time.
pub fn namespaces() -> Vec<LinuxNamespace> {
    [
        LinuxNamespaceType::Mount,
        LinuxNamespaceType::Network,
        LinuxNamespaceType::Uts,
        LinuxNamespaceType::Pid,
        LinuxNamespaceType::Ipc,
        LinuxNamespaceType::Cgroup,
    ]
    .into_iter()
    .map(|typ| {
        let mut namespace = LinuxNamespace::default();
        namespace.set_typ(typ).set_path(None);
        namespace
    })
    .collect()
}

/// The mounts that Docker gives every container; `shm_bytes` is the size of `/dev/shm`.
pub fn mounts(shm_bytes: u64) -> Vec<Mount> {
    let shm = format!("size={shm_bytes}");
    vec![
        mount("/proc", "proc", "proc", &["nosuid", "noexec", "nodev"]),
        mount("/dev", "tmpfs", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        mount(
            "/dev/pts",
            "devpts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
        mount("/sys", "sysfs", "sysfs", &["nosuid", "noexec", "nodev", "ro"]),
        mount("/sys/fs/cgroup", "cgroup", "cgroup", &["ro", "nosuid", "noexec", "nodev"]),
        mount("/dev/mqueue", "mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
        mount("/dev/shm", "tmpfs", "shm", &["nosuid", "noexec", "nodev", "mode=1777", &shm]),
    ]
}

/// One entry of `mounts`.
pub fn mount(destination: &str, typ: &str, source: &str, options: &[&str]) -> Mount {
    let mut mount = Mount::default();
    mount
        .set_destination(destination.into())
        .set_typ(Some(typ.to_owned()))
        .set_source(Some(source.into()))
        .set_options(Some(options.iter().map(|o| (*o).to_owned()).collect()));
    mount
}

/// Docker's device rules: everything is denied by default, any device node may be created, and the
/// harmless devices may be used.
pub fn device_rules() -> Vec<LinuxDeviceCgroup> {
    use LinuxDeviceType::{A, B, C};
    vec![
        device_rule(false, A, None, None, "rwm"),
        device_rule(true, C, None, None, "m"),
        device_rule(true, B, None, None, "m"),
        device_rule(true, C, Some(1), Some(3), "rwm"),
        device_rule(true, C, Some(1), Some(5), "rwm"),
        device_rule(true, C, Some(1), Some(7), "rwm"),
        device_rule(true, C, Some(1), Some(8), "rwm"),
        device_rule(true, C, Some(1), Some(9), "rwm"),
        device_rule(true, C, Some(5), Some(0), "rwm"),
        device_rule(true, C, Some(5), Some(2), "rwm"),
        device_rule(true, C, Some(136), None, "rwm"),
    ]
}

/// Creates one device rule. `None` matches any device number.
pub fn device_rule(
    allow: bool,
    typ: LinuxDeviceType,
    major: Option<i64>,
    minor: Option<i64>,
    access: &str,
) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(allow)
        .set_typ(Some(typ))
        .set_major(major)
        .set_minor(minor)
        .set_access(Some(access.to_owned()));
    rule
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_spec_survives_json() {
        let spec = default_spec("/r", vec!["true".into()], Path::new("/shoal/x"));
        let text = serde_json::to_string(&spec).unwrap();
        assert_eq!(serde_json::from_str::<Spec>(&text).unwrap(), spec);
        assert!(!text.contains("noNewPrivileges"));
    }
}
