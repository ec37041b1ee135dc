//! `deploy --from-docker`: takes a project over from Compose or from a Swarm. See
//! docs/guides/from-docker.md.
//!
//! The command itself keeps no state. The nodes record which containers they have stopped, and
//! whether the data was handed over, so the command can be rerun after being killed at any step.
//! Until the hand-over, Docker's data is the newest, and each attempt copies it again. After the
//! hand-over, no attempt replaces a volume.

mod data;
mod differences;
mod nodes;
mod plan;
#[cfg(test)]
mod tests;

use super::files::Loaded;
use super::objects::{of_stack, warn};
use super::{builds, existing_data, objects, remove, watch};
use crate::args::stack::{DeployArgs, Resolve};
use crate::client::Client;
use crate::commands::prune::confirm;
use crate::commands::{filtered, print, until_interrupted};
use crate::error::{CliError, Result};
use crate::wait::{Changes, Look, retry, wait_until};
use data::DataPlan;
use differences::{Differences, LocalProject};
use nodes::DockerNodes;
use plan::MovePlan;
use shoal_model::primitives::error::escaped;
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::from_docker::{DockerSurvey, MoveAction, SurveyRequest};
use shoal_wire::v1::stack::DeploymentState;
use shoal_wire::v1::volume::{LIST, Volume};
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

/// How long a failed move waits for the tasks that have neither started nor failed.
const START_WAIT_MAX: Duration = Duration::from_secs(5);

/// Migrates the project from Docker. `deploy` runs an ordinary deployment, or only plans it with
/// `--plan`.
pub(super) async fn move_in(
    client: &Client,
    args: &DeployArgs,
    mut loaded: Loaded,
    deploy: impl AsyncFn(&DeployArgs, Loaded) -> Result<()>,
) -> Result<()> {
    let name = loaded.stack.name.clone();
    let nodes = DockerNodes { client, project: &name };
    let scans = nodes.scan().await?;
    plan::check_project(&loaded.stack, &scans)?;
    let was_handed_over = data::is_handed_over(&scans);
    if has_moved_in(client, &name, was_handed_over).await? {
        if !args.wait.plan {
            nodes.finish(&scans).await;
        }
        return print(&format!(
            "Stack {name} was already migrated, so nothing was changed. Deploy it without \
             --from-docker.\n"
        ));
    }
    let volumes = client.v1(&LIST, &[]).send().await?;
    let (plan, accepted) = show_plan(&nodes, args, &loaded, &scans, &volumes).await?;
    let mut args = args.clone();
    // Never detach, because only a command that waits can start Docker's containers again after a
    // failure.
    args.wait.detach = Some(false);
    let mut planning = args.clone();
    planning.wait.plan = true;
    deploy(&planning, Loaded { stack: plan.forecast(&loaded.stack), ..loaded.clone() }).await?;
    if args.wait.plan {
        return Ok(());
    }
    if std::io::stdin().is_terminal() && !confirm()? {
        return Err(CliError::refused("nothing was changed"));
    }
    eprintln!("\nThat was the plan. Starting the migration.");
    nodes.take_images(&plan, &mut loaded.stack).await?;
    nodes.take_secrets(&plan).await?;
    // Upload the project's files and build the images before Docker's containers are stopped. The
    // deployment then reuses them, so they add no downtime.
    loaded.paths.send(client, &mut loaded.stack.clone()).await?;
    builds::run(client, &args, &builds::due(client, &args, &loaded).await?, &[]).await?;
    let moving = async {
        let taking = take_data(&nodes, &args, &mut loaded, &plan.data, &accepted, &volumes);
        until_interrupted(taking).await?;
        deploy(&args, loaded).await
    };
    // Print the error right away, so that the last lines of output describe what is running
    // afterwards.
    let outcome = moving.await.map_err(|error| {
        error.print();
        if let CliError::Exit(_) = error { error } else { CliError::Exit(1) }
    });
    if outcome.is_ok() {
        nodes.finish(&scans).await;
    } else if !was_handed_over {
        match undo(&nodes, &volumes, &plan.data).await {
            Ok(true) => return outcome,
            Ok(false) => {}
            Err(error) => warn(format!("failed to start Docker's containers again: {error}")),
        }
    }
    eprintln!(
        "Docker's containers stay stopped, even after a reboot, and Docker's volumes are \
         unchanged.\nTo go back to Docker, without the data written in Shoal since: shoal stack \
         rm --back-to-docker {name}"
    );
    outcome
}

/// Runs `stack rm --back-to-docker`.
pub(super) async fn go_back(client: &Client, name: &str) -> Result<()> {
    let nodes = DockerNodes { client, project: name };
    let scans = nodes.scan().await?;
    // A task on an unreachable node may still be writing, and Docker's containers on that node
    // can't be started.
    if let Some(silent) = data::silent_nodes(&scans).next() {
        return Err(CliError::Refused(format!("{silent}\nNothing was changed.")));
    }
    if scans.iter().all(|scan| scan.saved_in.is_none()) {
        return Err(CliError::Refused(format!(
            "no node has a Docker project `{name}` that was stopped by a migration, so nothing \
             was changed"
        )));
    }
    plan::check_way_back(&scans)?;
    remove::remove(client, name, false).await?;
    nodes.resume(&scans).await?;
    print(&format!(
        "Docker runs {name} again, with its own volumes. What was written since the migration \
         stays in Shoal's volumes: see `shoal volume ls --cluster`.\n"
    ))
}

