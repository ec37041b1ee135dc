//! Determines what a migration copies from Docker, and whether the migration can succeed. Does no
//! I/O.

use super::data::{DataPlan, confine, containers_of, silent_nodes};
use crate::commands::stack::images::{is_pin_of, set_image};
use crate::error::{CliError, Result};
use crate::render::human;
use shoal_compose::{LABEL_STACK, Secret, Stack};
use shoal_model::image::reference::Reference;
use shoal_model::primitives::error::escaped;
use shoal_model::secret::SecretKind;
use shoal_wire::docker::secret::SecretSpec;
use shoal_wire::docker::task_spec::Platform;
use shoal_wire::docker::value::Base64;
use shoal_wire::v1::from_docker::{
    DockerImage, DockerSurvey, MountContent, SecretPlace, SecretSource,
};
use std::collections::{BTreeMap, BTreeSet};

/// The factor for an image's disk usage. A node stores each image twice: packed and unpacked.
const IMAGE_COPIES: u64 = 2;
/// A node's free disk space divided by this number is the reserve that must remain after the
/// migration.
const RESERVE_DIVISOR: u64 = 10;
/// The exit codes of a program that stopped gracefully: 0, or the code for SIGINT or SIGTERM.
const CLEAN_EXITS: [i64; 3] = [0, 130, 143];

pub(super) struct MovePlan {
    pub(super) data: DataPlan,
    pub(super) images: Vec<DockerImage>,
    pub(super) secrets: Vec<(Secret, SecretPlace)>,
}

/// Checks that every part of the project is reachable, and is declared in the Compose files.
pub(super) fn check_project(stack: &Stack, scans: &[DockerSurvey]) -> Result<()> {
    let name = &stack.name;
    let containers = || scans.iter().flat_map(|node| &node.containers);
    let services = || scans.iter().flat_map(|node| &node.services);
    let is_node = |id: &String| scans.iter().any(|node| node.swarm_node == *id);
    let running = containers().filter(|it| it.running).map(|it| &it.service);
    let mut names = running.chain(services().map(|service| &service.name));
    let why = if containers().next().is_none() {
        format!(
            "no container of a Docker project `{name}` was found on any node. Give the stack the \
             name that `docker compose ls` or `docker stack ls` shows. If only volumes are left, \
             deploy without --from-docker"
        )
    } else if containers().any(|it| it.task) && !scans.iter().any(|node| node.swarm_manager) {
        format!(
            "`{name}` runs in a Swarm, and none of its managers is a node here: add one with `shoal machine add`"
        )
    } else if let Some(far) = services().find(|service| !service.nodes.iter().all(is_node)) {
        format!(
            "service `{}` runs on a machine that is not a node of this cluster: add it with \
             `shoal machine add`",
            far.name
        )
    } else if let Some(other) = names.find(|it| stack.services.iter().all(|own| own.name != **it)) {
        format!(
            "Docker runs `{other}`, which is not in the Compose files: add its file or its \
             --profile, or remove it in Docker"
        )
    } else {
        return Ok(());
    };
    let lines: Vec<_> = [why].into_iter().chain(silent_nodes(scans)).collect();
    Err(CliError::Refused(lines.join("\n")))
}

/// Checks that what the migration has stopped still exists in Docker, so that it can be restarted.
pub(super) fn check_way_back(scans: &[DockerSurvey]) -> Result<()> {
    let mut stopped = scans.iter().flat_map(|node| &node.containers).filter(|it| it.was_running);
    let lost = stopped.find(|it| {
        (it.removed && !it.task) || it.mounts.iter().any(|mount| mount.source.is_empty())
    });
    lost.map_or(Ok(()), |lost| {
        Err(CliError::Refused(format!(
            "a container or a volume of `{}` was removed in Docker, so nothing was changed: remove the \
             stack without --back-to-docker, and start the project with Docker's own commands",
            lost.service
        )))
    })
}

/// The services whose running tasks in a Swarm can write data. Jobs are left to finish.
pub(super) fn swarm_writers(stack: &Stack, scans: &[DockerSurvey]) -> Vec<String> {
    let writers = stack.services.iter().filter(|service| {
        let mode = &service.spec.mode;
        let containers = containers_of(scans, &service.name);
        mode.replicated_job.is_none()
            && mode.global_job.is_none()
            && containers.iter().any(|(_, it)| {
                it.task
                    && it.running
                    && it
                        .mounts
                        .iter()
                        .any(|own| own.writable && own.content != MountContent::System)
            })
    });
    writers.map(|service| service.name.clone()).collect()
}

