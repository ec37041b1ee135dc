//! Finds the data that a new spec no longer mounts, and describes it.

use crate::data::database::serves_volume;
use crate::data::path_reports::PathAnswers;
use crate::data::volumes::anonymous;
use shoal_model::primitives::error::escaped;
use shoal_model::spec::lifecycle::AnonymousVolume;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::storage::host_path::{is_of_system, overlap};
use shoal_model::storage::uploaded_mount::PATH_LABEL;
use shoal_model::volume::DataSource as VolumeSource;
use shoal_model::volume::found::LocalData;
use shoal_model::{NodeId, Service, ServiceSpec, Volume};
use shoal_store::State;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The location of data on its node.
#[derive(Clone, Copy)]
pub(super) enum DataSource<'a> {
    Path(&'a str),
    /// A named volume. `is_directory` is true if it is a data directory of the project.
    Volume {
        name: &'a str,
        is_directory: bool,
    },
    Anonymous(&'a AnonymousVolume),
}

/// Existing data that the tasks of `spec` would no longer mount.
pub(super) struct LeftData<'a> {
    pub(super) spec: &'a ServiceSpec,
    pub(super) source: DataSource<'a>,
    /// The path of the data in the containers.
    pub(super) target: &'a str,
    /// The mount in `spec` that replaces the data. An anonymous volume does not count.
    pub(super) successor: Option<&'a Mount>,
    /// The nodes that may have the data.
    nodes: BTreeSet<NodeId>,
}

/// Returns the data that the stored service of the same name mounts, but `spec` does not.
pub(super) fn of_service<'a>(state: &'a State, spec: &'a ServiceSpec) -> Vec<LeftData<'a>> {
    let Some(stored) = state.service_by_name(&spec.name) else { return Vec::new() };
    let mut all = mounted(state, stored, spec);
    // Skip a path that is replaced by an uploaded bind mount, because `project_paths` checks that
    // case.
    let files = &spec.task.container.image_mounts;
    all.retain(|left| {
        matches!(left.source, DataSource::Volume { is_directory: false, .. })
            || files.iter().all(|mount| mount.target != left.target)
    });
    // A node reports a write only after a while, so every anonymous volume in use may have data.
    for (task, volume) in anonymous::in_use(state, stored) {
        let target = volume.target.as_str();
        if anonymous::covers(&spec.task, target) && !anonymous::covers(&stored.spec.task, target) {
            let successor = successor(&stored.spec, spec, target).filter(|new| !new.read_only);
            let nodes = task.node_id.into_iter().collect();
            all.push(LeftData {
                spec,
                source: DataSource::Anonymous(volume),
                target,
                successor,
                nodes,
            });
        }
    }
    all
}

/// Like [`of_service`], but also finds data that the service had under another name, at another
/// path, or before the stack was removed. `specs` are all services in the version.
pub(super) fn in_stack<'a>(
    state: &'a State,
    stack: &str,
    specs: &[&ServiceSpec],
    spec: &'a ServiceSpec,
) -> Vec<LeftData<'a>> {
    let mut all = of_service(state, spec);
    let own = state.service_by_name(&spec.name);
    if new_mounts(own.map(|own| &own.spec), spec).next().is_none() {
        return all;
    }
    let mut former = Vec::new();
    if own.is_none() {
        former.extend(before_removal(state, spec));
        former.extend(once_used(state, spec).filter_map(|volume| adopted_from_bind(volume, spec)));
    }
    for stored in state.services_of_stack(stack) {
        let is_renamed = own.is_none() && specs.iter().all(|it| it.name != stored.spec.name);
        for left in mounted(state, stored, spec) {
            let directory = spec.task.container.mounts.iter().find(|new| left.is_directory_of(new));
            let successor = directory.or(left.successor.filter(|_| is_renamed));
            former.extend(successor.map(|new| LeftData { successor, target: &new.target, ..left }));
        }
    }
    for left in former {
        let is_listed = all.iter().any(|it| it.successor == left.successor);
        if !is_listed && specs.iter().all(|it| !left.source.is_in(it)) {
            all.push(left);
        }
    }
    all
}

