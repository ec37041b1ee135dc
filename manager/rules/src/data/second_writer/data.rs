//! The volumes and host paths that a spec writes to, and what is known about them.

use crate::data::colocation::linking_volumes;
use crate::data::database::Database;
use crate::data::host_paths::admission::eligible;
use crate::data::volumes::writers;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::storage::host_path::{BindData, HostBind, PathKind};
use shoal_model::{ServiceSpec, TaskSpec, Volume};
use shoal_store::State;
use std::path::Path;

/// A volume or host path that a service writes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Written<'a> {
    Volume(&'a str),
    /// A host path. A parent or child directory counts as different data, such as when a file
    /// manager or a backup tool mounts it.
    Path(&'a str),
}

impl<'a> Written<'a> {
    /// Returns everything that the tasks write to, except in-memory volumes.
    pub(super) fn by(task: &'a TaskSpec) -> impl Iterator<Item = Self> {
        let is_tmpfs = |mount: &Mount| {
            matches!(&mount.kind, MountKind::Volume { options, .. }
                if options.get("type").is_some_and(|kind| kind == "tmpfs"))
        };
        let volumes = task.written_volumes();
        let lasting = volumes.filter(move |name| !task.mount_of(name).is_some_and(is_tmpfs));
        lasting.map(Self::Volume).chain(task.written_paths().map(Self::Path))
    }

    /// The database that each task of the service would serve from this volume or path.
    pub(super) fn database(self, spec: &ServiceSpec) -> Option<Database<'_>> {
        Database::of(spec, |mount| match (&mount.kind, self) {
            (MountKind::Volume { name, .. }, Self::Volume(own)) => name == own,
            (MountKind::Bind { source, .. }, Self::Path(own)) => {
                Path::new(source) == Path::new(own)
            }
            _ => false,
        })
    }

    pub(super) fn is_in(self, task: &TaskSpec) -> bool {
        match self {
            Self::Volume(name) => task.writes(name),
            Self::Path(path) => task.writes_path(path),
        }
    }

    /// Whether the spec shows that this holds data. A bind without a placement rule could be
    /// anything.
    pub(super) fn is_data_of(self, state: &State, spec: &ServiceSpec) -> bool {
        let Self::Path(path) = self else { return true };
        let is_found = |kind| {
            state.host_path_at(path).is_some_and(|it| it.found.values().any(|own| *own == kind))
        };
        self.bind_data(spec).is_some()
            && (is_found(PathKind::Files) || !is_found(PathKind::Special))
    }

    /// Whether two services that write this volume or path would get the same files.
    pub(super) fn is_common(self, state: &State, specs: [&ServiceSpec; 2]) -> bool {
        let is_shared = specs.iter().any(|spec| self.bind_data(spec) == Some(BindData::Shared));
        match self {
            Self::Volume(name) => !writers::is_per_service(name),
            Self::Path(path) => {
                !writers::is_per_service(path) && (is_shared || may_meet(state, specs))
            }
        }
    }

    /// Whether two tasks of the service may write this volume or path at once.
    pub(super) fn has_several_in(self, spec: &ServiceSpec) -> bool {
        match self {
            Self::Volume(name) => writers::shares_among_tasks(spec, name),
            Self::Path(path) => {
                let is_shared = self.bind_data(spec) == Some(BindData::Shared);
                self.is_in(&spec.task) && writers::tasks_may_meet(spec, path, is_shared)
            }
        }
    }

    /// Whether this volume or path keeps the service's tasks on one node, where all get the same
    /// files.
    pub(super) fn links(self, state: &State, spec: &ServiceSpec) -> bool {
        match self {
            Self::Volume(name) => linking_volumes(state, spec).any(|own| own == name),
            Self::Path(_) => self.bind_data(spec) == Some(BindData::One),
        }
    }

    /// Whether the user has marked this volume or path as shared, in this spec or with a command.
    pub(super) fn is_for_sharing(self, state: &State, spec: &ServiceSpec) -> bool {
        match self {
            Self::Volume(name) => writers::expects_many_writers(state, spec, name),
            Self::Path(_) => {
                self.bind(spec).and_then(|bind| bind.rule).is_some_and(|rule| rule.has_many_writers)
            }
        }
    }

    pub(super) fn has_backups_or_copies(self, state: &State, spec: &ServiceSpec) -> bool {
        let Self::Volume(name) = self else { return false };
        let mut policies = self.volumes(state).map(|it| &it.policy).chain(spec.volumes.get(name));
        policies.any(|policy| policy.backup.is_some() || policy.copies.is_some())
    }

    /// The highest slot that has ever used this volume or path. That record outlives the services.
    pub(super) fn slot_max(self, state: &State) -> Option<u64> {
        self.volumes(state).flat_map(|volume| &volume.used_by).map(|user| user.slot).max()
    }

    /// Whether a task of the named service has ever been assigned this volume or path.
    pub(super) fn was_used_by(self, state: &State, service: &str) -> bool {
        let Self::Path(path) = self else {
            return self.volumes(state).flat_map(|it| &it.used_by).any(|it| it.service == service);
        };
        let mut holders = state.host_path_at(path).into_iter().flat_map(|it| &it.holders);
        holders.any(|holder| holder.service.as_deref() == Some(service))
    }

    /// The instruction that tells the user how to allow several writers of this volume or path.
    pub(super) fn key(self, state: &State) -> String {
        let Self::Volume(name) = self else {
            return "set `x-one-writer: false` on the mount in the stack's file (long syntax), or \
                 give the service the label `shoal.bind.TARGET=each,many-writers`"
                .to_owned();
        };
        let command = if self.volumes(state).count() == 1 {
            format!("run `shoal volume update --one-writer=false {name}`")
        } else {
            format!("give the service the label `shoal.volume.{name}.one-writer=false`")
        };
        format!(
            "write `x-one-writer: false` under the volume in the stack's file (`dir-a` for a \
             directory `./a`), or {command}"
        )
    }

    fn volumes(self, state: &State) -> impl Iterator<Item = &Volume> {
        let all = state.volumes().map(|volume| &**volume);
        all.filter(move |volume| matches!(self, Self::Volume(name) if name == volume.name))
    }

    fn bind_data(self, spec: &ServiceSpec) -> Option<BindData> {
        self.bind(spec)?.data().filter(|data| *data != BindData::None)
    }

    fn bind(self, spec: &ServiceSpec) -> Option<HostBind<'_>> {
        let Self::Path(path) = self else { return None };
        spec.task.host_binds().find(|it| it.is_writable && Path::new(it.source) == Path::new(path))
    }
}

/// Whether the constraints of two services may put their tasks on one node.
pub(super) fn may_meet(state: &State, specs: [&ServiceSpec; 2]) -> bool {
    let [one, other] = specs.map(|spec| eligible(state, spec));
    one.is_empty() || other.is_empty() || !one.is_disjoint(&other)
}

impl std::fmt::Display for Written<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Volume(name) => write!(f, "volume `{name}`"),
            Self::Path(path) => write!(f, "the path `{path}`"),
        }
    }
}
