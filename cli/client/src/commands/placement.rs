//! `svc rebalance`, `node drain --plan` and `node what-if`.

use super::converge::until_interrupted;
use super::{plan, print};
use crate::args::service::RebalanceArgs;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::render;
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_model::primitives::error::escaped;
use shoal_wire::docker::service::{Service, UpdateState};
use shoal_wire::v1::placement::{
    DrainRequest, PLAN_DRAIN, PLAN_REBALANCE, REBALANCE, RebalanceRequest, WHAT_IF,
};
use shoal_wire::v1::plan::{ServicePlan, TaskStep};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest time between two polls during a rebalance. It is long because each poll may read all
/// services, and the watch announces every step anyway.
const LOOK_PERIOD: Duration = Duration::from_secs(2);
const LEVEL: &str = "No task needs to move to another node.\n";

pub(super) async fn rebalance(client: &Client, args: RebalanceArgs) -> Result<()> {
    let request = RebalanceRequest { services: args.services };
    if args.plan {
        let planned = client.v1(&PLAN_REBALANCE, &[]).body(&request).send().await?;
        return if planned.services.is_empty() {
            print(LEVEL)
        } else {
            plan::report(planned, false)
        };
    }
    let before = chosen(client, &request.services).await?;
    client.v1(&REBALANCE, &[]).body(&request).send().await?;
    if args.detach {
        return Ok(());
    }
    until_interrupted(follow(client, &request, &before), "svc explain SERVICE").await
}

/// Returns the named services, or all services if `names` is empty.
async fn chosen(client: &Client, names: &[String]) -> Result<Vec<Service>> {
    if names.is_empty() {
        return retry(client, || client.get(&["services"]).json()).await;
    }
    let mut services = Vec::new();
    for name in names {
        services.push(retry(client, || client.get(&["services", name]).json()).await?);
    }
    Ok(services)
}

/// Reports the task moves until the leader has finished all rebalance requests.
async fn follow(client: &Client, request: &RebalanceRequest, before: &[Service]) -> Result<()> {
    let versions: BTreeMap<_, _> =
        before.iter().map(|service| (&service.id, service.version.index)).collect();
    let changes = Changes::watch(client, "service", None).await.or_every(LOOK_PERIOD);
    let mut printed = BTreeMap::new();
    let services = wait_until(changes, async || {
        let mut services = chosen(client, &request.services).await?;
        // Leave out the services that this request has skipped, because their status is from an
        // earlier rebalance.
        services.retain(|service| {
            service.shoal.rebalance.requested
                || versions.get(&service.id) != Some(&service.version.index)
        });
        for service in &services {
            let name = &service.spec.name;
            let moved = service.shoal.rebalance.moved_tasks;
            if moved > 0 && printed.insert(name.clone(), moved) != Some(moved) {
                eprintln!("{name}: {moved} moved so far");
            }
        }
        let is_running = services.iter().any(|service| service.shoal.rebalance.requested);
        Ok(if is_running { Look::Pending } else { Look::Done(services) })
    })
    .await?;
    for (name, moved) in &printed {
        print(&format!("{name}: moved {moved} {}\n", if *moved == 1 { "task" } else { "tasks" }))?;
    }
    let failures = services.iter().map(|service| escaped(&service.shoal.rebalance.failure));
    let failures: Vec<_> = failures.filter(|reason| !reason.is_empty()).collect();
    if !failures.is_empty() {
        return Err(CliError::NotConverged(failures.join("\n")));
    }
    confirm_level(client, request, &services).await?;
    if printed.is_empty() { print(LEVEL) } else { Ok(()) }
}

/// Fails unless the request's `services` are balanced. This needs checking because the leader also
/// ends a rebalance early: when an update starts, or when nodes or tasks are not stable.
async fn confirm_level(
    client: &Client,
    request: &RebalanceRequest,
    services: &[Service],
) -> Result<()> {
    let plan = retry(client, || client.v1(&PLAN_REBALANCE, &[]).body(request).send()).await?;
    let moves = |plan: &&ServicePlan| plan.tasks.iter().any(|task| task.step == TaskStep::Move);
    let uneven: BTreeSet<_> =
        plan.services.iter().filter(moves).map(|service| &service.name).collect();
    // A plan skips the services that are being updated.
    let is_updating = |service: &Service| {
        let ends = [UpdateState::Completed, UpdateState::RollbackCompleted];
        service.update_status.as_ref().is_some_and(|status| !ends.contains(&status.state))
    };
    let left = services
        .iter()
        .filter(|service| uneven.contains(&service.spec.name) || is_updating(service));
    let names: Vec<_> = left.map(|service| format!("`{}`", escaped(&service.spec.name))).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(CliError::NotConverged(format!(
        "the rebalance of {} did not finish, because of an update, or of nodes or tasks that are \
         not stable: run the command again later",
        names.join(", ")
    )))
}

/// Shows the plan for draining a node. Fails if a task could not be placed on any other node.
pub(super) async fn plan_drain(
    client: &Client,
    nodes: Vec<String>,
    move_volumes: bool,
) -> Result<()> {
    let request = DrainRequest { nodes, move_volumes };
    let planned = client.v1(&PLAN_DRAIN, &[]).body(&request).send().await?;
    if planned.services.is_empty() {
        print("No task runs there.\n")?;
    }
    plan::report(planned, false)
}

pub(super) async fn what_if(client: &Client, node: &str, json: bool) -> Result<()> {
    let loss = client.v1(&WHAT_IF, &[node]).send().await?;
    if json {
        let text = serde_json::to_string_pretty(&loss);
        return print(&(text.map_err(|err| CliError::Protocol(err.to_string()))? + "\n"));
    }
    print(&render::node_loss::text(&loss, std::time::SystemTime::now().into()))
}
