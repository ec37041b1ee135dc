//! `stack rm`

use super::objects::{Object, check_name, of_stack, warn};
use super::watch;
use crate::client::Client;
use crate::commands::converge::until_interrupted;
use crate::commands::explain::harmless;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes::set_aside;
use crate::wait::{Changes, Look, retry, wait_until};
use futures_util::future::try_join_all;
use shoal_wire::docker::node::{Node, NodeState};
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::stack::{FORGET, ForgetQuery, StackStatus};
use shoal_wire::v1::volume::{LIST, Volume};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The kinds of a stack's objects, in the order of their removal.
const KINDS: [&str; 4] = ["service", "secret", "config", "network"];

/// How often the client checks whether the leader has removed a stack.
const REMOVAL_PERIOD: Duration = Duration::from_millis(250);

/// The states in which a task may have a container.
const ALIVE: RangeInclusive<TaskState> = TaskState::Assigned..=TaskState::Running;

/// Removes a stack. If one object can't be removed, the others still are.
pub(super) async fn remove(client: &Client, stack: &str, detach: bool) -> Result<()> {
    check_name(stack)?;
    // First list the objects that the leader may remove, so that their names can be printed.
    let (volumes, listed) = tokio::join!(
        volumes_of(client, stack),
        try_join_all(KINDS.map(async |kind| of_stack(client, &format!("{kind}s"), stack).await))
    );
    // Make the leader forget the stack before its objects are removed. Otherwise a deployment in
    // progress would create them again.
    forget(client, stack).await?;
    let mut earlier = Vec::new();
    if let Some(status) = removal(client, stack).await? {
        let is_preview = status.expires_at.is_some();
        print(&if is_preview {
            format!("Removing preview {stack} and the volumes that only it has used\n")
        } else {
            format!("Removing stack {stack} in the reverse order of its dependencies\n")
        })?;
        if detach {
            return Ok(());
        }
        until_interrupted(gone(client, stack), &format!("stack ps {stack}")).await?;
        if is_preview {
            return name_remaining_data(client, stack, &volumes.unwrap_or_default()).await;
        }
        earlier = listed?;
    }
    remove_objects(client, stack, earlier, detach).await
}

/// Asks the leader to forget the stack, or to start removing it in order.
async fn forget(client: &Client, stack: &str) -> Result<()> {
    // Scripts that call `docker` expect that the services are gone when the command returns.
    if crate::program::program_name() != "docker" {
        let query = ForgetQuery { ordered: Some(true) };
        match client.v1(&FORGET, &[stack]).query(&query).raw().send().await {
            // The daemon or the cluster's feature level is too old for an ordered removal, so fall
            // back to the plain request.
            Err(CliError::Daemon {
                code: ErrorCode::InvalidArgument | ErrorCode::FailedPrecondition,
                ..
            }) => {}
            sent => return sent.map(drop),
        }
    }
    client.v1(&FORGET, &[stack]).raw().send().await.map(drop)
}

/// Removes what is left of a stack. `earlier` has the objects of each kind from before the leader
/// removed some.
async fn remove_objects(
    client: &Client,
    stack: &str,
    earlier: Vec<Vec<Object>>,
    detach: bool,
) -> Result<()> {
    let mut earlier = earlier.into_iter();
    let mut errors = Vec::new();
    let mut is_empty = true;
    for kind in KINDS {
        let all = of_stack(client, &format!("{kind}s"), stack).await?;
        let mut removed = earlier.next().unwrap_or_default();
        removed.retain(|old| all.iter().all(|object| object.id != old.id));
        for object in &removed {
            print(&format!("Removing {kind} {}\n", object.name()))?;
        }
        is_empty &= all.is_empty() && removed.is_empty();
        let mut gone = Vec::new();
        for object in all {
            match remove_one(client, kind, &object).await {
                Ok(()) => gone.push(object),
                // Only warn if a volume's backups still need this secret. The volume and its
                // backups outlive the stack.
                Err(CliError::Daemon { message, .. })
                    if kind == "secret" && backs_up(client, &object).await =>
                {
                    warn(format!("secret {} stays: {message}", object.name()));
                }
                Err(error) => {
                    errors.push(format!("failed to remove {kind} {}: {error}", object.name()))
                }
            }
        }
        if kind == "service" && !detach {
            tasks_ended(client, &gone).await?;
        }
    }
    if is_empty {
        eprintln!("Nothing found in stack: {stack}");
    }
    if errors.is_empty() { Ok(()) } else { Err(CliError::Several(errors.join("\n"))) }
}

