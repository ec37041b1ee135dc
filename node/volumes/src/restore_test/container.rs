//! Derives a restore test's container from its service's task, without any access to live data.

use shoal_engine::Submounts;
use shoal_model::spec::{Healthcheck, LogDriver, Mount, MountKind};
use shoal_model::volume::feed::RestoreTestOrder;
use shoal_model::{ContainerSpec, Labels, Task, TaskId, TaskSpec};
use std::path::Path;
use std::sync::Arc;

/// The name prefix of the container and of the temporary volumes.
pub(super) const NAME_PREFIX: &str = "shoal-rehearsal-";
/// The label that marks the temporary volumes of a restore test.
pub(super) const LABEL: &str = "shoal.rehearsal";

/// The OOM score adjustment that makes the kernel kill this container first when memory runs out.
const OOM_SCORE_ADJ: i64 = 1_000;
/// The lowest CPU weight that the kernel accepts.
const CPU_SHARES: u16 = 2;

/// Returns the name of the temporary volume for `order.parts[index]`.
pub(super) fn spare_name(order: &RestoreTestOrder, index: usize) -> String {
    format!("{NAME_PREFIX}{}-{index}", order.id)
}

/// Builds the task that runs `command`, with a memory limit of `memory_bytes`.
pub(super) fn task(
    order: &RestoreTestOrder,
    command: Vec<String>,
    memory_bytes: i64,
    data_root: &Path,
) -> Task {
    let live = &order.task.spec;
    let mounts =
        live.container.mounts.iter().filter_map(|mount| spare_mount(order, mount, data_root));
    let container = ContainerSpec {
        command,
        args: Vec::new(),
        mounts: mounts.collect(),
        hostname: order.task.hostname(),
        tty: false,
        open_stdin: false,
        healthcheck: Some(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() }),
        privileged: false,
        devices: Vec::new(),
        oom_score_adj: OOM_SCORE_ADJ,
        cpu_shares: CPU_SHARES,
        ..live.container.clone()
    };
    let mut resources = live.resources;
    resources.reservations = Default::default();
    resources.limits.memory_bytes = memory_bytes;
    resources.swap_bytes = Some(0);
    // The container logs to a local file: its output is needed to explain a failure, but must not
    // reach the service's log collector.
    let options = [("max-size", "1m"), ("max-file", "2")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let log_driver = Some(LogDriver { name: "json-file".to_owned(), options: options.into() });
    Task {
        id: TaskId::from_bits(order.id.bits()),
        spec: Arc::new(TaskSpec { container, resources, log_driver, ..TaskSpec::default() }),
        ports: Vec::new(),
        volumes: Vec::new(),
        endpoints: Vec::new(),
        named_resources: Vec::new(),
        ..order.task.clone()
    }
}

/// Converts a task's mount for the test. A restored volume is replaced by its temporary volume, and
/// any other volume by an empty one. A bind mount is kept only if it is harmless.
fn spare_mount(order: &RestoreTestOrder, mount: &Mount, data_root: &Path) -> Option<Mount> {
    let mut mount = mount.clone();
    match &mut mount.kind {
        MountKind::Tmpfs { .. } => {}
        MountKind::Bind { source, propagation } => {
            if !mount.read_only || reaches_live_data(Path::new(source), data_root) {
                return None;
            }
            propagation.clear();
            mount.options.create_source = false;
            if mount.options.submounts == Submounts::Writable {
                mount.options.submounts = Submounts::Included;
            }
        }
        MountKind::Volume { name, no_copy, .. } => {
            let index = order.parts.iter().position(|part| part.volume == *name);
            if index.is_none() {
                mount.options.subpath.clear();
                mount.read_only = false;
            }
            // The image's files are not copied into a restored volume, where they could make an
            // empty backup look like a database.
            let no_copy = *no_copy || index.is_some();
            let name = index.map(|index| spare_name(order, index)).unwrap_or_default();
            let driver = String::new();
            mount.kind = MountKind::Volume {
                name,
                driver,
                options: Labels::new(),
                labels: Labels::new(),
                no_copy,
            };
        }
    }
    Some(mount)
}

/// Whether a read-only bind mount would expose live volumes, or sockets and devices, which can be
/// written to even when mounted read-only.
fn reaches_live_data(source: &Path, data_root: &Path) -> bool {
    // Resolves the nearest ancestor that exists, because a missing path still leads through the
    // symbolic links above it.
    let real = |path: &Path| {
        let resolved = path.ancestors().find_map(|above| {
            Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?))
        });
        resolved.map_or_else(|| path.to_owned(), |found| found.components().collect())
    };
    let source = real(source);
    let is_special = source.metadata().is_ok_and(|found| !found.is_dir() && !found.is_file());
    let places = [
        data_root,
        Path::new("/run"),
        Path::new("/var/run"),
        Path::new("/proc"),
        Path::new("/dev"),
    ];
    is_special
        || places
            .map(real)
            .iter()
            .any(|place| place.starts_with(&source) || source.starts_with(place))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_of_the_data_root_and_of_sockets_are_left_out() {
        let reaches =
            |source: &str| reaches_live_data(Path::new(source), Path::new("/var/lib/shoal"));
        for source in
            ["/", "/var/lib", "/var/lib/shoal/volumes/db", "/var/run/docker.sock", "/dev/null"]
        {
            assert!(reaches(source), "{source}");
        }
        assert!(!reaches("/usr") && !reaches("/etc/passwd"));
    }
}
