//! Host paths that tasks bind-mount: what a spec says about them, and which nodes have their data.
//!
//! See docs/reference/bind-mounts.md.

use crate::primitives::id::HostPathId;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use crate::{Meta, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// The Docker socket paths. If a task binds such a path and the node lacks it, the node mounts its
/// own daemon's socket instead.
pub const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// Paths that belong to the system, although an application may keep data in a directory below
/// them.
const SYSTEM_PATHS: &str = "/ /etc /run /tmp /usr /var /var/log /var/run /var/tmp /var/lib/docker \
    /var/lib/docker/volumes /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id \
    /etc/os-release /etc/passwd /etc/resolv.conf /etc/timezone /run/xtables.lock";

/// Paths that belong to the system together with everything below them.
const SYSTEM_TREES: &str = "/bin /boot /dev /lib /lib64 /proc /sbin /sys /etc/ssl/certs /run/dbus \
    /run/log /run/systemd /run/udev /tmp/.X11-unix /usr/bin /usr/lib /usr/local/bin /usr/sbin \
    /usr/share/ca-certificates /usr/share/fonts /usr/share/zoneinfo /var/lib/docker/containers \
    /var/log/journal /var/run/dbus";

/// How a bind mount restricts the nodes that its task can run on. A bind mount without a rule
/// behaves as in Swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindRule {
    pub data: BindData,
    /// Whether the service's first deployment creates the source path, if no node has it.
    pub is_made_once: bool,
    /// Whether the user has declared that several tasks may write the data.
    pub has_many_writers: bool,
}

/// The kind of data at a bind mount's source path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindData {
    /// No data of this service.
    None,
    /// One set of data, on one node.
    One,
    /// A set of data for each replica, on the node of that replica.
    Each,
    /// The same data on every node that has the path.
    Shared,
}

/// A bind of a task, with its rule.
#[derive(Debug, Clone, Copy)]
pub struct HostBind<'a> {
    pub source: &'a str,
    pub target: &'a str,
    pub is_writable: bool,
    /// Whether the node automatically creates or substitutes a missing source path.
    pub is_provided: bool,
    pub rule: Option<BindRule>,
}

/// What the managers know about one host path. The record is kept after the services and nodes that
/// it refers to are removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPath {
    pub id: HostPathId,
    pub meta: Meta,
    pub path: String,
    /// The kind of file that each node last reported at the path. A report can keep tasks away from
    /// a node, but never makes the node an owner of the path.
    pub found: BTreeMap<NodeId, PathKind>,
    pub holders: BTreeSet<PathHolder>,
}

/// A node on which the path has data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PathHolder {
    pub node_id: NodeId,
    /// The name of the service whose task was assigned to the node. `None` if an admin specified
    /// the node.
    pub service: Option<String>,
    /// The slot of the task that was assigned to the node. Replicas that share a single set of data
    /// are all recorded as slot 1.
    pub slot: u64,
}

/// The kind of file that exists at a path on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathKind {
    Missing,
    /// A directory or a regular file.
    Files,
    /// A socket, a device or a pipe.
    Special,
}

/// A node's report about one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathReport {
    pub kind: PathKind,
    /// The inode number of the file or directory, and the nanoseconds of its last change time.
    /// `None` if the file or directory is empty. If two nodes report the same numbers, they see the
    /// same files.
    pub content: Option<(u64, i64)>,
}

/// Asks a node to inspect these absolute paths. A path that the node can't inspect is omitted from
/// the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectPaths {
    pub paths: BTreeSet<String>,
    /// Whether the node first creates a directory at each missing path.
    pub makes_missing: bool,
}

impl HostBind<'_> {
    /// Returns the kind of data at the source path, according to the bind mount's rule.
    pub fn data(&self) -> Option<BindData> {
        self.rule.map(|rule| rule.data)
    }

    /// Whether this bind pins a replica to the node on which the replica first mounts it.
    pub fn pins(&self) -> bool {
        self.data() == Some(BindData::One)
            || (self.data() == Some(BindData::Each) && self.is_writable)
    }

    /// Whether the managers keep a [`HostPath`] for the source.
    pub fn is_tracked(&self) -> bool {
        self.rule.is_some() && !self.source.contains("{{") && (self.pins() || !self.is_provided)
    }
}

impl HostPath {
    /// Whether this record is for `path`, ignoring differences in how the path is written.
    pub fn is_at(&self, path: &str) -> bool {
        Path::new(&self.path) == Path::new(path)
    }

    /// Returns the owner (`holder`) to record when this slot of a service mounts `bind` on the
    /// node, or `None` if there is nothing to record.
    pub fn new_holder(
        &self,
        bind: HostBind<'_>,
        (service, slot): (&str, u64),
        node_id: NodeId,
    ) -> Option<PathHolder> {
        if slot == 0 || !bind.pins() || self.found.get(&node_id) == Some(&PathKind::Special) {
            return None;
        }
        let is_one = bind.data() == Some(BindData::One);
        let mut own = self.holders.iter().filter(|it| it.service.as_deref() == Some(service));
        let is_known = own.any(|holder| is_one || holder.slot == slot);
        let slot = if is_one { 1 } else { slot };
        (!is_known).then(|| PathHolder { node_id, service: Some(service.to_owned()), slot })
    }
}

impl NodeQuery for InspectPaths {
    const METHOD: Method = Method::InspectPaths;
    type Request = Self;
    type Frame = BTreeMap<String, PathReport>;
    type Answer = BTreeMap<String, PathReport>;

    fn deadline(&self) -> Duration {
        Duration::from_secs(4)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self {
        self.clone()
    }

    fn check(&self, mut reports: Self::Frame) -> Result<Self::Answer, RpcError> {
        reports.retain(|path, _| self.paths.contains(path));
        Ok(reports)
    }
}

/// Whether the paths are the same, or one is below the other.
pub fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

/// Whether the path's name indicates a socket, a device or a system path, rather than application
/// data.
pub fn is_of_system(source: &str) -> bool {
    let path = Path::new(source);
    path.extension().is_some_and(|ending| ending == "sock" || ending == "socket")
        || SYSTEM_PATHS.split(' ').any(|system| path == Path::new(system))
        || SYSTEM_TREES.split(' ').any(|system| path.starts_with(system))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_below_a_path_of_the_system_can_be_data() {
        for path in ["/", "/etc/localtime", "/dev/dri", "/var/run/docker.sock", "/var/log/"] {
            assert!(is_of_system(path), "{path}");
        }
        for path in ["/etc/letsencrypt", "/var/lib/mysql", "/var/log/shop", "/library", "/tmp/a"] {
            assert!(!is_of_system(path), "{path}");
        }
    }
}
