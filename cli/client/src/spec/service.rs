//! From the flags of `service create` and `service update` to a spec.

use super::endpoint::{self, NetworkIds};
use super::{hardware, mode, parse, removal};
use crate::args::container::HealthFlags;
use crate::args::service::{CreateArgs, OnPartition, ProbeFlags, SpecFlags, UpdateArgs};
use crate::error::{CliError, Result};
use bollard_stubs::models::{
    EndpointSpec, HealthConfig, Limit, ResourceObject, ServiceSpec, TaskSpec,
    TaskSpecContainerSpec, TaskSpecContainerSpecDnsConfig, TaskSpecLogDriver, TaskSpecPlacement,
    TaskSpecPlacementPreferences, TaskSpecPlacementSpread, TaskSpecResources,
    TaskSpecRestartPolicy,
};
use shoal_model::container::is_host_address;
use std::collections::{BTreeSet, HashMap};
use std::str::FromStr;

/// Labels of a service through which Docker's API carries settings that it has no field for.
const LABEL_ON_PARTITION: &str = "shoal.on-partition";
const LABEL_DOWN_LIMIT: &str = "shoal.down-limit";

fn some_unless_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

fn choice<T: FromStr>(flag: &str, text: &str, expected: &str) -> Result<T> {
    let error = || format!("invalid argument \"{text}\" for \"{flag}\": expected {expected}");
    text.parse().map_err(|_| CliError::Usage(error()))
}

/// The spec of a new service.
pub(crate) fn create(args: &CreateArgs) -> Result<ServiceSpec> {
    let placement = TaskSpecPlacement {
        constraints: some_unless_empty(args.constraints.clone()),
        preferences: some_unless_empty(preferences(&args.placement_prefs)?),
        ..TaskSpecPlacement::default()
    };
    let task = TaskSpec {
        container_spec: Some(container(args)?),
        placement: Some(placement),
        ..TaskSpec::default()
    };
    let mut spec = ServiceSpec {
        name: args.name.clone(),
        labels: Some(parse::pairs(&args.labels)),
        task_template: Some(task),
        mode: Some(mode::first(args.mode, &args.flags)?),
        endpoint_spec: Some(EndpointSpec::default()),
        ..ServiceSpec::default()
    };
    endpoint::create(&mut spec, args)?;
    hardware::add_devices(&mut spec, &args.devices);
    hardware::add_generic_resources(&mut spec, &args.generic_resources)?;
    apply_flags(&mut spec, &args.flags)?;
    Ok(spec)
}

fn container(args: &CreateArgs) -> Result<TaskSpecContainerSpec> {
    let dns = TaskSpecContainerSpecDnsConfig {
        nameservers: some_unless_empty(args.dns.clone()),
        search: some_unless_empty(args.dns_search.clone()),
        options: some_unless_empty(args.dns_option.clone()),
    };
    let list = |list: &Vec<String>| some_unless_empty(list.clone());
    Ok(TaskSpecContainerSpec {
        image: Some(args.image.clone()),
        args: list(&args.command),
        env: some_unless_empty(parse::environment(&args.env, &args.env_file)?),
        labels: Some(parse::pairs(&args.container_labels)),
        mounts: some_unless_empty(
            args.mounts.iter().map(|mount| super::mount::mount(mount)).collect::<Result<_>>()?,
        ),
        hosts: some_unless_empty(
            args.hosts.iter().map(|host| host_line(host)).collect::<Result<_>>()?,
        ),
        dns_config: (dns != TaskSpecContainerSpecDnsConfig::default()).then_some(dns),
        sysctls: (!args.sysctls.is_empty()).then(|| parse::pairs(&args.sysctls)),
        ulimits: some_unless_empty(
            args.ulimits.iter().map(|limit| parse::ulimit(limit)).collect::<Result<_>>()?,
        ),
        capability_add: list(&args.cap_add),
        capability_drop: list(&args.cap_drop),
        groups: list(&args.groups),
        ..TaskSpecContainerSpec::default()
    })
}

/// `HOST:IP` becomes `IP HOST`, the form of the API.
fn host_line(text: &str) -> Result<String> {
    let error = || CliError::Usage(format!("invalid host entry \"{text}\": expected HOST:IP"));
    let (host, address) = text.split_once([':', '=']).ok_or_else(error)?;
    is_host_address(address).then(|| format!("{address} {host}")).ok_or_else(error)
}

