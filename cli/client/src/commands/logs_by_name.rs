//! `shoal logs`, which takes a container name or a service name, and defaults to the current
//! directory's stack.

use crate::args::container::LogsArgs;
use crate::args::service;
use crate::args::stack::HERE;
use crate::client::Client;
use crate::commands::container::details;
use crate::commands::directory::Directory;
use crate::commands::{logs, service_logs, short_id};
use crate::error::{CliError, Result};
use shoal_wire::docker::service::Service;

pub(super) async fn show(machine: &Client, args: LogsArgs, directory: &Directory) -> Result<()> {
    let name = args.container.as_str();
    if name == HERE {
        let (stack, cluster) = (directory.stack()?, directory.cluster(machine)?);
        if args.details {
            return Err(CliError::refused("--details needs the name of a service or a container"));
        }
        let shown = service_logs::of_stack(&cluster, stack, &args.logs, None);
        return cluster.attending(shown).await;
    }
    let container = machine.attending(is_exact_container(machine, name)).await;
    if !matches!(container, Ok(Some(true))) {
        let found = service_named(machine, name, directory).await;
        match (found, container) {
            (Ok(Some((cluster, service))), _) => {
                return cluster.attending(of_service(&cluster, service, args)).await;
            }
            (_, Ok(Some(_))) => {}
            // If no service was found, report the daemon's error for the container lookup. Its
            // error for the service lookup may only mean that it is not a manager, and so has no
            // services.
            (Ok(None) | Err(CliError::Daemon { .. }), Err(error @ CliError::Daemon { .. }))
            | (Err(error), _) => return Err(error),
            (Ok(None), _) => {
                return Err(CliError::Refused(format!("no service `{name}`: see `shoal svc ls`")));
            }
        }
    }
    machine.attending(logs::logs(machine, args)).await
}

/// Returns false if a name such as `db` only matches as a prefix of a container's id. Returns
/// `None` if the user is not an admin, and so can't see containers.
async fn is_exact_container(machine: &Client, name: &str) -> Result<Option<bool>> {
    if !machine.is_admin().await? {
        return Ok(None);
    }
    let id = details(machine, name).await?.id;
    Ok(Some(!id.starts_with(name) || name.len() >= short_id(&id).len()))
}

async fn service_named(
    machine: &Client,
    name: &str,
    directory: &Directory,
) -> Result<Option<(Client, String)>> {
    let cluster = directory.cluster(machine)?;
    let service = cluster.attending(directory.service(&cluster, name)).await?;
    Ok(service.map(|service| (cluster, service)))
}

async fn of_service(cluster: &Client, service: String, args: LogsArgs) -> Result<()> {
    let found: Service = cluster.get(&["services", &service]).json().await?;
    let LogsArgs { details, logs, .. } = args;
    let args = service::LogsArgs {
        logs,
        grep: None,
        task: None,
        details,
        no_task_ids: false,
        // The logs of a service with a TTY can only be shown raw.
        raw: found.spec.task_template.container_spec.tty,
        no_trunc: false,
        no_resolve: false,
        service,
    };
    service_logs::of_service(cluster, args).await
}
