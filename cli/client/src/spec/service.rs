//! Turns the flags of `service create` and `service update` into a spec.

use super::endpoint::{self, NetworkIds};
use super::parse::{self, given};
use super::settings::{add_affinities, set};
use super::{mode, mount, removal};
use crate::args::container::HealthFlags;
use crate::args::service::{CreateArgs, EndpointMode, SpecFlags, UpdateArgs};
use crate::error::{CliError, Result};
use shoal_model::spec::container::is_host_address;
use shoal_model::spec::device::Device;
use shoal_wire::docker::health::HealthConfig;
use shoal_wire::docker::service::{self as wire, ServiceSpec};
use shoal_wire::docker::task_spec::{
    ContainerSpec, DnsConfig, GenericResource, Placement, PlacementPreference, TaskSpec,
};
use shoal_wire::go::is_default;
use std::collections::BTreeSet;

/// The spec of a new service.
pub(crate) fn create(args: &CreateArgs) -> Result<ServiceSpec> {
    let placement = Placement {
        constraints: args.constraints.clone(),
        preferences: each(&args.placement_prefs, preference)?,
        ..Placement::default()
    };
    let task = TaskSpec {
        container_spec: container(args)?,
        placement: Some(placement),
        ..TaskSpec::default()
    };
    let mut spec = ServiceSpec {
        name: args.name.clone().unwrap_or_default(),
        labels: parse::pairs(&args.labels).into_iter().collect(),
        task_template: task,
        mode: mode::first(args.mode, &args.flags)?,
        ..ServiceSpec::default()
    };
    endpoint::create(&mut spec, args)?;
    add_devices(&mut spec.shoal.devices, &args.devices);
    super::secret::add_variables(&mut spec.shoal.secret_env, "--secret-env", &args.secret_env)?;
    add_affinities(&mut spec.shoal.near, "--near", &args.near)?;
    add_affinities(&mut spec.shoal.apart, "--apart", &args.apart)?;
    super::route::add(&mut spec.shoal.routes, "--route", &args.routes)?;
    add_generic_resources(&mut spec.task_template, &args.generic_resources)?;
    apply_flags(&mut spec, &args.flags)?;
    Ok(spec)
}

fn each<T>(texts: &[String], read: fn(&str) -> Result<T>) -> Result<Vec<T>> {
    texts.iter().map(|text| read(text)).collect()
}

fn container(args: &CreateArgs) -> Result<ContainerSpec> {
    Ok(ContainerSpec {
        image: args.image.clone(),
        args: args.command.clone(),
        env: parse::environment(&args.env, &args.env_file)?,
        labels: parse::pairs(&args.container_labels).into_iter().collect(),
        mounts: each(&args.mounts, mount::mount)?,
        hosts: each(&args.hosts, host_line)?,
        dns_config: DnsConfig {
            nameservers: args.dns.clone(),
            search: args.dns_search.clone(),
            options: args.dns_option.clone(),
        },
        sysctls: parse::pairs(&args.sysctls).into_iter().collect(),
        ulimits: each(&args.ulimits, parse::ulimit)?,
        capability_add: args.cap_add.clone(),
        capability_drop: args.cap_drop.clone(),
        groups: args.groups.clone(),
        ..ContainerSpec::default()
    })
}

/// Converts `HOST:IP` to the API's format, `IP HOST`.
fn host_line(text: &str) -> Result<String> {
    let error = || CliError::Usage(format!("invalid host entry \"{text}\": expected HOST:IP"));
    let (host, address) = text.split_once([':', '=']).ok_or_else(error)?;
    is_host_address(address).then(|| format!("{address} {host}")).ok_or_else(error)
}

fn preference(text: &str) -> Result<PlacementPreference> {
    let error = || format!("invalid placement preference \"{text}\": expected spread=LABEL");
    text.strip_prefix("spread=")
        .map(PlacementPreference::spread)
        .ok_or_else(|| CliError::Usage(error()))
}

