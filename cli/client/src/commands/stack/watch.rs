//! Shows a deployment's progress while the leader runs it. Nothing here affects the deployment.

use super::board::{self, Board};
use super::objects::{self, warn};
use super::updates::Updates;
use super::{outcome, previews};
use crate::args::stack::WaitFlags;
use crate::client::Client;
use crate::commands::converge;
use crate::commands::explain::harmless;
use crate::commands::reasons::Reasons;
use crate::commands::spread::{self, CopyWait};
use crate::commands::{plan, print};
use crate::error::{CliError, Result};
use crate::render::list;
use crate::spec::parse;
use crate::wait::{Changes, Look, goes_on, wait_until};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::plan::Plan;
use shoal_wire::v1::progress::Phase;
use shoal_wire::v1::stack::{
    ChangeAction, DeployOptions, Deployed, DeploymentState, ObjectChange, RunningVersion, STATUS,
    ServiceNotes, ServiceStatus, StackStatus, StackUpdate, StackVersion, Stage,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub(super) fn options(flags: &WaitFlags) -> Result<DeployOptions> {
    let timeout = flags.timeout.as_deref().map(|text| parse::duration("--timeout", text));
    Ok(DeployOptions {
        plan: flags.plan,
        prune: flags.prune,
        eager: objects::detaches(flags.detach),
        timeout_ms: timeout.transpose()?.map(|ns| ns.unsigned_abs() / 1_000_000),
        canary: None,
        expires_after_ms: None,
        ignore_existing_data: flags.ignore_existing_data,
    })
}

pub(super) async fn status(client: &Client, stack: &str) -> Result<StackStatus> {
    client.v1(&STATUS, &[stack]).send().await
}

/// Prints the leader's answer to a deployment or a rollback, and then watches it unless it was only
/// planned.
pub(super) async fn report(
    client: &Client,
    stack: &str,
    deployed: Deployed,
    flags: &WaitFlags,
) -> Result<()> {
    deployed.warnings.iter().for_each(warn);
    let detach = objects::detaches(flags.detach);
    let announced = deployed.changes.iter().filter(|_| flags.plan || detach);
    print(&announced.map(|change| describe(change, flags.plan)).collect::<String>())?;
    if !deployed.orphans.is_empty() && !flags.quiet {
        let command = if deployed.restores.is_some() { "A rollback" } else { "A deployment" };
        eprintln!(
            "NOTE: services that are not in this version keep running: {}. {} with --prune \
             removes them",
            deployed.orphans.join(", "),
            command
        );
    }
    deployed.restored_volumes.iter().try_for_each(|line| print(&format!("{line}\n")))?;
    if flags.plan || (deployed.version == 1 && !flags.quiet) {
        deployed.together.iter().try_for_each(|line| print(&format!("{line}\n")))?;
    }
    if flags.plan {
        print(&previews::plan(stack, &deployed).unwrap_or_default())?;
        let plan = Plan { services: deployed.services, warnings: Vec::new() };
        return plan::report(plan, flags.show_values);
    }
    follow(client, stack, &deployed, detach, flags.quiet).await
}

fn describe(change: &ObjectChange, is_plan: bool) -> String {
    let ObjectChange { kind, name, action, in_place, signal } = change;
    let what = match (action, signal) {
        (ChangeAction::Create, _) if !is_plan => return format!("Creating {kind} {name}\n"),
        _ if !is_plan => return format!("Updating {kind} {name}\n"),
        (ChangeAction::Create, _) => "create",
        (ChangeAction::NewLabels, _) => "new labels",
        (ChangeAction::NewVersion, Some(signal)) => {
            &format!("new version, replaced in running tasks, which get the signal {signal}")
        }
        (ChangeAction::NewVersion, None) if *in_place => "new version, replaced in running tasks",
        (ChangeAction::NewVersion, None) => "new version",
    };
    format!("{kind} {name}: {what}\n")
}

/// Waits until the deployment has ended. With `detach`, waits only until the leader has done every
/// step that it can do immediately.
pub(super) async fn follow(
    client: &Client,
    stack: &str,
    deployed: &Deployed,
    detach: bool,
    quiet: bool,
) -> Result<()> {
    let board = Board::new(quiet || detach);
    let (seen, copies, new_jobs, warned, pruned) = Default::default();
    let Deployed { deployment_id, unchanged, .. } = deployed;
    let mut watcher = Watcher {
        client,
        stack,
        unchanged,
        began: Instant::now(),
        changes: if detach { &[] } else { &deployed.changes },
        detach,
        quiet,
        board,
        seen,
        copies,
        new_jobs,
        warned,
        pruned,
    };
    converge::until_interrupted(watcher.run(deployment_id), &format!("stack wait {stack}")).await
}

struct Watcher<'a> {
    client: &'a Client,
    stack: &'a str,
    /// The services that the deployment leaves as they are, or had released before the watching
    /// began. They are mentioned only if they are in trouble.
    unchanged: &'a [String],
    began: Instant,
    /// The changes of networks, secrets and configs that were not printed yet.
    changes: &'a [ObjectChange],
    detach: bool,
    quiet: bool,
    board: Board,
    /// The released services by name, each with its last stage, the explanations already printed,
    /// and the time of its release.
    seen: BTreeMap<String, (Stage, Reasons, Instant)>,
    /// The services that have converged, but whose images may still be on one node only.
    copies: BTreeMap<String, CopyWait>,
    /// The services that were already reported to the user as having become jobs.
    new_jobs: BTreeSet<String>,
    warned: BTreeSet<String>,
    /// How many of the pruned objects were printed.
    pruned: usize,
}