fn preferences(texts: &[String]) -> Result<Vec<TaskSpecPlacementPreferences>> {
    texts
        .iter()
        .map(|text| {
            let error = || {
                let text =
                    format!("invalid placement preference \"{text}\": expected spread=LABEL");
                CliError::Usage(text)
            };
            let label = text.strip_prefix("spread=").ok_or_else(error)?;
            let spread = TaskSpecPlacementSpread { spread_descriptor: Some(label.to_owned()) };
            Ok(TaskSpecPlacementPreferences { spread: Some(spread) })
        })
        .collect()
}

/// The changed spec of a service. `ids` has every network that the flags name.
pub(crate) fn update(spec: &mut ServiceSpec, args: &UpdateArgs, ids: &NetworkIds) -> Result<()> {
    removal::apply(spec, args, ids)?;
    spec.labels.get_or_insert_default().extend(parse::pairs(&args.label_add));
    let task = spec.task_template.get_or_insert_default();
    if args.force {
        task.force_update = Some(task.force_update.unwrap_or(0) + 1);
    }
    let placement = task.placement.get_or_insert_default();
    add_to_list(&mut placement.constraints, &args.constraint_add);
    let prefs = placement.preferences.get_or_insert_default();
    prefs.extend(preferences(&args.placement_pref_add)?);
    let container = task.container_spec.get_or_insert_default();
    if let Some(image) = &args.image {
        container.image = Some(image.clone());
    }
    if let Some(words) = &args.args {
        container.args = some_unless_empty(parse::words("--args", words)?);
    }
    let labels = container.labels.get_or_insert_default();
    labels.extend(parse::pairs(&args.container_label_add));
    change_environment(container, args)?;
    change_rights(container, args);
    change_names(container, args)?;
    let limits = container.ulimits.get_or_insert_default();
    let same = |name: &Option<String>, other: &str| {
        name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(other))
    };
    for text in &args.ulimit_add {
        let new = parse::ulimit(text)?;
        limits.retain(|limit| !same(&limit.name, new.name.as_deref().unwrap_or_default()));
        limits.push(new);
    }
    let mounts = container.mounts.get_or_insert_default();
    let added: Vec<_> =
        args.mount_add.iter().map(|mount| super::mount::mount(mount)).collect::<Result<_>>()?;
    mounts.retain(|mount| !added.iter().any(|new| new.target == mount.target));
    mounts.extend(added);
    endpoint::update(spec, args, ids)?;
    hardware::add_devices(spec, &args.device_add);
    hardware::add_generic_resources(spec, &args.generic_resource_add)?;
    apply_flags(spec, &args.flags)
}

