//! Maps the data of Docker's containers to the stack's volumes. Does no I/O.
//!
//! A mount in Docker matches a mount in the stack if both have the same service and the same
//! target. So volume names don't matter, and a bind mount or an anonymous volume can become a named
//! volume.

use crate::commands::stack::existing_data::is_plain_volume;
use crate::error::{CliError, Result};
use shoal_compose::{Service, Stack, spreads_itself};
use shoal_wire::docker::bind_rule::BindData;
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::v1::from_docker::{DockerContainer, DockerMount, DockerSurvey, MountContent};
use shoal_wire::v1::volume::Volume;
use std::collections::BTreeSet;
use std::path::Path;

/// The plan for migrating a project's data.
#[derive(Debug, Default)]
pub(super) struct DataPlan {
    pub(super) copies: Vec<DirectoryCopy>,
    /// The bind mounts whose data stays at its host path.
    pub(super) host_paths: Vec<UsedPath>,
    /// The volumes that mount a device.
    devices: Vec<UsedPath>,
    /// A description of each piece of data that the stack would lack. The user must confirm these.
    pub(super) left_behind: Vec<String>,
    pub(super) notes: BTreeSet<String>,
}

/// A path that a service mounts in Docker.
#[derive(Debug)]
pub(super) struct UsedPath {
    pub(super) service: String,
    pub(super) node_id: String,
    pub(super) path: String,
}

/// A directory on a node that becomes a volume there.
#[derive(Debug, Clone)]
pub(super) struct DirectoryCopy {
    pub(super) volume: String,
    pub(super) node: String,
    pub(super) node_id: String,
    pub(super) path: String,
    pub(super) service: String,
    /// Whether each node has its own volume with this name.
    pub(super) is_per_node: bool,
    is_live: bool,
}

/// Whether an earlier attempt has handed the data over, so that Shoal's copy is newer than
/// Docker's.
pub(super) fn is_handed_over(scans: &[DockerSurvey]) -> bool {
    scans.iter().all(|scan| scan.handed_over || scan.containers.is_empty())
}

pub(super) fn silent_nodes(scans: &[DockerSurvey]) -> impl Iterator<Item = String> {
    scans.iter().filter_map(|scan| {
        let why = scan.error.as_ref()?;
        Some(format!("node `{}` can't list its Docker objects: {why}", scan.node))
    })
}

/// Returns a service's running containers, or else the ones that the migration stopped, or else the
/// most recently run container. A Swarm also keeps older containers, on machines where their
/// volumes are out of date.
pub(super) fn containers_of<'a>(
    scans: &'a [DockerSurvey],
    service: &str,
) -> Vec<(&'a DockerSurvey, &'a DockerContainer)> {
    let all = scans.iter().flat_map(|node| node.containers.iter().map(move |it| (node, it)));
    let mut all: Vec<_> = all.filter(|(_, container)| container.service == service).collect();
    let rank = |it: &DockerContainer| {
        (it.running, it.was_running, (!it.was_running).then(|| it.started_at.clone()))
    };
    let best = all.iter().map(|(_, container)| rank(container)).max();
    all.retain(|(_, container)| Some(rank(container)) == best);
    all
}

/// Constrains a service to a node, if `nodes` contains exactly that one node.
pub(super) fn confine(service: &mut Service, nodes: &BTreeSet<String>) {
    if let (Some(id), 1, None) = (nodes.first(), nodes.len(), &service.spec.mode.global) {
        let placement = service.spec.task_template.placement.get_or_insert_default();
        placement.constraints.push(format!("node.id=={id}"));
    }
}

impl DataPlan {
    /// Plans the data migration from the nodes' scans. `volumes` lists the cluster's volumes from
    /// before this attempt.
    pub(super) fn of(stack: &Stack, scans: &[DockerSurvey], volumes: &[Volume]) -> Result<Self> {
        let mut plan = Self { left_behind: silent_nodes(scans).collect(), ..Self::default() };
        for service in &stack.services {
            for (node, container) in containers_of(scans, &service.name) {
                for mount in &container.mounts {
                    plan.add(service, node, mount, container.was_running)?;
                    if mount.needs_hostname
                        && service.spec.task_template.container_spec.hostname.is_empty()
                    {
                        plan.left_behind.push(format!(
                            "{} stores its data under its host name. Set `hostname: \"{}\"` for \
                             it in the Compose file",
                            service.name, container.hostname
                        ));
                    }
                }
            }
        }
        plan.choose_copies()?;
        plan.check_host_paths()?;
        plan.note_older_data(scans);
        plan.spare(volumes, is_handed_over(scans));
        plan.left_behind.sort();
        plan.left_behind.dedup();
        Ok(plan)
    }

