//! The managers that a context knows, and whether a daemon belongs to their cluster.
//!
//! The list is stored in a file next to the context's own file, so it is deleted when Docker's
//! client removes the context. It is only a list of addresses to try: `ssh` must still know the
//! host key, and the daemon must still report the cluster's id.

use super::context::{self, Context};
use crate::destination::Destination;
use serde::{Deserialize, Serialize};
use shoal_atomic_file::Durability;
use shoal_model::primitives::error::printable;
use shoal_transport::login_text::Link;
use shoal_wire::docker::node::{Node, NodeRole};
use shoal_wire::docker::system::SwarmInfo;
use std::path::PathBuf;

/// Maximum number of stored managers, which is more than any cluster should have. It limits the
/// logins that one response from a manager can cause.
const MANAGERS_MAX: usize = 9;
const NAME_CHARS_MAX: usize = 64;
const REASON_CHARS_MAX: usize = 600;

/// A context's stored information about its cluster and managers. It is empty until a manager has
/// responded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Roster {
    /// The context's own address. The other fields are valid only while the context has this
    /// address.
    pub(crate) host: String,
    #[serde(rename = "ClusterID")]
    pub(crate) cluster_id: String,
    /// The node that was last seen at `host`.
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
    /// Whether the context's ssh user is used for every manager, instead of the users in the node
    /// labels. The labels name the accounts of whoever set up the machines. If the context's user
    /// differs from its machine's label, the context belongs to someone else, who logs in as that
    /// user everywhere.
    keeps_user: bool,
    pub(crate) managers: Vec<Entry>,
}

/// One manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    /// The manager's address, in the format of a context's address.
    pub(crate) host: String,
}

/// Whether a daemon that has responded can serve as the context's manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ManagerFitness {
    /// A manager of the cluster that reaches a leader.
    Fit,
    /// A manager of the cluster that can't reach a leader. It still reports its last known state.
    Leaderless,
    /// The daemon runs no manager. The text gives the reason.
    NoManager(String),
    /// A manager that is not known to be of this cluster.
    Stranger,
}

impl Roster {
    /// Loads the context's manager list. A file that is missing, damaged or for another address
    /// counts as empty, and is replaced after the next response from a manager.
    pub(crate) fn load(context: &str, host: &str) -> Self {
        let bytes = std::fs::read(file(context)).unwrap_or_default();
        let stored = serde_json::from_slice::<Self>(&bytes).ok();
        stored.filter(|stored| stored.host == host).unwrap_or_else(|| Self::empty(host))
    }

    pub(crate) fn empty(host: &str) -> Self {
        Self { host: host.to_owned(), ..Self::default() }
    }

    /// Saves the list. Errors are ignored, because the settings may be read-only, or the context
    /// may just have been changed or removed.
    pub(crate) fn save(&self, context: &str) {
        if !Context::load(context).is_ok_and(|stored| stored.endpoint().host == self.host) {
            return;
        }
        let Ok(bytes) = serde_json::to_vec_pretty(self) else { return };
        drop(shoal_atomic_file::replace(&file(context), &bytes, 0o600, Durability::Synced));
    }

    /// Deletes the stored list, for a context that is about to point to another cluster.
    pub(crate) fn forget(context: &str) {
        drop(std::fs::remove_file(file(context)));
    }

    /// Returns the list for a context that was changed to point to `host`, the address of the
    /// manager `node_id`.
    pub(crate) fn moved(mut self, host: &str, node_id: &str) -> Self {
        for entry in self.managers.iter_mut().filter(|entry| entry.id == node_id) {
            entry.host = host.to_owned();
        }
        Self { host: host.to_owned(), node_id: node_id.to_owned(), ..self }
    }

    /// The managers on other machines than the context's own.
    pub(crate) fn others(&self) -> impl Iterator<Item = &Entry> {
        self.managers.iter().filter(|entry| entry.host != self.host)
    }