/// Returns the volumes that `spec` still mounts, but in which it would look for its files in a
/// different directory: because of a new `subpath` or, for a database, a new target or `PGDATA`. A
/// new command may point a server back to its files.
pub(super) fn moved<'a>(state: &'a State, spec: &'a ServiceSpec) -> Vec<LeftData<'a>> {
    let Some(old) = state.service_by_name(&spec.name).map(|it| &it.spec) else { return Vec::new() };
    let pgdata = |spec: &'a ServiceSpec| {
        spec.task.container.env.iter().find_map(|line| line.strip_prefix("PGDATA="))
    };
    let written = old.task.container.mounts.iter().filter(|mount| !mount.read_only);
    let moved = written.filter_map(|mount| {
        let source = DataSource::of(mount).filter(|source| source.is_in(spec))?;
        let DataSource::Volume { name, .. } = source else { return None };
        let target = mount.target.as_str();
        let is_moved = if serves_volume(old, name) {
            let [before, after] =
                [old, spec].map(|it| directory_in(it, name, pgdata(it).unwrap_or(target)));
            before != after && old.task.container.args == spec.task.container.args
        } else {
            let before = Path::new(&mount.options.subpath);
            directory_in(spec, name, target).is_some_and(|after| after != before)
        };
        let nodes = holders(state, name);
        (is_moved && !nodes.is_empty()).then_some(LeftData {
            spec,
            source,
            target,
            successor: None,
            nodes,
        })
    });
    moved.collect()
}

/// The directory of the volume that the tasks of `spec` see at `path`.
fn directory_in(spec: &ServiceSpec, volume: &str, path: &str) -> Option<PathBuf> {
    let mounts = spec.task.container.mounts.iter();
    let own =
        mounts.filter(|it| matches!(&it.kind, MountKind::Volume { name, .. } if name == volume));
    let above = own.filter_map(|it| Some((it, Path::new(path).strip_prefix(&it.target).ok()?)));
    let (mount, rest) = above.min_by_key(|(_, rest)| rest.components().count())?;
    Some(Path::new(&mount.options.subpath).join(rest))
}

/// The nodes that have a volume of this name, which may have placeholders.
pub(super) fn holders(state: &State, name: &str) -> BTreeSet<NodeId> {
    let ends = name.split_once("{{").zip(name.rsplit_once("}}"));
    let matches = |known: &str| match ends {
        Some(((start, _), (_, end))) => known.starts_with(start) && known.ends_with(end),
        None => known == name,
    };
    // Ignore volumes that never received data, such as the record that a failed adoption leaves
    // behind.
    let filled = state
        .volumes()
        .filter(|it| it.epoch > 1 || !it.status.awaits_data || it.status.operation.is_some());
    filled.filter(|volume| matches(&volume.name)).map(|volume| volume.node_id).collect()
}

/// Returns the volumes that a service with this name has used in the past.
pub(super) fn once_used<'a>(
    state: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a Volume> {
    let all = state.volumes().map(|volume| &**volume);
    all.filter(move |volume| volume.used_by.iter().any(|slot| slot.service == spec.name))
}

/// Returns the project directory that the mount's volume represents, if any.
pub(super) fn directory_of(mount: &Mount) -> Option<&str> {
    let MountKind::Volume { labels, .. } = &mount.kind else { return None };
    labels.get(PATH_LABEL).map(String::as_str)
}

