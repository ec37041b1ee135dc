//! `inspect --pretty` of the cluster's objects, in Docker's layout.

use super::human;
use shoal_model::Timestamp;
use shoal_wire::docker::node::Node;
use shoal_wire::docker::secret::Secret;
use shoal_wire::docker::service::{PortConfig, Service, UpdateConfig, UpdateState};
use shoal_wire::docker::task_spec::{ContainerSpec, Placement, ResourceRequirements};
use shoal_wire::docker::value::Labels;
use std::collections::BTreeMap;

const NS_PER_S: i64 = 1_000_000_000;

#[derive(Default)]
struct Sheet(String);

impl Sheet {
    fn line(&mut self, head: &str, value: &str) {
        self.0.extend([head, value, "\n"]);
    }

    /// Adds a line, unless the value is empty.
    fn some(&mut self, head: &str, value: &str) {
        if !value.is_empty() {
            self.line(head, value);
        }
    }

    /// Adds a section, unless it has no lines.
    fn section(&mut self, title: &str, lines: Vec<String>) {
        if !lines.is_empty() {
            self.line(title, "");
            lines.iter().for_each(|line| self.line(line, ""));
        }
    }

    /// Adds a line for a number, if it is positive.
    fn amount(&mut self, head: &str, value: i64, show: fn(i64) -> String) {
        if value > 0 {
            self.line(head, &show(value));
        }
    }

    fn pairs(&mut self, title: &str, map: &Labels, indent: &str, between: &str) {
        let lines = map.iter().map(|(key, value)| match value.as_str() {
            "" => format!("{indent}{key}"),
            value => format!("{indent}{key}{between}{value}"),
        });
        self.section(title, lines.collect());
    }
}

pub(crate) fn secret(secret: &Secret) -> String {
    let mut sheet = Sheet::default();
    let spec = &secret.spec;
    sheet.line("ID:              ", &secret.id);
    sheet.line("Name:              ", &spec.name);
    sheet.pairs("Labels:", &spec.labels, " - ", "=");
    sheet.line("Driver:            ", spec.driver.as_ref().map_or("", |driver| &driver.name));
    sheet.line("Created at:        ", &go_time(&secret.created_at));
    sheet.line("Updated at:        ", &go_time(&secret.updated_at));
    sheet.0
}

pub(crate) fn config(config: &Secret) -> String {
    let mut sheet = Sheet::default();
    let spec = &config.spec;
    sheet.line("ID:\t\t\t", &config.id);
    sheet.line("Name:\t\t\t", &spec.name);
    sheet.pairs("Labels:", &spec.labels, " - ", "=");
    sheet.line("Created at:            \t", &go_time(&config.created_at));
    sheet.line("Updated at:            \t", &go_time(&config.updated_at));
    sheet.line("Data:\n", &String::from_utf8_lossy(&spec.data.clone().unwrap_or_default().0));
    sheet.0
}

pub(crate) fn node(node: &Node) -> String {
    let mut sheet = Sheet::default();
    let spec = &node.spec;
    let about = &node.description;
    let word = human::capitalised;
    sheet.line("ID:\t\t\t", &node.id);
    sheet.some("Name:\t\t\t", &spec.name);
    sheet.pairs("Labels:", &spec.labels, " - ", "=");
    sheet.line("Hostname:              \t", &about.hostname);
    sheet.line("Joined at:             \t", &go_time(&node.created_at));
    sheet.line("Status:\n State:\t\t\t", &word(node.status.state.as_str()));
    sheet.some(" Message:              \t", &word(&node.status.message));
    sheet.line(" Availability:         \t", &word(&shown(spec.availability)));
    sheet.some(" Address:\t\t", &node.status.addr);
    if let Some(manager) = &node.manager_status {
        sheet.line("Manager Status:\n Address:\t\t", &manager.addr);
        sheet.line(" Raft Status:\t\t", &word(manager.reachability.as_str()));
        sheet.line(" Leader:\t\t", if manager.leader { "Yes" } else { "No" });
    }
    sheet.line("Platform:\n Operating System:\t", &about.platform.os);
    sheet.line(" Architecture:\t\t", &about.platform.architecture);
    sheet.line("Resources:\n CPUs:\t\t\t", &(about.resources.nano_cpus / NS_PER_S).to_string());
    sheet.line(" Memory:\t\t", &human::binary_size(about.resources.memory_bytes));
    let mut plugins = BTreeMap::<&str, Vec<&str>>::new();
    for plugin in &about.engine.plugins {
        plugins.entry(&plugin.kind).or_default().push(&plugin.name);
    }
    let plugins = plugins.iter().map(|(kind, names)| format!(" {kind}:\t\t{}", names.join(", ")));
    sheet.section("Plugins:", plugins.collect());
    sheet.line("Engine Version:\t\t", &about.engine.engine_version);
    sheet.pairs("Engine Labels:", &about.engine.labels, " - ", "=");
    let tls = about.tls_info.clone().unwrap_or_default();
    sheet.some("TLS Info:\n TrustRoot:\n", &tls.trust_root);
    sheet.some(" Issuer Subject:\t", &tls.cert_issuer_subject.encoded());
    sheet.some(" Issuer Public Key:\t", &tls.cert_issuer_public_key.encoded());
    sheet.0
}