    /// Returns the addresses to try, best first. The context's own address comes first for as long
    /// as a manager runs there.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let mut hosts: Vec<_> = self.others().map(|entry| entry.host.clone()).collect();
        let has_manager = hosts.len() < self.managers.len();
        hosts.insert(if has_manager { 0 } else { hosts.len() }, self.host.clone());
        hosts
    }

    /// Returns the name that messages use for the machine at `host`.
    pub(crate) fn name_of(&self, host: &str) -> String {
        match self.managers.iter().find(|entry| entry.host == host && !entry.name.is_empty()) {
            Some(entry) => format!("`{}` ({host})", entry.name),
            None => host.to_owned(),
        }
    }

    pub(crate) fn evaluate(&self, info: &SwarmInfo) -> ManagerFitness {
        let is_new = self.cluster_id.is_empty();
        // A manager without a leader does not report its cluster id. But node ids are unique across
        // clusters, so a known node id identifies the cluster.
        let is_known =
            info.node_id == self.node_id || self.managers.iter().any(|one| one.id == info.node_id);
        match &info.cluster {
            _ if !info.control_available => ManagerFitness::NoManager(why_no_manager(info)),
            Some(cluster) if is_new || cluster.id == self.cluster_id => ManagerFitness::Fit,
            None if is_new || is_known => ManagerFitness::Leaderless,
            _ => ManagerFitness::Stranger,
        }
    }

    /// Takes the cluster's id from the answer of a [fit](ManagerFitness::Fit) manager at `host`.
    pub(crate) fn note_answer(&mut self, host: &str, info: &SwarmInfo) {
        if let Some(cluster) = &info.cluster {
            self.cluster_id.clone_from(&cluster.id);
        }
        if host == self.host {
            self.node_id.clone_from(&info.node_id);
        }
    }

    /// Updates the manager list from an access port's addresses. The context's own address stays
    /// first, since the user may know a better route than the cluster does.
    pub(crate) fn note_addresses(&mut self, addresses: &[String]) {
        let links = addresses.iter().filter_map(|address| Link::parse(address));
        let hosts = links.map(|link| format!("tcp://{}", link.authority));
        let others = hosts.filter(|host| *host != self.host).take(2 * MANAGERS_MAX);
        let entry = |host: String| Entry { id: String::new(), name: String::new(), host };
        self.managers = std::iter::once(self.host.clone()).chain(others).map(entry).collect();
    }

    /// Updates the manager list from a node list that includes all managers.
    pub(crate) fn note_nodes(&mut self, nodes: &[Node]) {
        let Some((own, socket)) = split(&self.host) else { return };
        let own_node = nodes.iter().find(|node| node.id == self.node_id);
        let labelled =
            own_node.and_then(|node| Destination::of_node(node, own.user.as_deref()).ok());
        if let Some(labelled) = labelled {
            self.keeps_user = labelled.user != own.user;
        }
        let entry = |node: &Node| {
            let mut found = Destination::of_node(node, own.user.as_deref()).ok();
            if let Some(found) = found.as_mut().filter(|_| self.keeps_user) {
                found.user.clone_from(&own.user);
            }
            let is_own = node.id == self.node_id;
            let host = if is_own { self.host.clone() } else { found?.url() + socket };
            let name = printable(&node.description.hostname, NAME_CHARS_MAX);
            Some(Entry { id: node.id.clone(), name, host })
        };
        let managers = nodes.iter().filter(|node| node.spec.role == Some(NodeRole::Manager));
        let mut managers: Vec<_> = managers.filter_map(entry).take(MANAGERS_MAX).collect();
        managers.sort_by(|one, other| one.name.cmp(&other.name));
        self.managers = managers;
    }
}

/// The machine and the socket's path of an `ssh://` address. The path is empty for the default
/// socket.
pub(crate) fn split(host: &str) -> Option<(Destination, &str)> {
    let rest = host.strip_prefix("ssh://")?;
    let (place, socket) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some((place.parse().ok()?, socket))
}

