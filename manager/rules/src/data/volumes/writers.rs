//! The single-writer limit that a user can set on a volume, and warnings about the writers that
//! `second_writer` allows. Does no I/O.
//!
//! `store::writers` enforces the single-writer limit when tasks are assigned.

use super::protection::mount_name;
use shoal_model::spec::placement::AffinityKind;
use shoal_model::volume::Protection;
use shoal_model::{Service, ServiceMode, ServiceSpec, Volume};
use shoal_store::{State, holds_node};
use std::collections::BTreeSet;

/// Maximum number of services that a message lists.
const NAMES_MAX: usize = 3;

/// Placeholders that give each service a volume of its own.
const PER_SERVICE: [&str; 4] = [".Service.ID", ".Service.Name", ".Task.ID", ".Task.Name"];

/// The error for a change that would add a second writer to a single-writer volume.
#[derive(Debug, thiserror::Error)]
pub enum SecondWriter {
    #[error(
        "volume `{name}` may have only one writer, but several tasks of service `{service}` would write it: \
         run one replica, or give each its own volume with `{{{{.Task.Slot}}}}` in the name"
    )]
    Task { name: String, service: String },
    #[error(
        "volume `{name}` may have only one writer, but the services {services} would write it: \
         mount it read-only in all but one, or remove the other service first"
    )]
    Service { name: String, services: String },
}

/// Checks that a service with this `spec` neither adds a writer to a single-writer volume, nor
/// declares a volume with two writers as single-writer. A problem that already existed is not
/// refused, so that it can be fixed.
pub(crate) fn check(state: &State, spec: &ServiceSpec) -> Result<(), SecondWriter> {
    let before = present_spec(state, spec);
    for name in spec.task.named_volumes() {
        let is_declared = |spec: &ServiceSpec| declares_one_writer(spec, name);
        let is_new = is_declared(spec) && !before.is_some_and(is_declared);
        let mut writers = other_writers(state, spec, name);
        let adds_service = starts_writing(before, spec, name) && !writers.is_empty();
        let adds_task = starts_sharing(before, spec, name);
        writers.extend(writes(spec, name).then_some(spec));
        if is_new || ((adds_service || adds_task) && has_one_writer(state, spec, &writers, name)) {
            check_alone(name, &writers)?;
        }
    }
    Ok(())
}

/// Checks that the volume could be limited to a single writer now.
pub(crate) fn check_volume(state: &State, volume: &Volume) -> Result<(), SecondWriter> {
    let mut writers = Vec::new();
    for spec in state.live_services().map(|service| &service.spec) {
        if let Some(name) = mount_name(spec, volume).filter(|name| writes(spec, name)) {
            check_alone(name, &[spec])?;
            writers.push(spec);
        }
    }
    check_alone(&volume.name, &writers)
}

fn check_alone(name: &str, writers: &[&ServiceSpec]) -> Result<(), SecondWriter> {
    match writers {
        [] => Ok(()),
        [only] if !shares_among_tasks(only, name) => Ok(()),
        [only] => Err(SecondWriter::Task { name: name.to_owned(), service: only.name.clone() }),
        several => {
            let services = listed(several.iter().map(|spec| spec.name.as_str()));
            Err(SecondWriter::Service { name: name.to_owned(), services })
        }
    }
}

/// Whether the volume `name` is limited to a single writer once the service has `spec`. A
/// declaration counts even before it is applied to the volume.
fn has_one_writer(state: &State, spec: &ServiceSpec, writers: &[&ServiceSpec], name: &str) -> bool {
    let is_meant =
        |volume: &Volume| writers.iter().any(|spec| mount_name(spec, volume) == Some(name));
    let volumes: Vec<_> = state.volumes().filter(|volume| is_meant(volume)).collect();
    let is_pending = writers.iter().any(|spec| declares_one_writer(spec, name))
        && volumes.iter().all(|volume| !volume.declared.one_writer);
    let is_off = spec.volumes.get(name).is_some_and(|own| own.off.contains(&Protection::OneWriter));
    let stays = |volume: &Volume| !is_off || volume.declared.off.contains(&Protection::OneWriter);
    (is_pending && !is_off)
        || volumes.iter().any(|volume| volume.policy.one_writer && stays(volume))
}

