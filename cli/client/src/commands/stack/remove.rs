//! `stack rm`

use super::objects::{check_name, id_of, list, name_of, of_stack};
use crate::client::Client;
use crate::commands::converge::{Changes, LOOK_AGAIN};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::json::text;
use serde_json::{Value, json};
use shoal_wire::v1::stack::FORGET;

/// The states in which a task may have a container.
const ALIVE: [&str; 6] = ["assigned", "accepted", "preparing", "ready", "starting", "running"];

/// Removes a stack. If one object can't be removed, the others still are.
pub(super) async fn remove(client: &Client, stack: &str, detach: bool) -> Result<()> {
    check_name(stack)?;
    // First, or a deployment in progress would create what is being removed.
    client.v1(&FORGET, &[stack]).raw().send().await?;
    let (mut errors, mut is_empty) = (Vec::new(), true);
    for kind in ["service", "secret", "config", "network"] {
        let all = of_stack(client, &format!("{kind}s"), stack).await?;
        is_empty &= all.is_empty();
        let mut gone = Vec::new();
        for object in all {
            match remove_one(client, kind, &object).await {
                Ok(()) => gone.push(object),
                Err(error) => {
                    errors.push(format!("failed to remove {kind} {}: {error}", name_of(&object)))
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

async fn remove_one(client: &Client, kind: &str, object: &Value) -> Result<()> {
    print(&format!("Removing {kind} {}\n", name_of(object)))?;
    match client.delete(&[&format!("{kind}s"), id_of(object)]).send().await {
        Err(CliError::Daemon { status: 404, .. }) => Ok(()),
        other => other,
    }
}

/// A node that is down can't tell, so its tasks don't count.
async fn tasks_ended(client: &Client, services: &[Value]) -> Result<()> {
    if services.is_empty() {
        return Ok(());
    }
    let mut changes = Changes::open(client, "").await;
    loop {
        let mut nodes = list(client, "nodes", json!({})).await?;
        nodes.retain(|node| node["Status"]["State"] != "down");
        let among = |all: &[Value], id: &Value| all.iter().any(|one| one["ID"] == *id);
        let is_alive = |task: &Value| {
            ALIVE.contains(&text(&task["Status"]["State"]))
                && among(services, &task["ServiceID"])
                && among(&nodes, &task["NodeID"])
        };
        if !list(client, "tasks", json!({})).await?.iter().any(is_alive) {
            return Ok(());
        }
        changes.after_a_pause(LOOK_AGAIN).await;
    }
}
