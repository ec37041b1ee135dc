//! `shoal service …`

use super::expected::Expected;
use super::heading;
use crate::args::output::ListArgs;
use clap::{Args, Subcommand, ValueEnum};

const TASK_HELP: &str = "SERVICE, SERVICE.SLOT, SERVICE.NODE, or the ID of a task";

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ServiceCommand {
    /// Create a service
    Create(Box<CreateArgs>),
    /// List services
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// List the tasks of services
    Ps(PsArgs),
    /// Display detailed information on one or more services
    Inspect(InspectArgs),
    /// Scale one or more replicated services
    Scale(ScaleArgs),
    /// Update a service
    Update(Box<UpdateArgs>),
    /// Replace all tasks of a service in a rolling update, without changing its settings
    Restart(WaitArgs),
    /// Move tasks until services are balanced across the nodes, one at a time and without downtime
    Rebalance(RebalanceArgs),
    /// Revert a service to its previous version, or to an earlier one; the number of replicas stays
    Rollback(RollbackArgs),
    /// Pause, resume, promote or abort the update of a service
    #[command(subcommand)]
    Rollout(RolloutCommand),
    /// List the versions of a service's spec
    History(HistoryArgs),
    /// Show how two versions of a service's spec differ
    Diff {
        /// Show the values of the stack's variables instead of their names
        #[arg(long)]
        show_values: bool,
        /// Name or ID
        service: String,
        /// The old version (default: the previous one)
        from: Option<u64>,
        /// The new version (default: the current one)
        to: Option<u64>,
    },
    /// List the last runs of a scheduled job, and the next one
    Runs(HistoryArgs),
    /// Run a scheduled job now
    RunNow {
        /// Exit immediately instead of waiting for the end of the run
        #[arg(short, long)]
        detach: bool,
        /// Name or ID
        service: String,
    },
    /// Remove services
    #[command(visible_alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Fetch the logs of a service or task
    Logs(LogsArgs),
    /// Run a command in a task, on whichever node it is
    Exec(Box<OfTask<super::container::ExecArgs>>),
    /// Run a command in a new task with the service's image, settings, secrets and networks
    Run(Box<super::one_off::OneOffArgs>),
    /// Copy files between a task and this machine
    Cp(OfTask<super::container::CpArgs>),
    /// Forward TCP ports of this machine to a task
    PortForward(PortForwardArgs),
    /// Explain why tasks are not running as desired, and how to fix it
    Explain {
        /// Name or ID
        service: String,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RolloutCommand {
    /// Stop replacing tasks
    Pause {
        /// Name or ID
        service: String,
    },
    /// Resume a paused update
    Resume(WaitArgs),
    /// Roll out the canary's version to all tasks
    Promote(WaitArgs),
    /// Roll back to the last version that reached every task
    Abort(WaitArgs),
}

/// Parses a percentage. The `%` is required, because `--canary 2` may well mean two tasks.
pub(super) fn percent(text: &str) -> Result<u8, Expected> {
    let number = text.strip_suffix('%').and_then(|number| number.parse().ok());
    number
        .filter(|number| (1..=100).contains(number))
        .ok_or(Expected("a whole number from 1% to 100%"))
}

#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// Show which tasks would move, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) plan: bool,
    /// Exit immediately instead of waiting for the moves
    #[arg(short, long, conflicts_with = "plan")]
    pub(crate) detach: bool,
    /// Names or IDs (default: all services whose tasks can be moved)
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Format the output: table, json, or a Go template
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Name or ID
    pub(crate) service: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// A fixed number of replicas
    Replicated,
    /// One task on every eligible node
    Global,
    /// A fixed number of tasks that run to completion
    ReplicatedJob,
    /// One task to completion on every eligible node
    GlobalJob,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EndpointMode {
    /// A virtual IP
    Vip,
    /// The addresses of the tasks
    Dnsrr,
}

// What `create` and `update` have in common.
#[derive(Debug, Default, Args)]
pub(crate) struct SpecFlags {
    /// Number of tasks
    #[arg(long)]
    pub(crate) replicas: Option<u64>,
    /// Tasks of a replicated job that run at a time (default: all)
    #[arg(long, help_heading = heading::JOBS)]
    pub(crate) max_concurrent: Option<u64>,
    /// Override the image's default entrypoint (one argument, split with shell quoting rules)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::CONTAINER)]
    pub(crate) entrypoint: Option<String>,
    /// Working directory in the container
    #[arg(short, long, help_heading = heading::CONTAINER)]
    pub(crate) workdir: Option<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long, help_heading = heading::SECURITY)]
    pub(crate) user: Option<String>,
    /// Container host name
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) hostname: Option<String>,
    /// Allocate a pseudo-terminal
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(help_heading = heading::CONTAINER)]
    pub(crate) tty: Option<bool>,
    /// Run an init inside the container that reaps processes
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(help_heading = heading::CONTAINER)]
    pub(crate) init: Option<bool>,
    /// Mount the root file system read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(help_heading = heading::SECURITY)]
    pub(crate) read_only: Option<bool>,
    /// Security option: seccomp=FILE|unconfined|builtin, apparmor=unconfined|default,
    /// label=disable, no-new-privileges[=false]
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) security_opt: Vec<String>,
    /// Not supported, because it applies only to Windows
    #[arg(long, value_name = "SPEC", help_heading = heading::SECURITY)]
    pub(crate) credential_spec: Option<String>,
    /// Isolation technology; Linux has only `default`
    #[arg(long, value_parser = ["default"], hide_possible_values = true)]
    #[arg(help_heading = heading::CONTAINER)]
    pub(crate) isolation: Option<String>,
    /// Signal to stop the container
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) stop_signal: Option<String>,
    /// Time to wait after the stop signal before killing a container (default 10s)
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) stop_grace_period: Option<String>,
    /// CPU limit per task
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) limit_cpu: Option<String>,
    /// Memory limit per task
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) limit_memory: Option<String>,
    /// Swap on top of the memory limit; -1: unlimited
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) memory_swap: Option<String>,
    /// Memory swappiness (0 to 100; -1 for the node's default)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) memory_swappiness: Option<i64>,
    /// Limit the processes and threads of each task (default: 40% of the node's limit)
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) limit_pids: Option<i64>,
    /// CPUs to reserve per task
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) reserve_cpu: Option<String>,
    /// Memory to reserve per task
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) reserve_memory: Option<String>,
    /// Maximum number of tasks per node (0 for unlimited)
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) replicas_max_per_node: Option<u64>,
    /// When to restart: none, on-failure, any
    #[arg(long, help_heading = heading::RESTARTS)]
    pub(crate) restart_condition: Option<String>,
    /// Delay between restart attempts
    #[arg(long, help_heading = heading::RESTARTS)]
    pub(crate) restart_delay: Option<String>,
    /// Maximum number of restarts within the restart window
    #[arg(long, help_heading = heading::RESTARTS)]
    pub(crate) restart_max_attempts: Option<u64>,
    /// Window in which restarts are counted
    #[arg(long, help_heading = heading::RESTARTS)]
    pub(crate) restart_window: Option<String>,
    /// Maximum number of tasks updated simultaneously (0 to update all at once)
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) update_parallelism: Option<u64>,
    /// Delay between updates
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) update_delay: Option<String>,
    /// Minimum healthy time of each updated task before the update continues (default 2s, or 5s for
    /// a service with a route and no data)
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) update_monitor: Option<String>,
    /// Action on update failure: pause, continue, rollback (default pause, or rollback for a
    /// service without data that has a route or belongs to a stack)
    #[arg(long, value_parser = ["pause", "continue", "rollback"], hide_possible_values = true)]
    #[arg(help_heading = heading::UPDATES)]
    pub(crate) update_failure_action: Option<String>,
    /// Fraction of tasks allowed to fail during an update
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) update_max_failure_ratio: Option<f64>,
    /// Update order: stop-first or start-first (default stop-first, or start-first for a service
    /// with a route and no data)
    #[arg(long, value_parser = ["stop-first", "start-first"], hide_possible_values = true)]
    #[arg(help_heading = heading::UPDATES)]
    pub(crate) update_order: Option<String>,
    /// Tasks rolled back at a time (0 for all). Without any --rollback-* flag, --update-* applies
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) rollback_parallelism: Option<u64>,
    /// Delay between the batches of a rollback
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) rollback_delay: Option<String>,
    /// How long each task of a rollback is watched for failure
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) rollback_monitor: Option<String>,
    /// When a rollback fails: pause, continue
    #[arg(long, value_parser = ["pause", "continue"], hide_possible_values = true)]
    #[arg(help_heading = heading::UPDATES)]
    pub(crate) rollback_failure_action: Option<String>,
    /// Fraction of tasks allowed to fail during a rollback
    #[arg(long, help_heading = heading::UPDATES)]
    pub(crate) rollback_max_failure_ratio: Option<f64>,
    /// Order of a rollback: stop-first, start-first
    #[arg(long, value_parser = ["stop-first", "start-first"], hide_possible_values = true)]
    #[arg(help_heading = heading::UPDATES)]
    pub(crate) rollback_order: Option<String>,
    #[command(flatten)]
    pub(crate) health: super::container::HealthFlags,
    #[command(flatten)]
    pub(crate) settings: super::settings::SettingFlags,
    /// Log driver: json-file, local, journald, syslog, gelf, fluentd or none
    #[arg(long, help_heading = heading::LOGGING)]
    pub(crate) log_driver: Option<String>,
    /// Log driver option (e.g. max-size=10m)
    #[arg(long = "log-opt", help_heading = heading::LOGGING)]
    pub(crate) log_opts: Vec<String>,
    /// Tune the host's OOM preferences (-1000 to 1000)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) oom_score_adj: Option<i64>,
    /// Resolve the service name to one virtual IP (vip) or to the tasks' addresses (dnsrr)
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) endpoint_mode: Option<EndpointMode>,
    /// Send your credentials for the image's registry to the nodes
    #[arg(long)]
    pub(crate) with_registry_auth: bool,
    /// Do not query the registry to pin the image's digest; each node resolves the tag itself
    #[arg(long)]
    pub(crate) no_resolve_image: bool,
    /// Show what would change, where the tasks would run and whether they fit; change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) plan: bool,
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) detach: Option<bool>,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Name of the service
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Service mode
    #[arg(long, default_value = "replicated")]
    pub(crate) mode: Mode,
    #[command(flatten)]
    pub(crate) flags: SpecFlags,
    /// Set an environment variable: KEY=VALUE
    #[arg(short, long, help_heading = heading::ENVIRONMENT)]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) env_file: Vec<String>,
    /// Set a service label
    #[arg(short, long = "label", help_heading = heading::LABELS)]
    pub(crate) labels: Vec<String>,
    /// Set a container label
    #[arg(long = "container-label", help_heading = heading::LABELS)]
    pub(crate) container_labels: Vec<String>,
    /// Placement constraint (e.g. node.labels.zone==a)
    #[arg(long = "constraint", help_heading = heading::PLACEMENT)]
    pub(crate) constraints: Vec<String>,
    /// Placement preference (e.g. spread=node.labels.zone)
    #[arg(long = "placement-pref", help_heading = heading::PLACEMENT)]
    pub(crate) placement_prefs: Vec<String>,
    /// Affinity: place each task with a task of another service: SERVICE[,by=NODE_LABEL][,prefer]
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) near: Vec<String>,
    /// Anti-affinity: keep the tasks away from those of a service: SERVICE[,by=NODE_LABEL][,prefer]
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) apart: Vec<String>,
    /// Attach a file system mount: type=volume,source=NAME,target=PATH
    #[arg(long = "mount", help_heading = heading::CONTAINER)]
    pub(crate) mounts: Vec<String>,
    /// Attach to a network: NETWORK or name=NETWORK[,alias=NAME]; published ports are routed to the
    /// first one
    #[arg(long = "network", value_name = "NETWORK", help_heading = heading::NETWORK)]
    pub(crate) networks: Vec<String>,
    /// Publish a port: 8080:80[/udp], 8000-8010:80-90, or
    /// published=8080,target=80[,protocol=udp][,mode=ingress|host][,addr=CIDR][,allow=CIDR]
    #[arg(short, long = "publish", value_name = "PORT", help_heading = heading::NETWORK)]
    pub(crate) ports: Vec<String>,
    /// Serve a host name over HTTPS: HOST[/PATH]:PORT[,OPTION...]. Options: strip-prefix,
    /// allow=CIDR, basic-auth=SECRET, forward-auth=SERVICE:PORT[/PATH], auth-header=NAME,
    /// header=NAME:VALUE, sticky[=COOKIE], max-body=SIZE, redirect=HOST, protocol=h2c|https|h2,
    /// tls=off, stopped-page=CONFIG, request-header=NAME:VALUE, compress, rate-limit=COUNT/PERIOD,
    /// rate-burst=COUNT, error-page=CONFIG, error-status=FROM-TO, cors=ORIGIN, cors-method=METHOD,
    /// cors-header=NAME, cors-expose=NAME, cors-credentials, cors-max-age=DURATION, hide-paths
    #[arg(long = "route", value_name = "ROUTE", help_heading = heading::NETWORK)]
    pub(crate) routes: Vec<String>,
    /// Add a custom host-to-IP mapping: HOST:IP
    #[arg(long = "host", visible_alias = "add-host", alias = "host-entry")]
    #[arg(help_heading = heading::NETWORK)]
    pub(crate) hosts: Vec<String>,
    /// Set a custom DNS server
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns: Vec<String>,
    /// Set a custom DNS search domain
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_search: Vec<String>,
    /// Set a DNS option
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_option: Vec<String>,
    /// Set a kernel parameter: KEY=VALUE
    #[arg(long = "sysctl", help_heading = heading::CONTAINER)]
    pub(crate) sysctls: Vec<String>,
    /// Set a ulimit: NAME=SOFT[:HARD]
    #[arg(long = "ulimit", help_heading = heading::RESOURCES)]
    pub(crate) ulimits: Vec<String>,
    /// Add a Linux capability
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) cap_drop: Vec<String>,
    /// Add a supplementary group
    #[arg(long = "group", help_heading = heading::SECURITY)]
    pub(crate) groups: Vec<String>,
    /// Add a device of the node: /HOST[:/CONTAINER][:rwm], or VENDOR/CLASS=NAME
    #[arg(long = "device", help_heading = heading::RESOURCES)]
    pub(crate) devices: Vec<String>,
    /// Reserve units of a resource that nodes declare: KIND=COUNT
    #[arg(long = "generic-resource", help_heading = heading::RESOURCES)]
    pub(crate) generic_resources: Vec<String>,
    /// Mount a secret: NAME, or source=NAME,target=PATH,uid=N,gid=N,mode=OCTAL
    #[arg(long = "secret", help_heading = heading::ENVIRONMENT)]
    pub(crate) secrets: Vec<String>,
    /// Set an environment variable from a secret; `inspect` never shows its value
    #[arg(long, value_name = "VARIABLE=SECRET", help_heading = heading::ENVIRONMENT)]
    pub(crate) secret_env: Vec<String>,
    /// Mount a config; same syntax as --secret
    #[arg(long = "config", help_heading = heading::ENVIRONMENT)]
    pub(crate) configs: Vec<String>,
    /// Name of the image
    pub(crate) image: String,
    /// Command and arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    pub(crate) flags: SpecFlags,
    /// New image
    #[arg(long, conflicts_with = "rollback")]
    pub(crate) image: Option<String>,
    /// New command line (one argument, split with shell quoting rules)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::CONTAINER)]
    pub(crate) args: Option<String>,
    /// Replace all tasks even if nothing changed
    #[arg(long)]
    pub(crate) force: bool,
    /// Roll back to the previous version; the number of replicas stays
    #[arg(long)]
    pub(crate) rollback: bool,
    /// Start the new version as a canary that gets this percentage of the routes' requests (e.g.
    /// 10%), until you or release analysis promote or abort it
    #[arg(long, value_name = "PERCENT", value_parser = percent, conflicts_with_all = ["rollback", "plan"])]
    pub(crate) canary: Option<u8>,
    /// Add or update an environment variable
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) env_rm: Vec<String>,
    /// Add or update a label
    #[arg(long, help_heading = heading::LABELS)]
    pub(crate) label_add: Vec<String>,
    /// Remove a label
    #[arg(long, help_heading = heading::LABELS)]
    pub(crate) label_rm: Vec<String>,
    /// Add or update a container label
    #[arg(long, help_heading = heading::LABELS)]
    pub(crate) container_label_add: Vec<String>,
    /// Remove a container label
    #[arg(long, help_heading = heading::LABELS)]
    pub(crate) container_label_rm: Vec<String>,
    /// Add a constraint
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) constraint_add: Vec<String>,
    /// Remove a constraint, or all those with a key
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) constraint_rm: Vec<String>,
    /// Add a placement preference
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) placement_pref_add: Vec<String>,
    /// Remove a placement preference
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) placement_pref_rm: Vec<String>,
    /// Add or update an affinity rule: SERVICE[,by=NODE_LABEL][,prefer]
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) near_add: Vec<String>,
    /// Remove the affinity rule for a service
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) near_rm: Vec<String>,
    /// Add or update an anti-affinity rule: SERVICE[,by=NODE_LABEL][,prefer]
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) apart_add: Vec<String>,
    /// Remove the anti-affinity rule for a service
    #[arg(long, help_heading = heading::PLACEMENT)]
    pub(crate) apart_rm: Vec<String>,
    /// Add or update a mount
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) mount_add: Vec<String>,
    /// Remove a mount by its target or source
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) mount_rm: Vec<String>,
    /// Add a network, or change its aliases
    #[arg(long, value_name = "NETWORK", help_heading = heading::NETWORK)]
    pub(crate) network_add: Vec<String>,
    /// Remove a network
    #[arg(long, value_name = "NETWORK", help_heading = heading::NETWORK)]
    pub(crate) network_rm: Vec<String>,
    /// Add or update a published port
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) publish_add: Vec<String>,
    /// Remove ports by their target, or else their published port: 80, 80-90, 8080:80, 53/udp
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) publish_rm: Vec<String>,
    /// Add a route, or replace the one with its host and path: HOST[/PATH]:PORT[,OPTION...]
    #[arg(long, value_name = "ROUTE", help_heading = heading::NETWORK)]
    pub(crate) route_add: Vec<String>,
    /// Remove a route
    #[arg(long, value_name = "HOST[/PATH]", help_heading = heading::NETWORK)]
    pub(crate) route_rm: Vec<String>,
    /// Add a Linux capability
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) cap_drop: Vec<String>,
    /// Add a custom DNS server
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_add: Vec<String>,
    /// Remove a custom DNS server
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_rm: Vec<String>,
    /// Add a DNS option
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_option_rm: Vec<String>,
    /// Add a DNS search domain
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_search_add: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_search_rm: Vec<String>,
    /// Add a supplementary group
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) group_add: Vec<String>,
    /// Remove a supplementary group
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) group_rm: Vec<String>,
    /// Add a custom host-to-IP mapping: HOST:IP
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) host_add: Vec<String>,
    /// Remove a custom host-to-IP mapping: HOST, IP or HOST:IP
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) host_rm: Vec<String>,
    /// Add or update a kernel parameter
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) sysctl_add: Vec<String>,
    /// Remove a kernel parameter
    #[arg(long, help_heading = heading::CONTAINER)]
    pub(crate) sysctl_rm: Vec<String>,
    /// Add or update a ulimit
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) ulimit_add: Vec<String>,
    /// Remove a ulimit by name
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) ulimit_rm: Vec<String>,
    /// Add or update a device
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_add: Vec<String>,
    /// Remove a device by one of its paths, or its name
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_rm: Vec<String>,
    /// Add or update a generic resource: KIND=COUNT
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) generic_resource_add: Vec<String>,
    /// Remove a generic resource by its kind
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) generic_resource_rm: Vec<String>,
    /// Add a secret
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) secret_add: Vec<String>,
    /// Remove a secret by its name, id or target
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) secret_rm: Vec<String>,
    /// Set an environment variable from a secret
    #[arg(long, value_name = "VARIABLE=SECRET", help_heading = heading::ENVIRONMENT)]
    pub(crate) secret_env_add: Vec<String>,
    /// Remove a variable that is set from a secret, by its name or the secret's
    #[arg(long, value_name = "VARIABLE", help_heading = heading::ENVIRONMENT)]
    pub(crate) secret_env_rm: Vec<String>,
    /// Add a config
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) config_add: Vec<String>,
    /// Remove a config by its name, id or target
    #[arg(long, help_heading = heading::ENVIRONMENT)]
    pub(crate) config_rm: Vec<String>,
    /// Name or ID
    pub(crate) service: String,
}