    fn add(
        &mut self,
        service: &Service,
        node: &DockerSurvey,
        theirs: &DockerMount,
        is_live: bool,
    ) -> Result<()> {
        let DockerMount { source, target, content, .. } = theirs;
        let mut mounts = service.spec.task_template.container_spec.mounts.iter();
        let ours = mounts.find(|ours| Path::new(&ours.target) == Path::new(target));
        let place = format!("`{target}` of {} ({source} on {})", service.name, node.node);
        match (ours.filter(|ours| !ours.source.is_empty()), content) {
            (_, MountContent::System) => {}
            (Some(ours), MountContent::Empty) if is_plain_volume(ours) => {}
            (Some(ours), MountContent::Directory) if is_plain_volume(ours) => {
                if let Some(writer) = theirs.other_writers.first() {
                    return Err(CliError::Refused(format!(
                        "Docker's container `{writer}` is not part of the project, and can write \
                         {place}: stop it first"
                    )));
                }
                let Some(volume) = volume_name(ours, theirs) else {
                    self.left_behind
                        .push(format!("{place}: its volume would get a different name in Shoal"));
                    return Ok(());
                };
                self.copies.push(DirectoryCopy {
                    volume,
                    node: node.node.clone(),
                    node_id: node.node_id.clone(),
                    path: source.clone(),
                    service: service.name.clone(),
                    is_per_node: spreads_itself(&service.spec),
                    is_live,
                });
            }
            (Some(ours), _) if is_plain_volume(ours) => self.left_behind.push(format!(
                "{place} is not a directory on that node's local disk, so it is not copied. In \
                 the Compose file, mount it by its absolute path, or set the driver and options \
                 of volume `{}`",
                ours.source
            )),
            (Some(ours), _) => self.add_uncopied(service, node, (ours, theirs), &place),
            (None, _) if !theirs.writable => {}
            (None, MountContent::Empty) => {
                self.notes.insert(format!(
                    "{place}: is empty, and has no named volume in the Compose file"
                ));
            }
            (None, _) => self.left_behind.push(format!(
                "{place} has no named volume in the Compose file. To have the data copied, mount \
                 a named volume at that path"
            )),
        }
        Ok(())
    }

    fn add_uncopied(
        &mut self,
        service: &Service,
        node: &DockerSurvey,
        (ours, theirs): (&Mount, &DockerMount),
        place: &str,
    ) {
        let used = UsedPath {
            service: service.name.clone(),
            node_id: node.node_id.clone(),
            path: theirs.source.clone(),
        };
        let is_same = Path::new(&ours.source) == Path::new(&theirs.source);
        let is_filled = matches!(theirs.content, MountContent::Directory | MountContent::File);
        if ours.kind == Some(MountType::Image) {
            self.notes.insert(format!("{place}: is replaced by the files on this computer"));
        } else if is_filled && !is_same && !ours.source.contains("{{") {
            self.left_behind.push(format!(
                "{place}: the Compose file mounts `{}` at that path instead",
                ours.source
            ));
        } else {
            self.notes.insert(format!("{place}: is used where it is, and not copied"));
            let rule = service.spec.shoal.binds.get(&ours.target);
            if theirs.content == MountContent::Device {
                self.devices.push(used);
            } else if is_filled && rule.is_some_and(|rule| rule.data == BindData::One) {
                self.host_paths.push(used);
            }
        }
    }

    fn check_host_paths(&self) -> Result<()> {
        let is_twice = |one: &&UsedPath| {
            self.host_paths
                .iter()
                .any(|other| other.path == one.path && other.node_id != one.node_id)
        };
        let Some(UsedPath { path, .. }) = self.host_paths.iter().find(is_twice) else {
            return Ok(());
        };
        Err(CliError::Refused(format!(
            "`{path}` is a single set of data in Shoal, but Docker uses it on several machines. \
             If it is shared storage, set `x-shared: true` on the mount. Otherwise stop the \
             containers whose data you don't want"
        )))
    }