pub(crate) fn service(service: &Service, now: Timestamp) -> String {
    let mut sheet = Sheet::default();
    let spec = &service.spec;
    let task = &spec.task_template;
    sheet.line("\nID:\t\t", &service.id);
    sheet.line("Name:\t\t", &spec.name);
    sheet.pairs("Labels:", &spec.labels, " ", "=");
    sheet.line("Service Mode:\t", crate::spec::mode::of(spec).0);
    sheet.some(
        " Replicas:\t",
        &shown(spec.mode.replicated.as_ref().and_then(|replicated| replicated.replicas)),
    );
    if let Some(update) = &service.update_status {
        let ago = |at: &str| human::parse(at).map(|at| human::since(at, now) + " ago");
        let completed =
            update.completed_at.as_deref().filter(|_| update.state == UpdateState::Completed);
        sheet.line("UpdateStatus:\n State:\t\t", update.state.as_str());
        sheet.some(" Started:\t", &shown(ago(&update.started_at)));
        sheet.some(" Completed:\t", &shown(completed.and_then(ago)));
        sheet.line(" Message:\t", &update.message);
    }
    placement(&mut sheet, &task.placement.clone().unwrap_or_default());
    update_config(&mut sheet, ("UpdateConfig", "Update order:  "), &spec.update_config);
    update_config(&mut sheet, ("RollbackConfig", "Rollback order:"), &spec.rollback_config);
    container(&mut sheet, &task.container_spec);
    if let Some(log) = &task.log_driver {
        sheet.line("Log Driver:", "");
        sheet.some(" Name:\t\t", &log.name);
        sheet.pairs(" LogOpts:", &log.options, "  ", ":       ");
        sheet.line("", "");
    }
    resources(&mut sheet, &task.resources.clone().unwrap_or_default());
    sheet.some("Networks: ", &spaced(task.networks.iter().map(|network| &network.target)));
    sheet.line("Endpoint Mode:\t", &shown(spec.endpoint_spec.as_ref().and_then(|spec| spec.mode)));
    let ports = service.endpoint.ports.iter().map(|port| {
        let PortConfig { protocol, target_port: target, publish_mode: mode, .. } = port;
        let published = shown(Some(port.published_port).filter(|port| *port != 0));
        format!(" PublishedPort = {published}\n  Protocol = {protocol}\n  TargetPort = {target}\n  PublishMode = {mode}")
    });
    sheet.section("Ports:", ports.collect());
    sheet.section("Routes:", spec.shoal.routes.iter().map(|route| format!(" {route}")).collect());
    let rules = service.shoal.update_rules.iter().flat_map(super::plan::update_rules);
    sheet.section("Updates:", rules.map(|line| format!(" {line}")).collect());
    if let Some(check) = &task.container_spec.healthcheck {
        sheet.line(" Healthcheck:\n  Interval = ", &go_duration(check.interval));
        sheet.line("  Retries = ", &check.retries.to_string());
        sheet.line("  StartPeriod =\t", &go_duration(check.start_period));
        sheet.line("  Timeout =\t", &go_duration(check.timeout));
        sheet.section(
            "  Tests:",
            check.test.iter().map(|word| format!("\t Test = {word}")).collect(),
        );
    }
    sheet.0 + "\n"
}

fn update_config(sheet: &mut Sheet, (name, order): (&str, &str), config: &Option<UpdateConfig>) {
    let Some(config) = config else { return };
    sheet.line(&format!("{name}:\n Parallelism:\t"), &config.parallelism.to_string());
    sheet.amount(" Delay:\t\t", config.delay.cast_signed(), go_duration);
    sheet.line(" On failure:\t", config.failure_action.unwrap_or_default().as_str());
    sheet.amount(" Monitoring Period: ", config.monitor.cast_signed(), go_duration);
    sheet.line(" Max failure ratio: ", &config.max_failure_ratio.to_string());
    sheet.line(&format!(" {order}    "), config.order.unwrap_or_default().as_str());
}