fn add_to_list(list: &mut Option<Vec<String>>, add: &[String]) {
    let list = list.get_or_insert_default();
    for item in add {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

/// The names as Docker's client spells them.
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

/// Adding a dropped capability only takes it off that list, and vice versa. `RESET` empties a list.
fn change_capabilities(container: &mut TaskSpecContainerSpec, args: &UpdateArgs) {
    let (mut to_add, mut to_drop) = (capabilities(&args.cap_add), capabilities(&args.cap_drop));
    let mut added = capabilities(container.capability_add.as_deref().unwrap_or_default());
    let mut dropped = capabilities(container.capability_drop.as_deref().unwrap_or_default());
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
    let list = |names: BTreeSet<String>| match names.contains("ALL") {
        true => vec!["ALL".to_owned()],
        false => names.into_iter().collect(),
    };
    container.capability_add = Some(list(added));
    container.capability_drop = Some(list(dropped));
}

/// Capabilities, groups and kernel settings.
fn change_rights(container: &mut TaskSpecContainerSpec, args: &UpdateArgs) {
    // Another spelling alone would replace the tasks.
    if !args.cap_add.is_empty() || !args.cap_drop.is_empty() {
        change_capabilities(container, args);
    }
    add_to_list(&mut container.groups, &args.group_add);
    let sysctls = container.sysctls.get_or_insert_default();
    sysctls.extend(parse::pairs(&args.sysctl_add));
}

/// Name servers and the lines of /etc/hosts.
fn change_names(container: &mut TaskSpecContainerSpec, args: &UpdateArgs) -> Result<()> {
    let dns = container.dns_config.get_or_insert_default();
    add_to_list(&mut dns.nameservers, &args.dns_add);
    add_to_list(&mut dns.options, &args.dns_option_add);
    add_to_list(&mut dns.search, &args.dns_search_add);
    let lines = args.host_add.iter().map(|host| host_line(host));
    add_to_list(&mut container.hosts, &lines.collect::<Result<Vec<_>>>()?);
    Ok(())
}

fn change_environment(container: &mut TaskSpecContainerSpec, args: &UpdateArgs) -> Result<()> {
    let added = parse::environment(&args.env_add, &[])?;
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let replaced: Vec<String> = added.iter().map(|variable| name(variable)).collect();
    let env = container.env.get_or_insert_default();
    env.retain(|variable| !replaced.contains(&name(variable)));
    env.extend(added);
    Ok(())
}

/// The flags that mean the same in `create` and `update`; an absent one changes nothing.
fn apply_flags(spec: &mut ServiceSpec, flags: &SpecFlags) -> Result<()> {
    mode::apply_flags(spec, flags)?;
    let labels = spec.labels.get_or_insert_default();
    if let Some(choice) = flags.on_partition {
        let word = match choice {
            OnPartition::Stop => "stop",
            OnPartition::Keep => "keep",
        };
        labels.insert(LABEL_ON_PARTITION.to_owned(), word.to_owned());
    }
    if let Some(limit) = &flags.down_limit {
        parse::duration("--down-limit", limit)?;
        labels.insert(LABEL_DOWN_LIMIT.to_owned(), limit.clone());
    }
    apply_probes(labels, &flags.probes);
    endpoint::apply_flags(spec, flags)?;
    hardware::apply_flags(spec, flags)?;
    let task = spec.task_template.get_or_insert_default();
    apply_container(task.container_spec.get_or_insert_default(), flags)?;
    apply_resources(task, flags)?;
    apply_restart(task, flags)?;
    if let Some(most) = flags.replicas_max_per_node {
        task.placement.get_or_insert_default().max_replicas = Some(most);
    }
    if flags.log_driver.is_some() || !flags.log_opts.is_empty() {
        let driver = task.log_driver.get_or_insert_with(TaskSpecLogDriver::default);
        if flags.log_driver.is_some() {
            // As in Docker: the former options may mean nothing to this driver.
            driver.options = None;
        }
        driver.name = flags.log_driver.clone().or(driver.name.take());
        driver.options.get_or_insert_default().extend(parse::pairs(&flags.log_opts));
    }
    Ok(())
}

/// The daemon checks the values.
fn apply_probes(labels: &mut HashMap<String, String>, flags: &ProbeFlags) {
    for (name, value) in [
        ("readiness", &flags.readiness),
        ("readiness.interval", &flags.readiness_interval),
        ("readiness.timeout", &flags.readiness_timeout),
        ("readiness.retries", &flags.readiness_retries),
        ("liveness", &flags.liveness),
        ("liveness.interval", &flags.liveness_interval),
        ("liveness.timeout", &flags.liveness_timeout),
        ("liveness.retries", &flags.liveness_retries),
        ("liveness.start-period", &flags.liveness_start_period),
    ] {
        labels.extend(value.clone().map(|value| (format!("shoal.{name}"), value)));
    }
}

fn apply_container(container: &mut TaskSpecContainerSpec, flags: &SpecFlags) -> Result<()> {
    fn set<T: Clone>(field: &mut Option<T>, value: &Option<T>) {
        if value.is_some() {
            field.clone_from(value);
        }
    }
    if let Some(entrypoint) = &flags.entrypoint {
        container.command = Some(parse::words("--entrypoint", entrypoint)?);
    }
    set(&mut container.dir, &flags.workdir);
    set(&mut container.user, &flags.user);
    set(&mut container.hostname, &flags.hostname);
    set(&mut container.tty, &flags.tty);
    set(&mut container.init, &flags.init);
    set(&mut container.read_only, &flags.read_only);
    set(&mut container.stop_signal, &flags.stop_signal);
    set(&mut container.oom_score_adj, &flags.oom_score_adj);
    if let Some(grace) = &flags.stop_grace_period {
        container.stop_grace_period = Some(parse::duration("--stop-grace-period", grace)?);
    }
    health(&mut container.health_check, &flags.health)
}

/// The health check with the given flags changed.
pub(crate) fn health(check: &mut Option<HealthConfig>, flags: &HealthFlags) -> Result<()> {
    if flags.no_healthcheck {
        if flags.health_cmd.is_some() {
            let text = "--no-healthcheck conflicts with --health-* options";
            return Err(CliError::Usage(text.to_owned()));
        }
        *check = Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() });
        return Ok(());
    }
    if let Some(command) = &flags.health_cmd {
        // Without a command, the image's counts.
        let test = (!command.is_empty()).then(|| vec!["CMD-SHELL".to_owned(), command.clone()]);
        check.get_or_insert_default().test = test;
    }
    let durations = [
        ("--health-interval", &flags.health_interval),
        ("--health-timeout", &flags.health_timeout),
        ("--health-start-period", &flags.health_start_period),
        ("--health-start-interval", &flags.health_start_interval),
    ];
    for (flag, text) in durations {
        let Some(text) = text else { continue };
        let nanoseconds = Some(parse::duration(flag, text)?);
        let check = check.get_or_insert_default();
        match flag {
            "--health-interval" => check.interval = nanoseconds,
            "--health-timeout" => check.timeout = nanoseconds,
            "--health-start-period" => check.start_period = nanoseconds,
            _ => check.start_interval = nanoseconds,
        }
    }
    if let Some(retries) = flags.health_retries {
        check.get_or_insert_default().retries = Some(retries);
    }
    // A setting of the check undoes an earlier `--no-healthcheck`.
    if flags.health_retries.is_some() || durations.iter().any(|(_, text)| text.is_some()) {
        check.get_or_insert_default().test.take_if(|test| *test == ["NONE"]);
    }
    Ok(())
}

