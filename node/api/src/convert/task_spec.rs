//! Reads and writes `TaskTemplate`, which is also the `Spec` of a task.

use super::mirror::Mirror as _;
use super::service_networks::{self, NamedNetwork};
use super::{common, mount, resources, secret};
use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::secret::SecretKind;
use shoal_model::spec::{DnsConfig, LogDriver, Placement, Platform, RestartPolicy};
use shoal_model::{ContainerSpec, TaskSpec};
use shoal_wire::docker::task_spec::{self as wire, AppArmorMode, SeccompMode};

/// Reads the template, and the networks that it names.
pub(super) fn read(
    spec: wire::TaskSpec,
    at: &BodyPath,
) -> ApiResult<(TaskSpec, Vec<NamedNetwork>)> {
    if !matches!(spec.runtime.as_str(), "" | "container") {
        return Err(
            at.error("Runtime", format!("`{}`: only containers are supported", spec.runtime))
        );
    }
    let container = read_container(spec.container_spec, &at.field("ContainerSpec"))?;
    at.refuse("PluginSpec", spec.plugin_spec.is_set(), "plugins are not supported")?;
    let why = "network attachment tasks are not supported: attach a container with `run --network`";
    at.refuse("NetworkAttachmentSpec", spec.network_attachment_spec.is_set(), why)?;
    let (resources, generic_resources) =
        resources::read(spec.resources.unwrap_or_default(), &at.field("Resources"))?;
    let restart = spec.restart_policy.unwrap_or_default();
    let task = TaskSpec {
        container,
        resources,
        generic_resources,
        restart: RestartPolicy {
            condition: restart.condition.mirror(),
            delay_ns: restart.delay,
            max_attempts: restart.max_attempts,
            window_ns: restart.window,
        },
        placement: read_placement(spec.placement.unwrap_or_default(), at),
        log_driver: spec
            .log_driver
            .map(|driver| LogDriver { name: driver.name, options: driver.options }),
        force_update: spec.force_update,
        ..TaskSpec::default()
    };
    Ok((task, at.each("Networks", spec.networks, service_networks::read)?))
}

pub(super) fn write(spec: &TaskSpec) -> wire::TaskSpec {
    let log_driver = spec.log_driver.clone();
    wire::TaskSpec {
        container_spec: write_container(&spec.container),
        resources: Some(resources::write(spec)),
        restart_policy: Some(wire::RestartPolicy {
            condition: spec.restart.condition.mirror(),
            delay: spec.restart.delay_ns,
            max_attempts: spec.restart.max_attempts,
            window: spec.restart.window_ns,
        }),
        placement: Some(write_placement(&spec.placement)),
        log_driver: log_driver
            .map(|driver| wire::LogDriver { name: driver.name, options: driver.options }),
        force_update: spec.force_update,
        networks: service_networks::write(spec),
        runtime: "container".to_owned(),
        ..wire::TaskSpec::default()
    }
}

/// Adds `HealthCheck` as an alias of `Healthcheck`. Docker's daemon writes `Healthcheck`, but its
/// published schema has `HealthCheck`, and clients read one or the other.
pub(super) fn add_healthcheck_alias(spec: &mut wire::TaskSpec) {
    spec.container_spec.healthcheck_alias = spec.container_spec.healthcheck.clone();
}

fn read_container(spec: wire::ContainerSpec, at: &BodyPath) -> ApiResult<ContainerSpec> {
    if !matches!(spec.isolation.to_ascii_lowercase().as_str(), "" | "default") {
        return Err(at.error("Isolation", format!("`{}` only applies to Windows", spec.isolation)));
    }
    if spec.image.is_empty() {
        return Err(at.error("Image", "no image specified"));
    }
    let healthcheck = match (spec.healthcheck, spec.healthcheck_alias) {
        (Some(check), alias) => {
            if alias.is_some_and(|alias| alias != check) {
                at.warn("`HealthCheck` was ignored: it contradicts `Healthcheck`");
            }
            Some(common::read_healthcheck(check, &at.field("Healthcheck"))?)
        }
        (None, alias) => alias
            .map(|alias| common::read_healthcheck(alias, &at.field("HealthCheck")))
            .transpose()?,
    };
    let privileges = spec.privileges.unwrap_or_default();
    let (mounts, image_mounts) = mount::of_service(spec.mounts, at)?;
    let mut secrets = secret::read_references(SecretKind::Secret, spec.secrets, at)?;
    secrets.extend(secret::read_references(SecretKind::Config, spec.configs, at)?);
    let wire::DnsConfig { nameservers, search, options } = spec.dns_config;
    Ok(ContainerSpec {
        image: spec.image,
        labels: spec.labels,
        command: spec.command,
        args: spec.args,
        hostname: spec.hostname,
        env: spec.env,
        dir: spec.dir,
        user: spec.user,
        groups: spec.groups,
        init: spec.init,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        read_only: spec.read_only,
        mounts,
        image_mounts,
        stop_signal: spec.stop_signal,
        stop_grace_period_ns: spec.stop_grace_period,
        healthcheck,
        hosts: spec.hosts,
        dns: DnsConfig { nameservers, search, options },
        sysctls: spec.sysctls,
        cap_add: spec.capability_add,
        cap_drop: spec.capability_drop,
        ulimits: common::read_ulimits(spec.ulimits),
        oom_score_adj: spec.oom_score_adj,
        no_new_privileges: privileges.no_new_privileges,
        security_options: read_security_options(privileges, &at.field("Privileges"))?,
        secrets,
        ..ContainerSpec::default()
    })
}

