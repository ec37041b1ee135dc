//! The flags of `service create` and `service update` for Shoal's own settings.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use shoal_wire::docker::settings::{Judge, OnPartition, Overlap, Rebalance};

#[derive(Debug, Default, Args)]
pub(crate) struct SettingFlags {
    /// Run as a job at these times: "30 2 * * *", @hourly, @daily, "@every 90s", @never
    #[arg(long)]
    pub(crate) schedule: Option<String>,
    /// Time zone of the schedule (e.g. Europe/Berlin; default UTC)
    #[arg(long)]
    pub(crate) time_zone: Option<String>,
    /// When a run is due before the last one has ended: skip (default), queue, replace
    #[arg(long)]
    pub(crate) overlap: Option<Overlap>,
    /// Give the tasks all capabilities and devices of their nodes
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) privileged: Option<bool>,
    /// Let the tasks reach the cloud's metadata service, even if the cluster closes it
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) cloud_metadata: Option<bool>,
    /// Size of /dev/shm
    #[arg(long)]
    pub(crate) shm_size: Option<String>,
    /// Weight of each task when containers compete for a node's CPUs (default 1024, and four times
    /// that for a task with data)
    #[arg(long)]
    pub(crate) cpu_shares: Option<u16>,
    /// Fail an update that makes no progress for this long (default 10m, or 2m for opening a
    /// route's port; 0 to disable)
    #[arg(long, value_name = "DURATION")]
    pub(crate) update_deadline: Option<String>,
    /// Abort a canary, and roll an update back, when the new version fails requests that the old
    /// one serves: on (default) or off
    #[arg(long, value_name = "MODE")]
    pub(crate) judge: Option<Judge>,
    /// Promote a canary after this long, if it has had enough requests and fails no more than the
    /// stable version (e.g. 10m; off to disable)
    #[arg(long, value_name = "DURATION")]
    pub(crate) promote_after: Option<String>,
    /// Time a task gets to finish the requests of its routes before its stop signal (default 30s,
    /// or 4s while no other task serves)
    #[arg(long, value_name = "DURATION")]
    pub(crate) drain_timeout: Option<String>,
    /// What a node that loses contact with the managers does with the tasks: keep them (default),
    /// or stop them after 10s, so that a slot never runs twice
    #[arg(long, value_parser = PossibleValuesParser::new(["stop", "keep"]).try_map(|it| it.parse::<OnPartition>()))]
    pub(crate) on_partition: Option<OnPartition>,
    /// Time a node can be unreachable before its tasks are replaced (default: the cluster's
    /// setting, 3s)
    #[arg(long)]
    pub(crate) down_limit: Option<String>,
    /// Move tasks by themselves when the nodes are not level: auto, or off (default)
    #[arg(long, value_name = "MODE")]
    pub(crate) rebalance: Option<Rebalance>,
    /// Time a node must be stable before tasks are moved to it (default 5m for --rebalance auto,
    /// otherwise 10s; off for the default)
    #[arg(long, value_name = "DURATION")]
    pub(crate) rebalance_after: Option<String>,
    /// Name of the replica group whose members stop one at a time (default auto, which detects a
    /// group; off for none)
    #[arg(long, value_name = "NAME")]
    pub(crate) replica_group: Option<String>,
    /// Route each client to the same task until the client has been idle for this long (e.g. 10m; 0
    /// to disable)
    #[arg(long, value_name = "DURATION")]
    pub(crate) sticky: Option<String>,
    /// Let the load choose the number of replicas, within this range (e.g. 2-10; off to disable)
    #[arg(long, value_name = "MIN-MAX")]
    pub(crate) autoscale: Option<String>,
    /// Mean CPU use to aim for, of a task's limit, reservation or one CPU (default 70%; off to
    /// remove it)
    #[arg(long, value_name = "PERCENT")]
    pub(crate) autoscale_cpu: Option<String>,
    /// Mean memory use to aim for, of a task's limit or reservation (e.g. 80%; off to remove it)
    #[arg(long, value_name = "PERCENT")]
    pub(crate) autoscale_memory: Option<String>,
    /// How long fewer replicas must have been enough before any is removed (default 5m)
    #[arg(long, value_name = "DURATION")]
    pub(crate) autoscale_down_delay: Option<String>,
    /// How long a task must have served before its use counts (default 30s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) autoscale_warm_up: Option<String>,
    /// Look at the image's tag in its registry this often, and update when it has moved (e.g. 5m;
    /// off to disable)
    #[arg(long, value_name = "DURATION")]
    pub(crate) follow_image: Option<String>,
    /// Keep a task out of rotation while this fails: http:PORT[/PATH], tcp:PORT,
    /// grpc:PORT[/SERVICE], cmd:COMMAND or none
    #[arg(long, value_name = "CHECK")]
    pub(crate) readiness: Option<String>,
    /// Time between readiness probes (default 2s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) readiness_interval: Option<String>,
    /// Time that one readiness probe may take (default 2s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) readiness_timeout: Option<String>,
    /// Failures in a row that take a task out of rotation (default 2)
    #[arg(long, value_name = "COUNT")]
    pub(crate) readiness_retries: Option<String>,
    /// Restart a task's container when this fails; written like --readiness
    #[arg(long, value_name = "CHECK")]
    pub(crate) liveness: Option<String>,
    /// Time between liveness probes (default 10s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) liveness_interval: Option<String>,
    /// Time that one liveness probe may take (default 5s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) liveness_timeout: Option<String>,
    /// Failures in a row that restart the container (default 3)
    #[arg(long, value_name = "COUNT")]
    pub(crate) liveness_retries: Option<String>,
    /// How long failures are ignored before the first success (default 60s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) liveness_start_period: Option<String>,
}
