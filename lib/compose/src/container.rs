//! The keys of a service that describe its container.

use crate::command_line;
use crate::error::Result;
use crate::fields::{Fields, each};
use crate::node::{Files, Node, unreadable};
use crate::read;
use crate::report::suggestion;
use shoal_model::service::template;
use shoal_model::spec::container::{Capability, is_host_address};
use shoal_model::spec::device::Device;
use shoal_model::stack::Dialect;
use shoal_wire::docker::health::HealthConfig;
use shoal_wire::docker::task_spec::{ContainerSpec, DnsConfig, Privileges};
use shoal_wire::docker::value::Ulimit;
use std::collections::BTreeSet;

/// The container's spec, without its image, mounts, secrets and configs.
pub(crate) fn container(
    service: &mut Fields<'_>,
    files: &Files<'_>,
    dialect: Dialect,
) -> ContainerSpec {
    let args = service.read("command", |node| command_line::words(node, dialect));
    let command = service.read("entrypoint", |node| entrypoint(node, &args, dialect));
    let added = capabilities(service.items("cap_add"));
    let dropped = capabilities(service.items("cap_drop"));
    let mut privileges = Privileges::default();
    each(service.items("security_opt"), |node| secure(&mut privileges, node, files));
    ContainerSpec {
        command,
        args,
        env: service.read("environment", environment),
        labels: service.read("labels", read::pairs),
        hostname: service.read("hostname", read::text),
        dir: service.read("working_dir", read::text),
        user: service.read("user", read::text),
        groups: service.read("group_add", read::texts),
        init: service.with("init", read::flag),
        tty: service.read("tty", read::flag),
        open_stdin: service.read("stdin_open", read::flag),
        read_only: service.read("read_only", read::flag),
        stop_signal: service.read("stop_signal", read::text),
        stop_grace_period: service.with("stop_grace_period", read::duration),
        healthcheck: service.with("healthcheck", |node| Fields::whole(node, healthcheck)),
        hosts: each(service.items("extra_hosts"), host),
        sysctls: service.read("sysctls", read::pairs),
        ulimits: service.read("ulimits", ulimits),
        oom_score_adj: service.read("oom_score_adj", read::integer),
        dns_config: DnsConfig {
            nameservers: service.read("dns", read::texts),
            search: service.read("dns_search", read::texts),
            options: service.read("dns_opt", read::texts),
        },
        capability_drop: dropped.difference(&added).cloned().collect(),
        capability_add: added.into_iter().collect(),
        privileges: (privileges != Privileges::default()).then_some(privileges),
        ..ContainerSpec::default()
    }
}

/// An empty entrypoint clears the image's entrypoint. The API can only replace an entrypoint, so
/// the `command` is used as the replacement.
fn entrypoint(node: &Node, command: &[String], dialect: Dialect) -> Result<Vec<String>> {
    let words = command_line::words(node, dialect)?;
    if !words.is_empty() && words != [""] {
        return Ok(words);
    }
    if command.is_empty() {
        node.disregard("the image's entrypoint is kept unless `command` is set");
        return Ok(Vec::new());
    }
    // In a spec, an empty list means the image's entrypoint, and a single empty string means no
    // entrypoint.
    Ok(vec![String::new()])
}

/// Returns the environment, sorted as Docker sorts it. A variable without a value unsets the
/// image's variable.
fn environment(node: &Node) -> Result<Vec<String>> {
    let mut all = BTreeSet::new();
    for (name, value) in node.entries()? {
        if value.is_null() {
            all.insert(name.to_owned());
        } else if let Some(text) = value.reported(value.text()) {
            // Compose has no placeholders of its own. A template in its files is therefore meant
            // for another program, and is escaped.
            let escaped = template::escape_foreign(text);
            if escaped.is_some() {
                value.warn("it is not a valid template, and is passed on as it is written");
            }
            all.insert(format!("{name}={}", escaped.as_deref().unwrap_or(text)));
        }
    }
    Ok(all.into_iter().collect())
}