fn write_container(spec: &ContainerSpec) -> wire::ContainerSpec {
    let mounts = shoal_engine::ContainerMount::all_of(spec).iter().map(mount::write).collect();
    let privileges = write_privileges(spec);
    let spec = spec.clone();
    let DnsConfig { nameservers, search, options } = spec.dns;
    wire::ContainerSpec {
        image: spec.image,
        labels: spec.labels,
        command: spec.command,
        args: spec.args,
        hostname: spec.hostname,
        env: spec.env,
        dir: spec.dir,
        user: spec.user,
        groups: spec.groups,
        init: spec.init,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        read_only: spec.read_only,
        mounts,
        stop_signal: spec.stop_signal,
        stop_grace_period: spec.stop_grace_period_ns,
        healthcheck: spec.healthcheck.as_ref().map(common::write_healthcheck),
        healthcheck_alias: None,
        hosts: spec.hosts,
        dns_config: wire::DnsConfig { nameservers, search, options },
        sysctls: spec.sysctls,
        capability_add: spec.cap_add,
        capability_drop: spec.cap_drop,
        ulimits: common::write_ulimits(&spec.ulimits),
        oom_score_adj: spec.oom_score_adj,
        privileges,
        secrets: secret::write_references(SecretKind::Secret, &spec.secrets),
        configs: secret::write_references(SecretKind::Config, &spec.secrets),
        isolation: "default".to_owned(),
    }
}

/// The privileges, other than `NoNewPrivileges`, as values of `--security-opt`.
fn read_security_options(privileges: wire::Privileges, at: &BodyPath) -> ApiResult<Vec<String>> {
    let mut options = Vec::new();
    let seccomp = privileges.seccomp.unwrap_or_default();
    let profile = seccomp.profile.0;
    if seccomp.mode == SeccompMode::Custom {
        if !serde_json::from_slice::<serde_json::Value>(&profile).is_ok_and(|it| it.is_object()) {
            return Err(at.error("Seccomp.Profile", "expected a profile in JSON"));
        }
        options.push(format!("seccomp={}", String::from_utf8_lossy(&profile)));
    } else {
        at.refuse(
            "Seccomp.Profile",
            !profile.is_empty(),
            "a profile requires the seccomp mode `custom`",
        )?;
        options.extend(
            (seccomp.mode == SeccompMode::Unconfined).then(|| "seccomp=unconfined".to_owned()),
        );
    }
    if privileges.app_armor.is_some_and(|app_armor| app_armor.mode == AppArmorMode::Disabled) {
        options.push("apparmor=unconfined".to_owned());
    }
    let wire::SelinuxContext { disable, user, role, kind, level } =
        privileges.selinux_context.unwrap_or_default();
    options.extend(disable.then(|| "label=disable".to_owned()));
    let context = [("Level", level), ("Role", role), ("Type", kind), ("User", user)];
    if let Some((name, _)) = context.iter().find(|(_, text)| !text.is_empty()) {
        return Err(at.field("SELinuxContext").error(name, "SELinux is not supported"));
    }
    at.disregard(
        "CredentialSpec",
        privileges.credential_spec.is_set(),
        "it only applies to Windows",
    );
    Ok(options)
}

fn write_privileges(spec: &ContainerSpec) -> Option<wire::Privileges> {
    let mut out =
        wire::Privileges { no_new_privileges: spec.no_new_privileges, ..Default::default() };
    for option in &spec.security_options {
        out.apply_option(option);
    }
    (spec.no_new_privileges || !spec.security_options.is_empty()).then_some(out)
}

fn read_placement(placement: wire::Placement, at: &BodyPath) -> Placement {
    let spread: Vec<_> = placement
        .preferences
        .into_iter()
        .map(|preference| preference.spread.spread_descriptor)
        .collect();
    // Docker accepts any text as a placement preference, so stack files contain invalid ones. Only
    // warn about them.
    let is_known =
        |text: &str| ["node.", "engine.labels."].iter().any(|start| text.starts_with(start));
    for descriptor in spread.iter().filter(|it| !is_known(&it.to_lowercase())) {
        at.warn(format!(
            "the placement preference `{descriptor}` has no effect: spread over \
             `node.labels.NAME` or `engine.labels.NAME`"
        ));
    }
    let platform = |wire::Platform { os, architecture }| Platform { os, architecture };
    Placement {
        constraints: placement.constraints,
        spread,
        max_replicas_per_node: placement.max_replicas,
        platforms: placement.platforms.into_iter().map(platform).collect(),
    }
}

fn write_placement(placement: &Placement) -> wire::Placement {
    let platform = |Platform { os, architecture }| wire::Platform { os, architecture };
    wire::Placement {
        constraints: placement.constraints.clone(),
        preferences: placement
            .spread
            .iter()
            .map(|it| wire::PlacementPreference::spread(it))
            .collect(),
        max_replicas: placement.max_replicas_per_node,
        platforms: placement.platforms.iter().cloned().map(platform).collect(),
    }
}