#[derive(Debug, Args)]
pub(crate) struct PsArgs {
    #[command(flatten)]
    pub(crate) list: ListArgs,
    /// Do not map IDs to names
    #[arg(long)]
    pub(crate) no_resolve: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    #[command(flatten)]
    pub(crate) format: crate::args::output::FormatArgs,
    /// Print the information in a human-friendly format
    #[arg(long, conflicts_with = "format")]
    pub(crate) pretty: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// SERVICE=REPLICAS
    #[arg(required = true, value_name = "SERVICE=REPLICAS")]
    pub(crate) scales: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// A version from `svc history` (default: the previous one)
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: Option<u64>,
    /// Show what would change, where the tasks would run and whether they fit; change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) plan: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Name or ID
    pub(crate) service: String,
}

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    #[command(flatten)]
    pub(crate) logs: super::container::LogFlags,
    /// Only lines that match this regular expression, searched on the nodes; (?i) ignores case
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    pub(crate) grep: Option<String>,
    /// Only the lines of the task with this ID, which may have ended up to a week ago
    #[arg(long, value_name = "ID")]
    pub(crate) task: Option<String>,
    /// Show the labels and variables that the log driver adds
    #[arg(long)]
    pub(crate) details: bool,
    /// Do not include task IDs in the prefix
    #[arg(long)]
    pub(crate) no_task_ids: bool,
    /// Do not prefix lines with the task that wrote them
    #[arg(long)]
    pub(crate) raw: bool,
    /// Do not truncate IDs
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Do not map IDs to names
    #[arg(long)]
    pub(crate) no_resolve: bool,
    /// Name or ID of a service or a task
    pub(crate) service: String,
}

// The arguments of a command for containers, with a task in the container's place.
#[derive(Debug, Args)]
#[command(mut_args(name_task))]
pub(crate) struct OfTask<T: Args> {
    #[command(flatten)]
    pub(crate) args: T,
}

fn name_task(arg: clap::Arg) -> clap::Arg {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    match arg.get_id().as_str() {
        "container" => arg.value_name("TASK").help(TASK_HELP),
        _ => arg.help(help.replace("CONTAINER:", "SERVICE[.SLOT]:")),
    }
}

#[derive(Debug, Args)]
pub(crate) struct PortForwardArgs {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1")]
    pub(crate) address: std::net::IpAddr,
    #[arg(help = TASK_HELP)]
    pub(crate) task: String,
    /// PORT, LOCAL:PORT, or :PORT for any free local port
    #[arg(required = true, value_name = "PORT")]
    pub(crate) ports: Vec<String>,
}
