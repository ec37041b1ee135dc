//! Which services form a replica group. See docs/reference/replica-groups.md.

use super::indexes::{GroupKey, Indexes};
use super::state::State;
use super::tasks::holds_node;
use shoal_model::image::reference::split_tag;
use shoal_model::spec::placement::Together;
use shoal_model::spec::replica_group::{DETECTED_MEMBERS_MIN, Membership};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::{Service, ServiceId, ServiceMode, ServiceSpec, TaskState};
use std::collections::{BTreeMap, BTreeSet};

/// Services whose replicas are assumed to be the members of one replicated database.
#[derive(Debug, Clone)]
pub struct ReplicaGroup<'a> {
    /// Sorted by name, and never empty.
    pub services: Vec<&'a Service>,
    /// The name that the user has given the group. `None` if the group was detected automatically,
    /// in which case its members might be shards or unrelated databases.
    pub declared_name: Option<&'a str>,
}

pub(crate) fn add(service: &Service, indexes: &mut Indexes) {
    indexes.services_by_group.extend(keys(service).into_iter().map(|key| (key, service.id)));
}

pub(crate) fn remove(service: &Service, indexes: &mut Indexes) {
    for key in keys(service) {
        indexes.services_by_group.remove(&(key, service.id));
    }
}

pub(crate) fn is_indexed_alike(one: &Service, other: &Service) -> bool {
    keys(one) == keys(other)
}

fn keys(service: &Service) -> BTreeSet<GroupKey> {
    let Some(replicas) = replicas(service) else { return BTreeSet::new() };
    match (&service.spec.replica_group, service.stack()) {
        (Membership::Declared(name), stack) => {
            [GroupKey::Declared { stack: stack.map(str::to_owned), name: name.clone() }].into()
        }
        (Membership::Auto, Some(stack)) if replicas <= 1 => {
            let keys = running_specs(service).flat_map(|spec| {
                let image = &spec.task.container.image;
                let image = split_tag(image.split_once('@').map_or(image, |(name, _)| name)).0;
                written_volumes(spec).map(move |(mount, _)| GroupKey::Detected {
                    stack: stack.to_owned(),
                    image: image.to_owned(),
                    target: target(mount).to_owned(),
                })
            });
            keys.collect()
        }
        (Membership::Auto | Membership::Off, _) => BTreeSet::new(),
    }
}

/// The replica count of a service, if the service can be in a group.
fn replicas(service: &Service) -> Option<u64> {
    match service.spec.mode {
        ServiceMode::Replicated { replicas } if service.spec.job.is_none() => Some(replicas),
        ServiceMode::Replicated { .. } | ServiceMode::Global => None,
    }
}

/// The current spec and, during an update, the last completed one. An update to another image must
/// not remove a member from its group before that member has stopped.
fn running_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let earlier = service.unfinished_update().and(service.history.last_completed());
    [&service.spec].into_iter().chain(earlier.map(|version| &*version.spec))
}

fn written_volumes(spec: &ServiceSpec) -> impl Iterator<Item = (&Mount, &str)> {
    spec.task.container.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { name, .. } if !name.is_empty() && !mount.read_only => {
            Some((mount, name.as_str()))
        }
        MountKind::Volume { .. } | MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
    })
}

fn target(mount: &Mount) -> &str {
    mount.target.trim_end_matches('/')
}

impl State {
    /// The replica group of a service, whether it is declared or detected.
    pub fn replica_group<'a>(&'a self, service: &'a Service) -> Option<ReplicaGroup<'a>> {
        let group = |services, declared_name| ReplicaGroup { services, declared_name };
        let replicas = replicas(service).filter(|_| !service.pending_delete)?;
        match &service.spec.replica_group {
            Membership::Off => None,
            Membership::Declared(name) => {
                Some(group(self.group_candidates(service), Some(name.as_str())))
            }
            Membership::Auto if replicas >= DETECTED_MEMBERS_MIN as u64 => {
                self.has_volume_per_replica(service).then(|| group(vec![service], None))
            }
            Membership::Auto => {
                let services = self.group_candidates(service);
                (services.len() >= DETECTED_MEMBERS_MIN).then(|| group(services, None))
            }
        }
    }

    /// Returns the services that would form a replica group with `service` if there were enough of
    /// them, sorted by name. If `service` is the version in the store, the list is either empty or
    /// includes `service`.
    pub fn group_candidates(&self, service: &Service) -> Vec<&Service> {
        let lists = keys(service).into_iter().map(|key| {
            let range = (key.clone(), ServiceId::MIN)..=(key.clone(), ServiceId::MAX);
            let entries = self.indexes.services_by_group.range(range);
            let all = entries.filter_map(|(_, id)| self.service(*id)).map(|it| &**it);
            match &key {
                GroupKey::Declared { .. } => all.collect(),
                GroupKey::Detected { target, .. } => with_own_volumes(all, target),
            }
        });
        let is_stored = self.service(service.id).is_some_and(|it| it.meta == service.meta);
        let own = lists.filter(|list| !is_stored || list.iter().any(|it| it.id == service.id));
        let mut services = own.max_by_key(Vec::len).unwrap_or_default();
        services.sort_by_key(|it| &it.spec.name);
        services
    }

    /// Whether each replica writes a volume that no other replica of the service has.
    pub fn has_volume_per_replica(&self, service: &Service) -> bool {
        let is_mounted_twice = |name: &str| {
            let mut slots = BTreeMap::new();
            let tasks = self.tasks_by_service(service.id);
            tasks.filter(|task| task.desired <= TaskState::Running && holds_node(task)).any(
                |task| {
                    let mut used = task.volumes.iter().filter(|it| it.name == name);
                    used.any(|it| *slots.entry(it.volume_id).or_insert(task.slot) != task.slot)
                },
            )
        };
        // A plain name refers to a different volume on each node, so replicas have separate volumes
        // unless their tasks are co-located.
        written_volumes(&service.spec).any(|(mount, name)| {
            name.contains(".Task.Slot")
                || (service.spec.together == Together::Off
                    && !mount.is_shared(&[])
                    && !is_mounted_twice(name))
        })
    }
}

/// Filters `services` down to those whose volume at `path` is not shared with another of these
/// services.
fn with_own_volumes<'a>(
    services: impl Iterator<Item = &'a Service>,
    path: &str,
) -> Vec<&'a Service> {
    let mut by_volume: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    for service in services {
        let mut volumes = running_specs(service).flat_map(written_volumes);
        if let Some((_, name)) = volumes.find(|(mount, _)| target(mount) == path) {
            let name = if name.contains(".Service.") { &service.spec.name } else { name };
            by_volume.entry(name).or_default().push(service);
        }
    }
    by_volume.into_values().filter(|users| users.len() == 1).flatten().collect()
}

impl ReplicaGroup<'_> {
    /// The desired number of replicas over all services of the group.
    pub fn size(&self) -> u64 {
        self.services.iter().filter_map(|service| replicas(service)).sum()
    }
}