fn apply_resources(task: &mut TaskSpec, flags: &SpecFlags) -> Result<()> {
    let cpus = |flag, text: &Option<String>| {
        text.as_deref().map(|text| parse::nano_cpus(flag, text)).transpose()
    };
    let bytes = |flag, text: &Option<String>| {
        text.as_deref().map(|text| parse::bytes(flag, text)).transpose()
    };
    let (limit_cpu, reserve_cpu) =
        (cpus("--limit-cpu", &flags.limit_cpu)?, cpus("--reserve-cpu", &flags.reserve_cpu)?);
    let limit_memory = bytes("--limit-memory", &flags.limit_memory)?;
    let reserve_memory = bytes("--reserve-memory", &flags.reserve_memory)?;
    if limit_cpu.or(limit_memory).or(flags.limit_pids).is_some() {
        let resources = task.resources.get_or_insert_with(TaskSpecResources::default);
        let limits = resources.limits.get_or_insert_with(Limit::default);
        limits.nano_cpus = limit_cpu.or(limits.nano_cpus);
        limits.memory_bytes = limit_memory.or(limits.memory_bytes);
        limits.pids = flags.limit_pids.or(limits.pids);
    }
    let swap = match flags.memory_swap.as_deref() {
        Some("-1") => Some(-1),
        _ => bytes("--memory-swap", &flags.memory_swap)?,
    };
    if swap.or(flags.memory_swappiness).is_some() {
        let resources = task.resources.get_or_insert_default();
        resources.swap_bytes = swap.or(resources.swap_bytes);
        resources.memory_swappiness = flags.memory_swappiness.or(resources.memory_swappiness);
    }
    if reserve_cpu.or(reserve_memory).is_some() {
        let resources = task.resources.get_or_insert_with(TaskSpecResources::default);
        let kept = resources.reservations.get_or_insert_with(ResourceObject::default);
        kept.nano_cpus = reserve_cpu.or(kept.nano_cpus);
        kept.memory_bytes = reserve_memory.or(kept.memory_bytes);
    }
    Ok(())
}

fn apply_restart(task: &mut TaskSpec, flags: &SpecFlags) -> Result<()> {
    let given = flags.restart_condition.is_some()
        || flags.restart_delay.is_some()
        || flags.restart_max_attempts.is_some()
        || flags.restart_window.is_some();
    if !given {
        return Ok(());
    }
    let policy = task.restart_policy.get_or_insert_with(TaskSpecRestartPolicy::default);
    if let Some(text) = &flags.restart_condition {
        let expected = "none, on-failure or any";
        policy.condition = Some(choice("--restart-condition", text, expected)?);
    }
    if let Some(text) = &flags.restart_delay {
        policy.delay = Some(parse::duration("--restart-delay", text)?);
    }
    if let Some(text) = &flags.restart_window {
        policy.window = Some(parse::duration("--restart-window", text)?);
    }
    policy.max_attempts = flags.restart_max_attempts.or(policy.max_attempts);
    Ok(())
}
