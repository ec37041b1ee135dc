//! Commands on containers.

use super::heading;
use crate::args::network::EndpointFlags;
use crate::args::output::{FormatArgs, ListArgs};
use crate::args::resources::{DeviceFlags, LimitFlags};
use clap::{ArgAction, Args, ValueEnum};

// Health check flags of containers and services.
#[derive(Debug, Default, Args)]
pub(crate) struct HealthFlags {
    /// Command to run to check health
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) health_cmd: Option<String>,
    /// Time between health checks
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) health_interval: Option<String>,
    /// Maximum time to allow one check to run
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) health_timeout: Option<String>,
    /// Consecutive failures needed to report unhealthy
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) health_retries: Option<i64>,
    /// Start period during which failed checks are not counted
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) health_start_period: Option<String>,
    /// Time between health checks during the start period
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) health_start_interval: Option<String>,
    /// Disable any health check specified by the image
    #[arg(long, help_heading = heading::HEALTH)]
    pub(crate) no_healthcheck: bool,
}

// What `run` and `create` have in common.
#[derive(Debug, Args)]
pub(crate) struct ContainerFlags {
    /// Assign a name to the container
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Signatures are never checked
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = ["true"])]
    pub(crate) disable_content_trust: Option<String>,
    /// Automatically remove the container when it exits
    #[arg(long)]
    pub(crate) rm: bool,
    /// Write the container ID to this file, which must not exist
    #[arg(long)]
    pub(crate) cidfile: Option<std::path::PathBuf>,
    /// Attach only to STDIN, STDOUT or STDERR
    #[arg(short, long, ignore_case = true)]
    pub(crate) attach: Vec<StandardStream>,
    /// Keep standard input open
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Set an environment variable: KEY=VALUE
    #[arg(short, long, help_heading = heading::VARIABLES)]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, help_heading = heading::VARIABLES)]
    pub(crate) env_file: Vec<String>,
    /// Set a label
    #[arg(short, long = "label", help_heading = heading::VARIABLES)]
    pub(crate) labels: Vec<String>,
    /// Read labels from a file
    #[arg(long, help_heading = heading::VARIABLES)]
    pub(crate) label_file: Vec<String>,
    /// Publish a port: [[IP:]HOSTPORT:]PORT[/PROTOCOL]
    #[arg(short, long = "publish", help_heading = heading::NETWORK)]
    pub(crate) ports: Vec<String>,
    /// Publish all exposed ports to free host ports
    #[arg(short = 'P', long, help_heading = heading::NETWORK)]
    pub(crate) publish_all: bool,
    /// Expose a port without publishing it: PORT[-PORT][/PROTOCOL]
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) expose: Vec<String>,
    /// Mount a host path or a volume: SOURCE:TARGET[:ro]
    #[arg(short, long = "volume", help_heading = heading::STORAGE)]
    pub(crate) volumes: Vec<String>,
    /// Attach a file system mount: type=volume,source=NAME,target=PATH
    #[arg(long = "mount", help_heading = heading::STORAGE)]
    pub(crate) mounts: Vec<String>,
    /// Mount all volumes of another container: CONTAINER[:ro]
    #[arg(long, help_heading = heading::STORAGE)]
    pub(crate) volumes_from: Vec<String>,
    /// Driver of the container's new volumes
    #[arg(long, help_heading = heading::STORAGE)]
    pub(crate) volume_driver: Option<String>,
    /// Mount a tmpfs directory: PATH[:OPTIONS]
    #[arg(long, help_heading = heading::STORAGE)]
    pub(crate) tmpfs: Vec<String>,
    /// Connect to a network: bridge, host, none, container:NAME, NETWORK, or name=NETWORK with any
    /// of alias, ip, ip6, mac-address, link-local-ip, driver-opt, gw-priority
    #[arg(long = "network", visible_alias = "net", value_name = "NETWORK")]
    #[arg(help_heading = heading::NETWORK)]
    pub(crate) networks: Vec<String>,
    #[command(flatten)]
    pub(crate) endpoint: EndpointFlags,
    /// MAC address on the first network
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) mac_address: Option<String>,
    /// Add an alias on the first network
    #[arg(long = "network-alias", visible_alias = "net-alias", help_heading = heading::NETWORK)]
    pub(crate) network_aliases: Vec<String>,
    /// Container host name
    #[arg(short = 'h', long, help_heading = heading::NETWORK)]
    pub(crate) hostname: Option<String>,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    pub(crate) help: Option<bool>,
    /// PID namespace to use: host, container:NAME
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) pid: Option<String>,
    /// IPC namespace to use: private, shareable, host, none, container:NAME
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) ipc: Option<String>,
    /// UTS namespace to use: host
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) uts: Option<String>,
    /// Cgroup namespace to use: host, private
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) cgroupns: Option<String>,
    /// Container NIS domain name
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) domainname: Option<String>,
    /// User namespace to use: host
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) userns: Option<String>,
    /// Add a custom host-to-IP mapping: HOST:IP
    #[arg(long = "add-host", help_heading = heading::NETWORK)]
    pub(crate) hosts: Vec<String>,
    /// Set a custom DNS server
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns: Vec<String>,
    /// Set a custom DNS search domain
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) dns_search: Vec<String>,
    /// Set a DNS option
    #[arg(long, alias = "dns-opt", help_heading = heading::NETWORK)]
    pub(crate) dns_option: Vec<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long, help_heading = heading::SECURITY)]
    pub(crate) user: Option<String>,
    /// Add a supplementary group
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) group_add: Vec<String>,
    /// File mode creation mask of the container's processes, in octal, such as 077
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) umask: Option<String>,
    /// Working directory in the container
    #[arg(short, long)]
    pub(crate) workdir: Option<String>,
    /// Override the image's default entrypoint
    #[arg(long)]
    pub(crate) entrypoint: Option<String>,
    /// Restart policy: no, on-failure[:N], always, unless-stopped
    #[arg(long, default_value = "no")]
    pub(crate) restart: String,
    /// Mount the root file system read-only
    #[arg(long, help_heading = heading::STORAGE)]
    pub(crate) read_only: bool,
    /// Run an init inside the container that reaps processes
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) init: Option<bool>,
    /// Give the container all of the daemon's capabilities and access to all devices
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) privileged: bool,
    /// Add a Linux capability
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) cap_drop: Vec<String>,
    /// Security option: no-new-privileges, seccomp=FILE|unconfined, apparmor=PROFILE,
    /// systempaths=unconfined
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) security_opt: Vec<String>,
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    /// Tendency to swap (0 to 100)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) memory_swappiness: Option<i64>,
    /// Disable the OOM killer
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) oom_kill_disable: bool,
    /// Parent control group
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) cgroup_parent: Option<String>,
    /// Option of the writable layer: size=SIZE
    #[arg(long, help_heading = heading::STORAGE)]
    pub(crate) storage_opt: Vec<String>,
    /// Runtime to use
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) runtime: Option<String>,
    /// Isolation technology: default
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) isolation: Option<String>,
    /// Add an annotation for the runtime: KEY=VALUE
    #[arg(long, help_heading = heading::NAMESPACES)]
    pub(crate) annotation: Vec<String>,
    /// Mount the daemon's socket, and copy your registry credentials into the container
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) use_api_socket: bool,
    /// Set a ulimit: NAME=SOFT[:HARD]
    #[arg(long = "ulimit", help_heading = heading::RESOURCES)]
    pub(crate) ulimits: Vec<String>,
    /// Set a kernel parameter: KEY=VALUE
    #[arg(long = "sysctl", help_heading = heading::NAMESPACES)]
    pub(crate) sysctls: Vec<String>,
    #[command(flatten)]
    pub(crate) devices: DeviceFlags,
    /// Size of /dev/shm
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) shm_size: Option<String>,
    /// Tune the host's OOM preferences (-1000 to 1000)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) oom_score_adj: Option<i32>,
    /// Signal to stop the container
    #[arg(long)]
    pub(crate) stop_signal: Option<String>,
    /// Seconds to wait after the stop signal before killing the container
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) stop_timeout: Option<i64>,
    #[command(flatten)]
    pub(crate) health: HealthFlags,
    /// Log driver
    #[arg(long, help_heading = heading::LOGGING)]
    pub(crate) log_driver: Option<String>,
    /// Log driver option
    #[arg(long = "log-opt", help_heading = heading::LOGGING)]
    pub(crate) log_opts: Vec<String>,
    /// When to pull the image
    #[arg(long, default_value = "missing")]
    pub(crate) pull: PullPolicy,
    /// Suppress the pull output
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Platform of the image; must match this node (e.g. linux/amd64)
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM", hide_env = true)]
    pub(crate) platform: Option<String>,
    /// Image, command and arguments; everything after the image is passed to the container
    #[arg(required = true, trailing_var_arg = true, value_name = "IMAGE")]
    words: Vec<String>,
}

