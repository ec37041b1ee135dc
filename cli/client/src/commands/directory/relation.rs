//! How each command relates to the project in the working directory.

use crate::args::Command;
use crate::args::cluster::NodeCommand;
use crate::args::groups::ContainerAction;
use crate::args::machine::MachineCommand;
use crate::args::stack::{FileFlags, HERE, StackCommand};
use crate::args::system::SystemCommand;
use crate::args::user::UserCommand;
use crate::args::volume::VolumeCommand;
use crate::commands::scope::Scope;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// The command uses the cluster of the current directory's project.
    Follows,
    /// The command reads the current directory's project, but needs no cluster, or finds out later
    /// whether it does.
    Reads,
    /// The command is about one machine, or changes one, and so goes to the user's current context.
    Stays,
    None,
}

impl Relation {
    pub(super) fn of(command: &Command, names_target: bool) -> Self {
        use NodeCommand::{Df, Inspect, Ls, Ps, WhatIf};
        match command {
            Command::Context(_)
            | Command::Logout(_)
            | Command::Version(_)
            | Command::System(SystemCommand::DialStdio)
            | Command::Machine(MachineCommand::Init(_))
            | Command::User(UserCommand::Login(_)) => Self::None,
            Command::Stack(StackCommand::Config(args)) if args.schema => Self::None,
            Command::Stack(StackCommand::Config(_)) => Self::Reads,
            Command::OnContainer(ContainerAction::Logs(_)) if !names_target => Self::Reads,
            Command::OnContainer(ContainerAction::Logs(_))
            | Command::Ui(_)
            | Command::Node(Ls(_) | Ps { .. } | Inspect { .. } | Df(_) | WhatIf { .. })
            | Command::Volume(VolumeCommand::Ls { .. } | VolumeCommand::Inspect { .. }) => {
                Self::Follows
            }
            Command::Node(_)
            | Command::Swarm(_)
            | Command::Membership(_)
            | Command::Login(_)
            | Command::User(UserCommand::Logout) => Self::Stays,
            _ if Scope::of(command) == Scope::Cluster => Self::Follows,
            _ => Self::Stays,
        }
    }
}

/// The name of the one stack that the command is about.
pub(super) fn stack(command: &mut Command) -> Option<&mut String> {
    match command {
        Command::Deploy { project_name, .. } => Some(project_name),
        Command::Rollback(args) => Some(&mut args.stack),
        Command::Env(args) => Some(&mut args.stack),
        Command::Events(args) => args.stack.as_mut(),
        Command::Requests(args) => args.stack.as_mut(),
        Command::Usage(args) => args.stack.as_mut(),
        Command::Stack(command) => of_stack_command(command),
        _ => None,
    }
}

fn of_stack_command(command: &mut StackCommand) -> Option<&mut String> {
    match command {
        // A number here may be a version and not a stack's name, which only the cluster can tell.
        StackCommand::BuildLog { stack, .. } | StackCommand::Diff { stack, .. }
            if stack.parse::<u64>().is_ok() =>
        {
            None
        }
        StackCommand::Deploy { stack, .. }
        | StackCommand::Ps { stack, .. }
        | StackCommand::Services { stack, .. }
        | StackCommand::Logs { stack, .. }
        | StackCommand::History { stack, .. }
        | StackCommand::BuildLog { stack, .. }
        | StackCommand::Diff { stack, .. }
        | StackCommand::Wait { stack, .. } => Some(stack),
        StackCommand::Rollback(args) => Some(&mut args.stack),
        StackCommand::Promote(args) | StackCommand::Abort(args) => Some(&mut args.stack),
        StackCommand::Allow { stacks, .. } | StackCommand::Disallow { stacks, .. } => Some(stacks),
        StackCommand::Allowances { stack, .. } => stack.as_mut(),
        // `stack rm` is destructive, so it needs the exact name, and never defaults to the
        // directory's stack.
        StackCommand::Rm { stacks, .. } => stacks.first_mut().filter(|name| name.as_str() != HERE),
        StackCommand::Ls { .. } | StackCommand::Config(_) => None,
    }
}

/// The flags of a command that reads Compose files.
pub(super) fn files(command: &mut Command) -> Option<&mut FileFlags> {
    match command {
        Command::Deploy { args, .. } | Command::Stack(StackCommand::Deploy { args, .. }) => {
            Some(&mut args.files)
        }
        Command::Stack(StackCommand::Config(args)) => Some(&mut args.files),
        _ => None,
    }
}

/// Whether the command creates a release, and so prints its destination first.
pub(super) fn announces(command: &Command) -> bool {
    match command {
        Command::Deploy { args, .. } | Command::Stack(StackCommand::Deploy { args, .. }) => {
            !args.wait.quiet
        }
        Command::Rollback(args) | Command::Stack(StackCommand::Rollback(args)) => !args.wait.quiet,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::Parser as _;

    #[test]
    fn what_changes_one_machine_never_follows_the_directory() {
        for (expected, lines) in [
            (Relation::Stays, "rm web, system prune, volume rm data, leave, machine reboot m1"),
            (Relation::Stays, "node drain m1, node rm m1, node prune m1, run busybox"),
            (Relation::Follows, "deploy, rollback, status, svc ls, node ls, volume ls, ui"),
        ] {
            for line in lines.split(", ") {
                let cli = Cli::try_parse_from(format!("shoal {line}").split(' ')).unwrap();
                assert_eq!(Relation::of(&cli.command, false), expected, "{line}");
            }
        }
    }
}