impl<'a> LeftData<'a> {
    /// Returns the host paths involved, before and after the change.
    pub(super) fn paths(&self) -> Vec<&'a str> {
        let both = [Some(self.source), self.successor.and_then(DataSource::of)];
        let path =
            |source| if let Some(DataSource::Path(path)) = source { Some(path) } else { None };
        both.into_iter().filter_map(path).collect()
    }

    /// Whether the service already mounts both the data and its replacement, as it would in order
    /// to copy the data itself.
    pub(super) fn has_successor_already(&self, state: &State) -> bool {
        let stored = state.service_by_name(&self.spec.name);
        let new = self.successor.and_then(DataSource::of);
        new.zip(stored).is_some_and(|(new, stored)| new.is_in(&stored.spec))
    }

    /// Returns the nodes that may have the data, excluding those that report the path as empty.
    pub(super) fn nodes_with_data(&self, answers: &PathAnswers) -> Vec<NodeId> {
        let may_have = |id: &NodeId| {
            let DataSource::Path(path) = self.source else { return true };
            let report = answers.get(id).and_then(|reports| reports.get(path));
            report.is_none_or(|report| report.content.is_some())
        };
        self.nodes.iter().copied().filter(may_have).collect()
    }

    pub(super) fn loss(&self, state: &State, answers: &PathAnswers) -> String {
        let (service, target) = (&self.spec.name, escaped(self.target));
        let place = self.place(self.only_node(state, answers));
        format!("service `{service}` would start without its data at `{target}`, in {place}")
    }

    /// Describes the [loss](Self::loss), and how to keep the data.
    pub(super) fn refusal(&self, state: &State, answers: &PathAnswers) -> String {
        let way_out = match (self.source, self.adoption(state, answers)) {
            (DataSource::Path(_), Some(adoption)) => format!(
                "scale the service to 0 if it runs, run `{adoption}`, deploy, and scale it up \
                 again; or keep the bind, with that absolute path in the file"
            ),
            (DataSource::Path(_), None) => "keep the bind, or copy the data first".to_owned(),
            (DataSource::Volume { name, .. }, _) => {
                format!("deploy a file that mounts it there, as a volume with `name: {name}`")
            }
            (DataSource::Anonymous(_), Some(adoption)) => format!(
                "to keep that data, deploy with --ignore-existing-data, and then run `{adoption}`"
            ),
            (DataSource::Anonymous(_), None) => {
                "mount a named volume, which can then adopt the data".to_owned()
            }
        };
        format!("{}: {way_out}", self.loss(state, answers))
    }

    pub(super) fn warning(&self, state: &State) -> String {
        let answers = PathAnswers::new();
        let (service, target) = (&self.spec.name, escaped(self.target));
        let place = self.place(self.only_node(state, &answers));
        let text = format!("`{service}` no longer has {place} at `{target}`. Its files stay there");
        match (self.source, self.adoption(state, &answers)) {
            (DataSource::Anonymous(_), Some(adoption)) => {
                format!("{text}: `{adoption}` imports them")
            }
            _ => text,
        }
    }

    fn place(&self, node: Option<String>) -> String {
        let on = node.map(|node| format!(" on node `{node}`")).unwrap_or_default();
        match self.source {
            DataSource::Path(path) => format!("`{}`{on}", escaped(path)),
            DataSource::Volume { name, .. } => format!("volume `{name}`"),
            DataSource::Anonymous(_) => format!("an anonymous volume{on}"),
        }
    }

    /// Returns the command that copies the data into the replacement mount. There is none if the
    /// data would end up at another path in the container, or as only part of the volume, since the
    /// program would not find it.
    fn adoption(&self, state: &State, answers: &PathAnswers) -> Option<String> {
        let fits = |new: &&Mount| {
            Path::new(&new.target) == Path::new(self.target) && new.options.subpath.is_empty()
        };
        let MountKind::Volume { name, .. } = &self.successor.filter(fits)?.kind else {
            return None;
        };
        let from = match self.source {
            DataSource::Path(path) => path,
            DataSource::Anonymous(volume) => volume.name.as_str(),
            DataSource::Volume { .. } => return None,
        };
        let node = self.only_node(state, answers).unwrap_or_else(|| "NODE".to_owned());
        Some(format!("shoal volume adopt --node {node} --from {} {name}", escaped(from)))
    }

    fn only_node(&self, state: &State, answers: &PathAnswers) -> Option<String> {
        let [id] = self.nodes_with_data(answers)[..] else { return None };
        Some(state.node_name(id))
    }

    /// Whether this is the bind mount that the mount's data directory becomes with Swarm's
    /// defaults.
    fn is_directory_of(&self, mount: &Mount) -> bool {
        let (DataSource::Path(path), Some(directory)) = (self.source, directory_of(mount)) else {
            return false;
        };
        let parts = directory.split('/').filter(|part| !matches!(*part, "." | ".." | "~"));
        Path::new(path).ends_with(parts.collect::<PathBuf>())
    }
}

impl<'a> DataSource<'a> {
    fn of(mount: &'a Mount) -> Option<Self> {
        match &mount.kind {
            MountKind::Bind { source, .. } if !is_of_system(source) => Some(Self::Path(source)),
            MountKind::Volume { name, .. } if !name.is_empty() => {
                Some(Self::Volume { name, is_directory: directory_of(mount).is_some() })
            }
            MountKind::Bind { .. } | MountKind::Volume { .. } | MountKind::Tmpfs { .. } => None,
        }
    }