impl ContainerFlags {
    pub(crate) fn image(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    pub(crate) fn command(&self) -> &[String] {
        self.words.get(1..).unwrap_or_default()
    }
}

/// What a client can be connected to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StandardStream {
    Stdin,
    Stdout,
    Stderr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum PullPolicy {
    /// Pull before every run
    Always,
    /// Pull if the image is not available locally
    Missing,
    /// Never pull
    Never,
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Run the container in the background and print its ID
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Key sequence for detaching (e.g. ctrl-p,ctrl-q)
    #[arg(long)]
    pub(crate) detach_keys: Option<String>,
    /// Forward received signals to the container
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value_t = true, default_missing_value = "true")]
    pub(crate) sig_proxy: bool,
    #[command(flatten)]
    pub(crate) container: ContainerFlags,
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    pub(crate) container: ContainerFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Names {
    /// Names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Attach to the output, forward signals and exit with the container's exit code
    #[arg(short, long)]
    pub(crate) attach: bool,
    /// Attach the container's standard input
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Key sequence for detaching (e.g. ctrl-p,ctrl-q)
    #[arg(long)]
    pub(crate) detach_keys: Option<String>,
    /// Names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PsArgs {
    #[command(flatten)]
    pub(crate) list: ListArgs,
    /// Show all containers, including stopped ones
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show the N most recently created containers
    #[arg(short = 'n', long, allow_hyphen_values = true)]
    pub(crate) last: Option<i32>,
    /// Show the most recently created container
    #[arg(short, long)]
    pub(crate) latest: bool,
    /// Display total file sizes
    #[arg(short, long)]
    pub(crate) size: bool,
}

