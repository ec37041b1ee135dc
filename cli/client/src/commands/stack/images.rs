//! Decides which image each service of a stack runs: either pins the image name to a digest, or
//! keeps the running image.

use crate::args::build::BuildArgs;
use crate::args::stack::Resolve;
use crate::client::{AuthConfig, Client};
use crate::commands::pin::Pin;
use crate::commands::registry;
use crate::connection::config::variable;
use crate::error::{CliError, Result};
use futures_util::future;
use shoal_compose::{Build, Pull, Service};
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::stack_of;
use shoal_wire::docker::image::ImageInspect;
use shoal_wire::docker::service as docker;
use shoal_wire::docker::task_spec::Platform;
use shoal_wire::docker::value::{Labels, Ulimit};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::plan::ServicePlan;
use std::collections::{BTreeMap, BTreeSet};

/// The digest that a plan gives an image which is yet to be built.
const UNBUILT_DIGEST: &str =
    "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// Whether the cluster or a registry has an image of this name.
pub(super) async fn exists(client: &Client, image: &str) -> bool {
    let Ok(reference) = Reference::parse(image) else { return true };
    let call = client.get(&["distribution", &reference.familiar(), "json"]);
    let found = call.registry_auth(registry::credentials(image).unwrap_or_default()).send().await;
    // `OutOfDate` means that nodes have different images under this name, so at least one exists.
    matches!(found, Ok(()) | Err(CliError::Daemon { code: ErrorCode::OutOfDate, .. }))
}

/// Returns the id of the image that a service runs under this name, if the daemon has it. The image
/// serves as a build cache that outlives the cache of the machine that built it, so the same
/// sources keep producing the same image. Also returns `None` if the name has since moved to
/// another image, such as one that was built without the cache.
pub(super) async fn in_use(
    client: &Client,
    name: &str,
    present: &[docker::Service],
) -> Option<String> {
    let mut all = present.iter().map(|service| &service.spec.task_template.container_spec.image);
    let pinned = all.find(|image| is_pin_of(image, name))?;
    let (running, named) = tokio::join!(local_id(client, pinned), local_id(client, name));
    running.filter(|running| named.as_ref().is_none_or(|named| named == running))
}

pub(super) async fn local_id(client: &Client, image: &str) -> Option<String> {
    let found = client.get(&["images", image, "json"]).json::<ImageInspect>().await;
    found.ok().map(|image| image.id)
}

/// Converts a Compose `build` to the arguments of `shoal build`. That command's environment
/// variables apply here too.
pub(super) fn arguments(build: &Build) -> BuildArgs {
    let pairs = |all: &Labels| all.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let ulimit = |Ulimit { name, soft, hard }: &Ulimit| format!("{name}={soft}:{hard}");
    let usual = variable("DOCKER_DEFAULT_PLATFORM").filter(|_| build.platforms.is_empty());
    let platforms = build.platforms.iter().chain(&usual).flat_map(|it| it.split(','));
    let first_name = build.tags.first().and_then(|name| Reference::parse(name).ok());
    BuildArgs {
        context: build.context.clone(),
        file: build.file.clone(),
        dockerfile: build.dockerfile.clone(),
        tag: build.tags.clone(),
        stack: first_name.as_ref().and_then(stack_of),
        measured_as: first_name.as_ref().map(Reference::repository),
        target: build.target.clone(),
        build_arg: pairs(&build.args),
        label: pairs(&build.labels),
        build_context: pairs(&build.contexts),
        platform: platforms.map(str::to_owned).collect(),
        pull: build.pull,
        no_cache: build.no_cache,
        no_cache_filter: build.no_cache_filter.clone(),
        cache_from: build.cache_from.clone(),
        cache_to: build.cache_to.clone(),
        network: build.network.clone(),
        add_host: build.extra_hosts.clone(),
        shm_size: build.shm_size_bytes.map(|bytes| bytes.to_string()),
        ulimit: build.ulimits.iter().map(ulimit).collect(),
        allow: build.entitlements.clone(),
        provenance: build.provenance.clone(),
        sbom: build.sbom.clone(),
        ssh: build.ssh.clone(),
        given_secrets: build.secrets.clone(),
        ..BuildArgs::default()
    }
}

