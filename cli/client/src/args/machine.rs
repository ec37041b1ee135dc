//! `shoal install`, `shoal uninstall` and `shoal machine …`.

use crate::args::cluster::{FoundingFlags, Role};
use crate::destination::Destination;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Only show what would change
    #[arg(long, visible_alias = "plan")]
    pub dry_run: bool,
    /// Add this user to the group `shoal`, whose members can use the daemon, which is equivalent to
    /// root access
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Only write the files for a distribution package, under DIR/usr
    #[arg(long, value_name = "DIR", conflicts_with = "user")]
    pub root: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UninstallArgs {
    /// Only show what would change
    #[arg(long, visible_alias = "plan")]
    pub dry_run: bool,
    /// Also delete all images, containers and volumes, the settings and the group
    #[arg(long)]
    pub purge: bool,
    /// Purge even if the machine has not left its cluster
    #[arg(short, long, requires = "purge")]
    pub force: bool,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum MachineCommand {
    /// Install Shoal on a machine, create a cluster there, and switch to a context for it
    Init(Box<MachineInitArgs>),
    /// Install Shoal on machines, and join them to the cluster
    Add(AddArgs),
    /// Upgrade all nodes to the client's version, one after the other
    Upgrade(UpgradeArgs),
    /// Reboot the machines of nodes, one after the other
    Reboot(RebootArgs),
    /// Replace a failed or running node with a new machine, which takes over its role, labels and
    /// data
    Replace(ReplaceArgs),
    /// Drain nodes, remove them from the cluster, and uninstall Shoal from their machines
    #[command(visible_alias = "remove")]
    Rm(RemoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BinaryFlags {
    /// Install this binary instead of the release that matches the client's version; repeat the
    /// flag for several architectures
    #[arg(long = "binary", value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AddressFlags {
    /// Address or interface advertised to other nodes (default: the one with a route to the
    /// managers)
    #[arg(long)]
    pub(crate) advertise_addr: Option<String>,
    /// Address or interface for traffic between containers (default: the advertised address)
    #[arg(long)]
    pub(crate) data_path_addr: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct MachineInitArgs {
    /// Name of the new context (default: the host)
    #[arg(long)]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) binaries: BinaryFlags,
    #[command(flatten)]
    pub(crate) founding: FoundingFlags,
    /// SSH destination, as root or as a user with sudo; HOST may end in :PORT
    #[arg(value_name = "USER@HOST")]
    pub(crate) destination: Destination,
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Role of the new nodes
    #[arg(long, default_value = "worker")]
    pub(crate) role: Role,
    #[command(flatten)]
    pub(crate) addresses: AddressFlags,
    #[command(flatten)]
    pub(crate) binaries: BinaryFlags,
    /// SSH destination, as root or as a user with sudo; HOST may end in :PORT
    #[arg(required = true, value_name = "USER@HOST")]
    pub(crate) destinations: Vec<Destination>,
}

#[derive(Debug, Args)]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    pub(crate) binaries: BinaryFlags,
    /// How long each upgraded daemon must keep running before the next node is upgraded
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub(crate) monitor: String,
}

#[derive(Debug, Args)]
pub(crate) struct RebootArgs {
    /// Only show which services would be unavailable
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) plan: bool,
    /// Reboot even if the managers or a replica group lose their quorum during the reboot
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Only show what data the node stores, and what would happen to it
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) plan: bool,
    /// Confirm that the old machine is powered off or reinstalled, so that its volumes can be
    /// recovered from standby copies and backups
    #[arg(long)]
    pub(crate) node_is_off: bool,
    /// Replace the node even if some of its data can't be transferred, or if it is the only ingress
    /// node that clients can reach
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Role of the new node (default: that of the old one)
    #[arg(long)]
    pub(crate) role: Option<Role>,
    #[command(flatten)]
    pub(crate) addresses: AddressFlags,
    #[command(flatten)]
    pub(crate) binaries: BinaryFlags,
    /// Name or ID of the old node
    pub(crate) node: String,
    /// SSH destination of the new machine, as root or as a user with sudo; HOST may end in :PORT
    #[arg(required_unless_present = "plan", value_name = "USER@HOST")]
    pub(crate) destination: Option<Destination>,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Also delete all images, containers and volumes on the machines
    #[arg(long)]
    pub(crate) purge: bool,
    /// Remove a node even if it stores volumes of services, is the only ingress node that clients
    /// can reach, or is the last node
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}
