//! Flags of `build` and `builder`.

use super::heading;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum BuilderCommand {
    /// Build an image from a Dockerfile
    Build(Box<BuildArgs>),
    /// Remove build cache
    Prune {
        /// Also remove the cache of images that still exist
        #[arg(short, long)]
        all: bool,
        /// Amount of disk space to keep for the cache
        #[arg(long, visible_alias = "reserved-space")]
        keep_storage: Option<String>,
        #[command(flatten)]
        args: super::output::SafePruneArgs,
    },
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct BuildArgs {
    /// A directory, the URL of a git repository or an archive, or - for an archive or a Dockerfile
    /// on standard input
    pub(crate) context: String,
    /// Name for the image: NAME[:TAG]
    #[arg(short, long)]
    pub(crate) tag: Vec<String>,
    /// Build for this stack; required unless you are an admin. Image names become
    /// stack.invalid/STACK/NAME
    #[arg(long, value_name = "STACK")]
    pub(crate) stack: Option<String>,
    /// The Dockerfile, or - for standard input (default: CONTEXT/Dockerfile)
    #[arg(short, long)]
    pub(crate) file: Option<String>,
    /// Stage to build (default: the last)
    #[arg(long)]
    pub(crate) target: Option<String>,
    /// Value for an ARG: NAME[=VALUE]
    #[arg(long, help_heading = heading::INPUTS)]
    pub(crate) build_arg: Vec<String>,
    /// Secret for RUN --mount=type=secret: id=ID[,src=FILE|,env=NAME]
    #[arg(long, help_heading = heading::INPUTS)]
    pub(crate) secret: Vec<String>,
    /// Agent or keys for RUN --mount=type=ssh: default or ID[=SOCKET|KEY[,KEY]]
    #[arg(long, help_heading = heading::INPUTS)]
    pub(crate) ssh: Vec<String>,
    /// Named context for FROM or --from: NAME=DIRECTORY, NAME=URL, NAME=docker-image://IMAGE or
    /// NAME=oci-layout://PATH
    #[arg(long, help_heading = heading::INPUTS)]
    pub(crate) build_context: Vec<String>,
    /// Export the result instead of storing an image: DIRECTORY, -,
    /// type=local|tar|oci|docker,dest=PATH or type=image|registry
    #[arg(short, long, conflicts_with = "check", help_heading = heading::OUTPUT)]
    pub(crate) output: Vec<String>,
    /// Annotation for the image: KEY=VALUE, or LEVEL:KEY=VALUE with index, manifest or
    /// manifest-descriptor
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) annotation: Vec<String>,
    /// Label for the image: KEY=VALUE
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) label: Vec<String>,
    /// Platforms to build for; in a cluster, each is built on a node of that platform
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM", value_delimiter = ',')]
    pub(crate) platform: Vec<String>,
    /// Always pull base images
    #[arg(long, help_heading = heading::INPUTS)]
    pub(crate) pull: bool,
    /// Run every step, even if its result is cached
    #[arg(long, help_heading = heading::CACHE)]
    pub(crate) no_cache: bool,
    /// Stages to build without the cache
    #[arg(long, value_delimiter = ',', help_heading = heading::CACHE)]
    pub(crate) no_cache_filter: Vec<String>,
    /// Image or cache whose steps are reused: NAME, type=registry,ref=NAME or
    /// type=local,src=DIRECTORY
    #[arg(long, help_heading = heading::CACHE)]
    pub(crate) cache_from: Vec<String>,
    /// Export the steps for --cache-from: NAME, type=registry,ref=NAME or
    /// type=local,dest=DIRECTORY; also mode=max, ignore-error=true
    #[arg(long, help_heading = heading::CACHE)]
    pub(crate) cache_to: Vec<String>,
    /// Allow extra privileges for RUN steps
    #[arg(long, value_delimiter = ',', value_parser = ["security.insecure", "network.host"])]
    #[arg(help_heading = heading::RUN_STEPS)]
    pub(crate) allow: Vec<String>,
    /// Check the Dockerfile for mistakes, and build nothing
    #[arg(long)]
    pub(crate) check: bool,
    /// Instead of building: check the Dockerfile, outline what the target needs, or list the
    /// targets
    #[arg(long, value_parser = ["build", "check", "outline", "targets"])]
    pub(crate) call: Option<String>,
    /// Push the image under each of its names
    #[arg(long, requires = "tag", help_heading = heading::OUTPUT)]
    pub(crate) push: bool,
    /// Store the image on the node (the default)
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) load: bool,
    /// Attest how the image was built: true, false, mode=min or mode=max
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) provenance: Option<String>,
    /// Attest the image's components: true, false or generator=IMAGE
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) sbom: Option<String>,
    /// Attestation: type=provenance|sbom[,OPTION=VALUE]
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) attest: Vec<String>,
    /// The daemon is the only builder
    #[arg(long, hide = true, value_parser = ["default"])]
    pub(crate) builder: Option<String>,
    /// Signatures of base images are never checked
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = ["true"])]
    pub(crate) disable_content_trust: Option<String>,
    /// Compress the context with gzip on its way to the daemon
    #[arg(long, help_heading = heading::INPUTS)]
    pub(crate) compress: bool,
    /// Merge the new layers into one
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) squash: bool,
    /// Only print the image ID
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Type of progress output; auto means tty on a terminal, and otherwise the output of Docker's
    /// classic builder
    #[arg(long, env = "BUILDKIT_PROGRESS", value_parser = ["auto", "plain", "tty", "rawjson", "quiet", "none"])]
    pub(crate) progress: Option<String>,
    /// Write the image ID to a file
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) iidfile: Option<PathBuf>,
    /// Write the image's ID and names to a file, as JSON
    #[arg(long, help_heading = heading::OUTPUT)]
    pub(crate) metadata_file: Option<PathBuf>,
    /// Remove the containers of RUN steps; --rm=false keeps them
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::RUN_STEPS)]
    pub(crate) rm: Option<bool>,
    /// Remove the containers of RUN steps even with --rm=false
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) force_rm: bool,
    /// Network of RUN steps
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) network: Option<String>,
    /// Line for /etc/hosts of RUN steps: HOST:IP
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) add_host: Vec<String>,
    /// Memory limit of RUN steps
    #[arg(short, long, help_heading = heading::RUN_STEPS)]
    pub(crate) memory: Option<String>,
    /// Limit on memory plus swap (-1 for unlimited swap)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RUN_STEPS)]
    pub(crate) memory_swap: Option<String>,
    /// Size of /dev/shm
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) shm_size: Option<String>,
    /// CPU weight of RUN steps
    #[arg(short, long, help_heading = heading::RUN_STEPS)]
    pub(crate) cpu_shares: Option<i64>,
    /// CPU time of RUN steps per period, in microseconds
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) cpu_quota: Option<i64>,
    /// Length of a CPU period, in microseconds
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) cpu_period: Option<i64>,
    /// CPUs of RUN steps (0-3, 0,1)
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) cpuset_cpus: Option<String>,
    /// Memory nodes of RUN steps (0-3, 0,1)
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) cpuset_mems: Option<String>,
    /// Parent control group of RUN steps
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) cgroup_parent: Option<String>,
    /// Security option of RUN steps, as for `run`
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) security_opt: Vec<String>,
    /// Isolation of RUN steps; Linux has only default
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) isolation: Option<String>,
    /// Resource limit of RUN steps: NAME=SOFT[:HARD]
    #[arg(long, help_heading = heading::RUN_STEPS)]
    pub(crate) ulimit: Vec<String>,
    /// The text of the Dockerfile, from a Compose file.
    #[arg(skip)]
    pub(crate) dockerfile: Option<String>,
    /// Secrets by id, from a Compose file.
    #[arg(skip)]
    pub(crate) given_secrets: Vec<(String, Vec<u8>)>,
    /// Selects the files of the build context when a deployment builds the image.
    #[arg(skip)]
    pub(crate) filter: Option<crate::checkout::ContextFilter>,
    /// The repository name under which the builder records the memory usage of a deployment's
    /// build.
    #[arg(skip)]
    pub(crate) measured_as: Option<String>,
}
