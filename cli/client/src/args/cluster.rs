//! Commands on nodes and membership.

use super::expected::Expected;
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
    /// Show what fills the disks of nodes
    Df(super::usage::DfArgs),
    /// Remove unused images and the build cache from nodes; what services need stays
    Prune(super::usage::NodePruneArgs),
    /// Move all tasks off nodes, each service in its update order, and give them no new ones
    Drain {
        /// First move the volumes of services to other nodes, while their tasks run
        #[arg(long)]
        move_volumes: bool,
        /// Drain although tasks have their volumes there; they stop until the node is activated
        #[arg(short, long, conflicts_with = "move_volumes")]
        force: bool,
        /// Stop what is left after this time; 0 stops everything at once [default: 10m]
        #[arg(long, value_name = "DURATION")]
        timeout: Option<String>,
        /// Return without waiting for the tasks to move
        #[arg(short, long)]
        detach: bool,
        /// Show where the tasks would go and whether they all fit, and change nothing
        #[arg(long, conflicts_with_all = ["timeout", "detach"])]
        plan: bool,
        /// Names or IDs (`self` for the current node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Show what the death of a node would cost: the quorum, services and data
    WhatIf {
        /// Name or ID (`self` for the current node)
        node: String,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Let drained or paused nodes take tasks again
    Activate {
        /// Names or IDs (`self` for the current node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Confirm that unreachable nodes are switched off, so that their fenced tasks are replaced at
    /// once, and after a recovery no volume waits for them
    DeclareOff {
        /// Names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Say which machine is the node, after a clone of it was booted; the other keeps its data
    Choose {
        /// Name or ID (`self` for the current node)
        node: String,
        /// Address of the machine, as `shoal status` shows it
        machine: String,
    },
    /// Say which node has the data of a path that services bind; nothing is copied
    AssignPath {
        /// The node that had this data, if several have their own
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
        /// Name or ID (`self` for the current node)
        node: String,
        /// Absolute path on that node; the paths below it go with it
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
    /// Make this manager the only one, after the others are lost for good
    #[arg(long)]
    pub(crate) force_new_cluster: bool,
    /// Only show what the new cluster would keep and lose
    #[arg(long, requires = "force_new_cluster")]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FoundingFlags {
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
    /// Address pool for network subnets (default 10.0.0.0/8)
    #[arg(long = "default-addr-pool", value_name = "BLOCK")]
    pub(crate) address_pools: Vec<String>,
    /// Prefix length of subnets allocated from the pool (default 24)
    #[arg(long = "default-addr-pool-mask-length", value_name = "LENGTH")]
    pub(crate) subnet_length: Option<u8>,
    /// UDP port of WireGuard on all nodes (default 4789)
    #[arg(long, value_name = "PORT")]
    pub(crate) data_path_port: Option<u16>,
    /// Address pool for the nodes' mesh addresses (default 10.255.0.0/16)
    #[arg(long, value_name = "BLOCK")]
    pub(crate) mesh_pool: Option<String>,
    /// Interval between WireGuard key rotations (default 168h)
    #[arg(long, value_name = "DURATION")]
    pub(crate) key_rotation: Option<String>,
    /// Require a key to start a stopped manager
    #[arg(long)]
    pub(crate) autolock: bool,
    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

#[derive(Debug, Args)]
pub(crate) struct SwarmUpdateArgs {
    /// Require a key to start a stopped manager
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) autolock: Option<bool>,
    #[command(flatten)]
    pub(crate) settings: SettingFlags,
    #[command(flatten)]
    pub(crate) traefik: TraefikFlags,
}

/// Those of Traefik's own settings that decide what its labels open.
#[derive(Debug, Args)]
pub(crate) struct TraefikFlags {
    /// Also open the services that lack the label traefik.enable
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) traefik_exposed_by_default: Option<bool>,
    /// Open only the services with one of these labels; replaces the list; or none
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) traefik_public_label: Vec<String>,
    /// An unknown label that protects nothing: NAME, NAME=VALUE or PREFIX*; replaces the list; or
    /// none
    #[arg(long, value_name = "LABEL")]
    pub(crate) traefik_harmless_label: Vec<String>,
    /// What an entry point of Traefik was: http, https or private; replaces the list; or none
    #[arg(long, value_name = "NAME=KIND")]
    pub(crate) traefik_entrypoint: Vec<String>,
    /// A config with a file of Traefik's file provider; replaces the list; or none
    #[arg(long, value_name = "CONFIG")]
    pub(crate) traefik_config: Vec<String>,
    /// List what Traefik's labels open, but do not ask
    #[arg(short, long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AuthorityFlags {
    /// Validity period of node certificates
    #[arg(long, value_name = "DURATION")]
    pub(crate) cert_expiry: Option<String>,
    /// A service that signs certificates: protocol=cfssl,url=URL[,cacert=FILE][,profile=NAME], or
    /// none
    #[arg(long, value_name = "SPEC")]
    pub(crate) external_ca: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SettingFlags {
    #[command(flatten)]
    pub(crate) authority: AuthorityFlags,
    /// Number of Raft snapshots kept beside the newest
    #[arg(long, value_name = "NUMBER")]
    pub(crate) max_snapshots: Option<u64>,
    /// Period of the nodes' heartbeats
    #[arg(long, value_name = "DURATION")]
    pub(crate) dispatcher_heartbeat: Option<String>,
    /// How long the leader may be silent before an election, in steps of 50 ms (default 10). Raise
    /// it for managers that are far apart. Each manager applies it when it restarts
    #[arg(long, value_name = "NUMBER")]
    pub(crate) election_tick: Option<u32>,
    /// Number of log entries between Raft snapshots
    #[arg(long, value_name = "NUMBER")]
    pub(crate) snapshot_interval: Option<u64>,
    /// Number of finished tasks kept per slot; -1: all
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(crate) task_history_limit: Option<i64>,
    /// Whether tasks reach the cloud's metadata service without asking for it: closed (in a new
    /// cluster) or open
    #[arg(long, value_name = "MODE")]
    pub(crate) cloud_metadata: Option<shoal_wire::docker::settings::CloudMetadata>,
    /// Believe the forwarded headers of these peers of the ingress nodes; replaces the list; or
    /// none
    #[arg(long, value_name = "CIDR")]
    pub(crate) trusted_proxy: Vec<String>,
    /// Expect the PROXY protocol from trusted proxies
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) proxy_protocol: Option<bool>,
    /// Log each request of the routes on its ingress node
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) access_log: Option<bool>,
    /// Make routes from Traefik's labels on services
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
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
    /// Its ECDSA or RSA key, in PEM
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
    /// Make no more backups to the repository; those in it stay
    #[arg(long, conflicts_with = "StateBackupFlags")]
    pub(crate) off: bool,
    /// Check the repository and rehearse a restore now, instead of making a backup
    #[arg(long, conflicts_with_all = ["off", "key_file", "force", "file"])]
    pub(crate) check: bool,
    /// First tell a restored cluster that it is the real one, and may remove old backups. Any other
    /// cluster takes its repository as it is, with unknown or missing backups
    #[arg(long, conflicts_with_all = ["off", "key_file", "force", "file"])]
    pub(crate) accept: bool,
    /// File with the key that encrypts FILE; created if it does not exist
    #[arg(long, value_name = "FILE", requires = "file", conflicts_with_all = ["StateBackupFlags", "off"])]
    pub(crate) key_file: Option<PathBuf>,
    /// Write this manager's state to FILE even if there is no quorum
    #[arg(short, long, requires = "file", conflicts_with_all = ["StateBackupFlags", "off"])]
    pub(crate) force: bool,
    /// Write the state alone to this file, instead of to the repository
    #[arg(requires = "key_file", conflicts_with_all = ["StateBackupFlags", "off"])]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct StateBackupFlags {
    /// A repository of restic that no volume uses: s3:HOST/BUCKET, sftp:USER@HOST:/PATH, rest:URL,
    /// or a path on the leader
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// The secret with RESTIC_PASSWORD=… and the other credentials (default: cluster-backup)
    #[arg(long)]
    pub(crate) secret: Option<String>,
    /// When to back up, in UTC: five fields of cron, @hourly or '@every 90m'; '' for never
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// Keep the last N backups. Without any --keep flag, all are kept
    #[arg(long, value_name = "N")]
    pub(crate) keep_last: Option<u32>,
    /// Keep one backup of each of the last N hours
    #[arg(long, value_name = "N")]
    pub(crate) keep_hourly: Option<u32>,
    /// Keep one backup of each of the last N days
    #[arg(long, value_name = "N")]
    pub(crate) keep_daily: Option<u32>,
    /// Keep one backup of each of the last N weeks
    #[arg(long, value_name = "N")]
    pub(crate) keep_weekly: Option<u32>,
    /// Keep one backup of each of the last N months
    #[arg(long, value_name = "N")]
    pub(crate) keep_monthly: Option<u32>,
    /// Keep one backup of each of the last N years
    #[arg(long, value_name = "N")]
    pub(crate) keep_yearly: Option<u32>,
    /// Beside those, keep all backups that are younger than this (default 24h)
    #[arg(long, value_name = "DURATION", value_parser = milliseconds_or_zero)]
    pub(crate) keep_all_for: Option<u64>,
    /// Time between two checks of the repository; 0: never (default 168h, a week)
    #[arg(long, value_name = "DURATION", value_parser = milliseconds_or_zero)]
    pub(crate) check_every: Option<u64>,
    /// Time between two rehearsals of a restore; 0: never (default 24h)
    #[arg(long, value_name = "DURATION", value_parser = milliseconds_or_zero)]
    pub(crate) verify_every: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The repository of `swarm backup --to`. Its images are loaded too, and this node begins
    /// paused
    #[arg(long, value_name = "URL", conflicts_with_all = ["key_file", "file"])]
    pub(crate) from: Option<String>,
    /// File with the content of the repository's secret (default: RESTIC_PASSWORD and AWS_… of the
    /// environment)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key_file", "file"])]
    pub(crate) credentials: Option<PathBuf>,
    /// The snapshot in the repository (default: the newest)
    #[arg(long, value_name = "ID", conflicts_with_all = ["key_file", "file"])]
    pub(crate) snapshot: Option<String>,
    /// File with the key of the backup
    #[arg(long, value_name = "FILE", required_unless_present = "from")]
    pub(crate) key_file: Option<PathBuf>,
    /// Only verify the backup, and show what it holds
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Address advertised to other nodes
    #[arg(long)]
    pub(crate) advertise_addr: Option<String>,
    /// Address to listen on
    #[arg(long)]
    pub(crate) listen_addr: Option<String>,
    /// The backup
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
