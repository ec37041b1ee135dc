//! `inspect --pretty` of the cluster's objects, in Docker's layout.

use super::human;
use crate::json::{fields, items, number, shown, text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use shoal_model::Timestamp;
use std::collections::BTreeMap;

const NS_PER_S: i64 = 1_000_000_000;
const MODES: [(&str, &str); 4] = [
    ("Replicated", "Replicated"),
    ("Global", "Global"),
    ("ReplicatedJob", "Replicated Job"),
    ("GlobalJob", "Global Job"),
];

#[derive(Default)]
struct Sheet(String);

impl Sheet {
    fn line(&mut self, head: &str, value: &str) {
        self.0.extend([head, value, "\n"]);
    }

    /// Only if there is a value.
    fn some(&mut self, head: &str, value: &str) {
        if !value.is_empty() {
            self.line(head, value);
        }
    }

    /// Only if there are lines.
    fn section(&mut self, title: &str, lines: Vec<String>) {
        if !lines.is_empty() {
            self.line(title, "");
            lines.iter().for_each(|line| self.line(line, ""));
        }
    }

    /// Only if the number is positive.
    fn amount(&mut self, head: &str, value: &Value, show: fn(i64) -> String) {
        if number(value) > 0 {
            self.line(head, &show(number(value)));
        }
    }

    fn pairs(&mut self, title: &str, map: &Value, indent: &str, between: &str) {
        let lines = fields(map).map(|(key, value)| match text(value) {
            "" => format!("{indent}{key}"),
            value => format!("{indent}{key}{between}{value}"),
        });
        self.section(title, lines.collect());
    }
}

pub(crate) fn secret(secret: &Value) -> String {
    let (mut sheet, spec) = (Sheet::default(), &secret["Spec"]);
    sheet.line("ID:              ", text(&secret["ID"]));
    sheet.line("Name:              ", text(&spec["Name"]));
    sheet.pairs("Labels:", &spec["Labels"], " - ", "=");
    sheet.line("Driver:            ", text(&spec["Driver"]["Name"]));
    sheet.line("Created at:        ", &go_time(&secret["CreatedAt"]));
    sheet.line("Updated at:        ", &go_time(&secret["UpdatedAt"]));
    sheet.0
}

pub(crate) fn config(config: &Value) -> String {
    let (mut sheet, spec) = (Sheet::default(), &config["Spec"]);
    sheet.line("ID:\t\t\t", text(&config["ID"]));
    sheet.line("Name:\t\t\t", text(&spec["Name"]));
    sheet.pairs("Labels:", &spec["Labels"], " - ", "=");
    sheet.line("Created at:            \t", &go_time(&config["CreatedAt"]));
    sheet.line("Updated at:            \t", &go_time(&config["UpdatedAt"]));
    let data = BASE64_STANDARD.decode(text(&spec["Data"])).unwrap_or_default();
    sheet.line("Data:\n", &String::from_utf8_lossy(&data));
    sheet.0
}

pub(crate) fn node(node: &Value) -> String {
    let (mut sheet, spec, about) = (Sheet::default(), &node["Spec"], &node["Description"]);
    let word = |value: &Value| human::capitalised(text(value));
    sheet.line("ID:\t\t\t", text(&node["ID"]));
    sheet.some("Name:\t\t\t", text(&spec["Name"]));
    sheet.pairs("Labels:", &spec["Labels"], " - ", "=");
    sheet.line("Hostname:              \t", text(&about["Hostname"]));
    sheet.line("Joined at:             \t", &go_time(&node["CreatedAt"]));
    sheet.line("Status:\n State:\t\t\t", &word(&node["Status"]["State"]));
    sheet.some(" Message:              \t", &word(&node["Status"]["Message"]));
    sheet.line(" Availability:         \t", &word(&spec["Availability"]));
    sheet.some(" Address:\t\t", text(&node["Status"]["Addr"]));
    if let Some(manager) = node.get("ManagerStatus") {
        sheet.line("Manager Status:\n Address:\t\t", text(&manager["Addr"]));
        sheet.line(" Raft Status:\t\t", &word(&manager["Reachability"]));
        sheet.line(" Leader:\t\t", if manager["Leader"] == true { "Yes" } else { "No" });
    }
    sheet.line("Platform:\n Operating System:\t", text(&about["Platform"]["OS"]));
    sheet.line(" Architecture:\t\t", text(&about["Platform"]["Architecture"]));
    let cpus = number(&about["Resources"]["NanoCPUs"]) / NS_PER_S;
    sheet.line("Resources:\n CPUs:\t\t\t", &cpus.to_string());
    sheet.line(" Memory:\t\t", &human::binary_size(number(&about["Resources"]["MemoryBytes"])));
    let mut plugins = BTreeMap::<&str, Vec<&str>>::new();
    for plugin in items(&about["Engine"]["Plugins"]) {
        plugins.entry(text(&plugin["Type"])).or_default().push(text(&plugin["Name"]));
    }
    let plugins = plugins.iter().map(|(kind, names)| format!(" {kind}:\t\t{}", names.join(", ")));
    sheet.section("Plugins:", plugins.collect());
    sheet.line("Engine Version:\t\t", text(&about["Engine"]["EngineVersion"]));
    sheet.pairs("Engine Labels:", &about["Engine"]["Labels"], " - ", "=");
    sheet.some("TLS Info:\n TrustRoot:\n", text(&about["TLSInfo"]["TrustRoot"]));
    sheet.some(" Issuer Subject:\t", text(&about["TLSInfo"]["CertIssuerSubject"]));
    sheet.some(" Issuer Public Key:\t", text(&about["TLSInfo"]["CertIssuerPublicKey"]));
    sheet.0
}

pub(crate) fn service(service: &Value, now: Timestamp) -> String {
    let (mut sheet, spec) = (Sheet::default(), &service["Spec"]);
    let task = &spec["TaskTemplate"];
    sheet.line("\nID:\t\t", text(&service["ID"]));
    sheet.line("Name:\t\t", text(&spec["Name"]));
    sheet.pairs("Labels:", &spec["Labels"], " ", "=");
    let mode = MODES.iter().find(|(key, _)| spec["Mode"][*key].is_object());
    sheet.line("Service Mode:\t", mode.map_or("", |mode| mode.1));
    sheet.some(" Replicas:\t", &shown(&spec["Mode"]["Replicated"]["Replicas"]));
    if let Some(update) = service.get("UpdateStatus") {
        let ago = |at: &Value| human::parse(text(at)).map(|at| human::since(at, now) + " ago");
        let completed = ago(&update["CompletedAt"]).filter(|_| update["State"] == "completed");
        sheet.line("UpdateStatus:\n State:\t\t", text(&update["State"]));
        sheet.some(" Started:\t", &ago(&update["StartedAt"]).unwrap_or_default());
        sheet.some(" Completed:\t", &completed.unwrap_or_default());
        sheet.line(" Message:\t", text(&update["Message"]));
    }
    placement(&mut sheet, &task["Placement"]);
    for (name, order) in
        [("UpdateConfig", "Update order:  "), ("RollbackConfig", "Rollback order:")]
    {
        let Some(config) = spec.get(name) else { continue };
        sheet.line(&format!("{name}:\n Parallelism:\t"), &shown(&config["Parallelism"]));
        sheet.amount(" Delay:\t\t", &config["Delay"], go_duration);
        sheet.line(" On failure:\t", text(&config["FailureAction"]));
        sheet.amount(" Monitoring Period: ", &config["Monitor"], go_duration);
        let ratio = config["MaxFailureRatio"].as_f64().unwrap_or_default();
        sheet.line(" Max failure ratio: ", &ratio.to_string());
        sheet.line(&format!(" {order}    "), text(&config["Order"]));
    }
    container(&mut sheet, &task["ContainerSpec"]);
    if let Some(log) = task.get("LogDriver") {
        sheet.line("Log Driver:", "");
        sheet.some(" Name:\t\t", text(&log["Name"]));
        sheet.pairs(" LogOpts:", &log["Options"], "  ", ":       ");
        sheet.line("", "");
    }
    resources(&mut sheet, &task["Resources"]);
    sheet.some("Networks: ", &spaced(items(&task["Networks"]).iter().map(|it| &it["Target"])));
    sheet.line("Endpoint Mode:\t", text(&spec["EndpointSpec"]["Mode"]));
    let ports = items(&service["Endpoint"]["Ports"]).iter().map(|port| {
        let keys = ["PublishedPort", "Protocol", "TargetPort", "PublishMode"];
        format!(" {}", keys.map(|key| format!("{key} = {}", shown(&port[key]))).join("\n  "))
    });
    sheet.section("Ports:", ports.collect());
    if let Some(check) = task["ContainerSpec"].get("Healthcheck") {
        sheet.line(" Healthcheck:\n  Interval = ", &go_duration(number(&check["Interval"])));
        sheet.line("  Retries = ", &number(&check["Retries"]).to_string());
        sheet.line("  StartPeriod =\t", &go_duration(number(&check["StartPeriod"])));
        sheet.line("  Timeout =\t", &go_duration(number(&check["Timeout"])));
        let words = items(&check["Test"]).iter().map(|word| format!("\t Test = {}", text(word)));
        sheet.section("  Tests:", words.collect());
    }
    sheet.0 + "\n"
}

fn placement(sheet: &mut Sheet, placement: &Value) {
    let spread = |it: &Value| format!("spread={}", text(&it["Spread"]["SpreadDescriptor"]));
    let constraints: Vec<_> = items(&placement["Constraints"]).iter().map(shown).collect();
    let preferences: Vec<_> = items(&placement["Preferences"]).iter().map(spread).collect();
    sheet.line("Placement:", "");
    for (head, list) in [(" Constraints:\t", constraints), (" Preferences:   ", preferences)] {
        if !list.is_empty() {
            sheet.line(head, &format!("[{}]", list.join(" ")));
        }
    }
    sheet.some(" Max Replicas Per Node:   ", &shown(&placement["MaxReplicas"]));
}

fn container(sheet: &mut Sheet, spec: &Value) {
    sheet.line("ContainerSpec:\n Image:\t\t", text(&spec["Image"]));
    sheet.some(" Args:\t\t", &spaced(items(&spec["Args"]).iter()));
    sheet.some(" Env:\t\t", &spaced(items(&spec["Env"]).iter()));
    sheet.some(" Dir:\t\t", text(&spec["Dir"]));
    sheet.some(" Init:\t\t", &shown(&spec["Init"]));
    sheet.some(" User: ", text(&spec["User"]));
    let capabilities = ["Add", "Drop"].into_iter().filter_map(|verb| {
        let names: Vec<_> = items(&spec[format!("Capability{verb}")]).iter().map(text).collect();
        (!names.is_empty()).then(|| format!(" {verb}: {}", names.join(", ")))
    });
    sheet.section("Capabilities:", capabilities.collect());
    sheet.pairs("SysCtls:", &spec["Sysctls"], " ", ": ");
    let ulimits = items(&spec["Ulimits"]).iter().map(|it| {
        format!(" {}: {}:{}", text(&it["Name"]), number(&it["Soft"]), number(&it["Hard"]))
    });
    sheet.section("Ulimits:", ulimits.collect());
    let placed = |target: &Value, source: &Value| {
        format!(" Target:\t{}\n  Source:\t{}", text(target), text(source))
    };
    let mounts = items(&spec["Mounts"]).iter().map(|it| {
        let (place, read_only) = (placed(&it["Target"], &it["Source"]), it["ReadOnly"] == true);
        format!("{place}\n  ReadOnly:\t{read_only}\n  Type:\t\t{}", text(&it["Type"]))
    });
    sheet.section("Mounts:", mounts.collect());
    for (list, name) in [("Configs", "ConfigName"), ("Secrets", "SecretName")] {
        let files = items(&spec[list]).iter().map(|it| placed(&it["File"]["Name"], &it[name]));
        sheet.section(&format!("{list}:"), files.collect());
    }
}

fn resources(sheet: &mut Sheet, resources: &Value) {
    sheet.line("Resources:", "");
    for name in ["Reservations", "Limits"] {
        let (mut part, amounts) = (Sheet::default(), &resources[name]);
        part.amount("  CPU:\t\t", &amounts["NanoCPUs"], |nano| (nano as f64 / 1e9).to_string());
        part.amount("  Memory:\t", &amounts["MemoryBytes"], human::binary_size);
        part.some("  PIDs:\t\t", &shown(&amounts["Pids"]));
        sheet.some(&format!(" {name}:\n"), part.0.trim_end());
    }
}

/// Each with a blank behind it.
fn spaced<'a>(words: impl Iterator<Item = &'a Value>) -> String {
    words.flat_map(|word| [text(word), " "]).collect()
}

/// `2026-01-02 03:04:05.6 +0000 utc`
fn go_time(at: &Value) -> String {
    let at = text(at).trim_end_matches('Z').replace('T', " ");
    let (whole, fraction) = at.split_once('.').unwrap_or((&at, ""));
    match fraction.trim_end_matches('0') {
        "" => format!("{whole} +0000 utc"),
        fraction => format!("{whole}.{fraction} +0000 utc"),
    }
}

/// `1m30s`, `500ms`
pub(super) fn go_duration(ns: i64) -> String {
    let (minutes, seconds) = (ns / (60 * NS_PER_S), (ns % (60 * NS_PER_S)) as f64 / 1e9);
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
        let at = Value::from("2026-01-02T03:04:10.600000000Z");
        assert_eq!(go_time(&at), "2026-01-02 03:04:10.6 +0000 utc");
    }
}