    /// Whether `spec` mounts this data anywhere, as it would in order to copy the data itself.
    fn is_in(self, spec: &ServiceSpec) -> bool {
        match self {
            Self::Path(path) => {
                spec.task.host_binds().any(|it| Path::new(it.source) == Path::new(path))
            }
            Self::Volume { name, .. } => spec.task.mount_of(name).is_some(),
            Self::Anonymous(_) => false,
        }
    }
}

/// Returns the writable bind mounts and named volumes of `stored` that `spec` does not mount.
fn mounted<'a>(state: &State, stored: &'a Service, spec: &'a ServiceSpec) -> Vec<LeftData<'a>> {
    let task = &stored.spec.task;
    let written =
        task.container.mounts.iter().filter(|it| !it.read_only && !task.binds_no_data(it));
    let left = written.filter_map(|old| {
        let source = DataSource::of(old).filter(|source| !source.is_in(spec))?;
        let nodes = match source {
            DataSource::Path(path) => writers(state, stored, path),
            DataSource::Volume { name, .. } => holders(state, name),
            DataSource::Anonymous(_) => return None,
        };
        let successor = successor(&stored.spec, spec, &old.target);
        Some(LeftData { spec, source, target: &old.target, successor, nodes })
    });
    left.filter(|left| !left.nodes.is_empty()).collect()
}

/// Returns the paths that a removed service with this name wrote to. The store does not know where
/// that service mounted them, so any new volume in `spec` may have replaced them. Returns none if
/// there is no new volume.
fn before_removal<'a>(state: &'a State, spec: &'a ServiceSpec) -> Vec<LeftData<'a>> {
    let name = spec.task.named_volumes().find(|name| holders(state, name).is_empty());
    let Some(new) = name.and_then(|name| spec.task.mount_of(name)) else { return Vec::new() };
    let left = state.host_paths().map(|record| LeftData {
        spec,
        source: DataSource::Path(&record.path),
        target: &new.target,
        successor: Some(new),
        nodes: recorded(state, &spec.name, &record.path),
    });
    left.filter(|left| !left.nodes.is_empty()).collect()
}

/// Returns the volume if it was adopted from a host path that `spec` bind-mounts.
fn adopted_from_bind<'a>(volume: &'a Volume, spec: &'a ServiceSpec) -> Option<LeftData<'a>> {
    let last = volume.status.last_operation.as_ref()?;
    let VolumeSource::Local(LocalData::Directory(path)) = &last.source else { return None };
    let new = spec.task.container.mounts.iter().find(|mount| {
        matches!(&mount.kind, MountKind::Bind { source, .. } if Path::new(source) == Path::new(path))
    })?;
    Some(LeftData {
        spec,
        source: DataSource::Volume { name: &volume.name, is_directory: false },
        target: &new.target,
        successor: Some(new),
        nodes: [volume.node_id].into(),
    })
}

/// The nodes on which the service may have written the path. With Swarm's defaults there is no
/// record, and a service that is scaled to 0 has no tasks.
fn writers(state: &State, service: &Service, path: &str) -> BTreeSet<NodeId> {
    let mut nodes = recorded(state, &service.spec.name, path);
    if nodes.is_empty() {
        let ran = state.tasks_by_service(service.id).filter(|it| it.status.container.is_some());
        nodes.extend(ran.filter_map(|task| task.node_id));
    }
    if nodes.is_empty() {
        nodes.extend(state.nodes().map(|node| node.id));
    }
    nodes
}

fn recorded(state: &State, service: &str, path: &str) -> BTreeSet<NodeId> {
    let holders = state.host_path_at(path).into_iter().flat_map(|record| &record.holders);
    holders.filter(|it| it.service.as_deref() == Some(service)).map(|it| it.node_id).collect()
}

/// The new mount at `target`, or else one above or below it.
fn successor<'a>(old: &'a ServiceSpec, spec: &'a ServiceSpec, target: &str) -> Option<&'a Mount> {
    let near = new_mounts(Some(old), spec).filter(|new| overlap(&new.target, target));
    near.min_by_key(|new| Path::new(&new.target) != Path::new(target))
}

fn new_mounts<'a>(
    old: Option<&'a ServiceSpec>,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a Mount> {
    spec.task.container.mounts.iter().filter(move |mount| {
        !anonymous::is_anonymous(mount)
            && old.is_none_or(|old| !old.task.container.mounts.contains(mount))
    })
}
