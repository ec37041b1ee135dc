//! The part of a plan that lists the privileges that a stack's files request: anything beyond a
//! plain container, and any access to the user's own machine.
//!
//! A plan lists only changes, but these lines cover the whole stack, and also the builds that are
//! not due now.

use super::files::Loaded;
use super::images;
use crate::args::build::BuildArgs;
use crate::spec::parse;
use shoal_model::access::allowance::WayToRoot;
use shoal_model::primitives::error::escaped;
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::task_spec::{ContainerSpec, SeccompMode};
use std::path::{Path, PathBuf};

/// Returns a heading and one line for each privilege; empty if there are none.
pub(super) fn of_stack(loaded: &Loaded) -> String {
    let Loaded { stack, directory, foreign_files, .. } = loaded;
    let read = |path: &PathBuf| format!("the files read {} on this machine", path.display());
    let mut lines: Vec<_> = foreign_files.iter().map(read).collect();
    let on_lan = stack.networks.iter().filter(|network| network.is_on_lan());
    lines.extend(on_lan.map(|network| {
        format!("network {}: reaches the LAN past the node's firewall", network.name)
    }));
    for service in &stack.services {
        let rights = of_service(service.spec.clone());
        lines.extend(rights.iter().map(|right| format!("service {}: {right}", service.name)));
        if let Some(build) = &service.build {
            let rights = of_build(&images::arguments(build), directory);
            lines.extend(
                rights.iter().map(|right| format!("build of {}: {right}", service.image())),
            );
        }
    }
    if lines.is_empty() {
        return String::new();
    }
    let lines: String = lines.iter().map(|line| format!("  ! {}\n", escaped(line))).collect();
    format!("rights that the stack uses:\n{lines}\n")
}

fn of_service(spec: ServiceSpec) -> Vec<String> {
    let settings = spec.shoal;
    let task = spec.task_template;
    let ContainerSpec { capability_add, privileges, mounts, .. } = task.container_spec;
    let mut rights = Vec::new();
    if settings.privileged {
        rights.push("is privileged, which gives it root access to its node".to_owned());
    }
    if settings.cloud_metadata {
        rights.push("reaches the cloud's metadata service, with its node's credentials".to_owned());
    }
    if !settings.devices.is_empty() {
        rights.push(format!("uses the devices {}", settings.devices.join(",")));
    }
    rights.extend(capability_add.iter().map(|it| format!("adds the capability {it}")));
    match privileges.and_then(|privileges| privileges.seccomp).unwrap_or_default().mode {
        SeccompMode::Unconfined => rights.push("runs without a seccomp profile".to_owned()),
        SeccompMode::Custom => rights.push("uses a custom seccomp profile".to_owned()),
        SeccompMode::Default => {}
    }
    if task.networks.iter().any(|network| network.target == "host") {
        rights.push("uses the host network of its node".to_owned());
    }
    rights.extend(mounts.into_iter().filter_map(of_mount));
    rights
}

fn of_mount(mut mount: Mount) -> Option<String> {
    let access = if mount.read_only { "read-only" } else { "writable" };
    let source = match mount.kind {
        Some(MountType::Bind) => mount.source,
        // A volume's `device` option can also bind a host path or mount a disk.
        _ => mount.volume_options.driver_config.options.remove("device")?,
    };
    let path = shoal_tree::normal(Path::new(&source));
    let way = WayToRoot::of_bind(&path, mount.read_only).filter(|_| source.starts_with('/'));
    let note = way.map(|way| format!(": {way}")).unwrap_or_default();
    Some(format!("mounts {source} of its node, {access}{note}"))
}

/// Returns the privileges that a build requests. A build context inside the stack's own `directory`
/// needs none.
fn of_build(args: &BuildArgs, directory: &Path) -> Vec<String> {
    let context = resolved(&args.context);
    let is_own = shoal_tree::normal(Path::new(&context)).starts_with(directory);
    let mut rights = Vec::from_iter((!is_own).then(|| format!("reads the context {context}")));
    let mut each = |what: &str, values: &[String]| {
        rights.extend(values.iter().map(|value| format!("{what} {value}")));
    };
    each("reads the Dockerfile", args.file.as_slice());
    each("reads the context", &args.build_context);
    each("reads the cache", &args.cache_from);
    each("has the entitlement", &args.allow);
    each("runs in the network", args.network.as_slice());
    each("uses the ssh agent or keys", &args.ssh);
    each("gets the secret", &Vec::from_iter(args.given_secrets.iter().map(|it| it.0.clone())));
    each("is also tagged as", args.tag.get(1..).unwrap_or_default());
    for text in &args.cache_to {
        rights.push(match parse::pairs(&parse::fields(text)).remove("dest") {
            Some(dir) => format!("writes its cache to {} on this machine", resolved(&dir)),
            None => format!("exports its cache to {text}"),
        });
    }
    rights
}

/// Resolves the symlinks in a path, because a symlink in a repository can make any directory appear
/// to be part of it. The last components of the path need not exist yet.
fn resolved(text: &str) -> String {
    let path = Path::new(text);
    let real = path.ancestors().find_map(|start| {
        let mut real = start.canonicalize().ok()?;
        real.extend(path.strip_prefix(start).ok()?);
        Some(real)
    });
    real.map_or_else(|| text.to_owned(), |real| real.display().to_string())
}