/// Warns about each writer that `spec` adds to a volume. `in_file` lists the services in the same
/// stack file, which are assumed to share the volume on purpose.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec, in_file: &[&str]) -> Vec<String> {
    let before = present_spec(state, spec);
    let service = &spec.name;
    let mut warnings = Vec::new();
    for name in spec.task.written_volumes().filter(|name| !expects_many_writers(state, spec, name))
    {
        let by_spec = other_writers(state, spec, name).into_iter().map(|other| other.name.as_str());
        let others: BTreeSet<_> = by_spec
            .chain(running_writers(state, spec, name))
            .filter(|it| !in_file.contains(it))
            .collect();
        if starts_writing(before, spec, name) && !others.is_empty() {
            warnings.push(format!(
                "`{service}` is a second writer of volume `{name}`, in addition to {}. That is \
                 fine for shared files, but two database servers on the same files corrupt the \
                 database: mount it read-only, or remove the other service first. To make the \
                 cluster refuse a second writer, use `shoal volume update --one-writer`",
                listed(others.into_iter())
            ));
        }
        if starts_sharing(before, spec, name) {
            warnings.push(format!(
                "several tasks of `{service}` may write the same volume `{name}`. That is fine \
                 for shared files, but corrupts a database: put `{{{{.Task.Slot}}}}` in the name \
                 to give each task its own volume"
            ));
        }
    }
    warnings
}

/// Returns a volume that the tasks of `service` write to along with an older service's tasks, and
/// that older service.
pub fn older_writer<'a>(state: &'a State, service: &Service) -> Option<(&'a Volume, &'a Service)> {
    service.spec.task.written_volumes().next()?;
    let tasks = state.tasks_by_service(service.id).filter(|task| holds_node(task));
    let written =
        tasks.flat_map(|task| task.volumes.iter().filter(|used| task.spec.writes(&used.name)));
    let ids: BTreeSet<_> = written.map(|used| used.volume_id).collect();
    ids.into_iter().filter_map(|id| state.volume(id)).find_map(|volume| {
        mount_name(&service.spec, volume)
            .filter(|name| !expects_many_writers(state, &service.spec, name))?;
        let replicas = state.volume_tasks(volume.id).filter(|task| task.one_off.is_none());
        let writing = replicas.filter(|task| task.spec.writes(&volume.name));
        let mut others = writing.filter_map(|task| state.service(task.service_id));
        let age = |service: &Service| (service.meta.created_at, service.id);
        let older = others.find(|other| {
            !other.pending_delete
                && age(other) < age(service)
                && !is_of_one_file(state, service, other)
        })?;
        Some((&**volume, &**older))
    })
}

fn is_of_one_file(state: &State, one: &Service, other: &Service) -> bool {
    one.stack().and_then(|name| state.stack_by_name(name)).is_some_and(|stack| {
        let members = &stack.deployment.members;
        [one, other].iter().all(|service| members.iter().any(|it| it.name == service.spec.name))
    })
}

/// Returns a volume that `spec` starts writing to and that the service `old` also writes to. This
/// happens when `old` was renamed.
pub(crate) fn taken_volume<'a>(
    state: &State,
    old: &Service,
    spec: &'a ServiceSpec,
) -> Option<&'a str> {
    let before = present_spec(state, spec);
    let is_new = |name: &str| !before.is_some_and(|before| before.task.writes(name));
    let is_olds = |name: &str| {
        (old.spec.task.writes(name) && !is_per_service(name))
            || running_writers(state, spec, name).any(|service| service == old.spec.name)
    };
    spec.task.written_volumes().find(|name| is_new(name) && is_olds(name))
}

/// Returns the host paths that `spec` starts writing to and that the service `old` also writes to.
/// [`taken_volume`] does the same for volumes.
pub(crate) fn taken_paths<'a>(state: &State, old: &Service, spec: &'a ServiceSpec) -> Vec<&'a str> {
    let before = present_spec(state, spec);
    let is_new = |path: &str| !before.is_some_and(|before| before.task.writes_path(path));
    spec.task
        .written_paths()
        .filter(|path| old.spec.task.writes_path(path) && is_new(path))
        .collect()
}

