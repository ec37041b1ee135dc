//! Restrictions on a build that is confined to one stack. See docs/reference/deployer-images.md.
//!
//! The user who requests such a build is not root. The build therefore has no access to this node's
//! content or to anything that the node can reach, except for the stack's own images and the images
//! that an admin has allowed.

use crate::error::{BuildError, Result};
use crate::options::{BuildOptions, CachePlace, KeepContainers, NamedContext};
use shoal_engine::{
    ContainerConfig, Driver, EngineHandle, HostConfig, Network, NetworkCreate, NetworkMode, Owner,
    ResourceLimits,
};
use shoal_image::{LAYOUT_SCHEME, Reference};
use shoal_model::ContainerId;
use shoal_model::image::stack_images::{self, BuildScope};

/// The local network that build steps run in. The default bridge is not used, because other users'
/// containers are attached to it.
const NETWORK: &str = "shoal-builds";
/// The option of a bridge that lets its containers reach each other.
const ICC: &str = "com.docker.network.bridge.enable_icc";
/// The ulimits that a confined build may set. Other ulimits would let a process lock the node's
/// memory, or starve the daemon of CPU time.
const ULIMITS: [&str; 6] = ["core", "cpu", "fsize", "nofile", "nproc", "stack"];
const CPU_SHARES_MAX: i64 = 1024;

/// Confines a build to a stack. Call it once the options are complete.
///
/// # Errors
/// Fails if the request needs more privileges than a confined build has.
pub fn confine(options: &mut BuildOptions, scope: BuildScope) -> Result<()> {
    let BuildOptions {
        // These options affect only the build's own files and its result.
        dockerfile: _,
        dockerfile_directory: _,
        target: _,
        is_classic: _,
        unlisted: _,
        args: _,
        labels: _,
        platform: _,
        more_platforms: _,
        form: _,
        pull: _,
        no_cache: _,
        no_cache_stages: _,
        squash: _,
        budget: _,
        // The SBOM generator image is resolved like a base image, and runs like a build step.
        attest: _,
        // The client supplies these values itself.
        credentials: _,
        secrets: _,
        client: _,
        // This field is set by the daemon, not by the client.
        user: _,
        contexts,
        names,
        measured_as,
        cache_from,
        cache_to,
        pushes,
        allow_insecure,
        allow_host_network,
        keep,
        host,
        scope: own_scope,
    } = options;
    names.iter().chain(measured_as.iter()).try_for_each(|name| check_name(&scope.stack, name))?;
    refuse(*allow_insecure, "`--allow security.insecure`")?;
    refuse(*allow_host_network, "`--allow network.host`")?;
    // OCI layouts are refused. A layout refers to its blobs by digest, and blobs that the node
    // already has are not requested from the client. A build could therefore use a layout to read
    // any blob on the node.
    let has_layout = contexts.values().any(|context| match context {
        NamedContext::Directory(_) | NamedContext::Remote(_) => false,
        NamedContext::Image(name) => name.starts_with(LAYOUT_SCHEME),
        NamedContext::Built(_) => true,
    });
    refuse(has_layout, "an OCI layout as a context")?;
    refuse(
        cache_from.iter().any(|name| name.starts_with(LAYOUT_SCHEME)),
        "`--cache-from type=local`",
    )?;
    let pushes_cache = cache_to.iter().any(|to| match to.place {
        CachePlace::Registry(_) => true,
        CachePlace::Layout(_) => false,
    });
    refuse(pushes_cache, "`--cache-to` with a registry")?;
    refuse(*pushes, "a push to a registry")?;
    *host = confined_host(host)?;
    // Step containers are never kept, because only an admin could inspect or remove them.
    *keep = KeepContainers::None;
    *own_scope = Some(scope);
    Ok(())
}

