//! The keys of a service that describe its container.

use super::fields::{Fields, Read, each};
use super::node::{Files, Node, unreadable};
use super::read;
use super::report::suggestion;
use crate::error::Result;
use crate::json::items;
use crate::spec::hardware;
use bollard_stubs::models::TaskSpecContainerSpecPrivileges;
use serde_json::{Value, json};
use shoal_model::container::{Capability, is_host_address};
use shoal_model::device::Device;
use shoal_model::template;
use std::collections::BTreeSet;

const SETTINGS: &[(&str, &str, Read)] = &[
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
    ("extra_hosts", "Hosts", |node| read::list(node, host)),
    ("sysctls", "Sysctls", read::pairs),
    ("ulimits", "Ulimits", ulimits),
    ("oom_score_adj", "OomScoreAdj", read::integer),
];

/// The `ContainerSpec`, without its image and its mounts.
pub(super) fn container(service: &mut Fields<'_>, files: &Files<'_>) -> Value {
    let mut spec = service.object(SETTINGS);
    let command = service.with("entrypoint", |node| match entrypoint(node)? {
        // An empty entrypoint clears that of the image. The API can only replace it, so the command takes its place.
        empty if items(&empty).is_empty() => {
            if items(&spec["Args"]).is_empty() {
                node.disregard("the image's entrypoint stays unless there is a `command`");
            }
            Ok(spec["Args"].take())
        }
        words => Ok(words),
    });
    spec["Command"] = command.into();
    spec["DNSConfig"] = service.object(&[
        ("dns", "Nameservers", read::texts),
        ("dns_search", "Search", read::texts),
        ("dns_opt", "Options", read::texts),
    ]);
    let added = capabilities(service.items("cap_add"));
    let dropped = capabilities(service.items("cap_drop"));
    spec["CapabilityDrop"] = dropped.difference(&added).cloned().collect();
    spec["CapabilityAdd"] = added.into_iter().collect();
    let mut privileges = TaskSpecContainerSpecPrivileges::default();
    each(service.items("security_opt"), |node| secure(&mut privileges, node, files));
    spec["Privileges"] = json!(privileges);
    spec
}

fn entrypoint(node: &Node) -> Result<Value> {
    read::words(node).map(|words| if words == json!([""]) { json!([]) } else { words })
}

/// Sorted as Docker sorts them. A variable without a value is removed from the image's.
fn environment(node: &Node) -> Result<Value> {
    let mut all = BTreeSet::new();
    for (name, value) in node.entries()? {
        if value.is_null() {
            all.insert(name.to_owned());
        } else if let Some(text) = value.reported(value.text()) {
            // Compose has no placeholders, so its files hand templates to other programs.
            let escaped = template::escape_foreign(text);
            if escaped.is_some() {
                value.warn("it is not a valid template, and is passed on as it is written");
            }
            all.insert(format!("{name}={}", escaped.as_deref().unwrap_or(text)));
        }
    }
    Ok(all.into_iter().collect())
}

fn healthcheck(node: &Node) -> Result<Value> {
    fn test(node: &Node) -> Result<Value> {
        if let Some(line) = node.as_text() {
            return Ok(json!(["CMD-SHELL", line]));
        }
        match (node.items()?.first().map(Node::text).transpose()?, node.items()?.len()) {
            (None | Some("NONE"), _) | (Some("CMD" | "CMD-SHELL"), 2..) => read::texts(node),
            _ => {
                node.warn("the health check is off, as in Swarm: write CMD or CMD-SHELL, and then the command");
                Ok(["NONE"].into())
            }
        }
    }
    let mut fields = Fields::of(node)?;
    let is_off = fields.read("disable", read::flag) == true;
    let check = fields.rest(&[
        ("test", "Test", test),
        ("interval", "Interval", read::duration),
        ("timeout", "Timeout", read::duration),
        ("retries", "Retries", read::count),
        ("start_period", "StartPeriod", read::duration),
        ("start_interval", "StartInterval", read::duration),
    ]);
    Ok(if is_off { json!({ "Test": ["NONE"] }) } else { check })
}