fn present_spec<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a ServiceSpec> {
    state.service_by_name(&spec.name).map(|service| &service.spec)
}

fn other_writers<'a>(state: &'a State, spec: &ServiceSpec, name: &str) -> Vec<&'a ServiceSpec> {
    let others = state.live_services().map(|service| &service.spec);
    let writing = others.filter(|other| other.name != spec.name && writes(other, name));
    writing.filter(|_| !is_per_service(name)).collect()
}

/// The other services whose tasks write the volume now. Their specs may have a placeholder for it,
/// or no longer mount it.
fn running_writers<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    name: &str,
) -> impl Iterator<Item = &'a str> {
    let volumes = state.volumes().filter(move |volume| volume.name == name);
    let tasks = volumes.flat_map(move |volume| state.volume_tasks(volume.id));
    let writing =
        tasks.filter(move |task| task.spec.writes(name) && task.service_name != spec.name);
    let services = writing.filter_map(move |task| state.service(task.service_id));
    services.filter(|service| !service.pending_delete).map(|service| service.spec.name.as_str())
}

fn writes(spec: &ServiceSpec, name: &str) -> bool {
    spec.task.writes(name) && spec.mode != ServiceMode::Replicated { replicas: 0 }
}

fn starts_writing(before: Option<&ServiceSpec>, spec: &ServiceSpec, name: &str) -> bool {
    writes(spec, name) && !before.is_some_and(|before| writes(before, name))
}

fn starts_sharing(before: Option<&ServiceSpec>, spec: &ServiceSpec, name: &str) -> bool {
    shares_among_tasks(spec, name) && !before.is_some_and(|before| shares_among_tasks(before, name))
}

/// Whether two tasks of the service may write the same volume at once. An update never causes that:
/// with a volume, it stops the old task first.
pub(crate) fn shares_among_tasks(spec: &ServiceSpec, name: &str) -> bool {
    let is_shared = spec.task.mount_of(name).is_some_and(|mount| mount.is_shared(&[]));
    spec.task.writes(name) && tasks_may_meet(spec, name, is_shared)
}

/// Whether two tasks of the service may use the same volume or path at once. `is_shared` means that
/// it refers to the same files on every node.
pub(crate) fn tasks_may_meet(spec: &ServiceSpec, source: &str, is_shared: bool) -> bool {
    if source.contains(".Task.") {
        return false;
    }
    let keeps_apart = spec.affinities.iter().any(|rule| {
        rule.kind == AffinityKind::Apart && rule.service == spec.name && !rule.is_preference
    });
    let is_alone_on_node = keeps_apart || spec.task.placement.max_replicas_per_node == 1;
    match spec.mode {
        ServiceMode::Global => is_shared,
        ServiceMode::Replicated { replicas } => {
            let at_once = spec.job.map_or(replicas, |job| job.max_concurrent.min(replicas));
            at_once > 1 && (is_shared || !is_alone_on_node)
        }
    }
}

/// Whether a placeholder in the name or the path gives each service its own data.
pub(crate) fn is_per_service(name: &str) -> bool {
    PER_SERVICE.iter().any(|placeholder| name.contains(placeholder))
}

fn declares_one_writer(spec: &ServiceSpec, name: &str) -> bool {
    spec.volumes.get(name).is_some_and(|declared| declared.one_writer)
}

/// Whether the user has marked the volume as shared.
pub(crate) fn expects_many_writers(state: &State, spec: &ServiceSpec, name: &str) -> bool {
    let by_command = state.volumes().filter(|it| it.name == name).map(|volume| &volume.policy);
    by_command.chain(spec.volumes.get(name)).any(|it| it.off.contains(&Protection::OneWriter))
        || spec
            .task
            .mount_of(name)
            .is_some_and(|mount| !mount.read_only && !mount.has_one_writer(true))
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.take(NAMES_MAX).map(|name| format!("`{name}`"))).join(" and ")
}