fn placement(sheet: &mut Sheet, placement: &Placement) {
    let spread = placement
        .preferences
        .iter()
        .map(|preference| format!("spread={}", preference.spread.spread_descriptor));
    sheet.line("Placement:", "");
    for (head, list) in
        [(" Constraints:\t", &placement.constraints), (" Preferences:   ", &spread.collect())]
    {
        if !list.is_empty() {
            sheet.line(head, &format!("[{}]", list.join(" ")));
        }
    }
    sheet.amount(" Max Replicas Per Node:   ", placement.max_replicas.cast_signed(), |it| {
        it.to_string()
    });
}

fn container(sheet: &mut Sheet, spec: &ContainerSpec) {
    sheet.line("ContainerSpec:\n Image:\t\t", &spec.image);
    sheet.some(" Args:\t\t", &spaced(spec.args.iter()));
    sheet.some(" Env:\t\t", &spaced(spec.env.iter()));
    sheet.some(" Dir:\t\t", &spec.dir);
    sheet.some(" Init:\t\t", &shown(spec.init));
    sheet.some(" User: ", &spec.user);
    let capabilities = [("Add", &spec.capability_add), ("Drop", &spec.capability_drop)].into_iter();
    let capabilities = capabilities.filter(|(_, names)| !names.is_empty());
    sheet.section(
        "Capabilities:",
        capabilities.map(|(verb, names)| format!(" {verb}: {}", names.join(", "))).collect(),
    );
    sheet.pairs("SysCtls:", &spec.sysctls, " ", ": ");
    let ulimits = spec
        .ulimits
        .iter()
        .map(|ulimit| format!(" {}: {}:{}", ulimit.name, ulimit.soft, ulimit.hard));
    sheet.section("Ulimits:", ulimits.collect());
    let placed = |target: &str, source: &str| format!(" Target:\t{target}\n  Source:\t{source}");
    let mounts = spec.mounts.iter().map(|mount| {
        let place = placed(&mount.target, &mount.source);
        format!("{place}\n  ReadOnly:\t{}\n  Type:\t\t{}", mount.read_only, shown(mount.kind))
    });
    sheet.section("Mounts:", mounts.collect());
    for (title, files) in [("Configs:", &spec.configs), ("Secrets:", &spec.secrets)] {
        sheet
            .section(title, files.iter().map(|file| placed(&file.file.name, &file.name)).collect());
    }
}

fn resources(sheet: &mut Sheet, resources: &ResourceRequirements) {
    let ResourceRequirements { limits, reservations, .. } = resources;
    sheet.line("Resources:", "");
    for (name, cpus, memory, pids) in [
        ("Reservations", reservations.nano_cpus, reservations.memory_bytes, 0),
        ("Limits", limits.nano_cpus, limits.memory_bytes, limits.pids),
    ] {
        let mut part = Sheet::default();
        part.amount("  CPU:\t\t", cpus, |nano| (nano as f64 / 1e9).to_string());
        part.amount("  Memory:\t", memory, human::binary_size);
        part.amount("  PIDs:\t\t", pids, |count| count.to_string());
        sheet.some(&format!(" {name}:\n"), part.0.trim_end());
    }
}

/// Formats an optional value. `None` becomes the empty string.
fn shown(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Joins the words, with a space after each.
fn spaced<'a>(words: impl Iterator<Item = &'a String>) -> String {
    words.flat_map(|word| [word.as_str(), " "]).collect()
}

/// Formats a time as Go does: `2026-01-02 03:04:05.6 +0000 utc`.
fn go_time(at: &str) -> String {
    let at = at.trim_end_matches('Z').replace('T', " ");
    let (whole, fraction) = at.split_once('.').unwrap_or((&at, ""));
    match fraction.trim_end_matches('0') {
        "" => format!("{whole} +0000 utc"),
        fraction => format!("{whole}.{fraction} +0000 utc"),
    }
}

/// Formats a duration as Go does, such as `1m30s` or `500ms`.
pub(super) fn go_duration(ns: i64) -> String {
    let minutes = ns / (60 * NS_PER_S);
    let seconds = (ns % (60 * NS_PER_S)) as f64 / 1e9;
    match ns {
        1..1_000 => format!("{ns}ns"),
        1_000..1_000_000 => format!("{}µs", ns as f64 / 1e3),
        1_000_000..NS_PER_S => format!("{}ms", ns as f64 / 1e6),
        _ if minutes == 0 => format!("{seconds}s"),
        _ if minutes < 60 => format!("{minutes}m{seconds}s"),
        _ => format!("{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_read_as_in_go() {
        let spans = [0, 1_500_000, 90 * NS_PER_S, 3_600 * NS_PER_S].map(go_duration);
        assert_eq!(spans, ["0s", "1.5ms", "1m30s", "1h0m0s"]);
        let at = "2026-01-02T03:04:10.600000000Z";
        assert_eq!(go_time(at), "2026-01-02 03:04:10.6 +0000 utc");
    }
}
