//! Skips the builds whose images are already running, so that deploying the same commit changes
//! nothing, whoever deploys it and whatever the builders have in their caches.

use super::builds::DueBuild;
use super::images::{is_pin_of, local_id, set_image};
use super::objects::label;
use crate::client::Client;
use crate::commands::filtered;
use futures_util::future::join_all;
use shoal_compose::{LABEL_IMAGE, Service, Stack};
use shoal_wire::docker::node::{Node, NodeState};
use shoal_wire::docker::service::{self as docker, ServiceSpec};
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::stack::StackVersion;

/// A build that need not run.
pub(super) struct Kept<'a> {
    pub(super) build: &'a DueBuild,
    /// The running specs of the services that use the build's image.
    pub(super) running: Vec<&'a ServiceSpec>,
}

impl Kept<'_> {
    /// Whether the image was built by a user with another role, and so has a different name.
    pub(super) fn is_anothers(&self) -> bool {
        let is_own = |image: &str| self.build.build.tags.iter().any(|tag| is_pin_of(image, tag));
        !self.running.iter().all(|spec| is_own(image_of(spec)))
    }

    pub(super) fn stamps(&self) -> Vec<String> {
        self.running.iter().filter_map(|spec| self.build.sources.stamp(image_of(spec))).collect()
    }

    /// Sets each service to the image that it already runs, and removes its build.
    pub(super) fn apply(&self, stack: &mut Stack) {
        for service in &mut stack.services {
            let Some(spec) = self.running.iter().find(|it| it.name == service.name) else {
                continue;
            };
            let placement = spec.task_template.placement.clone().unwrap_or_default();
            set_image(service, image_of(spec).to_owned(), placement.platforms);
            let name = spec.labels.get(LABEL_IMAGE).cloned();
            service.spec.labels.extend(name.map(|name| (LABEL_IMAGE.to_owned(), name)));
            service.build = None;
        }
    }
}

/// Returns the builds that can be skipped: all of their services already run an image built from
/// the same sources, according to one of `versions`.
pub(super) async fn find<'a>(
    client: &Client,
    stack: &Stack,
    due: &'a [DueBuild],
    present: &'a [docker::Service],
    versions: &[StackVersion],
) -> Vec<Kept<'a>> {
    let found =
        Vec::from_iter(due.iter().filter_map(|build| attested(build, stack, present, versions)));
    let answers = join_all(found.iter().map(|kept| is_available(client, &stack.name, kept))).await;
    found.into_iter().zip(answers).filter_map(|(kept, is)| is.then_some(kept)).collect()
}

/// If any build uses another build's image, then either all builds are skipped or none is.
pub(super) fn drop_entangled(kept: &mut Vec<Kept<'_>>, due: &[DueBuild]) {
    let uses_another = |build: &DueBuild| {
        let others = due.iter().filter(|other| other.images != build.images);
        others.flat_map(|other| &other.build.tags).any(|tag| build.sources.may_use(tag))
    };
    if kept.len() < due.len() && due.iter().any(uses_another) {
        kept.clear();
    }
}

fn attested<'a>(
    build: &'a DueBuild,
    stack: &Stack,
    present: &'a [docker::Service],
    versions: &[StackVersion],
) -> Option<Kept<'a>> {
    let is_result = |name: &str| build.build.tags.iter().any(|tag| is_pin_of(name, tag));
    let mut mounts =
        stack.services.iter().flat_map(|it| &it.spec.task_template.container_spec.mounts);
    // Don't skip a build whose image a service mounts. A mount refers to its image by tag, and only
    // running the build sets that tag.
    if mounts.any(|mount| is_result(&mount.source)) {
        return None;
    }
    let running = |service: &Service| {
        let spec = &present.iter().find(|other| other.spec.name == service.name)?.spec;
        let stamp = build.sources.stamp(image_of(spec))?;
        versions.iter().any(|version| version.release.stamps.contains(&stamp)).then_some(spec)
    };
    let users = stack.services.iter().filter(|service| is_result(service.image()));
    Some(Kept { build, running: users.map(running).collect::<Option<_>>()? })
}

/// Whether the image still exists. A cluster that was restored, or has lost a node, may refer to an
/// image that no node has. The tasks are checked first, because a deployer can't query an image
/// that an admin has built.
async fn is_available(client: &Client, stack: &str, kept: &Kept<'_>) -> bool {
    let images = Vec::from_iter(kept.running.iter().copied().map(image_of));
    let filters = [format!("label={}", label(stack))];
    let Ok(tasks) = filtered(client.get(&["tasks"]), &filters) else { return false };
    let (tasks, nodes) =
        tokio::join!(tasks.json::<Vec<Task>>(), client.get(&["nodes"]).json::<Vec<Node>>());
    let nodes = nodes.unwrap_or_default();
    let has_had_it = |task: &Task| {
        matches!(task.status.state, TaskState::Running | TaskState::Complete)
            && images.contains(&task.spec.container_spec.image.as_str())
            && nodes.iter().any(|it| it.id == task.node_id && it.status.state == NodeState::Ready)
    };
    tasks.is_ok_and(|tasks| tasks.iter().any(has_had_it))
        || join_all(images.iter().map(|image| local_id(client, image)))
            .await
            .iter()
            .any(Option::is_some)
}

fn image_of(spec: &ServiceSpec) -> &str {
    &spec.task_template.container_spec.image
}
