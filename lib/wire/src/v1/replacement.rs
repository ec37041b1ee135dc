//! Plans for a node's data when the node is replaced by another machine.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const REPLACEMENT: Endpoint<Replacement> = Endpoint::new(
    Method::Get,
    "/nodes/{name}/replacement",
    "Shows what data a node holds, and what happens to it if the machine is replaced. Nothing is \
     changed.",
);

words! {
    /// Where a volume's data comes from afterwards: by a `move` from the node itself, by a
    /// `failover` from a standby copy, or by a `restore` from a backup. An `emptied` volume is
    /// independent, and follows the failover of others without its data. A global service creates a
    /// new `per_node` volume. The tasks of a `stranded` one wait.
    pub enum Rescue {
        Stranded = "stranded",
        Move = "move",
        Failover = "failover",
        Restore = "restore",
        Emptied = "emptied",
        PerNode = "per_node",
    }
}

objects! {
    /// The data on a node, and how replacing the node would affect it.
    pub struct Replacement {
        node: String,
        /// The node does not answer, so none of the data can come from it.
        lost: bool,
        /// The volumes whose data is on the node, sorted by name.
        volumes: Vec<HeldVolume>,
        /// The placement constraints that only this node satisfies, other than through its role and
        /// its labels.
        pins: Vec<Pin>,
        /// Sentences about other data on the node, and about the DNS records that lead to it.
        notes: Vec<String>,
        /// Why `shoal machine replace` needs `--force`, and the alternatives.
        refusal: Option<String>,
    }

    /// A volume whose data is on a node that is to be replaced.
    pub struct HeldVolume {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        /// The slots that mount it, as `db.1`, and the names of global services.
        used_by: Vec<String>,
        size_bytes: Option<u64>,
        rescue: Rescue,
        /// The node with the copy that a failover takes.
        #[serde(rename = "CopyNodeID")]
        copy_node_id: Option<String>,
        copy_node: Option<String>,
        /// The time of the copy or the backup. Data written after this time is lost.
        as_of: Option<String>,
        /// Set if the node is lost, and other members of the volume's replica group serve.
        member: Option<super::placement::MemberLoss>,
    }

    /// A constraint of a service.
    pub struct Pin { service: String, constraint: String }
}