/// Applies the flags of `service update` to `spec`. `ids` contains every network that the flags
/// name.
pub(crate) fn update(spec: &mut ServiceSpec, args: &UpdateArgs, ids: &NetworkIds) -> Result<()> {
    removal::apply(spec, args, ids)?;
    spec.labels.extend(parse::pairs(&args.label_add));
    let task = &mut spec.task_template;
    task.force_update = task.force_update.wrapping_add(args.force.into());
    let placement = task.placement.get_or_insert_default();
    add_to_list(&mut placement.constraints, &args.constraint_add);
    placement.preferences.extend(each(&args.placement_pref_add, preference)?);
    add_generic_resources(task, &args.generic_resource_add)?;
    let container = &mut task.container_spec;
    set(&mut container.image, args.image.clone());
    set(&mut container.args, given("--args", &args.args, parse::words)?);
    container.labels.extend(parse::pairs(&args.container_label_add));
    change_environment(container, args)?;
    change_rights(container, args);
    change_names(container, args)?;
    for new in each(&args.ulimit_add, parse::ulimit)? {
        container.ulimits.retain(|limit| !limit.name.eq_ignore_ascii_case(&new.name));
        container.ulimits.push(new);
    }
    let added = each(&args.mount_add, mount::mount)?;
    container.mounts.retain(|mount| !added.iter().any(|new| new.target == mount.target));
    container.mounts.extend(added);
    endpoint::update(spec, args, ids)?;
    add_devices(&mut spec.shoal.devices, &args.device_add);
    let variables = &mut spec.shoal.secret_env;
    super::secret::add_variables(variables, "--secret-env-add", &args.secret_env_add)?;
    add_affinities(&mut spec.shoal.near, "--near-add", &args.near_add)?;
    add_affinities(&mut spec.shoal.apart, "--apart-add", &args.apart_add)?;
    super::route::add(&mut spec.shoal.routes, "--route-add", &args.route_add)?;
    apply_flags(spec, &args.flags)
}

/// Adds devices. Each replaces an existing device with the same path on the node.
fn add_devices(devices: &mut Vec<String>, add: &[String]) {
    fn key(text: &str) -> &str {
        match Device::parse(text) {
            Some(Device::Node { host_path, .. }) => host_path,
            Some(Device::Cdi(_)) | None => text,
        }
    }
    devices.retain(|text| add.iter().all(|other| key(other) != key(text)));
    devices.extend_from_slice(add);
}

/// Adds `KIND=COUNT`.
fn add_generic_resources(task: &mut TaskSpec, add: &[String]) -> Result<()> {
    for text in add {
        let read = text.split_once('=').and_then(|(kind, count)| Some((kind, count.parse().ok()?)));
        let (kind, count) =
            read.ok_or_else(|| parse::invalid("--generic-resource", text, "expected KIND=COUNT"))?;
        let all = &mut task.resources.get_or_insert_default().reservations.generic_resources;
        all.retain(|entry| {
            entry.discrete_resource_spec.as_ref().is_none_or(|spec| spec.kind != kind)
        });
        all.push(GenericResource::discrete(kind, count));
    }
    Ok(())
}

