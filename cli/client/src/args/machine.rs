//! `shoal install`, `shoal uninstall` and `shoal machine …`.

use crate::args::cluster::{FoundingFlags, Role};
use crate::destination::Destination;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Only show what would change
    #[arg(long)]
    pub dry_run: bool,
    /// Add this user to the group `shoal`, whose members may use the daemon and so become root
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Only write the files of a package, below DIR/usr
    #[arg(long, value_name = "DIR", conflicts_with = "user")]
    pub root: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct UninstallArgs {
    /// Only show what would change
    #[arg(long)]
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
    /// Put a new machine in the place of a dead or a live node, with its role, labels and data
    Replace(ReplaceArgs),
    /// Drain nodes, take them out of the cluster, and uninstall Shoal there
    #[command(visible_alias = "remove")]
    Rm(RemoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BinaryFlags {
    /// Send this binary instead of the one of the client's version; repeat it for several
    /// architectures
    #[arg(long = "binary", value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AddressFlags {
    /// Address or interface advertised to other nodes (default: the one that leads to the managers)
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
    /// Where ssh logs in, as root or as a user with sudo; HOST may end in :PORT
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
    /// Where ssh logs in, as root or as a user with sudo; HOST may end in :PORT
    #[arg(required = true, value_name = "USER@HOST")]
    pub(crate) destinations: Vec<Destination>,
}

#[derive(Debug, Args)]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    pub(crate) binaries: BinaryFlags,
    /// How long each new daemon must keep running before the next node's turn
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub(crate) monitor: String,
}

#[derive(Debug, Args)]
pub(crate) struct RebootArgs {
    /// Only say which services would be away
    #[arg(long)]
    pub(crate) plan: bool,
    /// Reboot even if the managers or a replica group lose their quorum meanwhile
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Only say what data the node holds, and what would become of it
    #[arg(long)]
    pub(crate) plan: bool,
    /// Confirm that the old machine is switched off or reinstalled, so that its volumes may go on
    /// from copies and backups
    #[arg(long)]
    pub(crate) node_is_off: bool,
    /// Replace the node even if some of its data does not come along, or if it is the only way in
    /// for visitors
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
    /// Where ssh logs in to the new machine, as root or as a user with sudo; HOST may end in :PORT
    #[arg(required_unless_present = "plan", value_name = "USER@HOST")]
    pub(crate) destination: Option<Destination>,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Also delete all images, containers and volumes on the machines
    #[arg(long)]
    pub(crate) purge: bool,
    /// Remove a node even if it holds volumes of services, is the only way in for visitors, or is
    /// the last one
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}
