//! The flags of `service create` and `service update` for Shoal's own settings.

use super::heading;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use shoal_wire::docker::settings::{Judge, OnPartition, Overlap, Rebalance};

#[derive(Debug, Default, Args)]
pub(crate) struct SettingFlags {
    /// Run as a job at these times: "30 2 * * *", @hourly, @daily, "@every 90s", @never
    #[arg(long, help_heading = heading::JOBS)]
    pub(crate) schedule: Option<String>,
    /// Time zone of the schedule (e.g. Europe/Berlin; default UTC)
    #[arg(long, help_heading = heading::JOBS)]
    pub(crate) time_zone: Option<String>,
    /// What to do if a run is due while the previous one is still running: skip (default), queue,
    /// replace
    #[arg(long, help_heading = heading::JOBS)]
    pub(crate) overlap: Option<Overlap>,
    /// Give the tasks all capabilities and devices of their nodes
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(help_heading = heading::SECURITY)]
    pub(crate) privileged: Option<bool>,
    /// Let the tasks reach the cloud's metadata service, even if the cluster blocks it by default
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(help_heading = heading::SECURITY)]
    pub(crate) cloud_metadata: Option<bool>,
    /// Size of /dev/shm
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) shm_size: Option<String>,
    /// Weight of each task when containers compete for a node's CPUs (default 1024, and four times
    /// that for a task with data)
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) cpu_shares: Option<u16>,
    /// Fail an update that makes no progress for this long (default 10m, or 2m while waiting for a
    /// route's port to open; 0 to disable)
    #[arg(long, value_name = "DURATION", help_heading = heading::UPDATES)]
    pub(crate) update_deadline: Option<String>,
    /// Release analysis: abort a canary or roll back an update if the new version fails requests
    /// that the old one serves: on (default) or off
    #[arg(long, value_name = "MODE", help_heading = heading::UPDATES)]
    pub(crate) judge: Option<Judge>,
    /// Promote a canary after this long, if it has had enough requests and fails no more often than
    /// the stable version (e.g. 10m; off to disable)
    #[arg(long, value_name = "DURATION", help_heading = heading::UPDATES)]
    pub(crate) promote_after: Option<String>,
    /// Connection draining: time for a task to finish its routes' requests before it gets the stop
    /// signal (default 30s, or 4s while no other task serves)
    #[arg(long, value_name = "DURATION", help_heading = heading::UPDATES)]
    pub(crate) drain_timeout: Option<String>,
    /// What a node does with the tasks when it loses contact with the managers: keep them running
    /// (default), or stop them after 10s, so that a replica never runs twice
    #[arg(long, value_parser = PossibleValuesParser::new(["stop", "keep"]).try_map(|it| it.parse::<OnPartition>()))]
    #[arg(help_heading = heading::RESTARTS)]
    pub(crate) on_partition: Option<OnPartition>,
    /// Node timeout: how long a node can be unreachable before its tasks are replaced (default: the
    /// cluster's setting, 3s)
    #[arg(long, help_heading = heading::RESTARTS)]
    pub(crate) down_limit: Option<String>,
    /// Move tasks automatically when the nodes are unbalanced: auto, or off (default)
    #[arg(long, value_name = "MODE", help_heading = heading::PLACEMENT)]
    pub(crate) rebalance: Option<Rebalance>,
    /// Time a node must be stable before tasks are moved to it (default 5m for --rebalance auto,
    /// otherwise 10s; off for the default)
    #[arg(long, value_name = "DURATION", help_heading = heading::PLACEMENT)]
    pub(crate) rebalance_after: Option<String>,
    /// Name of the replica group whose members stop one at a time (default auto, which detects a
    /// group; off for none)
    #[arg(long, value_name = "NAME", help_heading = heading::PLACEMENT)]
    pub(crate) replica_group: Option<String>,
    /// Route each client to the same task until the client has been idle for this long (e.g. 10m; 0
    /// to disable)
    #[arg(long, value_name = "DURATION", help_heading = heading::NETWORK)]
    pub(crate) sticky: Option<String>,
    /// Scale the number of replicas with the load, within this range (e.g. 2-10; off to disable)
    #[arg(long, value_name = "MIN-MAX", help_heading = heading::AUTOSCALING)]
    pub(crate) autoscale: Option<String>,
    /// Target average CPU usage, relative to a task's limit, its reservation or one CPU (default
    /// 70%; off to remove it)
    #[arg(long, value_name = "PERCENT", help_heading = heading::AUTOSCALING)]
    pub(crate) autoscale_cpu: Option<String>,
    /// Target average memory usage, relative to a task's limit or reservation (e.g. 80%; off to
    /// remove it)
    #[arg(long, value_name = "PERCENT", help_heading = heading::AUTOSCALING)]
    pub(crate) autoscale_memory: Option<String>,
    /// How long the load must stay low before replicas are removed (default 5m)
    #[arg(long, value_name = "DURATION", help_heading = heading::AUTOSCALING)]
    pub(crate) autoscale_down_delay: Option<String>,
    /// How long a new task must serve before its usage is counted (default 30s)
    #[arg(long, value_name = "DURATION", help_heading = heading::AUTOSCALING)]
    pub(crate) autoscale_warm_up: Option<String>,
    /// Automatic image updates: check the registry at this interval, and update the service when
    /// its tag points to a new image (e.g. 5m; off to disable)
    #[arg(long, value_name = "DURATION", help_heading = heading::UPDATES)]
    pub(crate) follow_image: Option<String>,
    /// Readiness probe; the task gets no new connections while it fails: http:PORT[/PATH],
    /// tcp:PORT, grpc:PORT[/SERVICE], cmd:COMMAND or none
    #[arg(long, value_name = "CHECK", help_heading = heading::HEALTH)]
    pub(crate) readiness: Option<String>,
    /// Time between readiness probes (default 2s)
    #[arg(long, value_name = "DURATION", help_heading = heading::HEALTH)]
    pub(crate) readiness_interval: Option<String>,
    /// Time that one readiness probe may take (default 2s)
    #[arg(long, value_name = "DURATION", help_heading = heading::HEALTH)]
    pub(crate) readiness_timeout: Option<String>,
    /// Consecutive failures that take a task out of rotation (default 2)
    #[arg(long, value_name = "COUNT", help_heading = heading::HEALTH)]
    pub(crate) readiness_retries: Option<String>,
    /// Liveness probe; the container is restarted when it fails. Same syntax as --readiness
    #[arg(long, value_name = "CHECK", help_heading = heading::HEALTH)]
    pub(crate) liveness: Option<String>,
    /// Time between liveness probes (default 10s)
    #[arg(long, value_name = "DURATION", help_heading = heading::HEALTH)]
    pub(crate) liveness_interval: Option<String>,
    /// Time that one liveness probe may take (default 5s)
    #[arg(long, value_name = "DURATION", help_heading = heading::HEALTH)]
    pub(crate) liveness_timeout: Option<String>,
    /// Consecutive failures that restart the container (default 3)
    #[arg(long, value_name = "COUNT", help_heading = heading::HEALTH)]
    pub(crate) liveness_retries: Option<String>,
    /// How long failures are ignored before the first success (default 60s)
    #[arg(long, value_name = "DURATION", help_heading = heading::HEALTH)]
    pub(crate) liveness_start_period: Option<String>,
}