/// Validates a name for an image of `stack`.
///
/// # Errors
/// Fails if the name does not belong to the stack.
pub fn check_name(stack: &str, name: &Reference) -> Result<()> {
    if stack_images::stack_of(name).as_deref() == Some(stack) {
        return Ok(());
    }
    Err(BuildError::Forbidden(format!(
        "the name `{}` does not belong to stack `{stack}`: use one that begins with `{}/{}/`",
        name.familiar(),
        stack_images::REGISTRY,
        stack_images::part_for(stack)
    )))
}

fn refuse(is_asked_for: bool, what: &str) -> Result<()> {
    if is_asked_for { Err(refusal(what)) } else { Ok(()) }
}

fn refusal(what: &str) -> BuildError {
    BuildError::Forbidden(format!(
        "a build for a stack can't use {what}: build without it, or ask an admin to build the \
         image"
    ))
}

/// Returns a host configuration with only those requested settings that are known to be harmless.
fn confined_host(asked: &HostConfig) -> Result<HostConfig> {
    refuse(!asked.security_opt.is_empty(), "`--security-opt`")?;
    refuse(!asked.cgroup_parent.is_empty(), "`--cgroup-parent`")?;
    for limit in &asked.ulimits {
        refuse(!ULIMITS.contains(&limit.name.as_str()), &format!("`--ulimit {}`", limit.name))?;
    }
    let network_mode = match &asked.network_mode {
        NetworkMode::None => NetworkMode::None,
        NetworkMode::Bridge => NetworkMode::Named(NETWORK.to_owned()),
        other @ (NetworkMode::Host | NetworkMode::Container(_) | NetworkMode::Named(_)) => {
            return Err(refusal(&format!("`--network {other}`")));
        }
    };
    let limits = &asked.resources;
    refuse(limits.cpu_shares > CPU_SHARES_MAX, "more than the usual 1024 `--cpu-shares`")?;
    let resources = ResourceLimits {
        memory_bytes: limits.memory_bytes,
        memory_swap_bytes: limits.memory_swap_bytes,
        cpu_shares: limits.cpu_shares,
        cpu_quota: limits.cpu_quota,
        cpu_period: limits.cpu_period,
        cpuset_cpus: limits.cpuset_cpus.clone(),
        cpuset_mems: limits.cpuset_mems.clone(),
        ..ResourceLimits::default()
    };
    Ok(HostConfig {
        network_mode,
        resources,
        extra_hosts: asked.extra_hosts.clone(),
        shm_size_bytes: asked.shm_size_bytes,
        ulimits: asked.ulimits.clone(),
        ..HostConfig::default()
    })
}

/// Creates the container of a step.
pub(crate) async fn create_container(
    engine: &EngineHandle,
    options: &BuildOptions,
    name: Option<String>,
    mut config: ContainerConfig,
) -> Result<ContainerId> {
    config.is_build_step = true;
    if options.scope.is_some() {
        config.owner = Owner::StackBuild;
        if config.host.network_mode != NetworkMode::None {
            ensure_network(engine).await?;
        }
    }
    Ok(engine.create(name, config).await?.id)
}

/// Creates the network for confined builds if it is missing. The network has IPv6 if the default
/// bridge does, so that all builds have the same outbound access.
async fn ensure_network(engine: &EngineHandle) -> Result<()> {
    let has_ipv6 =
        |name: &str| matches!(engine.network_find(name), Ok(Some(found)) if found.has_family(true));
    let ipv6 = has_ipv6("bridge").then_some(true);
    if has_network(engine)? {
        let is_outdated = ipv6.is_some() && !has_ipv6(NETWORK);
        // An outdated network can't be removed while another step runs in it, and is then used as
        // it is.
        if !is_outdated || engine.network_remove(NETWORK).await.is_err() {
            return Ok(());
        }
    }
    let network = Network {
        name: NETWORK.to_owned(),
        driver: Driver::Bridge,
        options: [(ICC.to_owned(), "false".to_owned())].into(),
        ..Network::default()
    };
    match engine.network_create(NetworkCreate { network, ipv4: None, ipv6 }).await {
        // The error is ignored if another step has created the network meanwhile.
        Err(err) if !has_network(engine)? => Err(err.into()),
        _ => Ok(()),
    }
}