fn healthcheck(fields: &mut Fields<'_>) -> HealthConfig {
    let is_off = fields.read("disable", read::flag);
    let check = HealthConfig {
        test: fields.read("test", health_test),
        interval: fields.read("interval", read::duration).cast_signed(),
        timeout: fields.read("timeout", read::duration).cast_signed(),
        retries: fields.read("retries", read::count).cast_signed(),
        start_period: fields.read("start_period", read::duration).cast_signed(),
        start_interval: fields.read("start_interval", read::duration).cast_signed(),
    };
    if is_off { HealthConfig::disabled() } else { check }
}

fn health_test(node: &Node) -> Result<Vec<String>> {
    if let Some(line) = node.as_text() {
        return Ok(vec!["CMD-SHELL".to_owned(), line.to_owned()]);
    }
    match (node.items()?.first().map(Node::text).transpose()?, node.items()?.len()) {
        (None | Some("NONE"), _) | (Some("CMD" | "CMD-SHELL"), 2..) => read::texts(node),
        _ => {
            node.warn(
                "the health check is disabled, as in Swarm: begin the list with CMD or CMD-SHELL, \
                 followed by the command",
            );
            Ok(HealthConfig::disabled().test)
        }
    }
}

/// Converts `HOST=IP` or `HOST:IP` to `IP HOST`. As in Swarm, the daemon ignores an entry without
/// an address.
fn host(node: &Node) -> Result<String> {
    let parts = node.text()?.split_once(['=', ':']);
    let parts = parts.map(|(host, address)| (host, address.trim_matches(['[', ']'])));
    match parts.filter(|&(_, address)| address.is_empty() || is_host_address(address)) {
        Some((host, address)) => Ok(format!("{address} {host}")),
        None => Err(node.expected("HOST=IP")),
    }
}

pub(crate) fn ulimits(node: &Node) -> Result<Vec<Ulimit>> {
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
        Ok(Ulimit { name: name.to_owned(), soft: read::integer(soft)?, hard: read::integer(hard)? })
    };
    Ok(node.entries()?.into_iter().filter_map(|entry| entry.1.reported(one(entry))).collect())
}

/// Returns the capabilities, spelled as Docker's client spells them.
fn capabilities(nodes: &[Node]) -> BTreeSet<String> {
    let all = BTreeSet::from_iter(each(nodes, |node| {
        let name = node.text()?.to_ascii_uppercase();
        match name.parse() {
            Ok(Capability::All) => Ok("ALL".to_owned()),
            Ok(_) => Ok(format!("CAP_{}", name.trim_start_matches("CAP_"))),
            Err(_) => Err(node.expected("a capability such as NET_ADMIN")),
        }
    }));
    if all.contains("ALL") { ["ALL".to_owned()].into() } else { all }
}

/// Applies an item of `security_opt`. An unknown item is an error, because ignoring it could drop a
/// protection that the user intended.
fn secure(privileges: &mut Privileges, node: &Node, files: &Files<'_>) -> Result<()> {
    let text = node.text()?;
    let option = match text.split_once(['=', ':']).unwrap_or((text, "")) {
        ("seccomp", file) if file.starts_with('/') => {
            let profile = files.bytes(file.as_ref());
            let profile = profile
                .and_then(|profile| Ok(serde_json::from_slice::<serde_json::Value>(&profile)?));
            format!(
                "seccomp={}",
                profile.map_err(|err| unreadable(Some(node), file.as_ref(), err))?
            )
        }
        ("no-new-privileges", on) if !on.is_empty() => {
            let on = on == "1" || (on != "0" && read::flag(&node.with_text(on))?);
            format!("no-new-privileges={on}")
        }
        ("apparmor", "docker-default") => "apparmor=default".to_owned(),
        ("label", label) if label != "disable" => {
            node.disregard("Shoal does not set SELinux labels");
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
    privileges.apply_option(&option).ok_or_else(|| node.expected(&format!("{known}{}", hint())))
}

/// Converts an item of `devices` to a value of `--device`. Returns `None` for a malformed item,
/// which Swarm ignores too.
pub(crate) fn device(node: &Node) -> Result<Option<String>> {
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
