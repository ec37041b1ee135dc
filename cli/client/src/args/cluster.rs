//! Commands on nodes and membership.

use super::expected::Expected;
use super::heading;
use crate::args::output::{FormatArgs, ListArgs};
use clap::{Args, Subcommand, ValueEnum};
use shoal_wire::docker::labels::MILLISECONDS_OR_ZERO;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum NodeCommand {
    /// List nodes
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more nodes
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        /// Print the information in a human-friendly format
        #[arg(long, conflicts_with = "format")]
        pretty: bool,
        /// Names or IDs (`self` for the current node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// List tasks on one or more nodes
    Ps {
        #[command(flatten)]
        list: ListArgs,
        /// Do not map IDs to names
        #[arg(long)]
        no_resolve: bool,
        /// Names or IDs (default: the current node)
        nodes: Vec<String>,
    },
    /// Show the disk usage of nodes
    Df(super::usage::DfArgs),
    /// Remove unused images and the build cache from nodes; images that services need are kept
    Prune(super::usage::NodePruneArgs),
    /// Move all tasks off nodes, following each service's update order, and schedule no new tasks
    /// there
    Drain {
        /// First move the services' volumes to other nodes, while their tasks keep running
        #[arg(long)]
        move_volumes: bool,
        /// Drain even if tasks have their volumes on the node; those tasks stop until the node is
        /// activated
        #[arg(short, long, conflicts_with = "move_volumes")]
        force: bool,
        /// Stop the remaining tasks after this time; 0 stops all of them immediately [default: 10m]
        #[arg(long, value_name = "DURATION")]
        timeout: Option<String>,
        /// Return without waiting for the tasks to move
        #[arg(short, long)]
        detach: bool,
        /// Show where the tasks would go and whether they all fit, and change nothing
        #[arg(long, visible_alias = "dry-run", conflicts_with_all = ["timeout", "detach"])]
        plan: bool,
        /// Names or IDs (`self` for the current node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Show how the failure of a node would affect the quorum, services and data
    WhatIf {
        /// Name or ID (`self` for the current node)
        node: String,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Let drained or paused nodes accept tasks again
    Activate {
        /// Names or IDs (`self` for the current node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Confirm that unreachable nodes are powered off, so that their fenced tasks are replaced
    /// immediately, and volumes don't wait for them after a recovery
    DeclareOff {
        /// Names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Choose which machine keeps a node's identity after a clone of it was booted; the other
    /// machine keeps its data
    Choose {
        /// Name or ID (`self` for the current node)
        node: String,
        /// Address of the machine, as `shoal status` shows it
        machine: String,
    },
    /// Declare which node has the data of a host path that services bind-mount; nothing is copied
    AssignPath {
        /// The node that had this data before, if several nodes have their own
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
        /// Name or ID (`self` for the current node)
        node: String,
        /// Absolute path on that node; includes the paths below it
        path: String,
    },
    /// Promote workers to managers
    Promote {
        /// Names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Demote managers to workers
    Demote {
        /// Names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Remove nodes from the cluster; removing a former manager also rotates the join tokens
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove nodes even if they are up
        #[arg(short, long)]
        force: bool,
        /// Names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Update a node
    Update(NodeUpdateArgs),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Availability {
    /// Accepts new tasks
    Active,
    /// Keeps its tasks but accepts no new ones
    Pause,
    /// Moves its tasks to other nodes
    Drain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Runs tasks
    Worker,
    /// Manages the cluster
    Manager,
}

#[derive(Debug, Default, Args)]
pub(crate) struct NodeUpdateArgs {
    /// Availability of the node
    #[arg(long)]
    pub(crate) availability: Option<Availability>,
    /// Role of the node
    #[arg(long)]
    pub(crate) role: Option<Role>,
    /// Add or update a label
    #[arg(long)]
    pub(crate) label_add: Vec<String>,
    /// Remove a label
    #[arg(long)]
    pub(crate) label_rm: Vec<String>,
    /// Name or ID
    pub(crate) node: String,
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    pub(crate) founding: FoundingFlags,
    /// Make this manager the only one, after the others are permanently lost
    #[arg(long)]
    pub(crate) force_new_cluster: bool,
    /// Only show what the new cluster would keep and lose
    #[arg(long, visible_alias = "plan", requires = "force_new_cluster")]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FoundingFlags {
    /// Address advertised to other nodes
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) advertise_addr: Option<String>,
    /// Address to listen on
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) listen_addr: Option<String>,
    /// Address or interface for traffic between containers (default: the advertised address)
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) data_path_addr: Option<String>,
    /// Availability of the node
    #[arg(long)]
    pub(crate) availability: Option<Availability>,
    /// Address pool for network subnets (default 10.0.0.0/8)
    #[arg(long = "default-addr-pool", value_name = "BLOCK", help_heading = heading::NETWORK)]
    pub(crate) address_pools: Vec<String>,
    /// Prefix length of subnets allocated from the pool (default 24)
    #[arg(long = "default-addr-pool-mask-length", value_name = "LENGTH")]
    #[arg(help_heading = heading::NETWORK)]
    pub(crate) subnet_length: Option<u8>,
    /// UDP port of WireGuard on all nodes (default 4789)
    #[arg(long, value_name = "PORT", help_heading = heading::NETWORK)]
    pub(crate) data_path_port: Option<u16>,
    /// Address pool for the nodes' mesh addresses (default 10.255.0.0/16)
    #[arg(long, value_name = "BLOCK", help_heading = heading::NETWORK)]
    pub(crate) mesh_pool: Option<String>,
    /// Interval between WireGuard key rotations (default 168h)
    #[arg(long, value_name = "DURATION", help_heading = heading::SECURITY)]
    pub(crate) key_rotation: Option<String>,
    /// Require a key to start a stopped manager
    #[arg(long, help_heading = heading::SECURITY)]
    pub(crate) autolock: bool,
    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

#[derive(Debug, Args)]
pub(crate) struct SwarmUpdateArgs {
    /// Require a key to start a stopped manager
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::SECURITY)]
    pub(crate) autolock: Option<bool>,
    #[command(flatten)]
    pub(crate) settings: SettingFlags,
    #[command(flatten)]
    pub(crate) traefik: TraefikFlags,
}

// The equivalents of the Traefik settings that determine which services its labels expose.
#[derive(Debug, Args)]
pub(crate) struct TraefikFlags {
    /// Also expose the services that lack the label traefik.enable
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::TRAEFIK)]
    pub(crate) traefik_exposed_by_default: Option<bool>,
    /// Expose only the services with one of these labels. Replaces the current list; `none` clears
    /// it
    #[arg(long, value_name = "NAME=VALUE", help_heading = heading::TRAEFIK)]
    pub(crate) traefik_public_label: Vec<String>,
    /// An unknown label that is safe to ignore because it restricts no access: NAME, NAME=VALUE or
    /// PREFIX*. Replaces the current list; `none` clears it
    #[arg(long, value_name = "LABEL", help_heading = heading::TRAEFIK)]
    pub(crate) traefik_harmless_label: Vec<String>,
    /// The kind of a Traefik entry point: http, https or private. Replaces the current list; `none`
    /// clears it
    #[arg(long, value_name = "NAME=KIND", help_heading = heading::TRAEFIK)]
    pub(crate) traefik_entrypoint: Vec<String>,
    /// A config that contains a file for Traefik's file provider. Replaces the current list; `none`
    /// clears it
    #[arg(long, value_name = "CONFIG", help_heading = heading::TRAEFIK)]
    pub(crate) traefik_config: Vec<String>,
    /// List what Traefik's labels expose, but do not prompt for confirmation
    #[arg(short, long, visible_alias = "yes", visible_short_alias = 'y')]
    #[arg(help_heading = heading::TRAEFIK)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AuthorityFlags {
    /// Validity period of node certificates
    #[arg(long, value_name = "DURATION", help_heading = heading::SECURITY)]
    pub(crate) cert_expiry: Option<String>,
    /// External CA that signs certificates: protocol=cfssl,url=URL[,cacert=FILE][,profile=NAME], or
    /// none
    #[arg(long, value_name = "SPEC", help_heading = heading::SECURITY)]
    pub(crate) external_ca: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SettingFlags {
    #[command(flatten)]
    pub(crate) authority: AuthorityFlags,
    /// Number of Raft snapshots to keep in addition to the newest
    #[arg(long, value_name = "NUMBER", help_heading = heading::RAFT)]
    pub(crate) max_snapshots: Option<u64>,
    /// Interval between the nodes' heartbeats
    #[arg(long, value_name = "DURATION", help_heading = heading::RAFT)]
    pub(crate) dispatcher_heartbeat: Option<String>,
    /// How long the leader may be unreachable before an election, in ticks of 50 ms (default 10).
    /// Raise it if the latency between managers is high. Each manager applies it when it restarts
    #[arg(long, value_name = "NUMBER", help_heading = heading::RAFT)]
    pub(crate) election_tick: Option<u32>,
    /// Number of log entries between Raft snapshots
    #[arg(long, value_name = "NUMBER", help_heading = heading::RAFT)]
    pub(crate) snapshot_interval: Option<u64>,
    /// Number of finished tasks kept per slot; -1: all
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true, help_heading = heading::RAFT)]
    pub(crate) task_history_limit: Option<i64>,
    /// Whether tasks can reach the cloud's metadata service by default: closed (in a new cluster)
    /// or open
    #[arg(long, value_name = "MODE", help_heading = heading::SECURITY)]
    pub(crate) cloud_metadata: Option<shoal_wire::docker::settings::CloudMetadata>,
    /// Trust the forwarded headers of proxies at these addresses. Replaces the current list; `none`
    /// clears it
    #[arg(long, value_name = "CIDR", help_heading = heading::INGRESS)]
    pub(crate) trusted_proxy: Vec<String>,
    /// Expect the PROXY protocol from trusted proxies
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::INGRESS)]
    pub(crate) proxy_protocol: Option<bool>,
    /// Log every request to a route on the ingress node that serves it
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::INGRESS)]
    pub(crate) access_log: Option<bool>,
    /// Create routes from Traefik's labels on services
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::TRAEFIK)]
    pub(crate) traefik_labels: Option<bool>,
}