    /// Keeps one source directory per volume, preferring that of a running container.
    fn choose_copies(&mut self) -> Result<()> {
        let mut all = std::mem::take(&mut self.copies);
        all.sort_by_key(|copy| !copy.is_live);
        for copy in all {
            let rival = self.copies.iter().find(|other| {
                let is_apart =
                    (copy.is_per_node || other.is_per_node) && other.node_id != copy.node_id;
                other.volume == copy.volume && !is_apart
            });
            match rival {
                None => self.copies.push(copy),
                Some(other) if other.node_id == copy.node_id && other.path == copy.path => {}
                Some(other) if other.is_live && !copy.is_live => {}
                Some(other) => {
                    return Err(CliError::Refused(format!(
                        "volume `{}` is a single volume in Shoal, but two volumes in Docker: {} \
                         on {} and {} on {}. Stop the containers whose data you don't want, or \
                         keep one volume for each node with `max_replicas_per_node`",
                        copy.volume, other.path, other.node, copy.path, copy.node
                    )));
                }
            }
        }
        Ok(())
    }

    fn note_older_data(&mut self, scans: &[DockerSurvey]) {
        for node in scans {
            let mounts = node.containers.iter().flat_map(|container| &container.mounts);
            for mount in mounts.filter(|mount| mount.content == MountContent::Directory) {
                let mut named =
                    self.copies.iter().filter(|it| mount.volume.as_ref() == Some(&it.volume));
                if let Some(copy) = named.clone().next()
                    && named.all(|copy| copy.node_id != node.node_id)
                {
                    self.notes.insert(format!(
                        "volume {}: the older data on {} is not copied",
                        copy.volume, node.node
                    ));
                }
            }
        }
    }

    /// Drops the copies that would replace newer data, or data that another stack uses.
    fn spare(&mut self, volumes: &[Volume], is_handed_over: bool) {
        for copy in std::mem::take(&mut self.copies) {
            let name = &copy.volume;
            match copy.present(volumes).filter(|volume| !volume.awaits_data) {
                None => {}
                Some(_) if is_handed_over => {
                    self.notes
                        .insert(format!("volume {name}: keeps the data that it has in Shoal"));
                    continue;
                }
                Some(volume) if !volume.used_by.is_empty() => {
                    let users = volume.used_by.join(", ");
                    self.left_behind
                        .push(format!("volume `{name}` is not replaced, because {users} uses it"));
                    continue;
                }
                Some(_) => {
                    self.notes.insert(format!(
                        "volume {name}: its current data in Shoal is kept as a retained volume"
                    ));
                }
            }
            self.copies.push(copy);
        }
    }

    /// Checks this plan, computed after the containers were stopped, against the plan that the user
    /// was shown.
    pub(super) fn check_against(&self, shown: &Self, scans: &[DockerSurvey]) -> Result<()> {
        let is_lost = |old: &&DirectoryCopy| {
            let node = scans.iter().find(|node| node.node_id == old.node_id);
            let mut own = containers_of(scans, &old.service).into_iter();
            node.is_none_or(|node| node.error.is_some())
                || own.all(|(it, _)| it.node_id != old.node_id)
        };
        let is_unseen = |new: &&DirectoryCopy| {
            let mut named = shown.copies.iter().filter(|old| old.volume == new.volume);
            !new.is_per_node && named.any(|old| old.node_id != new.node_id)
        };
        let moved = shown.copies.iter().find(is_lost).or(self.copies.iter().find(is_unseen));
        let running = scans.iter().flat_map(|node| &node.containers).find(|it| it.running);
        match moved.map(|copy| &copy.service).or(running.map(|container| &container.service)) {
            Some(service) => Err(CliError::Refused(format!(
                "Docker's service `{service}` has changed since the plan was made: repeat the \
                 command"
            ))),
            None => Ok(()),
        }
    }

    /// Starts each service that mounts a device on the node of that device. The volume keeps it
    /// there afterwards.
    pub(super) fn keep_in_place(&self, stack: &mut Stack) {
        for service in &mut stack.services {
            let own = self.devices.iter().filter(|used| used.service == service.name);
            let nodes = own.map(|used| used.node_id.clone()).collect();
            confine(service, &nodes);
        }
    }
}

impl DirectoryCopy {
    /// Returns the existing cluster volume that this copy would replace.
    pub(super) fn present<'a>(&self, volumes: &'a [Volume]) -> Option<&'a Volume> {
        let mut named = volumes.iter().filter(|volume| volume.name == self.volume);
        let here = named.clone().find(|volume| volume.node_id == self.node_id);
        here.or(named.next().filter(|_| !self.is_per_node))
    }
}

/// Returns the volume's name. A name template resolves to the same name as in Docker, unless it
/// contains an id.
fn volume_name(ours: &Mount, theirs: &DockerMount) -> Option<String> {
    if !ours.source.contains("{{") {
        return Some(ours.source.clone());
    }
    theirs
        .volume
        .clone()
        .filter(|_| !ours.source.contains(".ID") && !ours.source.contains(".Task.Name"))
}
