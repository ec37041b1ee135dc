//! Short names: in the directory of the stack `shop`, `web` stands for `shop_web`.

use crate::args::Command;
use crate::args::route::RouteCommand;
use crate::args::service::{RolloutCommand, ServiceCommand};
use crate::args::stack::StackCommand;
use crate::args::volume::VolumeCommand;
use crate::client::Client;
use crate::commands::copy::in_container;
use crate::error::{CliError, Result};
use shoal_wire::docker::service::Service;
use shoal_wire::v1::volume::LIST;
use std::collections::BTreeSet;

/// The separators that may follow a name within one argument, as in `web.2`, `web=3`, `web:/etc`
/// and `data@node`.
const AFTER_SERVICE: &[char] = &['.', '=', ':'];
const AFTER_VOLUME: &[char] = &['@'];

/// Expands the short names in `command`. `is_target` is true if the stack belongs to a target.
/// Other stacks then have the same short names, and the daemon must not suggest their objects.
pub(super) async fn complete(
    client: &Client,
    stack: &str,
    is_target: bool,
    command: &mut Command,
) -> Result<()> {
    if let Command::Stack(command) = command {
        return shift_versions(client, stack, command).await;
    }
    let prefix = format!("{stack}_");
    let destroys = destroys(command);
    let is_volume = matches!(command, Command::Volume(_));
    let may_be_local =
        matches!(command, Command::Volume(VolumeCommand::Inspect { cluster: false, .. }));
    let may_be_new = matches!(
        command,
        Command::Volume(
            VolumeCommand::Adopt(_)
                | VolumeCommand::Restore(_)
                | VolumeCommand::Backups(_)
                | VolumeCommand::Fetch(_)
        )
    );
    let mut words = words(command);
    words.retain(|word| !word.starts_with(&prefix));
    if words.is_empty() {
        return Ok(());
    }
    let (known, ends) = if is_volume {
        (of_volumes(&client.of_cluster()).await, AFTER_VOLUME)
    } else {
        (of_services(client).await, AFTER_SERVICE)
    };
    let known = match known {
        // If the names can't be listed, the words stay as they are. The command may work without a
        // leader, and reports its own error if it does not.
        Err(CliError::Daemon { .. }) => return Ok(()),
        known => known?,
    };
    for word in words {
        let name = word.split(ends).next().unwrap_or_default();
        let is_own = known.contains(&format!("{prefix}{name}"));
        let is_anothers = || known.iter().any(|it| it.ends_with(&format!("_{name}")));
        if known.contains(name) || !(is_own || (is_target && !may_be_new && is_anothers())) {
            continue;
        }
        if may_be_local
            && client.is_admin().await?
            && client.get(&["volumes", name]).send().await.is_ok()
        {
            continue;
        }
        if !is_own {
            let kind = if is_volume { "volume" } else { "service" };
            return Err(CliError::Refused(format!("stack `{stack}` has no {kind} `{name}`")));
        }
        if destroys {
            return Err(CliError::Refused(format!(
                "a command that removes or replaces an object requires the object's full name: \
                 use `{prefix}{word}`"
            )));
        }
        word.insert_str(0, &prefix);
    }
    Ok(())
}

/// Treats a numeric stack argument as a version of the project's stack, as in `stack diff 3 4`,
/// unless a stack has that number as its name.
async fn shift_versions(client: &Client, own: &str, command: &mut StackCommand) -> Result<()> {
    let (stack, first, second) = match command {
        StackCommand::Diff { stack, from, to, .. } if to.is_none() => (stack, from, Some(to)),
        StackCommand::BuildLog { stack, version } if version.is_none() => (stack, version, None),
        _ => return Ok(()),
    };
    let Ok(number) = stack.parse::<u64>() else { return Ok(()) };
    let prefix = format!("{stack}_");
    if !of_services(client).await?.iter().any(|name| name.starts_with(&prefix)) {
        let next = first.replace(number);
        second.into_iter().for_each(|second| *second = next);
        own.clone_into(stack);
    }
    Ok(())
}

pub(super) async fn of_services(client: &Client) -> Result<BTreeSet<String>> {
    let all: Vec<Service> = client.get(&["services"]).json().await?;
    Ok(all.into_iter().map(|service| service.spec.name).collect())
}