#[derive(Debug, Args)]
pub(crate) struct CaArgs {
    /// Replace the root certificate; a new one is generated unless one is given
    #[arg(long)]
    pub(crate) rotate: bool,
    /// The new root certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "rotate")]
    pub(crate) ca_cert: Option<PathBuf>,
    /// The ECDSA or RSA key of the new root certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    pub(crate) ca_key: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) authority: AuthorityFlags,
    /// Do not wait for the rotation to finish
    #[arg(short, long, requires = "rotate")]
    pub(crate) detach: bool,
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) settings: StateBackupFlags,
    /// Turn off backups to the repository; existing backups are kept
    #[arg(long, conflicts_with = "StateBackupFlags")]
    pub(crate) off: bool,
    /// Check the repository and run a restore test now, instead of creating a backup
    #[arg(long, conflicts_with_all = ["off", "key_file", "force", "file"])]
    #[arg(help_heading = heading::CHECKS)]
    pub(crate) check: bool,
    /// First mark a restored cluster as production, so that it may delete expired backups. In any
    /// other cluster, accept the repository's unknown or missing backups
    #[arg(long, conflicts_with_all = ["off", "key_file", "force", "file"])]
    pub(crate) accept: bool,
    /// File with the key that encrypts FILE; created if it does not exist
    #[arg(long, value_name = "FILE", requires = "file", conflicts_with_all = ["StateBackupFlags", "off"])]
    pub(crate) key_file: Option<PathBuf>,
    /// Write this manager's state to FILE even if there is no quorum
    #[arg(short, long, requires = "file", conflicts_with_all = ["StateBackupFlags", "off"])]
    pub(crate) force: bool,
    /// Write only the cluster's state to this file, instead of backing up to the repository
    #[arg(requires = "key_file", conflicts_with_all = ["StateBackupFlags", "off"])]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct StateBackupFlags {
    /// A restic repository that no volume uses: s3:HOST/BUCKET, sftp:USER@HOST:/PATH, rest:URL, or
    /// a path on the leader
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// The secret with RESTIC_PASSWORD=… and the other credentials (default: cluster-backup)
    #[arg(long)]
    pub(crate) secret: Option<String>,
    /// Backup schedule in UTC: a five-field cron expression, @hourly or '@every 90m'; '' for never
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// Keep the last N backups. Without any --keep flag, all are kept
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_last: Option<u32>,
    /// Keep one backup for each of the last N hours
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_hourly: Option<u32>,
    /// Keep one backup for each of the last N days
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_daily: Option<u32>,
    /// Keep one backup for each of the last N weeks
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_weekly: Option<u32>,
    /// Keep one backup for each of the last N months
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_monthly: Option<u32>,
    /// Keep one backup for each of the last N years
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_yearly: Option<u32>,
    /// Also keep all backups that are newer than this (default 24h)
    #[arg(long, value_name = "DURATION", value_parser = milliseconds_or_zero)]
    #[arg(help_heading = heading::RETENTION)]
    pub(crate) keep_all_for: Option<u64>,
    /// Interval between repository checks; 0 for never (default 168h, a week)
    #[arg(long, value_name = "DURATION", value_parser = milliseconds_or_zero)]
    #[arg(help_heading = heading::CHECKS)]
    pub(crate) check_every: Option<u64>,
    /// Interval between restore tests; 0 for never (default 24h)
    #[arg(long, value_name = "DURATION", value_parser = milliseconds_or_zero)]
    #[arg(help_heading = heading::CHECKS)]
    pub(crate) verify_every: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Restore from this repository of `swarm backup --to`. Its images are loaded too, and this
    /// node starts paused
    #[arg(long, value_name = "URL", conflicts_with_all = ["key_file", "file"])]
    pub(crate) from: Option<String>,
    /// File with the content of the repository's secret (default: the environment variables
    /// RESTIC_PASSWORD and AWS_…)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key_file", "file"])]
    pub(crate) credentials: Option<PathBuf>,
    /// The restic snapshot to restore (default: the newest)
    #[arg(long, value_name = "ID", conflicts_with_all = ["key_file", "file"])]
    pub(crate) snapshot: Option<String>,
    /// File with the key of the backup
    #[arg(long, value_name = "FILE", required_unless_present = "from")]
    pub(crate) key_file: Option<PathBuf>,
    /// Only verify the backup, and show what it contains
    #[arg(long, visible_alias = "plan")]
    pub(crate) dry_run: bool,
    /// Address advertised to other nodes
    #[arg(long)]
    pub(crate) advertise_addr: Option<String>,
    /// Address to listen on
    #[arg(long)]
    pub(crate) listen_addr: Option<String>,
    /// The backup file
    #[arg(required_unless_present = "from")]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Join token, as printed by `shoal join-token`
    #[arg(long)]
    pub(crate) token: String,
    /// Address advertised to other nodes
    #[arg(long)]
    pub(crate) advertise_addr: Option<String>,
    /// Address to listen on
    #[arg(long)]
    pub(crate) listen_addr: Option<String>,
    /// Address or interface for traffic between containers (default: the advertised address)
    #[arg(long)]
    pub(crate) data_path_addr: Option<String>,
    /// Availability of the node
    #[arg(long)]
    pub(crate) availability: Option<Availability>,
    /// Address of a manager: HOST[:PORT]. With `--token none` on a manager: the new addresses of
    /// all nodes
    #[arg(required = true)]
    pub(crate) remote: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct JoinTokenArgs {
    /// Create a new token and invalidate the old one
    #[arg(long)]
    pub(crate) rotate: bool,
    /// Lifetime of the new token (e.g. 24h)
    #[arg(long, requires = "rotate")]
    pub(crate) expires: Option<String>,
    /// Maximum number of nodes that can join with the new token
    #[arg(long, requires = "rotate")]
    pub(crate) uses: Option<u64>,
    /// Only display the token
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Role that the token grants
    pub(crate) role: Role,
}

#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    /// Force a manager to leave, even if the cluster loses its quorum
    #[arg(short, long)]
    pub(crate) force: bool,
}

fn milliseconds_or_zero(text: &str) -> Result<u64, Expected> {
    let form = MILLISECONDS_OR_ZERO;
    (form.parse)(text).ok_or(Expected(form.expected))
}