/// Returns a message for each container with data that was killed, or that failed while stopping.
/// The migration continues, because Docker would restart the same program on the same files too.
pub(super) fn unclean_ends(scans: &[DockerSurvey]) -> Vec<String> {
    let unclean = scans.iter().flat_map(|node| &node.containers).filter(|it| {
        it.was_running
            && !CLEAN_EXITS.contains(&it.exit_code)
            && it
                .mounts
                .iter()
                .any(|mount| mount.writable && mount.content == MountContent::Directory)
    });
    let sentences = unclean.map(|it| {
        format!(
            "{} has ended with code {} in Docker, so its data may need crash recovery",
            it.service, it.exit_code
        )
    });
    sentences.collect()
}

/// Returns the images that Docker runs under the names in the Compose files. If a name refers to
/// several images, as on machines with two architectures, it is resolved as in an ordinary
/// deployment.
pub(super) fn images(stack: &Stack, scans: &[DockerSurvey], rebuilds: bool) -> Vec<DockerImage> {
    let mut found = BTreeMap::<&str, BTreeMap<&str, &str>>::new();
    for service in stack.services.iter().filter(|service| !rebuilds || service.build.is_none()) {
        for (node, container) in containers_of(scans, &service.name) {
            // Don't compare names for a service with a build, because each Compose version names
            // its built images differently.
            if service.build.is_some() || is_pin_of(&container.image, service.image()) {
                found
                    .entry(service.image())
                    .or_default()
                    .insert(&container.image_id, &node.node_id);
            }
        }
    }
    let single = found.into_iter().filter(|(_, ids)| ids.len() == 1).filter_map(|(name, ids)| {
        let (id, node) = ids.into_iter().next()?;
        Some(DockerImage { node: node.to_owned(), id: id.to_owned(), name: name.to_owned() })
    });
    single.collect()
}

/// Pins the services that use the image `name` to this digest, and removes their builds.
pub(super) fn pin(stack: &mut Stack, name: &str, digest: &str, platforms: &[Platform]) {
    let bare = name.split('@').next().unwrap_or(name);
    let bare = Reference::parse(bare).map_or_else(|_| bare.to_owned(), |name| name.familiar());
    for service in stack.services.iter_mut().filter(|service| service.image() == name) {
        service.build = None;
        set_image(service, format!("{bare}@{digest}"), platforms.to_vec());
    }
}

/// Finds each of the `missing` secrets and configs in a running task, or else on a manager of the
/// Swarm.
pub(super) fn secrets(
    missing: &[Secret],
    scans: &[DockerSurvey],
) -> Result<Vec<(Secret, SecretPlace)>> {
    let find = |secret: &Secret| {
        let is_config = secret.kind == SecretKind::Config;
        let place = scans.iter().flat_map(|node| &node.services).find_map(|service| {
            let path =
                if is_config { &service.configs } else { &service.secrets }.get(&secret.name)?;
            let (node, task) =
                containers_of(scans, &service.name).into_iter().find(|it| it.1.running)?;
            Some(SecretPlace {
                node: node.node_id.clone(),
                container: task.id.clone(),
                source: SecretSource::Task,
                name: path.clone(),
            })
        });
        let (kind, name) = (noun(secret), &secret.name);
        let on_manager = || {
            let has_it = |node: &&DockerSurvey| {
                let names = if is_config { &node.configs } else { &node.secrets };
                names.contains(name)
            };
            Some(SecretPlace {
                node: scans.iter().find(has_it)?.node_id.clone(),
                source: if is_config { SecretSource::Config } else { SecretSource::Secret },
                container: String::new(),
                name: name.clone(),
            })
        };
        place.or_else(on_manager).map(|place| (secret.clone(), place)).ok_or_else(|| {
            CliError::Refused(format!(
                "{}: {kind} `{name}` is neither in the cluster nor in Docker: \
                 run `shoal {kind} create {name} FILE`",
                secret.place
            ))
        })
    };
    missing.iter().map(find).collect()
}

pub(super) fn noun(secret: &Secret) -> &'static str {
    if secret.kind == SecretKind::Config { "config" } else { "secret" }
}

