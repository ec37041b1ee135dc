//! Classifies each command as cluster-scoped, so that any manager may serve it, or as
//! machine-scoped.
//!
//! A new command does not compile until it is classified here, unless all commands of its group
//! have the same scope.

use crate::args::Command;
use crate::args::cluster::NodeCommand;
use crate::args::groups::{ContainerAction, ContainerCommand, SwarmCommand, SwarmGroup};
use crate::args::network::NetworkCommand;
use crate::args::system::{EventsArgs, SystemCommand};
use crate::args::volume::VolumeCommand;
use crate::program::program_name;

/// The alias for the node of the daemon that handles the request.
const SELF: &str = "self";

/// Which daemons may serve a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The machine that the context names. There is no failover to another machine, even if it is
    /// down.
    Machine,
    /// Like `Machine`, but makes the machine a member of a cluster, possibly a different one than
    /// before.
    Membership,
    /// The cluster, through whichever manager answers.
    Cluster,
    /// Like `Cluster`, and may change who the managers are or where they are reached.
    Managers,
}

impl Scope {
    pub(super) fn of(command: &Command) -> Self {
        match command {
            Command::Deploy { .. }
            | Command::Env(_)
            | Command::Rollback(_)
            | Command::Service(_)
            | Command::Stack(_)
            | Command::Cert(_)
            | Command::Route(_)
            | Command::Requests(_)
            | Command::Ingress(_)
            | Command::Secret(_)
            | Command::Config(_)
            | Command::Access(_)
            | Command::Alert(_)
            | Command::Audit(_)
            | Command::User(_)
            | Command::Token(_)
            | Command::Whoami(_)
            | Command::Net(_)
            | Command::Login(_)
            | Command::Status { .. } => Self::Cluster,
            Command::Node(command) => of_node(command),
            Command::Membership(command) => of_membership(command),
            Command::Swarm(command) => of_swarm(command),
            Command::Volume(command) => of_volume(command),
            Command::Network(command) => of_network(command),
            Command::OnContainer(action) | Command::Container(ContainerCommand::Action(action)) => {
                of_container(action)
            }
            Command::Events(args) | Command::System(SystemCommand::Events(args)) => of_events(args),
            Command::Usage(args) => cluster_if(
                args.node.as_deref().map_or(args.container.is_none(), |node| node != SELF),
            ),
            Command::Inspect { kind, .. } => cluster_if(matches!(
                kind.as_deref(),
                Some("service" | "task" | "node" | "secret" | "config")
            )),
            Command::Ps(_)
            | Command::Container(_)
            | Command::Image(_)
            | Command::Images(_)
            | Command::Rmi(_)
            | Command::OnImage(_)
            | Command::Builder(_)
            | Command::Registry(_)
            | Command::Search(_)
            | Command::System(_)
            | Command::Version(_)
            | Command::Info(_) => Self::Machine,
            // These commands create their own client, or don't need one.
            Command::Completion { .. }
            | Command::Commands
            | Command::Context(_)
            | Command::Doctor(_)
            | Command::Logout(_)
            | Command::Machine(_)
            | Command::Install(_)
            | Command::Uninstall(_)
            | Command::Ui(_)
            | Command::Daemon(_)
            | Command::Playground(_)
            | Command::Shim(_)
            | Command::Netd(_)
            | Command::Proxy { .. }
            | Command::ProxyKeeper { .. }
            | Command::SocketKeeper { .. }
            | Command::Streams { .. } => Self::Machine,
        }
    }
}

const fn cluster_if(is_about_cluster: bool) -> Scope {
    if is_about_cluster { Scope::Cluster } else { Scope::Machine }
}

/// The scope of a `node` command. One that names `self` stays on the context's machine, because
/// another manager would take `self` for its own node.
fn of_node(command: &NodeCommand) -> Scope {
    let (names, scope) = match command {
        NodeCommand::Ls(_) => return Scope::Cluster,
        NodeCommand::Ps { nodes, .. } if nodes.is_empty() => return Scope::Machine,
        NodeCommand::Inspect { nodes, .. }
        | NodeCommand::Ps { nodes, .. }
        | NodeCommand::Drain { nodes, .. }
        | NodeCommand::Activate { nodes }
        | NodeCommand::DeclareOff { nodes } => (nodes.as_slice(), Scope::Cluster),
        NodeCommand::Df(args) => (args.nodes.as_slice(), Scope::Cluster),
        NodeCommand::Prune(args) => (args.nodes.as_slice(), Scope::Cluster),
        NodeCommand::WhatIf { node, .. }
        | NodeCommand::Choose { node, .. }
        | NodeCommand::AssignPath { node, .. } => (std::slice::from_ref(node), Scope::Cluster),
        NodeCommand::Promote { nodes }
        | NodeCommand::Demote { nodes }
        | NodeCommand::Rm { nodes, .. } => (nodes.as_slice(), Scope::Managers),
        NodeCommand::Update(args) => (std::slice::from_ref(&args.node), Scope::Managers),
    };
    if names.iter().any(|name| name == SELF) { Scope::Machine } else { scope }
}