// Which lines of a log.
#[derive(Debug, Clone, Args)]
pub(crate) struct LogFlags {
    /// Follow log output
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show timestamps
    #[arg(short, long)]
    pub(crate) timestamps: bool,
    /// Show logs since a timestamp (2026-01-02T13:23:37Z) or relative time (42m)
    #[arg(long)]
    pub(crate) since: Option<String>,
    /// Show logs before a timestamp (2026-01-02T13:23:37Z) or relative time (42m)
    #[arg(long)]
    pub(crate) until: Option<String>,
    /// Number of lines to show from the end of the logs
    #[arg(short = 'n', long, default_value = "all", allow_hyphen_values = true)]
    pub(crate) tail: String,
}

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// Show the extra attributes of each line
    #[arg(long)]
    pub(crate) details: bool,
    #[command(flatten)]
    pub(crate) logs: LogFlags,
    /// Name or ID of a container, or else of a service; . means all services of the current
    /// directory's stack
    #[arg(default_value = super::here::HERE)]
    pub(crate) container: String,
}

#[derive(Debug, Args)]
pub(crate) struct ExecArgs {
    /// Run in the background
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Keep standard input open
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Set an environment variable
    #[arg(short, long)]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long)]
    pub(crate) env_file: Vec<String>,
    /// Key sequence for detaching (e.g. ctrl-p,ctrl-q)
    #[arg(long)]
    pub(crate) detach_keys: Option<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    pub(crate) user: Option<String>,
    /// Working directory
    #[arg(short, long)]
    pub(crate) workdir: Option<String>,
    /// Give the command all of the daemon's capabilities
    #[arg(long)]
    pub(crate) privileged: bool,
    /// Name or ID
    pub(crate) container: String,
    /// Command and arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    /// Seconds to wait before killing the container (-1 to wait forever)
    #[arg(short, long, visible_alias = "timeout", allow_hyphen_values = true)]
    pub(crate) time: Option<i32>,
    /// Signal to send instead of the container's stop signal
    #[arg(short, long)]
    pub(crate) signal: Option<String>,
    /// Names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct KillArgs {
    /// Signal to send to the container
    #[arg(short, long, default_value = "KILL")]
    pub(crate) signal: String,
    /// Names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RmArgs {
    /// Remove the link of this name, not the container
    #[arg(short, long)]
    pub(crate) link: bool,
    /// Force the removal of running containers
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Also remove the containers' anonymous volumes
    #[arg(short, long)]
    pub(crate) volumes: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    #[command(flatten)]
    pub(crate) format: FormatArgs,
    /// Display the file sizes of containers
    #[arg(short, long)]
    pub(crate) size: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct AttachArgs {
    /// Key sequence for detaching (e.g. ctrl-p,ctrl-q)
    #[arg(long)]
    pub(crate) detach_keys: Option<String>,
    /// Do not attach standard input
    #[arg(long)]
    pub(crate) no_stdin: bool,
    /// Forward received signals to the container
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value_t = true, default_missing_value = "true")]
    pub(crate) sig_proxy: bool,
    /// Name or ID
    pub(crate) container: String,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    /// Restart policy: no, on-failure[:N], always, unless-stopped
    #[arg(long)]
    pub(crate) restart: Option<String>,
    /// Names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct CpArgs {
    /// Keep the owners of files
    #[arg(short, long)]
    pub(crate) archive: bool,
    /// Follow the source if it is a symbolic link
    #[arg(short = 'L', long)]
    pub(crate) follow_link: bool,
    /// Do not report success
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// CONTAINER:PATH, a local path, or `-` for an archive on standard input
    pub(crate) source: String,
    /// CONTAINER:PATH, a local path, or `-` for an archive on standard output
    pub(crate) destination: String,
}

#[derive(Debug, Args)]
pub(crate) struct StatsArgs {
    /// Show all containers, including stopped ones
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show the running containers of all nodes
    #[arg(long, conflicts_with_all = ["all", "names"])]
    pub(crate) cluster: bool,
    /// Print one table and exit
    #[arg(long)]
    pub(crate) no_stream: bool,
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Names or IDs
    #[arg(value_name = "CONTAINER")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Print the cluster's tables once and exit
    #[arg(long)]
    pub(crate) no_stream: bool,
    /// Name or ID, followed by options for ps(1); if omitted, show the cluster's nodes and services
    #[arg(trailing_var_arg = true, value_name = "CONTAINER")]
    pub(crate) words: Vec<String>,
}
