//! `shoal stack …`

use super::heading;
pub(crate) use super::here::HERE;
use super::output::ListArgs;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum StackCommand {
    /// Create a stack from Compose files, or update it
    #[command(visible_alias = "up")]
    Deploy {
        #[command(flatten)]
        args: DeployArgs,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
    },
    /// List stacks
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
    },
    /// List the tasks of a stack
    Ps {
        #[command(flatten)]
        list: ListArgs,
        /// Do not map IDs to names
        #[arg(long)]
        no_resolve: bool,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
    },
    /// List the services of a stack
    Services {
        #[command(flatten)]
        list: ListArgs,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
    },
    /// Remove the services, secrets, configs and networks of stacks; volumes are kept
    ///
    /// Services stop in the reverse order of `depends_on`.
    #[command(visible_aliases = ["remove", "down"])]
    Rm {
        /// Do not wait for the tasks to stop
        #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
        detach: Option<bool>,
        /// Then restart the Docker containers that `deploy --from-docker` stopped, with the data
        /// that they had in Docker
        #[arg(long, conflicts_with = "detach")]
        back_to_docker: bool,
        #[arg(required = true, value_name = "STACK")]
        stacks: Vec<String>,
    },
    /// Show the logs of all services of a stack
    Logs {
        #[command(flatten)]
        logs: super::container::LogFlags,
        /// Only lines that match this regular expression, searched on the nodes; (?i) ignores case
        #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
        grep: Option<String>,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
    },
    /// List the stored versions of a stack
    History {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
        /// Print the resolved file of this version instead
        #[arg(long, value_name = "VERSION", conflicts_with = "format")]
        show: Option<u64>,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
    },
    /// Print the end of the build log of a stack's version
    BuildLog {
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
        /// The version (default: the current one)
        version: Option<u64>,
    },
    /// Compare two versions of a stack
    Diff {
        /// Show the values of the stack's variables instead of their names
        #[arg(long)]
        show_values: bool,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
        /// The older version (default: the one before TO)
        from: Option<u64>,
        /// The newer version (default: the current one)
        to: Option<u64>,
    },
    /// Deploy an earlier version of a stack again
    Rollback(RollbackArgs),
    /// Roll out a stack's canary version to all services
    Promote(DecisionArgs),
    /// Abort a stack's canary or unfinished deployment, and roll its services back
    Abort(DecisionArgs),
    /// Watch the deployment of a stack until it finishes
    Wait {
        /// Suppress progress output
        #[arg(short, long)]
        quiet: bool,
        /// Name of the stack; . means the current directory's stack
        #[arg(default_value = HERE)]
        stack: String,
    },
    /// Validate Compose files, and print the merged result
    Config(ConfigArgs),
    /// Grant an exception: let a stack's deployers use a host path, or an object that is not part
    /// of the stack
    Allow {
        #[command(flatten)]
        flags: AllowedFlags,
        /// A secret that the stack may use for backups to that repository, but can't read
        #[arg(long, value_name = "NAME", requires = "backup")]
        backup_secret: Option<String>,
        /// Name of the stack, or a prefix followed by *
        #[arg(value_name = "STACK")]
        stacks: String,
    },
    /// Revoke exceptions of a stack; running services are not changed
    Disallow {
        #[command(flatten)]
        flags: AllowedFlags,
        /// The name or prefix that `stack allow` was given
        #[arg(value_name = "STACK")]
        stacks: String,
    },
    /// List the exceptions that stacks have been granted
    Allowances {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
        /// Only the exceptions that apply to this stack
        stack: Option<String>,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct AllowedFlags {
    /// Exactly this host path, as the source of a bind mount
    #[arg(long, value_name = "PATH[:ro]")]
    pub(crate) bind: Vec<String>,
    /// A network that belongs to another stack, or to no stack
    #[arg(long, value_name = "NAME")]
    pub(crate) network: Vec<String>,
    /// A secret that belongs to another stack, or to no stack
    #[arg(long, value_name = "NAME")]
    pub(crate) secret: Vec<String>,
    /// A config that belongs to another stack, or to no stack
    #[arg(long, value_name = "NAME")]
    pub(crate) config: Vec<String>,
    /// A volume that is not named after the stack, or that has a driver or options
    #[arg(long, value_name = "NAME")]
    pub(crate) volume: Vec<String>,
    /// A service that the stack's routes may use for forward authentication
    #[arg(long, value_name = "SERVICE")]
    pub(crate) forward_auth: Vec<String>,
    /// The images of a repository, or of all repositories that match a prefix followed by *
    #[arg(long, value_name = "NAME")]
    pub(crate) image: Vec<String>,
    /// A repository for the backups of the stack's volumes
    #[arg(long, value_name = "LOCATION")]
    pub(crate) backup: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// The version to return to (default: the last earlier one that completed)
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: Option<u64>,
    /// Also restore that version's secrets and variables (default: keep their current values)
    #[arg(long)]
    pub(crate) restore_secrets: bool,
    /// Also roll back this service even though it has data (default: prompt, unless it is a web
    /// application that the project builds)
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    pub(crate) include: Vec<String>,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Name of the stack; . means the current directory's stack
    #[arg(default_value = HERE)]
    pub(crate) stack: String,
}

#[derive(Debug, Args)]
pub(crate) struct DecisionArgs {
    /// Exit without waiting for the services; the cluster finishes the operation
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Name of the stack; . means the current directory's stack
    #[arg(default_value = HERE)]
    pub(crate) stack: String,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FileFlags {
    /// A Compose file, or - for standard input; later files override earlier ones (default:
    /// $COMPOSE_FILE, or compose.yaml and its override)
    #[arg(
        short,
        long,
        visible_short_alias = 'f',
        alias = "file",
        value_delimiter = ',',
        value_name = "FILE"
    )]
    #[arg(help_heading = heading::FILES)]
    pub(crate) compose_file: Vec<PathBuf>,
    /// Read variables from this file instead of the .env beside the first Compose file
    #[arg(long, value_name = "FILE", help_heading = heading::FILES)]
    pub(crate) env_file: Vec<PathBuf>,
    /// Set for a target with an `env_file`: the files that services get in place of `.env`.
    #[arg(skip)]
    pub(crate) target_env_files: Vec<PathBuf>,
    /// Enable a profile, or all profiles with * (default: $COMPOSE_PROFILES)
    #[arg(long, help_heading = heading::FILES)]
    pub(crate) profile: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    pub(crate) files: FileFlags,
    /// Only merge the files, and leave variables as they are
    #[arg(long)]
    pub(crate) skip_interpolation: bool,
    /// Print the JSON schema of Shoal's x- keys instead, for your editor
    #[arg(long, exclusive = true)]
    pub(crate) schema: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DeployArgs {
    #[command(flatten)]
    pub(crate) files: FileFlags,
    /// Which values to use if .env, an env_file or a secret's file differs from what the cluster
    /// has stored (default: prompt)
    #[arg(long, value_enum, value_name = "WHOSE", help_heading = heading::FILES)]
    pub(crate) variables: Option<VariableChoice>,
    /// When to look up the digest of an image
    #[arg(long, value_enum, default_value_t = Resolve::Always, help_heading = heading::IMAGES)]
    pub(crate) resolve_image: Resolve,
    /// Send registry credentials to the nodes
    #[arg(long, help_heading = heading::IMAGES)]
    pub(crate) with_registry_auth: bool,
    /// Upload bind-mounted files at or below this path, even though it is outside the project
    #[arg(long, value_name = "PATH", help_heading = heading::FILES)]
    pub(crate) allow_read: Vec<PathBuf>,
    /// Build images even if they exist, or their sources have not changed
    #[arg(long, help_heading = heading::IMAGES)]
    pub(crate) build: bool,
    /// Do not build images
    #[arg(long, conflicts_with = "build", help_heading = heading::IMAGES)]
    pub(crate) no_build: bool,
    /// Deploy the new version as a canary that gets this percentage of the routes' requests (e.g.
    /// 10%), until `stack promote` or `stack abort`
    #[arg(long, value_name = "PERCENT", value_parser = super::service::percent, conflicts_with = "plan")]
    #[arg(help_heading = heading::RELEASE)]
    pub(crate) canary: Option<u8>,
    /// Promote the canary after this long, such as 10m, if it has had enough requests and fails no
    /// more often than the stable version
    #[arg(long, value_name = "DURATION", requires = "canary", help_heading = heading::RELEASE)]
    pub(crate) promote_after: Option<String>,
    /// Create the stack as a preview, which is removed with its volumes this long after its last
    /// deployment, such as 3d
    #[arg(long, value_name = "DURATION", help_heading = heading::RELEASE)]
    pub(crate) expires: Option<String>,
    /// Migrate the project from Docker Compose or Swarm on the nodes: stop its containers, and
    /// deploy it with their images, secrets and a copy of their data
    #[arg(long, conflicts_with_all = ["canary", "expires", "detach"], help_heading = heading::DATA)]
    pub(crate) from_docker: bool,
    /// Restore new volumes from the backups stored under their names in their repositories: the
    /// newest backups, or these snapshots
    #[arg(
        long,
        value_name = "SNAPSHOT",
        num_args = 0..=1,
        require_equals = true,
        value_delimiter = ',',
        conflicts_with_all = ["from_docker", "expires"]
    )]
    #[arg(help_heading = heading::DATA)]
    pub(crate) restore: Option<Vec<String>>,
    /// Print the log of each build while it runs, and not only if it fails
    #[arg(long, conflicts_with = "quiet", help_heading = heading::IMAGES)]
    pub(crate) verbose: bool,
    /// Description of this release for the history, events and alerts (default: the subject of the
    /// commit)
    #[arg(short, long, value_name = "TEXT", help_heading = heading::RELEASE)]
    pub(crate) message: Option<String>,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
}

// What a deployment and a rollback have in common.
#[derive(Debug, Clone, Args)]
pub(crate) struct WaitFlags {
    /// Remove the services, routes, secrets and configs that the stack no longer has
    #[arg(long)]
    pub(crate) prune: bool,
    /// Continue even if a service would start without data that exists in Shoal, in Docker or in
    /// backups
    #[arg(long, help_heading = heading::DATA)]
    pub(crate) ignore_existing_data: bool,
    /// Show what would change, and whether it fits; change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) plan: bool,
    /// Show the values of the stack's variables instead of their names, and the old values in a
    /// plan
    #[arg(long)]
    pub(crate) show_values: bool,
    /// Exit without waiting for the services; the cluster finishes the deployment
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) detach: Option<bool>,
    /// Stop the deployment and fail if it has not converged after this long, such as 5m
    #[arg(long, value_name = "DURATION")]
    pub(crate) timeout: Option<String>,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Resolve {
    Always,
    Changed,
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum VariableChoice {
    Local,
    Stored,
}