impl Watcher<'_> {
    async fn run(&mut self, deployment_id: &str) -> Result<()> {
        let mut updates = Updates::new(self.client, self.stack);
        // No polling period is needed, because each round waits for the next update itself.
        wait_until(Changes::every(Duration::ZERO), async || {
            let update = updates.next().await;
            self.look(deployment_id, update).await
        })
        .await
    }

    async fn look(&mut self, deployment_id: &str, update: Result<StackUpdate>) -> Result<Look<()>> {
        let StackUpdate { status, notes } = match update {
            Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => {
                return Err(self.lost("it was removed"));
            }
            Err(error) => return Err(goes_on(error, &format!("shoal stack ps {}", self.stack))),
            Ok(update) => update,
        };
        let current = status.versions.last().cloned().unwrap_or_default();
        if current.deployment_id != deployment_id {
            let own = status.versions.iter().find(|version| version.deployment_id == deployment_id);
            if own.is_some_and(|own| own.state == DeploymentState::Completed) {
                return Ok(Look::Done(()));
            }
            let why =
                format!("another deployment has taken over, with version {}", current.version);
            return Err(self.lost(&why));
        }
        self.show(&status, &notes).await?;
        let waiting = || status.services.iter().filter(|service| service.stage == Stage::Waiting);
        match current.state {
            _ if !self.copies.is_empty() => {}
            DeploymentState::Preparing => {}
            DeploymentState::Releasing
                if status.canary.as_ref().is_some_and(|canary| canary.ready) =>
            {
                self.board.clear();
                if !self.quiet {
                    let services =
                        objects::services(self.client, self.stack).await.unwrap_or_default();
                    eprint!("{}", outcome::of_canary(self.stack, &status, &services));
                }
                return Ok(Look::Done(()));
            }
            DeploymentState::Releasing if !self.detach => {}
            DeploymentState::Releasing if !is_held_up(&status) => {}
            _ => {
                self.board.clear();
                for it in waiting().filter(|_| self.detach && !self.quiet) {
                    eprintln!("Service {} is {}; the deployment continues", it.name, it.status);
                }
                return self.result(&status).map(Look::Done);
            }
        }
        Ok(Look::Pending)
    }

    fn lost(&mut self, why: &str) -> CliError {
        self.board.clear();
        CliError::NotConverged(format!("stack {}: {why}", self.stack))
    }

    fn result(&self, status: &StackStatus) -> Result<()> {
        if let Some(text) = outcome::of_failure(self.stack, status) {
            return Err(CliError::NotConverged(text));
        }
        Ok(())
    }

    async fn show(
        &mut self,
        status: &StackStatus,
        notes: &BTreeMap<String, ServiceNotes>,
    ) -> Result<()> {
        let is_preparing = |version: &StackVersion| version.state == DeploymentState::Preparing;
        if status.error.is_none() && !status.versions.last().is_some_and(is_preparing) {
            for ObjectChange { kind, name, action, .. } in std::mem::take(&mut self.changes) {
                let verb = if *action == ChangeAction::Create { "Created" } else { "Updated" };
                self.board.clear();
                print(&board::step(&format!("{verb} {kind} {name}"), self.began.elapsed()))?;
            }
        }
        let released =
            |status: &&ServiceStatus| !matches!(status.stage, Stage::Waiting | Stage::Skipped);
        for service in status.services.iter().filter(released) {
            self.show_service(service, notes.get(&service.name)).await?;
        }
        // If a service is rolled back, its new image no longer needs a second copy.
        self.copies.retain(|name, _| {
            status.services.iter().any(|service| service.name == *name && is_in_force(service))
        });
        for service in &status.services {
            self.follow_copy(service, notes.get(&service.name)).await?;
        }
        for object in status.pruned.iter().skip(self.pruned) {
            self.board.clear();
            print(&format!("Removing {object}\n"))?;
        }
        self.pruned = status.pruned.len();
        // A service that has converged is printed above the live display instead.
        let mut rows: Vec<_> = status.services.iter().filter(|_| self.board.is_live).collect();
        rows.retain(|row| row.stage != Stage::Converged || self.copies.contains_key(&row.name));
        let rows = rows.iter().map(|row| {
            let time =
                self.seen.get(&row.name).map(|seen| format!(" ({}s)", seen.2.elapsed().as_secs()));
            let status = row.status.replace(char::is_control, " ") + &time.unwrap_or_default();
            vec![row.name.clone(), status]
        });
        self.board.draw(&list::aligned(rows.collect(), 0));
        Ok(())
    }

    /// Shows the progress of one service. If `notes` is `None`, requests the same information from
    /// the daemon.
    async fn show_service(
        &mut self,
        service: &ServiceStatus,
        notes: Option<&ServiceNotes>,
    ) -> Result<()> {
        let name = &service.name;
        let id = service.id.as_deref().unwrap_or_default();
        let is_changed = !self.unchanged.contains(name);
        if self.detach && is_changed && !self.seen.contains_key(name) {
            self.board.clear();
            let verb = if service.existed { "Updating" } else { "Creating" };
            print(&format!("{verb} service {name}\n"))?;
        }
        if service.became_job && self.new_jobs.insert(name.clone()) {
            self.board.clear();
            print(&format!(
                "Service {name} has exited with 0 and has no `restart`, so it is a job: it runs again \
                 when it changes. If it is a server, remove it with `shoal svc rm {name}`, and give it \
                 `restart: always`\n"
            ))?;
        }
        let first = || (Stage::Released, Reasons::patient(), Instant::now());
        let (stage, reasons, _) = self.seen.entry(name.clone()).or_insert_with(first);
        if self.detach || std::mem::replace(stage, service.stage) != Stage::Released {
            return Ok(());
        }
        if let Some(progress) = service.progress.as_ref().filter(|_| !self.quiet) {
            let news = match notes {
                Some(notes) => {
                    reasons.news_of(self.client, progress, notes.explanation.clone()).await
                }
                None => reasons.news(self.client, id, progress).await,
            };
            if !news.is_empty() {
                self.board.clear();
                eprint!("{news}");
            }
        }
        // A service whose tasks are ready may still be waiting for a node. If so, show that.
        let settling = service.progress.iter().filter(|progress| progress.phase == Phase::Settling);
        let early = settling.flat_map(|progress| &progress.warnings);
        for warning in early.chain(notes.iter().flat_map(|notes| &notes.warnings)) {
            if self.warned.insert(warning.clone()) {
                self.board.clear();
                warn(harmless(warning));
            }
        }
        if is_in_force(service) {
            self.copies.insert(name.clone(), CopyWait::patient(self.quiet || self.board.is_live));
        }
        Ok(())
    }

    /// Prints the line of a service once the wait for its second copy is over.
    async fn follow_copy(
        &mut self,
        service: &ServiceStatus,
        notes: Option<&ServiceNotes>,
    ) -> Result<()> {
        let name = &service.name;
        let Some(wait) = self.copies.get_mut(name) else { return Ok(()) };
        let copy = match notes.and_then(|notes| notes.second_copy.clone()) {
            Some(copy) => copy,
            None => spread::second_copy(self.client, name).await,
        };
        if !wait.is_over(name, copy, || self.board.clear()) {
            return Ok(());
        }
        self.copies.remove(name);
        let seen = self.seen.get(name).filter(|_| !self.unchanged.contains(name));
        let Some((_, _, released_at)) = seen else { return Ok(()) };
        let verb = if service.existed { "Updated" } else { "Created" };
        self.board.clear();
        print(&board::step(&format!("{verb} service {name}"), released_at.elapsed()))
    }
}

/// Whether the service has converged without being rolled back.
fn is_in_force(service: &ServiceStatus) -> bool {
    service.stage == Stage::Converged && outcome::runs(service) != Some(RunningVersion::Previous)
}

/// Whether every service that is not released yet waits for another one.
fn is_held_up(status: &StackStatus) -> bool {
    status
        .services
        .iter()
        .all(|service| service.stage != Stage::Waiting || !service.waits_for.is_empty())
}
