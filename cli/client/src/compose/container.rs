//! The keys of a service that describe its container.

use super::fields::{Fields, Read};
use super::node::{Files, Node, unreadable};
use super::read;
use crate::error::Result;
use crate::spec::hardware;
use bollard_stubs::models::TaskSpecContainerSpecPrivileges;
use serde_json::{Value, json};
use shoal_model::container::{Capability, is_host_address};
use shoal_model::device::Device;
use std::collections::BTreeSet;

const SETTINGS: &[(&str, &str, Read)] = &[
    ("entrypoint", "Command", entrypoint),
    ("command", "Args", read::words),
    ("environment", "Env", environment),
    ("labels", "Labels", read::pairs),
    ("hostname", "Hostname", read::text),
    ("working_dir", "Dir", read::text),
    ("user", "User", read::text),
    ("group_add", "Groups", read::texts),
    ("init", "Init", read::flag),
    ("tty", "TTY", read::flag),
    ("stdin_open", "OpenStdin", read::flag),
    ("read_only", "ReadOnly", read::flag),
    ("stop_signal", "StopSignal", read::text),
    ("stop_grace_period", "StopGracePeriod", read::duration),
    ("healthcheck", "Healthcheck", healthcheck),
    ("extra_hosts", "Hosts", |node| node.items()?.iter().map(host).collect()),
    ("sysctls", "Sysctls", read::pairs),
    ("ulimits", "Ulimits", ulimits),
    ("oom_score_adj", "OomScoreAdj", read::integer),
    ("isolation", "Isolation", |node| read::word(node, &["default"])),
];

/// The `ContainerSpec`, without its image and its mounts.
pub(super) fn container(service: &mut Fields<'_>, files: &Files<'_>) -> Result<Value> {
    let mut spec = service.object(SETTINGS)?;
    // An empty entrypoint clears that of the image. The API can only replace it, so the command takes its place.
    if spec["Command"] == json!([]) {
        spec["Command"] = spec["Args"].take();
    }
    spec["DNSConfig"] = service.object(&[
        ("dns", "Nameservers", read::texts),
        ("dns_search", "Search", read::texts),
        ("dns_opt", "Options", read::texts),
    ])?;
    let added = capabilities(service.items("cap_add")?)?;
    let dropped = capabilities(service.items("cap_drop")?)?;
    spec["CapabilityDrop"] = dropped.difference(&added).cloned().collect();
    spec["CapabilityAdd"] = added.into_iter().collect();
    spec["Privileges"] = privileges(service.items("security_opt")?, files)?;
    Ok(spec)
}

fn entrypoint(node: &Node) -> Result<Value> {
    read::words(node).map(|words| if words == json!([""]) { json!([]) } else { words })
}

/// Sorted as Docker sorts them. A variable without a value is removed from the image's.
fn environment(node: &Node) -> Result<Value> {
    let mut all = BTreeSet::new();
    for (name, value) in node.entries()? {
        all.insert(if value.is_null() {
            name.to_owned()
        } else {
            format!("{name}={}", value.text()?)
        });
    }
    Ok(all.into_iter().collect())
}

fn healthcheck(node: &Node) -> Result<Value> {
    fn test(node: &Node) -> Result<Value> {
        if let Some(line) = node.as_text() {
            return Ok(json!(["CMD-SHELL", line]));
        }
        let first = node.items()?.first();
        first.map(|first| read::word(first, &["CMD", "CMD-SHELL", "NONE"])).transpose()?;
        read::texts(node)
    }
    let mut fields = Fields::of(node)?;
    let is_off = fields.read("disable", read::flag)? == true;
    let check = fields.rest(&[
        ("test", "Test", test),
        ("interval", "Interval", read::duration),
        ("timeout", "Timeout", read::duration),
        ("retries", "Retries", read::count),
        ("start_period", "StartPeriod", read::duration),
        ("start_interval", "StartInterval", read::duration),
    ])?;
    Ok(if is_off { json!({ "Test": ["NONE"] }) } else { check })
}

/// `HOST=IP` or `HOST:IP` becomes `IP HOST`.
fn host(node: &Node) -> Result<Value> {
    let parts = node.text()?.split_once(['=', ':']);
    let parts = parts.map(|(host, address)| (host, address.trim_matches(['[', ']'])));
    match parts.filter(|&(_, address)| is_host_address(address)) {
        Some((host, address)) => Ok(format!("{address} {host}").into()),
        None => Err(read::expected(node, "HOST=IP")),
    }
}

pub(super) fn ulimits(node: &Node) -> Result<Value> {
    let one = |(name, node): (&str, &Node)| {
        let (soft, hard) = match node.as_text() {
            Some(_) => (node, node),
            None => {
                let mut fields = Fields::of(node)?;
                let both = (fields.required("soft", node)?, fields.required("hard", node)?);
                fields.done().map(|()| both)?
            }
        };
        Ok(json!({ "Name": name, "Soft": read::integer(soft)?, "Hard": read::integer(hard)? }))
    };
    node.entries()?.into_iter().map(one).collect()
}

/// Spelled as Docker's client spells them.
fn capabilities(nodes: &[Node]) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for node in nodes {
        let name = node.text()?.to_ascii_uppercase();
        match name.parse() {
            Ok(Capability::All) => return Ok(BTreeSet::from(["ALL".to_owned()])),
            Ok(_) => all.insert(format!("CAP_{}", name.trim_start_matches("CAP_"))),
            Err(_) => return Err(read::expected(node, "a capability such as NET_ADMIN")),
        };
    }
    Ok(all)
}

fn privileges(options: &[Node], files: &Files<'_>) -> Result<Value> {
    let mut privileges = TaskSpecContainerSpecPrivileges::default();
    for node in options {
        let option = match node.text()?.strip_prefix("seccomp=").filter(|it| it.starts_with('/')) {
            Some(file) => {
                let profile = files.bytes(file.as_ref());
                let profile = profile.and_then(|it| Ok(serde_json::from_slice::<Value>(&it)?));
                format!(
                    "seccomp={}",
                    profile.map_err(|err| unreadable(Some(node), file.as_ref(), err))?
                )
            }
            None => node.text()?.to_owned(),
        };
        let known = "no-new-privileges, seccomp=…, apparmor=unconfined or label=disable";
        hardware::secure(&mut privileges, &option).ok_or_else(|| read::expected(node, known))?;
    }
    Ok(json!(privileges))
}

/// An item of `devices`, as a value of `--device`.
pub(super) fn device(node: &Node) -> Result<String> {
    let text = match node.as_text() {
        Some(text) => text.to_owned(),
        None => {
            let mut fields = Fields::of(node)?;
            let source = fields.required("source", node)?.text()?;
            let parts = [Some(source), fields.text("target")?, fields.text("permissions")?];
            fields.done()?;
            parts.into_iter().flatten().collect::<Vec<_>>().join(":")
        }
    };
    match Device::parse(&text).filter(|_| !text.contains(',')) {
        Some(_) => Ok(text),
        None => Err(node.error("expected /HOST[:/CONTAINER][:rwm], or VENDOR/CLASS=NAME")),
    }
}