/// `HOST=IP` or `HOST:IP` becomes `IP HOST`. As in Swarm, one without an address is left out by the daemon.
fn host(node: &Node) -> Result<Value> {
    let parts = node.text()?.split_once(['=', ':']);
    let parts = parts.map(|(host, address)| (host, address.trim_matches(['[', ']'])));
    match parts.filter(|&(_, address)| address.is_empty() || is_host_address(address)) {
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
                fields.done();
                both
            }
        };
        Ok(json!({ "Name": name, "Soft": read::integer(soft)?, "Hard": read::integer(hard)? }))
    };
    Ok(node.entries()?.into_iter().filter_map(|entry| entry.1.reported(one(entry))).collect())
}

/// Spelled as Docker's client spells them.
fn capabilities(nodes: &[Node]) -> BTreeSet<String> {
    let all = BTreeSet::from_iter(each(nodes, |node| {
        let name = node.text()?.to_ascii_uppercase();
        match name.parse() {
            Ok(Capability::All) => Ok("ALL".to_owned()),
            Ok(_) => Ok(format!("CAP_{}", name.trim_start_matches("CAP_"))),
            Err(_) => Err(read::expected(node, "a capability such as NET_ADMIN")),
        }
    }));
    if all.contains("ALL") { ["ALL".to_owned()].into() } else { all }
}

/// Applies an item of `security_opt`. One that is unknown is an error, since it may have been meant to protect.
fn secure(
    privileges: &mut TaskSpecContainerSpecPrivileges,
    node: &Node,
    files: &Files<'_>,
) -> Result<()> {
    let text = node.text()?;
    let option = match text.split_once(['=', ':']).unwrap_or((text, "")) {
        ("seccomp", file) if file.starts_with('/') => {
            let profile = files.bytes(file.as_ref());
            let profile = profile.and_then(|it| Ok(serde_json::from_slice::<Value>(&it)?));
            format!(
                "seccomp={}",
                profile.map_err(|err| unreadable(Some(node), file.as_ref(), err))?
            )
        }
        ("no-new-privileges", on) if !on.is_empty() => {
            let on = on == "1" || (on != "0" && read::flag(&node.with_text(on))? == true);
            format!("no-new-privileges={on}")
        }
        ("apparmor", "docker-default") => "apparmor=default".to_owned(),
        ("label", label) if label != "disable" => {
            node.disregard("Shoal sets no labels of SELinux");
            return Ok(());
        }
        ("systempaths" | "writable-cgroups", _) => {
            node.disregard("a task keeps this protection unless it is `privileged`");
            return Ok(());
        }
        _ => text.to_owned(),
    };
    let known = "no-new-privileges, seccomp=…, apparmor=unconfined or label=disable";
    let hint = || suggestion(text, ["no-new-privileges", "no-new-privileges:true"]);
    hardware::secure(privileges, &option)
        .ok_or_else(|| read::expected(node, &format!("{known}{}", hint())))
}

/// An item of `devices`, as a value of `--device`. `None` for a malformed one, which Swarm ignores too.
pub(super) fn device(node: &Node) -> Result<Option<String>> {
    let text = match node.as_text() {
        Some(text) => text.to_owned(),
        None => {
            let mut fields = Fields::of(node)?;
            let source = fields.required("source", node)?.text()?;
            let parts = [Some(source), fields.text("target"), fields.text("permissions")];
            fields.done();
            parts.into_iter().flatten().collect::<Vec<_>>().join(":")
        }
    };
    let is_valid = Device::parse(&text).is_some() && !text.contains(',');
    if !is_valid {
        node.disregard("expected /HOST[:/CONTAINER][:rwm], or VENDOR/CLASS=NAME");
    }
    Ok(is_valid.then_some(text))
}
