//! Commands on images.

use crate::args::output::{FormatArgs, ListArgs};
use clap::{ArgAction, Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// User name (prompted for if omitted)
    #[arg(short, long)]
    pub(crate) username: Option<String>,
    /// Password (prompted for if omitted). Visible to other users of this machine: prefer
    /// --password-stdin
    #[arg(short, long, conflicts_with = "password_stdin")]
    pub(crate) password: Option<String>,
    /// Read the password from standard input
    #[arg(long)]
    pub(crate) password_stdin: bool,
    /// Registry as HOST[:PORT] (default: Docker Hub)
    pub(crate) server: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct LogoutArgs {
    /// Registry as HOST[:PORT] (default: Docker Hub)
    pub(crate) server: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// Signatures are never checked
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = ["true"])]
    pub(crate) disable_content_trust: Option<String>,
    /// All tags of the repository
    #[arg(short, long)]
    pub(crate) all_tags: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Platform of a multi-platform image (e.g. linux/arm64)
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM", hide_env = true)]
    pub(crate) platform: Option<String>,
    /// NAME[:TAG|@DIGEST]
    pub(crate) image: String,
}

#[derive(Debug, Args)]
pub(crate) struct PushArgs {
    #[command(flatten)]
    pub(crate) transfer: TransferArgs,
    /// Push the image to every node of the cluster instead of a registry
    #[arg(long, conflicts_with_all = ["all_tags", "compression"])]
    pub(crate) cluster: bool,
    /// Compression for uncompressed layers (default: gzip)
    #[arg(long, value_parser = ["gzip", "zstd"])]
    pub(crate) compression: Option<String>,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum RegistryCommand {
    /// List the repositories of a registry
    #[command(visible_aliases = ["list", "catalog"])]
    Ls {
        /// HOST[:PORT]
        server: String,
    },
    /// List the tags of a repository
    Tags {
        /// NAME
        repository: String,
    },
    /// List the signatures and other artifacts that refer to an image
    Referrers {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
        /// NAME[:TAG|@DIGEST]
        image: String,
    },
    /// Delete images from their registry, with all tags that point to them
    #[command(visible_alias = "remove")]
    Rm {
        /// NAME:TAG or NAME@DIGEST
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ImagesArgs {
    #[command(flatten)]
    pub(crate) list: ListArgs,
    /// Show all images, including intermediate ones
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show digests
    #[arg(long)]
    pub(crate) digests: bool,
    /// Show the platforms of each image
    #[arg(long, conflicts_with_all = ["digests", "quiet", "no_trunc", "format"])]
    pub(crate) tree: bool,
    /// Only show images of this repository
    pub(crate) repository: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RmiArgs {
    /// Only this platform (e.g. linux/arm64)
    #[arg(long, value_delimiter = ',')]
    pub(crate) platform: Vec<String>,
    /// Keep untagged parents
    #[arg(long)]
    pub(crate) no_prune: bool,
    /// Remove images even if stopped containers use them
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TagArgs {
    /// Name or ID
    pub(crate) source: String,
    /// NAME[:TAG]
    pub(crate) target: String,
}

#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    /// Only this platform (e.g. linux/arm64)
    #[arg(long, value_delimiter = ',')]
    pub(crate) platform: Vec<String>,
    /// Read from an archive or an OCI layout directory instead of standard input
    #[arg(short, long)]
    pub(crate) input: Option<PathBuf>,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// Platform of the image (e.g. linux/arm64)
    #[arg(long)]
    pub(crate) platform: Option<String>,
    /// Apply a Dockerfile instruction to the image (e.g. 'CMD ["/bin/sh"]')
    #[arg(short, long = "change")]
    pub(crate) changes: Vec<String>,
    /// Set the message in the image's history
    #[arg(short, long, default_value = "")]
    pub(crate) message: String,
    /// Archive to import: a file, a URL, or `-` for standard input
    pub(crate) file: PathBuf,
    /// NAME[:TAG]
    pub(crate) reference: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SaveArgs {
    /// Write to a file instead of standard output
    #[arg(short, long)]
    pub(crate) output: Option<PathBuf>,
    /// Only this platform (e.g. linux/arm64)
    #[arg(long, value_delimiter = ',')]
    pub(crate) platform: Vec<String>,
    /// Names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    #[command(flatten)]
    pub(crate) format: FormatArgs,
    /// Only this platform (e.g. linux/arm64)
    #[arg(long, value_delimiter = ',')]
    pub(crate) platform: Vec<String>,
    /// Names or IDs
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Only this platform (e.g. linux/arm64)
    #[arg(long, value_delimiter = ',')]
    pub(crate) platform: Vec<String>,
    /// Print sizes and dates in a human-readable format
    #[arg(short = 'H', long, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value_t = true, default_missing_value = "true")]
    pub(crate) human: bool,
    /// Only display IDs
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Name or ID
    pub(crate) image: String,
}

#[derive(Debug, Args)]
pub(crate) struct SearchArgs {
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Filter output: KEY=VALUE
    #[arg(short, long = "filter")]
    pub(crate) filters: Vec<String>,
    /// Maximum number of results
    #[arg(long)]
    pub(crate) limit: Option<i64>,
    /// Search term; begin with REGISTRY/ to search a registry other than Docker Hub
    pub(crate) term: String,
}

#[derive(Debug, Args)]
pub(crate) struct CommitArgs {
    /// Author of the image
    #[arg(short, long)]
    pub(crate) author: Option<String>,
    /// Apply a Dockerfile instruction to the image
    #[arg(short, long = "change")]
    pub(crate) changes: Vec<String>,
    /// Set the message in the image's history
    #[arg(short, long)]
    pub(crate) message: Option<String>,
    /// Do not pause the container during the commit
    #[arg(long)]
    pub(crate) no_pause: bool,
    /// The older form of --no-pause
    #[arg(short, long, hide = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
          default_value_t = true, default_missing_value = "true")]
    pub(crate) pause: bool,
    /// Name or ID
    pub(crate) container: String,
    /// NAME[:TAG]
    pub(crate) reference: Option<String>,
}