fn file(context: &str) -> PathBuf {
    context::dir("meta", context).join("managers.json")
}

fn why_no_manager(info: &SwarmInfo) -> String {
    match info.local_node_state.as_str() {
        "locked" => "it is locked: run `shoal swarm unlock` there".to_owned(),
        "inactive" => "it is not part of a cluster".to_owned(),
        "pending" => "it is still connecting to its cluster".to_owned(),
        _ if !info.error.is_empty() => printable(&info.error, REASON_CHARS_MAX),
        _ => "it is not a manager".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::destination::SSH_LABEL;
    use shoal_wire::docker::swarm::Swarm;

    const LABELS: [(&str, &str); 3] = [("a", "admin@a"), ("b", "root@b:2222"), ("c", "")];

    #[test]
    fn the_other_managers_are_reached_as_their_labels_say() {
        let hosts = learnt("ssh://admin@alias", &LABELS).hosts();
        assert_eq!(hosts, ["ssh://admin@alias", "ssh://root@b:2222", "ssh://admin@10.0.0.9"]);
    }

    #[test]
    fn a_colleague_keeps_account_and_socket_even_when_the_first_manager_is_gone() {
        let mut roster = learnt("ssh://eve@a/run/ro.sock", &LABELS[..2]);
        assert_eq!(roster.hosts()[1], "ssh://eve@b:2222/run/ro.sock");
        roster.note_nodes(&nodes(&LABELS[1..2]));
        assert_eq!(roster.hosts(), ["ssh://eve@b:2222/run/ro.sock", "ssh://eve@a/run/ro.sock"]);
    }

    #[test]
    fn a_label_that_is_no_address_is_left_out() {
        let labels = [("a", "a"), ("b", "-oProxyCommand=x"), ("c", "c/other.sock")];
        assert_eq!(learnt("ssh://a", &labels).hosts(), ["ssh://a"]);
    }

    #[test]
    fn only_a_manager_of_the_same_cluster_will_do() {
        let roster = learnt("ssh://admin@a", &LABELS);
        assert_eq!(roster.evaluate(&info("new", Some("ours"))), ManagerFitness::Fit);
        assert_eq!(roster.evaluate(&info("b", Some("theirs"))), ManagerFitness::Stranger);
        assert_eq!(roster.evaluate(&info("b", None)), ManagerFitness::Leaderless);
        assert_eq!(roster.evaluate(&info("new", None)), ManagerFitness::Stranger);
        let demoted = SwarmInfo { control_available: false, ..info("a", None) };
        assert!(matches!(roster.evaluate(&demoted), ManagerFitness::NoManager(_)));
    }

    fn learnt(host: &str, labels: &[(&str, &str)]) -> Roster {
        let mut roster = Roster::empty(host);
        roster.note_answer(host, &info("a", Some("ours")));
        roster.note_nodes(&nodes(labels));
        roster
    }

    fn info(node: &str, cluster: Option<&str>) -> SwarmInfo {
        let cluster = cluster.map(|id| Swarm { id: id.to_owned(), ..Swarm::default() });
        SwarmInfo {
            node_id: node.to_owned(),
            control_available: true,
            cluster,
            ..SwarmInfo::default()
        }
    }

    /// Managers with these names and labels, and one worker.
    fn nodes(labels: &[(&str, &str)]) -> Vec<Node> {
        let node = |name: &str, label: &str, role| {
            let mut node = Node { id: name.to_owned(), ..Node::default() };
            node.description.hostname = name.to_owned();
            node.status.addr = "10.0.0.9".to_owned();
            node.spec.role = Some(role);
            if !label.is_empty() {
                node.spec.labels.insert(SSH_LABEL.to_owned(), label.to_owned());
            }
            node
        };
        let managers = labels.iter().map(|(name, label)| node(name, label, NodeRole::Manager));
        managers.chain([node("w", "root@w", NodeRole::Worker)]).collect()
    }
}