fn has_network(engine: &EngineHandle) -> Result<bool> {
    let Some(found) = engine.network_find(NETWORK)?.filter(|found| found.name == NETWORK) else {
        return Ok(false);
    };
    if found.driver == Driver::Bridge && found.options.get(ICC).is_some_and(|on| on == "false") {
        return Ok(true);
    }
    Err(BuildError::Forbidden(format!(
        "this node has a network `{NETWORK}` that does not isolate builds from each other: an \
         admin must remove it"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::CacheExport;
    use shoal_model::spec::Ulimit;

    fn confined(change: fn(&mut BuildOptions)) -> Result<BuildOptions> {
        let mut options = BuildOptions::default();
        change(&mut options);
        let scope = BuildScope { stack: "shop".to_owned(), allowed: Vec::new() };
        confine(&mut options, scope).map(|()| options)
    }

    #[track_caller]
    fn refused(expected: &str, change: fn(&mut BuildOptions)) {
        let Err(BuildError::Forbidden(message)) = confined(change) else { panic!("{expected}") };
        assert!(message.contains(expected), "{message}");
    }

    fn name(text: &str) -> Reference {
        Reference::parse(text).unwrap()
    }

    #[test]
    fn a_build_gives_only_names_of_its_stack() {
        refused("`postgres:latest`", |options| options.names.push(name("postgres")));
        refused("`shop_x_y:latest`", |options| options.names.push(name("shop_x_y")));
        refused("belong", |options| options.names.push(name("stack.invalid/shop_x/y")));
        assert!(confined(|options| options.names.push(name("stack.invalid/shop/y"))).is_ok());
    }

    #[test]
    fn a_build_gets_nothing_of_the_host_or_of_other_containers() {
        refused("security.insecure", |options| options.allow_insecure = true);
        refused("network.host", |options| options.allow_host_network = true);
        refused("--network host", |options| options.host.network_mode = NetworkMode::Host);
        refused("--network bank_default", |options| {
            options.host.network_mode = NetworkMode::parse("bank_default");
        });
        refused("--network container:db", |options| {
            options.host.network_mode = NetworkMode::parse("container:db");
        });
        refused("--cpu-shares", |options| options.host.resources.cpu_shares = 2048);
        refused("--cgroup-parent", |options| options.host.cgroup_parent = "/".to_owned());
        refused("--security-opt", |options| {
            options.host.security_opt.push("seccomp=unconfined".to_owned());
        });
        refused("--ulimit rtprio", |options| {
            options.host.ulimits.push(Ulimit { name: "rtprio".to_owned(), soft: 99, hard: 99 });
        });
    }

    #[test]
    fn a_setting_that_is_not_known_to_be_harmless_never_reaches_a_step() {
        let options = confined(|options| {
            options.host.privileged = true;
            options.host.binds.push("/:/host".to_owned());
            options.keep = KeepContainers::All;
        });
        let options = options.unwrap();
        let network_mode = NetworkMode::Named(NETWORK.to_owned());
        assert_eq!(options.host, HostConfig { network_mode, ..HostConfig::default() });
        assert_eq!(options.keep, KeepContainers::None);
    }

    #[test]
    fn a_build_names_no_blob_by_its_digest_and_pushes_nothing() {
        refused("layout", |options| {
            let layout = NamedContext::parse("base", "oci-layout://0@sha256:1").unwrap();
            options.contexts.insert("base".to_owned(), layout);
        });
        refused("--cache-from", |options| options.cache_from.push(format!("{LAYOUT_SCHEME}0")));
        refused("--cache-to", |options| {
            let place = CachePlace::Registry(name("localhost:5000/x"));
            options.cache_to.push(CacheExport {
                place,
                has_all_stages: true,
                ignores_errors: true,
            });
        });
        refused("push", |options| options.pushes = true);
    }
}