fn add_to_list(list: &mut Vec<String>, add: &[String]) {
    for item in add {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

/// Normalizes capability names to the spelling that Docker's client uses.
fn capabilities(names: &[String]) -> BTreeSet<String> {
    let spelled = names.iter().map(|name| {
        let upper = name.to_ascii_uppercase();
        match upper.strip_prefix("CAP_").unwrap_or(&upper) {
            word @ ("ALL" | "RESET") => word.to_owned(),
            word => format!("CAP_{word}"),
        }
    });
    spelled.collect()
}

/// Adding a dropped capability only removes it from the drop list, and vice versa. `RESET` empties
/// a list.
fn change_capabilities(container: &mut ContainerSpec, args: &UpdateArgs) {
    let mut to_add = capabilities(&args.cap_add);
    let mut to_drop = capabilities(&args.cap_drop);
    let mut added = capabilities(&container.capability_add);
    let mut dropped = capabilities(&container.capability_drop);
    if to_add.remove("RESET") {
        added.clear();
    }
    if to_drop.remove("RESET") {
        dropped.clear();
    }
    for name in &to_drop - &to_add {
        if !added.remove(&name) {
            dropped.insert(name);
        }
    }
    for name in to_add {
        if !dropped.remove(&name) {
            added.insert(name);
        }
    }
    let list = |names: BTreeSet<String>| {
        if names.contains("ALL") { vec!["ALL".to_owned()] } else { names.into_iter().collect() }
    };
    container.capability_add = list(added);
    container.capability_drop = list(dropped);
}

/// Applies the flags for capabilities, groups and kernel settings.
fn change_rights(container: &mut ContainerSpec, args: &UpdateArgs) {
    // Touch the capabilities only if a flag asks for it. Their spelling gets normalised, and that
    // change alone would replace the tasks.
    if !args.cap_add.is_empty() || !args.cap_drop.is_empty() {
        change_capabilities(container, args);
    }
    add_to_list(&mut container.groups, &args.group_add);
    let sysctls = &mut container.sysctls;
    sysctls.extend(parse::pairs(&args.sysctl_add));
}

/// Applies the flags for name servers and for the lines of /etc/hosts.
fn change_names(container: &mut ContainerSpec, args: &UpdateArgs) -> Result<()> {
    let dns = &mut container.dns_config;
    add_to_list(&mut dns.nameservers, &args.dns_add);
    add_to_list(&mut dns.options, &args.dns_option_add);
    add_to_list(&mut dns.search, &args.dns_search_add);
    let lines = args.host_add.iter().map(|host| host_line(host));
    add_to_list(&mut container.hosts, &lines.collect::<Result<Vec<_>>>()?);
    Ok(())
}

fn change_environment(container: &mut ContainerSpec, args: &UpdateArgs) -> Result<()> {
    let added = parse::environment(&args.env_add, &[])?;
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let replaced: Vec<String> = added.iter().map(|variable| name(variable)).collect();
    let env = &mut container.env;
    env.retain(|variable| !replaced.contains(&name(variable)));
    env.extend(added);
    Ok(())
}

/// Applies the flags that `create` and `update` share. An absent flag changes nothing.
fn apply_flags(spec: &mut ServiceSpec, flags: &SpecFlags) -> Result<()> {
    mode::apply_flags(spec, flags)?;
    flags.settings.apply(&mut spec.shoal)?;
    if let Some(mode) = flags.endpoint_mode {
        spec.endpoint_spec.get_or_insert_default().mode = Some(match mode {
            EndpointMode::Vip => wire::EndpointMode::Vip,
            EndpointMode::Dnsrr => wire::EndpointMode::DnsRoundRobin,
        });
    }
    let task = &mut spec.task_template;
    apply_container(&mut task.container_spec, flags)?;
    apply_resources(task, flags)?;
    apply_restart(task, flags)?;
    if let Some(most) = flags.replicas_max_per_node {
        task.placement.get_or_insert_default().max_replicas = most;
    }
    if flags.log_driver.is_some() || !flags.log_opts.is_empty() {
        let driver = task.log_driver.get_or_insert_default();
        if let Some(name) = &flags.log_driver {
            // As in Docker, clear the old options, because they may not apply to the new driver.
            driver.options.clear();
            driver.name.clone_from(name);
        }
        driver.options.extend(parse::pairs(&flags.log_opts));
    }
    Ok(())
}

fn apply_container(container: &mut ContainerSpec, flags: &SpecFlags) -> Result<()> {
    if flags.credential_spec.is_some() {
        return Err(CliError::refused("--credential-spec applies only to Windows"));
    }
    set(&mut container.command, given("--entrypoint", &flags.entrypoint, parse::words)?);
    set(&mut container.dir, flags.workdir.clone());
    set(&mut container.user, flags.user.clone());
    set(&mut container.hostname, flags.hostname.clone());
    set(&mut container.tty, flags.tty);
    set(&mut container.init, flags.init);
    set(&mut container.read_only, flags.read_only);
    set(&mut container.stop_signal, flags.stop_signal.clone());
    set(&mut container.oom_score_adj, flags.oom_score_adj);
    set(&mut container.isolation, flags.isolation.clone());
    let grace = given("--stop-grace-period", &flags.stop_grace_period, parse::nanos)?;
    set(&mut container.stop_grace_period, grace);
    for text in &flags.security_opt {
        let privileges = container.privileges.get_or_insert_default();
        let wrong = || {
            parse::invalid(
                "--security-opt",
                text,
                "services do not support this option: see --help",
            )
        };
        privileges.apply_option(&parse::security_option(text)?).ok_or_else(wrong)?;
    }
    health(&mut container.healthcheck, &flags.health)
}

/// Applies the health check flags that were given to `check`.
pub(crate) fn health(check: &mut Option<HealthConfig>, flags: &HealthFlags) -> Result<()> {
    if flags.no_healthcheck {
        if flags.health_cmd.is_some() {
            let text = "--no-healthcheck conflicts with --health-* options";
            return Err(CliError::Usage(text.to_owned()));
        }
        *check = Some(HealthConfig::disabled());
        return Ok(());
    }
    if let Some(command) = &flags.health_cmd {
        // Without a command, the image's health check command is used.
        let test = (!command.is_empty()).then(|| vec!["CMD-SHELL".to_owned(), command.clone()]);
        check.get_or_insert_default().test = test.unwrap_or_default();
    }
    let durations = [
        ("--health-interval", &flags.health_interval),
        ("--health-timeout", &flags.health_timeout),
        ("--health-start-period", &flags.health_start_period),
        ("--health-start-interval", &flags.health_start_interval),
    ];
    for (flag, text) in durations {
        let Some(text) = text else { continue };
        let nanoseconds = parse::duration(flag, text)?;
        let check = check.get_or_insert_default();
        match flag {
            "--health-interval" => check.interval = nanoseconds,
            "--health-timeout" => check.timeout = nanoseconds,
            "--health-start-period" => check.start_period = nanoseconds,
            _ => check.start_interval = nanoseconds,
        }
    }
    if let Some(retries) = flags.health_retries {
        check.get_or_insert_default().retries = retries;
    }
    // Setting the retries or any duration of the health check undoes an earlier `--no-healthcheck`.
    if flags.health_retries.is_some() || durations.iter().any(|(_, text)| text.is_some()) {
        check
            .iter_mut()
            .filter(|health_config| health_config.test == ["NONE"])
            .for_each(|health_config| health_config.test.clear());
    }
    Ok(())
}

fn apply_resources(task: &mut TaskSpec, flags: &SpecFlags) -> Result<()> {
    let mut resources = task.resources.clone().unwrap_or_default();
    let limits = &mut resources.limits;
    let reserved = &mut resources.reservations;
    set(&mut limits.nano_cpus, given("--limit-cpu", &flags.limit_cpu, parse::nano_cpus)?);
    set(&mut limits.memory_bytes, given("--limit-memory", &flags.limit_memory, parse::bytes)?);
    set(&mut limits.pids, flags.limit_pids);
    set(&mut reserved.nano_cpus, given("--reserve-cpu", &flags.reserve_cpu, parse::nano_cpus)?);
    set(
        &mut reserved.memory_bytes,
        given("--reserve-memory", &flags.reserve_memory, parse::bytes)?,
    );
    let swap =
        |flag: &str, text: &str| if text == "-1" { Ok(-1) } else { parse::bytes(flag, text) };
    set(&mut resources.swap_bytes, given("--memory-swap", &flags.memory_swap, swap)?);
    set(&mut resources.memory_swappiness, flags.memory_swappiness);
    if task.resources.is_some() || !is_default(&resources) {
        task.resources = Some(resources);
    }
    Ok(())
}

fn apply_restart(task: &mut TaskSpec, flags: &SpecFlags) -> Result<()> {
    let policy = task.restart_policy.get_or_insert_default();
    if let Some(text) = &flags.restart_condition {
        policy.condition = parse::value("--restart-condition", text, "none, on-failure or any")?;
    }
    set(&mut policy.delay, given("--restart-delay", &flags.restart_delay, parse::nanos)?);
    set(&mut policy.window, given("--restart-window", &flags.restart_window, parse::nanos)?);
    set(&mut policy.max_attempts, flags.restart_max_attempts);
    Ok(())
}