/// Returns the stack's status while the leader is removing it.
async fn removal(client: &Client, stack: &str) -> Result<Option<StackStatus>> {
    match retry(client, || watch::status(client, stack)).await {
        Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => Ok(None),
        status => Ok(Some(status?).filter(|status| status.removing)),
    }
}

async fn gone(client: &Client, stack: &str) -> Result<()> {
    wait_until(Changes::every(REMOVAL_PERIOD), async || {
        Ok(if removal(client, stack).await?.is_some() { Look::Pending } else { Look::Done(()) })
    })
    .await
}

async fn volumes_of(client: &Client, stack: &str) -> Result<Vec<Volume>> {
    let mut volumes = client.v1(&LIST, &[]).send().await?;
    volumes.retain(|volume| volume.stack.as_deref() == Some(stack));
    Ok(volumes)
}

/// Reports which data of a removed preview still exists. `before` lists the volumes that the
/// preview had.
async fn name_remaining_data(client: &Client, stack: &str, before: &[Volume]) -> Result<()> {
    for volume in before {
        let kept = volume.former.iter().filter(|former| former.kept);
        kept.for_each(|former| warn(harmless(&set_aside(volume, former))));
    }
    for volume in retry(client, || volumes_of(client, stack)).await? {
        let name = &volume.name;
        warn(harmless(&format!(
            "volume `{name}` stays on node `{}`, because something else uses it, or it has data \
             that the preview did not create. To delete it, use `shoal volume rm --cluster \
             {name}`, and then `shoal volume rm {name}` on that node",
            volume.node
        )));
    }
    Ok(())
}

async fn remove_one(client: &Client, kind: &str, object: &Object) -> Result<()> {
    // Print the line only after the deletion, because a secret that backups need is not deleted.
    match client.delete(&[&format!("{kind}s"), &object.id]).send().await {
        Ok(()) | Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => {
            print(&format!("Removing {kind} {}\n", object.name()))
        }
        Err(error) => Err(error),
    }
}

/// Whether a volume is backed up with this secret.
async fn backs_up(client: &Client, secret: &Object) -> bool {
    let volumes = client.v1(&LIST, &[]).send().await.unwrap_or_default();
    volumes
        .into_iter()
        .filter_map(|volume| volume.policy.backup?.secret)
        .any(|name| name == secret.name())
}

/// Waits until the tasks of `services` have ended. A node that is down can't report that, so its
/// tasks don't count.
async fn tasks_ended(client: &Client, services: &[Object]) -> Result<()> {
    if services.is_empty() {
        return Ok(());
    }
    wait_until(Changes::watch(client, "service,task", None).await, async || {
        let mut nodes: Vec<Node> = retry(client, || client.get(&["nodes"]).json()).await?;
        nodes.retain(|node| node.status.state != NodeState::Down);
        let is_alive = |task: &Task| {
            ALIVE.contains(&task.status.state)
                && services.iter().any(|service| service.id == task.service_id)
                && nodes.iter().any(|node| node.id == task.node_id)
        };
        let tasks: Vec<Task> = retry(client, || client.get(&["tasks"]).json()).await?;
        Ok(if tasks.iter().any(is_alive) { Look::Pending } else { Look::Done(()) })
    })
    .await
}