/// Groups the services by stop order. A group stops together, and before the services that it
/// depends on.
pub(super) fn stop_order(stack: &Stack) -> Vec<Vec<String>> {
    let mut groups = Vec::<Vec<String>>::new();
    for service in &stack.services {
        let is_needed = |group: &Vec<String>| {
            service.dependencies.iter().any(|needed| group.contains(&needed.service))
        };
        let depth = groups.iter().rposition(is_needed).map_or(0, |depth| depth + 1);
        groups.resize(groups.len().max(depth + 1), Vec::new());
        groups[depth].push(service.name.clone());
    }
    groups.reverse();
    groups
}

impl MovePlan {
    /// Returns the stack for the leader to plan before anything has been migrated: each service is
    /// placed where its data will be, and images and secrets are placeholders.
    pub(super) fn forecast(&self, stack: &Stack) -> Stack {
        let mut stack = stack.clone();
        self.data.keep_in_place(&mut stack);
        for service in &mut stack.services {
            let own =
                self.data.copies.iter().filter(|it| it.service == service.name && !it.is_per_node);
            let bound = self.data.host_paths.iter().filter(|used| used.service == service.name);
            let nodes =
                own.map(|it| &it.node_id).chain(bound.map(|it| &it.node_id)).cloned().collect();
            confine(service, &nodes);
        }
        for image in &self.images {
            pin(&mut stack, &image.name, &image.id, &[]);
        }
        for secret in &mut stack.secrets {
            if self.secrets.iter().any(|(it, _)| it.kind == secret.kind && it.name == secret.name) {
                secret.spec = Some(SecretSpec {
                    name: secret.name.clone(),
                    labels: [(LABEL_STACK.to_owned(), stack.name.clone())].into(),
                    data: Some(Base64(b"?".to_vec())),
                    ..SecretSpec::default()
                });
            }
        }
        stack
    }

    pub(super) fn describe(&self, stack: &Stack, measured: &[DockerSurvey]) -> String {
        let mut lines = Vec::new();
        for node in measured {
            let on = &node.node;
            for image in self.images.iter().filter(|image| image.node == node.node_id) {
                lines.push(format!("{on}: take image {}", image.name));
            }
            for (secret, place) in
                self.secrets.iter().filter(|(_, place)| place.node == node.node_id)
            {
                let how = if place.source == SecretSource::Secret {
                    ", using a temporary service in the Swarm"
                } else {
                    ""
                };
                lines.push(format!("{on}: take {} {}{how}", noun(secret), secret.name));
            }
            let running = node.containers.iter().filter(|container| container.running);
            for service in running.map(|container| &container.service).collect::<BTreeSet<_>>() {
                lines.push(format!("{on}: stop {service}"));
            }
            for copy in self.data.copies.iter().filter(|copy| copy.node_id == node.node_id) {
                let bytes = size(node.sizes.get(&copy.path).copied().unwrap_or(0));
                lines.push(format!("{on}: copy {} ({bytes}) to volume {}", copy.path, copy.volume));
            }
            if !node.services.is_empty() {
                lines.push(format!(
                    "{on}: save the specs of the Swarm's services, and remove the services"
                ));
            }
        }
        lines.extend(self.data.notes.iter().cloned());
        for network in stack.networks.iter().filter(|network| network.spec.is_none()) {
            lines.push(format!(
                "network {}: containers that stay in Docker are not on Shoal's network",
                network.name
            ));
        }
        let lines: String = lines.iter().map(|line| format!("  {}\n", escaped(line))).collect();
        format!("from Docker:\n{lines}\n")
    }

    pub(super) fn check_space(&self, measured: &[DockerSurvey]) -> Result<()> {
        for node in measured {
            let copies = self.data.copies.iter().filter(|copy| copy.node_id == node.node_id);
            let images = self.images.iter().filter(|image| image.node == node.node_id);
            let images =
                images.filter_map(|it| node.containers.iter().find(|own| own.image_id == it.id));
            let needed = copies
                .filter_map(|copy| node.sizes.get(&copy.path).copied())
                .chain(images.map(|container| container.image_bytes.saturating_mul(IMAGE_COPIES)))
                .fold(0, u64::saturating_add);
            let space = node.free_bytes - node.free_bytes / RESERVE_DIVISOR;
            if needed > space {
                return Err(CliError::Refused(format!(
                    "node `{}` needs {} for the copies, but has only {} available: free some \
                     space in its data root",
                    node.node,
                    size(needed),
                    size(space)
                )));
            }
        }
        Ok(())
    }
}

fn size(bytes: u64) -> String {
    human::size(bytes.cast_signed())
}
