//! Commands that have two names, such as `shoal run` and `shoal container run`, and their groups.

use crate::args::output::{PruneArgs, SafePruneArgs};
use crate::args::{cluster, container, image};
use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum SwarmCommand {
    /// Create a new cluster with this machine as its first manager
    Init(cluster::InitArgs),
    /// Join this machine to a cluster
    Join(cluster::JoinArgs),
    /// Show or rotate join tokens
    JoinToken(cluster::JoinTokenArgs),
    /// Leave the cluster
    Leave(cluster::LeaveArgs),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum SwarmGroup {
    #[command(flatten)]
    Membership(SwarmCommand),
    /// Change the settings of the cluster
    Update(cluster::SwarmUpdateArgs),
    /// Unlock this manager; reads the key from standard input
    Unlock,
    /// Show or rotate the unlock key
    UnlockKey {
        /// Replace the key
        #[arg(long)]
        rotate: bool,
        /// Only display the key
        #[arg(short, long)]
        quiet: bool,
    },
    /// Show or rotate the root certificate
    Ca(cluster::CaArgs),
    /// Back up the cluster's state now and save the backup settings, or write the state to a file
    Backup(cluster::BackupArgs),
    /// Restore a cluster from a backup, with this machine as its only manager
    Restore(cluster::RestoreArgs),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ContainerCommand {
    /// List containers
    #[command(visible_aliases = ["list", "ps"])]
    Ls(container::PsArgs),
    /// Display detailed information on containers
    Inspect(container::InspectArgs),
    /// Remove all stopped containers
    Prune(PruneArgs),
    #[command(flatten)]
    Action(ContainerAction),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ContainerAction {
    /// Create and run a container
    #[command(
        disable_help_flag = true,
        override_usage = "shoal run [OPTIONS] <IMAGE> [COMMAND]..."
    )]
    Run(Box<container::RunArgs>),
    /// Create a container
    #[command(
        disable_help_flag = true,
        override_usage = "shoal create [OPTIONS] <IMAGE> [COMMAND]..."
    )]
    Create(Box<container::CreateArgs>),
    /// Start stopped containers
    Start(container::StartArgs),
    /// Fetch the logs of a container, or of a service
    Logs(container::LogsArgs),
    /// Run a command in a running container
    Exec(container::ExecArgs),
    /// Stop running containers
    Stop(container::StopArgs),
    /// Restart containers
    Restart(container::StopArgs),
    /// Send a signal to running containers
    Kill(container::KillArgs),
    /// Wait until containers stop and print their exit codes
    Wait(container::Names),
    /// Remove containers
    #[command(alias = "remove")]
    Rm(container::RmArgs),
    /// Connect the terminal to a running container
    Attach(container::AttachArgs),
    /// Freeze all processes of containers
    Pause(container::Names),
    /// Resume paused containers
    Unpause(container::Names),
    /// Change the limits or the restart policy of containers
    Update(Box<container::UpdateArgs>),
    /// Copy files between a container and this machine
    Cp(container::CpArgs),
    /// Create an image from a container's changes
    Commit(image::CommitArgs),
    /// Show the resource usage of containers, live
    Stats(container::StatsArgs),
    /// List the processes of a container, or show the load of the cluster, live
    Top(container::TopArgs),
    /// Rename a container
    Rename {
        /// Name or ID
        container: String,
        /// The new name
        name: String,
    },
    /// List the published ports of a container
    Port {
        /// Name or ID
        container: String,
        /// Only this port of the container: PORT[/PROTOCOL]
        port: Option<String>,
    },
    /// List the files that a container has changed
    Diff {
        /// Name or ID
        container: String,
    },
    /// Write a container's file system as a tar archive
    Export {
        /// Write to a file instead of standard output
        #[arg(short, long)]
        output: Option<PathBuf>,
        /// Name or ID
        container: String,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ImageCommand {
    /// List images
    #[command(visible_alias = "list")]
    Ls(image::ImagesArgs),
    /// Remove images
    #[command(visible_aliases = ["remove", "rmi"])]
    Rm(image::RmiArgs),
    /// Display detailed information on images
    Inspect(image::InspectArgs),
    /// Remove unused images
    Prune {
        /// Also remove unused images that have tags
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        args: SafePruneArgs,
    },
    #[command(flatten)]
    Action(ImageAction),
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ImageAction {
    /// Build an image from a Dockerfile
    Build(Box<super::build::BuildArgs>),
    /// Download an image from a registry
    Pull(image::TransferArgs),
    /// Upload an image to a registry
    Push(image::PushArgs),
    /// Create a tag that refers to an image
    Tag(image::TagArgs),
    /// Load images from a docker-archive or OCI archive
    Load(image::LoadArgs),
    /// Create an image from a root file system archive
    Import(image::ImportArgs),
    /// Write images to a tar archive
    Save(image::SaveArgs),
    /// Show the history of an image
    History(image::HistoryArgs),
}
