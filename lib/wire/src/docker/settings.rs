//! Shoal's own settings, which Docker's specs have no fields for. They stand under the key `Shoal` of their object.

use crate::define::{objects, words};
use ipnet::{IpNet, Ipv4Net};

words! {
    /// What a node does with a service's tasks while it has no contact to the managers.
    pub enum OnPartition { Keep = "keep", Stop = "stop" }
    /// What happens when a run of a job is due before the last one has ended.
    pub enum Overlap { Skip = "skip", Queue = "queue", Replace = "replace" }
}

objects! {
    /// Shoal's own settings of a service. An absent one has its default.
    pub struct ServiceSettings {} omitempty {
        on_partition: Option<OnPartition>,
        /// How long a node may be silent before the service's tasks are replaced. It can only extend the cluster's.
        down_limit_ms: Option<u64>,
        /// An update that makes no progress for this long has failed; zero: no deadline.
        update_deadline_ms: Option<u64>,
        /// Connections of one client go to one task until the client has been idle for this long.
        sticky_seconds: Option<u32>,
        /// The times at which a job runs: five fields of cron, `@daily`, `@every 90s` or `@never`.
        schedule: Option<String>,
        /// The time zone of `Schedule`, such as `Europe/Berlin`. The default is UTC.
        time_zone: Option<String>,
        overlap: Option<Overlap>,
        /// Gives the tasks all capabilities and devices of their nodes.
        privileged: bool,
        /// Each is `/HOST[:/CONTAINER][:rwm]` or `VENDOR/CLASS=NAME`.
        devices: Vec<String>,
        /// The size of /dev/shm; zero: the node's default.
        shm_size_bytes: i64,
        /// Keeps a task out of rotation while it fails.
        readiness: Probe,
        /// Restarts a task's container when it fails.
        liveness: Probe,
    }

    /// A readiness or liveness probe. Zero means the default of its kind.
    pub struct Probe {} omitempty {
        /// `http:PORT[/PATH]`, `tcp:PORT`, `grpc:PORT[/SERVICE]`, `cmd:COMMAND` or `none`.
        check: Option<String>,
        interval_ms: u64,
        timeout_ms: u64,
        /// Failures in a row that count.
        retries: u64,
        /// Liveness only: how long the first success may take.
        start_period_ms: u64,
    }

    /// Shoal's own settings of a port of mode `ingress`.
    pub struct PortSettings {} omitempty {
        /// The addresses of the nodes that it is published on; empty: all.
        #[schemars(with = "Vec<String>")]
        addresses: Vec<IpNet>,
        /// The clients that may connect; empty: all.
        #[schemars(with = "Vec<String>")]
        allow: Vec<IpNet>,
    }

    /// Shoal's own settings of the cluster. In an update, an absent one keeps its value.
    pub struct ClusterSettings {} omitempty {
        /// How long an answered heartbeat is good for.
        lease_ms: Option<u64>,
        /// How long a node may be silent before it counts as down.
        down_limit_ms: Option<u64>,
        /// How long tasks with `OnPartition: stop` run on without contact to the managers.
        fence_timeout_ms: Option<u64>,
        /// The block that the nodes' addresses in the mesh are taken from.
        #[schemars(with = "Option<String>")]
        mesh_pool: Option<Ipv4Net>,
        /// The time after which a node changes its WireGuard key.
        key_rotation_ms: Option<u64>,
    }

    /// Shoal's own settings of a secret or a config.
    pub struct SecretSettings {} omitempty {
        /// How running tasks get new data: `restart` (the default), `signal=NAME` or `none`.
        on_change: Option<String>,
    }
}