async fn of_volumes(client: &Client) -> Result<BTreeSet<String>> {
    Ok(client.v1(&LIST, &[]).send().await?.into_iter().map(|volume| volume.name).collect())
}

fn destroys(command: &Command) -> bool {
    use VolumeCommand::{Adopt, Backup, Failover, Reset, Restore, Rm};
    match command {
        Command::Service(ServiceCommand::Rm { .. })
        | Command::Volume(Rm { .. } | Reset(_) | Failover(_) | Adopt(_)) => true,
        Command::Volume(Restore(args)) => args.new_name.is_none(),
        Command::Volume(Backup(args)) => args.apply_to_earlier,
        _ => false,
    }
}

/// Returns the command's arguments that start with a service or volume name.
fn words(command: &mut Command) -> Vec<&mut String> {
    match command {
        Command::Service(command) => services(command),
        Command::Volume(command) => volumes(command),
        Command::Events(args) => Vec::from_iter(&mut args.service),
        Command::Requests(args) => Vec::from_iter(&mut args.service),
        Command::Usage(args) => Vec::from_iter(&mut args.service),
        Command::Route(RouteCommand::Traffic(args)) => Vec::from_iter(&mut args.service),
        _ => Vec::new(),
    }
}

fn services(command: &mut ServiceCommand) -> Vec<&mut String> {
    use RolloutCommand::{Abort, Pause, Promote, Resume};
    use ServiceCommand as On;
    match command {
        On::Create(_) | On::Ls(_) => Vec::new(),
        On::Ps(args) => Vec::from_iter(&mut args.services),
        On::Inspect(args) => Vec::from_iter(&mut args.services),
        On::Rebalance(args) => Vec::from_iter(&mut args.services),
        On::Scale(args) => Vec::from_iter(&mut args.scales),
        On::Rm { services } => Vec::from_iter(services),
        On::Update(args) => vec![&mut args.service],
        On::Restart(args) | On::Rollout(Resume(args) | Promote(args) | Abort(args)) => {
            vec![&mut args.service]
        }
        On::Rollback(args) => vec![&mut args.wait.service],
        On::History(args) | On::Runs(args) => vec![&mut args.service],
        On::Diff { service, .. }
        | On::RunNow { service, .. }
        | On::Explain { service, .. }
        | On::Rollout(Pause { service }) => vec![service],
        On::Logs(args) => vec![&mut args.service],
        On::Exec(task) => vec![&mut task.args.container],
        On::Run(args) => vec![&mut args.service],
        On::PortForward(args) => vec![&mut args.task],
        On::Cp(task) => {
            let ends = [&mut task.args.source, &mut task.args.destination];
            ends.into_iter().filter(|word| in_container(word).is_some()).collect()
        }
    }
}

/// Returns the command's volume name arguments. Names used with `--from` are left out, because they
/// refer to volumes in that repository, not in the cluster.
fn volumes(command: &mut VolumeCommand) -> Vec<&mut String> {
    use VolumeCommand as On;
    match command {
        On::Create { .. } | On::Ls { .. } | On::Prune { .. } | On::Rm { cluster: false, .. } => {
            Vec::new()
        }
        On::Inspect { volumes, .. } | On::Rm { volumes, .. } => Vec::from_iter(volumes),
        On::Move { target, .. } | On::Verify(target) => vec![&mut target.volume],
        On::Backup(args) => vec![&mut args.target.volume],
        On::Update(args) => vec![&mut args.target.volume],
        On::Adopt(args) => vec![&mut args.target.volume],
        On::Failover(args) | On::Reset(args) => vec![&mut args.target.volume],
        On::Acknowledge { volume, .. } | On::Cancel { volume } => vec![volume],
        On::Backups(args) => {
            Vec::from_iter(args.volume.as_mut().filter(|_| args.repository.from.is_none()))
        }
        On::Restore(args) => {
            Vec::from_iter(args.volume.as_mut().filter(|_| args.repository.from.is_none()))
        }
        On::Fetch(args) => {
            Vec::from_iter(args.repository.from.is_none().then_some(&mut args.volume))
        }
    }
}