async fn has_moved_in(client: &Client, name: &str, was_handed_over: bool) -> Result<bool> {
    if of_stack(client, "services", name).await?.is_empty() {
        return Ok(false);
    }
    if !was_handed_over {
        return Err(CliError::Refused(format!(
            "stack `{name}` exists in Shoal already. If Docker has the data that you want, run \
             `shoal stack rm {name}` first: the migration then keeps its current data as retained \
             volumes"
        )));
    }
    let versions = watch::status(client, name).await?.versions;
    Ok(versions.iter().any(|version| version.state == DeploymentState::Completed))
}

/// Prints what would be migrated from Docker, and fails if the migration can't work. Returns the
/// differences that the user has accepted.
async fn show_plan(
    nodes: &DockerNodes<'_>,
    args: &DeployArgs,
    loaded: &Loaded,
    scans: &[DockerSurvey],
    volumes: &[Volume],
) -> Result<(MovePlan, Differences)> {
    let stack = &loaded.stack;
    let plan = MovePlan {
        data: DataPlan::of(stack, scans, volumes)?,
        images: plan::images(stack, scans, args.build),
        secrets: plan::secrets(&nodes.missing_secrets(stack).await?, scans)?,
    };
    let local = LocalProject { stack, sent: &loaded.paths.sent };
    let measure = plan.data.copies.iter().map(|copy| copy.path.clone()).collect();
    let measured =
        nodes.examine(SurveyRequest { measure, compare: local.questions(scans) }).await?;
    let differences = local.compare(&measured);
    print(&plan.describe(stack, &measured))?;
    plan.check_space(&measured)?;
    if args.resolve_image != Resolve::Never {
        nodes.check_other_images(&plan, stack).await?;
    }
    if !data::is_handed_over(scans) {
        let mut found = existing_data::find(nodes.client, loaded).await?.found;
        found.retain(|data| plan.data.copies.iter().all(|copy| copy.volume != data.volume));
        let mut lacking = plan.data.left_behind.clone();
        lacking.extend(found.iter().filter(|data| !data.in_use).map(existing_data::describe));
        lacking.extend(differences.beyond(&Differences::default()));
        existing_data::ask(args, &lacking)?;
    }
    Ok((plan, differences))
}

/// Stops Docker's containers, and copies their data. It scans the nodes again before and after the
/// stop, because a program may write its data only on exit, and a Swarm may have moved a task.
async fn take_data(
    nodes: &DockerNodes<'_>,
    args: &DeployArgs,
    loaded: &mut Loaded,
    shown: &DataPlan,
    accepted: &Differences,
    volumes: &[Volume],
) -> Result<()> {
    let before = nodes.scan().await?;
    plan::check_project(&loaded.stack, &before)?;
    if !data::is_handed_over(&before) {
        nodes.step(&before, MoveAction::Save, &[]).await?;
        for services in plan::stop_order(&loaded.stack) {
            print(&format!("Stopping {} in Docker\n", services.join(", ")))?;
            nodes.stop(&loaded.stack, &before, &services).await?;
        }
    }
    let local = LocalProject { stack: &loaded.stack, sent: &loaded.paths.sent };
    let compare = local.questions(&before);
    let after = nodes.examine(SurveyRequest { measure: Vec::new(), compare }).await?;
    let data = DataPlan::of(&loaded.stack, &after, volumes)?;
    data.check_against(shown, &after)?;
    plan::unclean_ends(&after).into_iter().for_each(warn);
    let mut news = data.left_behind.clone();
    news.retain(|line| !shown.left_behind.contains(line));
    if !data::is_handed_over(&before) {
        news.extend(local.compare(&after).beyond(accepted));
    }
    for line in news.iter().map(|line| escaped(line)) {
        if !args.wait.ignore_existing_data {
            return Err(CliError::Refused(format!(
                "stopping Docker's containers revealed data that the stack would lack: {line}. Or \
                 add --ignore-existing-data"
            )));
        }
        warn(line);
    }
    nodes.adopt(&data).await?;
    data.keep_in_place(&mut loaded.stack);
    nodes.step(&before, MoveAction::HandOver, &[]).await
}

/// Starts Docker's containers again, unless a task may have started. Returns whether it did.
async fn undo(nodes: &DockerNodes<'_>, before: &[Volume], data: &DataPlan) -> Result<bool> {
    let DockerNodes { client, project } = *nodes;
    if has_started(client, project).await? {
        return Ok(false);
    }
    if !watch::status(client, project).await.is_err_and(|error| error.is_not_found()) {
        remove::remove(client, project, false).await?;
    }
    let scans = nodes.scan().await?;
    data::silent_nodes(&scans).for_each(warn);
    nodes.resume(&scans).await?;
    eprintln!("No task had started, so Docker runs {project} again.");
    nodes.forget_copies(before, data).await;
    Ok(true)
}

/// Whether a task of the stack may have run. Waits briefly for a task that is being prepared to
/// start or fail, so that it does not start just after this check.
async fn has_started(client: &Client, stack: &str) -> Result<bool> {
    let filter = [format!("label={}", objects::label(stack))];
    let began = Instant::now();
    wait_until(Changes::watch(client, "task", None).await, async || {
        let tasks: Vec<Task> =
            retry(client, async || filtered(client.get(&["tasks"]), &filter)?.json().await).await?;
        let has_started = tasks.iter().any(may_have_started);
        let is_open = tasks.iter().any(|task| task.status.state < TaskState::Starting);
        let waits = is_open && !has_started && began.elapsed() < START_WAIT_MAX;
        Ok(if waits { Look::Pending } else { Look::Done(has_started) })
    })
    .await
}

fn may_have_started(task: &Task) -> bool {
    let state = task.status.state;
    (state >= TaskState::Starting && state != TaskState::Rejected) || task.shoal.restarts > 0
}
