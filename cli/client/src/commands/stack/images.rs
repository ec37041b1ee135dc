//! Decides which image each service of a stack runs: builds it, pins its name, or keeps the one that runs.

use crate::args::build::BuildArgs;
use crate::args::stack::{DeployArgs, Resolve};
use crate::client::{AuthConfig, Client};
use crate::commands::build::build;
use crate::commands::pin::Pin;
use crate::commands::{print, registry};
use crate::connection::config::variable;
use crate::error::{CliError, Result};
use futures_util::future;
use shoal_compose::{Build, Pull, Service};
use shoal_model::reference::Reference;
use shoal_wire::docker::service as docker;
use shoal_wire::docker::value::{Labels, Ulimit};
use shoal_wire::v1::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};

/// Builds what has to be built, each image once. Returns their names.
pub(super) async fn build_all(
    client: &Client,
    args: &DeployArgs,
    services: &[Service],
) -> Result<BTreeSet<String>> {
    let mut built = BTreeMap::<&str, &Build>::new();
    for service in services.iter().filter(|_| !args.no_build) {
        let (Some(wanted), image) = (&service.build, service.image()) else { continue };
        let failed = |why: &str| {
            CliError::Refused(format!("{}: failed to build `{image}`: {why}", service.place))
        };
        match built.get(image) {
            Some(other) if *other == wanted => continue,
            Some(_) => return Err(failed("another service builds something else under this name")),
            None if args.build
                || service.pull == Some(Pull::Build)
                || !exists(client, image).await => {}
            None => continue,
        }
        built.insert(image, wanted);
        if args.wait.plan {
            print(&format!(
                "image {image}: build; if the result is new, its tasks are replaced too\n"
            ))?;
            continue;
        }
        print(&format!("Building image {image}\n"))?;
        let outcome = build(client, &arguments(wanted, args.wait.quiet)).await;
        outcome.map_err(|error| failed(&error.text().unwrap_or_default()))?;
    }
    Ok(built.into_keys().map(str::to_owned).collect())
}

async fn exists(client: &Client, image: &str) -> bool {
    let Ok(reference) = Reference::parse(image) else { return true };
    let call = client.get(&["distribution", &reference.familiar(), "json"]);
    let found = call.registry_auth(registry::credentials(image).unwrap_or_default()).send().await;
    // If nodes disagree on the name, there is more than one.
    matches!(found, Ok(()) | Err(CliError::Daemon { code: ErrorCode::OutOfDate, .. }))
}

/// A build of a Compose file as one of `shoal build`, whose environment variables apply to it too.
pub(super) fn arguments(build: &Build, quiet: bool) -> BuildArgs {
    let pairs = |all: &Labels| all.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let ulimit = |Ulimit { name, soft, hard }: &Ulimit| format!("{name}={soft}:{hard}");
    let usual = variable("DOCKER_DEFAULT_PLATFORM").filter(|_| build.platforms.is_empty());
    let platforms = build.platforms.iter().chain(&usual).flat_map(|it| it.split(','));
    BuildArgs {
        context: build.context.clone(),
        file: build.file.clone(),
        dockerfile: build.dockerfile.clone(),
        tag: build.tags.clone(),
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
        progress: if quiet { Some("none".to_owned()) } else { variable("BUILDKIT_PROGRESS") },
        ..BuildArgs::default()
    }
}

/// Pins the images in the specs. `present` has the services of the cluster.
pub(super) async fn pin_all(
    client: &Client,
    resolve: Resolve,
    services: &mut [Service],
    present: &[docker::Service],
    built: &BTreeSet<String>,
    credentials: fn(&str) -> Option<AuthConfig>,
) -> Result<()> {
    let same_name = |service: &Service| {
        let task =
            &present.iter().find(|other| other.spec.name == service.name)?.spec.task_template;
        is_pin_of(&task.container_spec.image, service.image()).then_some(task)
    };
    let asks = |service: &Service| match (resolve, service.pull) {
        _ if built.contains(service.image()) => true,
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
    for service in services {
        let pin = pins.get(service.image()).and_then(Option::as_ref).filter(|_| asks(service));
        // A registry that does not answer must not replace any task.
        let (image, platforms) = match (pin, same_name(service)) {
            (Some(pin), _) => (pin.image.clone(), pin.platforms.clone()),
            (None, Some(task)) => {
                let placement = task.placement.clone().unwrap_or_default();
                (task.container_spec.image.clone(), placement.platforms)
            }
            (None, None) => continue,
        };
        let task = &mut service.spec.task_template;
        task.container_spec.image = image;
        let placement = task.placement.get_or_insert_default();
        if placement.platforms.is_empty() {
            placement.platforms = platforms;
        }
    }
    Ok(())
}

/// Whether `running` is `name`, with or without a digest.
fn is_pin_of(running: &str, name: &str) -> bool {
    let both = Reference::parse(running).ok().zip(Reference::parse(name).ok());
    both.is_some_and(|(running, name)| {
        running == name
            || (name.digest().is_none() && running.without_digest() == name.without_digest())
    })
}
