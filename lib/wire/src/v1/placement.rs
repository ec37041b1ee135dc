//! Rebalancing services, and predicting what draining or losing a node would do to them.

use super::endpoint::{Endpoint, Method};
use super::plan::{Plan, ServicePlan};
use crate::define::with_schema::objects;

pub const REBALANCE: Endpoint<(), (), RebalanceRequest> = Endpoint::new(
    Method::Post,
    "/rebalance",
    "Starts rebalancing services across the nodes. `Shoal.Rebalance` of each service shows the \
     progress.",
);
pub const PLAN_REBALANCE: Endpoint<Plan, (), RebalanceRequest> = Endpoint::new(
    Method::Post,
    "/plan/rebalance",
    "Predicts which tasks a rebalance would move. Nothing is changed.",
);
pub const PLAN_DRAIN: Endpoint<Plan, (), DrainRequest> = Endpoint::new(
    Method::Post,
    "/plan/drain",
    "Predicts where the tasks of drained nodes would go. Nothing is changed.",
);
pub const WHAT_IF: Endpoint<NodeLoss> =
    Endpoint::new(Method::Get, "/nodes/{name}/what-if", "Predicts the impact of losing a node.");
pub const ASSIGN_PATH: Endpoint<(), (), PathAssignment> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/assign-path",
    "Records that the data of a bind-mounted path is on this node. Nothing is copied.",
);

objects! {
    /// Records that the data of a bind-mounted path is on a node.
    pub struct PathAssignment {
        /// An absolute path. The paths below it are assigned too.
        path: String,
        /// The name or id of the node that had this data. It is needed if several nodes have their
        /// own data at this path.
        from: Option<String>,
    }

    /// The services to rebalance.
    pub struct RebalanceRequest {
        /// Names or ids. Empty: all services whose tasks can be moved.
        services: Vec<String>,
    }

    /// The nodes to drain.
    pub struct DrainRequest {
        /// Names or ids.
        nodes: Vec<String>,
        /// Their volumes are moved to other nodes first.
        move_volumes: bool,
    }

    /// The impact of losing a node.
    pub struct NodeLoss {
        node: String,
        /// The managers that have a vote.
        managers: u64,
        /// The number of voting managers that would still be reachable.
        managers_left: u64,
        /// Without a quorum no task is replaced, and nothing can be changed.
        keeps_quorum: bool,
        /// The services that would lose tasks, sorted by name. A service whose `ServingMin` is 0
        /// loses all its replicas. For a service with an `Obstacle`, not all replicas can be
        /// replaced.
        services: Vec<ServicePlan>,
        /// The volumes whose data is on the node. A volume with neither a standby copy nor a backup
        /// would be lost.
        volumes: Vec<LostVolume>,
        /// The cluster has no other node.
        only_node: bool,
        /// The host names whose service would lose all replicas, or that point to no other node.
        sites: Vec<String>,
        /// The node's data outside of named volumes, in words. It has no copy and no backup.
        other_data: Vec<String>,
        /// No other manager has the cluster's state.
        only_manager: bool,
        /// When the cluster's state was last backed up.
        state_backup_at: Option<String>,
        /// The DNS records that you would have to change, in sentences.
        records: Vec<String>,
        /// The replica groups that have a member running on the node.
        replica_groups: Vec<GroupLoss>,
    }

    /// The impact of losing a node on one replica group.
    pub struct GroupLoss {
        /// How many members remain, in words.
        text: String,
        /// Why a reboot of the node would now exceed the group's disruption budget.
        obstacle: Option<String>,
        /// Waiting does not remove the obstacle.
        lasting: bool,
    }

    /// Describes which of a volume's data survives on the other members of its replica group.
    pub struct MemberLoss {
        /// How many members remain and what to do, in words.
        text: String,
        /// The replica group is declared explicitly, so the other members are known to have the
        /// data.
        declared: bool,
    }

    /// A volume on a lost node, with the standby copy and the backup that would remain.
    pub struct LostVolume {
        name: String,
        /// The node with the youngest standby copy.
        copy_node: Option<String>,
        /// That copy has everything that was written before this time.
        copy_as_of: Option<String>,
        /// The node to which the volume would fail over automatically.
        failover_node: Option<String>,
        /// When the last backup was finished.
        backup_at: Option<String>,
        /// Set if other members of the volume's replica group would still serve.
        member: Option<MemberLoss>,
    }
}