const fn of_membership(command: &SwarmCommand) -> Scope {
    match command {
        SwarmCommand::Init(args) if args.dry_run => Scope::Machine,
        SwarmCommand::Init(_) | SwarmCommand::Join(_) => Scope::Membership,
        SwarmCommand::Leave(_) => Scope::Machine,
        SwarmCommand::JoinToken(_) => Scope::Cluster,
    }
}

const fn of_swarm(command: &SwarmGroup) -> Scope {
    match command {
        SwarmGroup::Membership(command) => of_membership(command),
        SwarmGroup::Restore(_) => Scope::Membership,
        SwarmGroup::Unlock => Scope::Machine,
        SwarmGroup::Update(_)
        | SwarmGroup::UnlockKey { .. }
        | SwarmGroup::Ca(_)
        | SwarmGroup::Backup(_) => Scope::Cluster,
    }
}

const fn of_volume(command: &VolumeCommand) -> Scope {
    match command {
        VolumeCommand::Create { .. } | VolumeCommand::Prune { .. } => Scope::Machine,
        VolumeCommand::Ls { cluster, .. }
        | VolumeCommand::Inspect { cluster, .. }
        | VolumeCommand::Rm { cluster, .. } => cluster_if(*cluster),
        VolumeCommand::Move { .. }
        | VolumeCommand::Backup(_)
        | VolumeCommand::Backups(_)
        | VolumeCommand::Restore(_)
        | VolumeCommand::Fetch(_)
        | VolumeCommand::Verify(_)
        | VolumeCommand::Update(_)
        | VolumeCommand::Failover(_)
        | VolumeCommand::Adopt(_)
        | VolumeCommand::Acknowledge { .. }
        | VolumeCommand::Reset(_)
        | VolumeCommand::Cancel { .. } => Scope::Cluster,
    }
}

/// Returns the scope of a `network` command. Commands that name or list networks are
/// machine-scoped, because they may refer to a local network such as `bridge`.
fn of_network(command: &NetworkCommand) -> Scope {
    match command {
        NetworkCommand::Create(args) => cluster_if(args.driver == "overlay"),
        NetworkCommand::Ls(_)
        | NetworkCommand::Inspect { .. }
        | NetworkCommand::Rm { .. }
        | NetworkCommand::Connect(_)
        | NetworkCommand::Disconnect { .. }
        | NetworkCommand::Prune(_) => Scope::Machine,
    }
}

/// A command about a container goes to one machine. Only `top` without arguments and `stats
/// --cluster` are about the cluster.
fn of_container(action: &ContainerAction) -> Scope {
    let is_top = matches!(action, ContainerAction::Top(args) if args.words.is_empty());
    cluster_if(is_top || matches!(action, ContainerAction::Stats(args) if args.cluster))
}

fn of_events(args: &EventsArgs) -> Scope {
    cluster_if(!are_local_events(args) && args.node.as_deref() != Some(SELF))
}

/// Whether `events` shows only one daemon's events, as Docker's client does.
pub(super) fn are_local_events(args: &EventsArgs) -> bool {
    let is_plain = args.service.is_none() && args.stack.is_none() && args.node.is_none();
    args.local || (is_plain && !args.important && program_name() == "docker")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;

    fn check(expected: Scope, lines: &str) {
        for line in lines.split(", ") {
            let cli = Cli::try_parse_from(format!("shoal {line}").split(' ')).unwrap();
            assert_eq!(Scope::of(&cli.command), expected, "{line}");
        }
    }

    #[test]
    fn what_is_on_one_machine_is_asked_only_there() {
        check(Scope::Machine, "ps, run busybox, volume rm data, system prune, rmi web, top web");
        check(Scope::Machine, "leave, swarm unlock, network rm back, inspect web, events --local");
    }

    #[test]
    fn self_never_means_another_manager() {
        check(Scope::Machine, "node drain self, node ps, node prune m2 self, events --node self");
        check(Scope::Machine, "usage --container web, usage --node self, node demote self");
    }

    #[test]
    fn any_manager_answers_for_the_cluster() {
        check(Scope::Cluster, "status, deploy, svc ls, volume rm --cluster data, top, node ps m2");
        check(Scope::Cluster, "stats --cluster, network create -d overlay back, events, usage");
        check(Scope::Managers, "node promote m2, node rm m1");
    }
}