/// The images that a deployment builds, by their names.
#[derive(Default)]
pub(super) struct Built {
    pub(super) images: BTreeSet<String>,
    /// The platforms of each image that is not built only for the manager's platform.
    pub(super) platforms: BTreeMap<String, Vec<Platform>>,
    /// Whether the images are only planned, and not built yet. Each then gets a digest that no task
    /// has, so that the plan shows the effect of a new image.
    pub(super) is_planned: bool,
}

/// Pins the images in the specs. `present` has the services of the cluster.
pub(super) async fn pin_all(
    client: &Client,
    resolve: Resolve,
    services: &mut [Service],
    present: &[docker::Service],
    built: &Built,
    credentials: fn(&str) -> Option<AuthConfig>,
) -> Result<()> {
    let same_name = |service: &Service| {
        let task =
            &present.iter().find(|other| other.spec.name == service.name)?.spec.task_template;
        is_pin_of(&task.container_spec.image, service.image()).then_some(task)
    };
    let asks = |service: &Service| match (resolve, service.pull) {
        _ if is_pinned(service) => false,
        _ if built.images.contains(service.image()) => !built.is_planned,
        (Resolve::Never, _) => false,
        (_, Some(Pull::Always)) => true,
        (Resolve::Changed, _) | (_, Some(Pull::Missing)) => same_name(service).is_none(),
        (Resolve::Always, _) => true,
    };
    let names: BTreeSet<_> = services
        .iter()
        .filter(|service| asks(service))
        .map(|service| service.image().to_owned())
        .collect();
    let asked = names.into_iter().map(async |image| {
        let pin = Pin::ask(client, &image, credentials(&image)).await?;
        Ok::<_, CliError>((image, pin))
    });
    let pins: BTreeMap<_, _> = future::try_join_all(asked).await?.into_iter().collect();
    for service in services.iter_mut().filter(|service| !is_pinned(service)) {
        if built.is_planned && built.images.contains(service.image()) {
            let running = same_name(service).and_then(|task| task.placement.clone());
            let image = format!("{}@{UNBUILT_DIGEST}", service.image());
            let planned = built.platforms.get(service.image()).cloned();
            set_image(service, image, planned.unwrap_or(running.unwrap_or_default().platforms));
            continue;
        }
        let pin = pins.get(service.image()).and_then(Option::as_ref).filter(|_| asks(service));
        // If the name was not resolved, keep the running image, so that an unreachable registry
        // does not cause any task to be replaced.
        let (image, platforms) = match (pin, same_name(service)) {
            (Some(pin), _) => (pin.image.clone(), pin.platforms.clone()),
            (None, Some(task)) => {
                let placement = task.placement.clone().unwrap_or_default();
                (task.container_spec.image.clone(), placement.platforms)
            }
            (None, None) => continue,
        };
        set_image(service, image, platforms);
    }
    Ok(())
}

/// Whether an earlier step has given the spec a digest that the file does not name.
fn is_pinned(service: &Service) -> bool {
    let image = &service.spec.task_template.container_spec.image;
    image.split_once('@').is_some_and(|(_, digest)| !service.image().ends_with(digest))
}

pub(super) fn set_image(service: &mut Service, image: String, platforms: Vec<Platform>) {
    let task = &mut service.spec.task_template;
    task.container_spec.image = image;
    let placement = task.placement.get_or_insert_default();
    if placement.platforms.is_empty() {
        placement.platforms = platforms;
    }
}

/// Replaces the placeholder digests of unbuilt images with a readable description.
pub(super) fn name_unbuilt(plans: &mut [ServicePlan]) {
    for change in plans.iter_mut().flat_map(|plan| &mut plan.changes) {
        let image = change.new.as_str().and_then(|text| text.split_once('@'));
        if let Some((name, UNBUILT_DIGEST)) = image {
            change.new = format!("a new build of {name}").into();
        }
    }
}

/// Whether `running` is `name`, with or without a digest.
pub(super) fn is_pin_of(running: &str, name: &str) -> bool {
    let both = Reference::parse(running).ok().zip(Reference::parse(name).ok());
    both.is_some_and(|(running, name)| {
        running == name
            || (name.digest().is_none() && running.without_digest() == name.without_digest())
    })
}
