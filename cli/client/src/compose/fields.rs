//! Reads a mapping key by key. A key that nobody has taken is an error, unless it begins with `x-`.

use super::node::Node;
use crate::error::{CliError, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Turns a value into its form in the API.
pub(super) type Read = fn(&Node) -> Result<Value>;

/// Keys of the specification that a stack can't honour, and the way out.
const REFUSED: &[(&str, &str)] = &[
    (
        "container_name",
        "tasks are named after their service: remove it, or use `aliases` of a network",
    ),
    (
        "links external_links",
        "services reach each other by name: use `depends_on`, and `aliases` of a network",
    ),
    ("volumes_from", "name a volume, and mount it in both services"),
    (
        "ipv4_address ipv6_address link_local_ips mac_address",
        "each task gets its own address: use the name of the service",
    ),
    (
        "cpu_count cpu_percent cpu_shares cpu_quota cpu_period cpu_rt_period cpu_rt_runtime cpuset blkio_config \
         oom_kill_disable storage_opt cgroup_parent device_cgroup_rules",
        "services have only the limits of `deploy.resources`",
    ),
    ("pid ipc uts cgroup userns_mode", "a task has namespaces of its own"),
    ("post_start pre_stop", "services have no hooks: use the entrypoint, or a job"),
    ("domainname", "put the full name into `hostname`"),
    ("use_api_socket", "mount the socket with `volumes`"),
    ("credential_spec", "it only applies to Windows"),
    ("aux_addresses", "keep addresses free with `ip_range`"),
    ("selinux", "SELinux is not supported"),
    (
        "annotations runtime provider models pull_refresh_after interface_name priority gw_priority",
        "services have no such setting",
    ),
];

#[derive(Default)]
pub(super) struct Fields<'a>(BTreeMap<&'a str, &'a Node>);

impl<'a> Fields<'a> {
    pub(super) fn of(node: &'a Node) -> Result<Self> {
        Ok(Self(node.entries()?.into_iter().collect()))
    }

    /// A null counts as absent.
    pub(super) fn take(&mut self, key: &str) -> Option<&'a Node> {
        self.0.remove(key).filter(|node| !node.is_null())
    }

    /// A key that `owner`, the mapping itself, must have.
    pub(super) fn required(&mut self, key: &str, owner: &Node) -> Result<&'a Node> {
        self.take(key).ok_or_else(|| owner.error(format!("`{key}` is required")))
    }

    pub(super) fn text(&mut self, key: &str) -> Result<Option<&'a str>> {
        self.take(key).map(Node::text).transpose()
    }

    pub(super) fn items(&mut self, key: &str) -> Result<&'a [Node]> {
        self.take(key).map_or(Ok(&[]), Node::items)
    }

    pub(super) fn entries(&mut self, key: &str) -> Result<Vec<(&'a str, &'a Node)>> {
        self.take(key).map_or(Ok(Vec::new()), Node::entries)
    }

    pub(super) fn part(&mut self, key: &str) -> Result<Self> {
        self.take(key).map_or(Ok(Self::default()), Self::of)
    }

    /// Null if the key is absent.
    pub(super) fn read(&mut self, key: &str, read: Read) -> Result<Value> {
        self.take(key).map_or(Ok(Value::Null), read)
    }

    /// An object of the keys that are there, each under its name in the API.
    pub(super) fn object(&mut self, table: &[(&str, &str, Read)]) -> Result<Value> {
        let mut object = json!({});
        for (key, name, read) in table {
            if let Some(node) = self.take(key) {
                object[name] = read(node)?;
            }
        }
        Ok(object)
    }

    /// Like [`Self::object`], for all that is left.
    pub(super) fn rest(mut self, table: &[(&str, &str, Read)]) -> Result<Value> {
        let object = self.object(table)?;
        self.done().map(|()| object)
    }

    /// Refuses every key that is left.
    pub(super) fn done(self) -> Result<()> {
        let mut left: Vec<_> =
            self.0.into_iter().filter(|(key, _)| !key.starts_with("x-")).collect();
        left.sort_by_key(|(_, node)| node.line);
        let errors = left.into_iter().map(|(key, node)| {
            let node = Node { key: key.into(), ..node.with_text("") };
            match REFUSED.iter().find(|(keys, _)| keys.split(' ').any(|known| known == key)) {
                Some((_, why)) => node.error(format!("not supported: {why}")),
                None => node.error("unknown or unsupported here; keys of your own begin with `x-`"),
            }
        });
        all_of(errors.collect())
    }
}

/// One error of several, each on its line. An anchor's mistake is named once.
pub(super) fn all_of(errors: Vec<CliError>) -> Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    let texts: Vec<_> = errors.iter().filter_map(CliError::text).collect();
    let lines: Vec<_> =
        texts.iter().flat_map(|it| it.lines()).filter(|it| seen.insert(*it)).collect();
    if lines.is_empty() { Ok(()) } else { Err(CliError::Refused(lines.join("\n"))) }
}
