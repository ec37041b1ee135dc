//! Sends the services of a stack, each once those that it depends on are ready, and waits for all of them.

use super::board::Board;
use super::objects::{self, id_of};
use super::renewal::{is_updating, owes_restart, progress_of, succeed};
use super::support::{Support, failed};
use crate::args::stack::DeployArgs;
use crate::client::{Client, protocol};
use crate::commands::change::{Attempt, until_current};
use crate::commands::converge::{Changes, LOOK_AGAIN, NO_ANSWER_MAX, Progress, STABLE_FOR};
use crate::commands::reasons::Reasons;
use crate::commands::tasks;
use crate::commands::{CALLS_AT_ONCE_MAX, print, registry, spread};
use crate::compose::{Condition, Service};
use crate::error::{CliError, INTERRUPTED, Result};
use crate::json::{number, text};
use crate::render::list;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use shoal_wire::docker::task::{Task, TaskState};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

pub(super) struct Rollout<'a> {
    client: &'a Client,
    args: &'a DeployArgs,
    detach: bool,
    support: &'a Support<'a>,
    /// Each comes after those that it depends on.
    entries: Vec<Entry<'a>>,
    board: Board,
}

/// One service on its way.
struct Entry<'a> {
    service: &'a Service,
    /// Empty until it exists.
    id: String,
    /// The service as it was when its spec was found to be that of the files.
    same_as: Option<&'a Value>,
    /// An earlier deployment has renewed a service that it follows, and has ended before its turn.
    owes_restart: bool,
    stage: Stage,
    /// This deployment has given it new tasks.
    is_renewed: bool,
    /// Nothing before the first look after it was sent.
    progress: Option<Progress>,
    has_started: bool,
    /// When `progress` last changed.
    changed: Instant,
    reasons: Reasons,
}

#[derive(PartialEq)]
enum Stage {
    Waiting,
    Sent,
    Converged,
    Failed(String),
}

/// The cluster's answer to a spec.
struct Sent {
    id: String,
    is_renewed: bool,
    warnings: Value,
}

impl<'a> Rollout<'a> {
    pub(super) fn new(
        client: &'a Client,
        args: &'a DeployArgs,
        support: &'a Support<'a>,
        services: &'a [Service],
        present: &'a BTreeMap<String, Value>,
        unchanged: &BTreeSet<String>,
    ) -> Self {
        let entries = services.iter().map(|service| Entry {
            service,
            id: present.get(&service.name).map(id_of).unwrap_or_default().to_owned(),
            same_as: present.get(&service.name).filter(|_| unchanged.contains(&service.name)),
            owes_restart: owes_restart(service, present),
            stage: Stage::Waiting,
            is_renewed: false,
            progress: None,
            has_started: false,
            changed: Instant::now(),
            reasons: Reasons::new(),
        });
        let (detach, board) = (objects::detaches(args.detach), Board::new(args.quiet));
        Self { client, args, detach, support, entries: entries.collect(), board }
    }

    pub(super) async fn run(mut self, timeout: Option<Duration>) -> Result<()> {
        let is_late = tokio::select! {
            biased;
            interrupted = tokio::signal::ctrl_c() => {
                interrupted.map_err(CliError::io("handle signals"))?;
                return self.interrupted();
            }
            ended = self.follow() => ended.map(|()| false)?,
            () = tokio::time::sleep(timeout.unwrap_or(Duration::MAX)) => true,
        };
        self.board.clear();
        let mut errors = Vec::new();
        for entry in &self.entries {
            let why = match &entry.stage {
                Stage::Failed(why) => why.clone(),
                Stage::Waiting | Stage::Sent if is_late => {
                    format!("timed out: {}", self.status(entry))
                }
                _ => continue,
            };
            errors.push(format!("service {}: {why}", entry.service.name));
        }
        if !errors.is_empty() {
            return Err(CliError::NotConverged(errors.join("\n")));
        }
        if !self.detach && !self.args.quiet {
            eprintln!("verify: Stack {} converged", self.args.stack);
        }
        Ok(())
    }

    fn interrupted(&self) -> Result<()> {
        let waiting = self.entries.iter().filter(|entry| entry.stage == Stage::Waiting);
        let names: Vec<_> = waiting.map(|entry| entry.service.name.as_str()).collect();
        if !names.is_empty() {
            eprintln!("\nNot deployed yet: {}. Deploy again to continue.", names.join(", "));
            return Err(CliError::Exit(INTERRUPTED));
        }
        let stack = &self.args.stack;
        eprintln!(
            "\nOperation continuing in background.\nUse `shoal stack ps {stack}` to check progress."
        );
        Ok(())
    }

    async fn follow(&mut self) -> Result<()> {
        let (mut changes, mut answered) = (Changes::open(self.client, "").await, Instant::now());
        loop {
            while self.send_ready().await? {}
            let is_open = |it: &Entry<'_>| {
                it.stage == Stage::Waiting || (it.stage == Stage::Sent && !self.detach)
            };
            if !self.entries.iter().any(is_open) {
                return Ok(());
            }
            self.board.draw(&self.table());
            let settling = self.entries.iter().filter(|it| it.stage == Stage::Sent && it.is_done());
            let pauses = settling.map(|it| STABLE_FOR.saturating_sub(it.changed.elapsed()));
            changes.after_a_pause(pauses.fold(LOOK_AGAIN, Duration::min)).await;
            match self.look().await {
                // The managers may be without a leader for a while; the services go on.
                Err(CliError::Daemon { status: 503, .. }) if answered.elapsed() < NO_ANSWER_MAX => {
                    continue;
                }
                looked => looked?,
            }
            answered = Instant::now();
        }
    }

    /// The entries that `entry` depends on and that are not ready, each with whether it is required.
    fn obstacles(&self, entry: &Entry<'_>) -> Vec<(&Entry<'a>, bool)> {
        let all = entry.service.dependencies.iter().filter_map(|dependency| {
            let other = self.entries.iter().find(|it| it.service.name == dependency.service)?;
            let is_ready = match (&other.stage, dependency.condition) {
                (Stage::Converged, _) => true,
                (Stage::Sent, Condition::Started) => self.detach || other.has_started,
                // No tasks may also mean that the managers have not made them yet.
                (Stage::Sent, _) => other
                    .progress
                    .as_ref()
                    .is_some_and(|it| it.done && it.desired > 0 && it.job_failure.is_none()),
                (Stage::Waiting | Stage::Failed(_), _) => false,
            };
            (!is_ready).then_some((other, dependency.required))
        });
        all.collect()
    }

    /// Sends the services whose turn has come. Returns whether any has moved on.
    async fn send_ready(&mut self) -> Result<bool> {
        let (mut ready, mut blocked) = (Vec::new(), Vec::new());
        for (index, entry) in
            self.entries.iter().enumerate().filter(|(_, it)| it.stage == Stage::Waiting)
        {
            let obstacles = self.obstacles(entry);
            let has_failed = |other: &Entry<'_>| matches!(other.stage, Stage::Failed(_));
            match obstacles.iter().find(|(other, required)| *required && has_failed(other)) {
                Some((other, _)) => blocked
                    .push((index, format!("not deployed: it depends on {}", other.service.name))),
                None if obstacles.iter().all(|(other, _)| has_failed(other)) => ready.push(index),
                None => {}
            }
        }
        for Entry { service, id, .. } in ready.iter().map(|index| &self.entries[*index]) {
            self.board.clear();
            print(&match id.as_str() {
                "" => format!("Creating service {}\n", service.name),
                id => format!("Updating service {} (id: {id})\n", service.name),
            })?;
        }
        let sending = stream::iter(&ready).map(|index| self.send(&self.entries[*index]));
        let answers: Vec<_> = sending.buffered(CALLS_AT_ONCE_MAX).collect().await;
        let has_moved = !ready.is_empty() || !blocked.is_empty();
        for (index, answer) in ready.into_iter().zip(answers) {
            let entry = &mut self.entries[index];
            match answer {
                Ok(sent) => {
                    objects::warn_of(&entry.service.place, &sent.warnings, self.support.told);
                    (entry.id, entry.is_renewed, entry.stage) =
                        (sent.id, sent.is_renewed, Stage::Sent);
                    entry.reasons = Reasons::new();
                }
                Err(error) => blocked.push((index, error.text().unwrap_or_default())),
            }
        }
        for (index, why) in blocked {
            self.entries[index].stage = Stage::Failed(why);
        }
        Ok(has_moved)
    }

    async fn send(&self, entry: &Entry<'_>) -> Result<Sent> {
        let (client, service) = (self.client, entry.service);
        let auth = match self.args.with_registry_auth {
            true => registry::credentials(service.image())?,
            false => None,
        };
        let mut spec = service.spec.clone();
        if entry.id.is_empty() {
            self.support.link(&mut spec, None);
            let answer =
                client.post(&["services", "create"]).body(&spec).registry_auth(auth).json().await;
            let mut answer: Value = answer.map_err(failed("create it from", &service.place))?;
            let warnings = answer["Warnings"].take();
            return Ok(Sent { id: id_of(&answer).to_owned(), is_renewed: true, warnings });
        }
        let is_renewed =
            |name: &str| self.entries.iter().any(|it| it.service.name == name && it.is_renewed);
        let follows = entry.owes_restart
            || service.dependencies.iter().any(|it| it.restart && is_renewed(&it.service));
        let read = async || client.get(&["services", &entry.id]).json::<Value>().await;
        let updated = until_current(async || {
            let before = read().await?;
            let renewal = succeed(client, self.support, &mut spec, &before, follows).await?;
            let task = &before["Spec"]["TaskTemplate"];
            // Even the same spec resumes a paused update, and clears the record of a failed one.
            let is_well =
                matches!(text(&before["UpdateStatus"]["State"]), "" | "updating" | "completed");
            let is_same = entry.same_as.is_some_and(|it| it["Spec"] == before["Spec"]);
            if is_same && is_well && !renewal.replaces_tasks() && auth.is_none() {
                return Ok(Attempt::Done(None));
            }
            let version = number(&before["Version"]["Index"]).unsigned_abs();
            let query = json!({ "version": version, "newestSecrets": renewal.newest_secrets });
            let call = client.post(&["services", &entry.id, "update"]).query(&query);
            let answer = call.body(&spec).registry_auth(auth.clone()).json::<Value>().await;
            Attempt::of(
                version,
                answer.map(|mut answer| Some((task.clone(), renewal, answer["Warnings"].take()))),
            )
        });
        let written = updated.await.map_err(failed("update it from", &service.place))?;
        let Some((task, renewal, warnings)) = written else {
            return Ok(Sent { id: entry.id.clone(), is_renewed: false, warnings: Value::Null });
        };
        let is_renewed = renewal.replaces_tasks() || read().await?["Spec"]["TaskTemplate"] != task;
        Ok(Sent { id: entry.id.clone(), is_renewed, warnings })
    }

    async fn look(&mut self) -> Result<()> {
        let services = objects::of_stack(self.client, "services", &self.args.stack).await?;
        let filter = HashMap::from([("label".to_owned(), vec![objects::label(&self.args.stack)])]);
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for found in tasks::fetch(self.client, &filter).await? {
            by_service.entry(found.service_id.clone()).or_default().push(found);
        }
        let tells = !self.board.is_live && !self.args.quiet;
        let looked_at = Instant::now();
        for entry in self.entries.iter_mut().filter(|entry| entry.stage == Stage::Sent) {
            let Some(service) = services.iter().find(|service| id_of(service) == entry.id) else {
                entry.stage = Stage::Failed("it was removed meanwhile".to_owned());
                continue;
            };
            let tasks = by_service.remove(&entry.id).unwrap_or_default();
            entry.observe(service, &tasks, looked_at)?;
            if !self.args.quiet {
                let service = serde_json::from_value(service.clone()).map_err(protocol)?;
                let is_waiting = entry.progress.as_ref().is_some_and(Progress::is_waiting);
                let news = entry.reasons.news(self.client, &service, &tasks, is_waiting).await;
                if !news.is_empty() {
                    self.board.clear();
                    eprint!("{news}");
                }
            }
            if entry.stage == Stage::Converged && !self.detach {
                spread::await_second_copy(self.client, &entry.service.name, !tells).await;
            }
            if tells && entry.stage == Stage::Converged {
                eprintln!("verify: Service {} converged", entry.service.name);
            }
        }
        Ok(())
    }

    /// Services that are still on their way come first: the terminal may have no room for all.
    fn table(&self) -> String {
        let mut entries: Vec<_> = self.entries.iter().filter(|_| self.board.is_live).collect();
        entries.sort_by_key(|entry| entry.stage == Stage::Converged);
        list::aligned(
            entries.iter().map(|it| vec![it.service.name.clone(), self.status(it)]).collect(),
            0,
        )
    }

    fn status(&self, entry: &Entry<'_>) -> String {
        match (&entry.stage, &entry.progress) {
            (Stage::Waiting, _) => {
                let names: Vec<_> =
                    self.obstacles(entry).iter().map(|it| it.0.service.name.as_str()).collect();
                format!("waiting for {}", names.join(", "))
            }
            (Stage::Failed(why), _) => format!("failed: {}", why.escape_debug()),
            (Stage::Converged, _) => "converged".to_owned(),
            (Stage::Sent, Some(it)) => {
                format!("{} out of {} tasks  [{}]", it.running, it.desired, it.states())
            }
            (Stage::Sent, None) => "sent".to_owned(),
        }
    }
}

impl Entry<'_> {
    fn is_done(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.done)
    }

    fn observe(&mut self, service: &Value, tasks: &[Task], looked_at: Instant) -> Result<()> {
        let progress = progress_of(service, tasks)?;
        let has_container = |found: &&Task| {
            found.desired_state == TaskState::Running && found.status.container_status.is_some()
        };
        let started = tasks.iter().filter(has_container).count() as u64;
        self.has_started =
            !is_updating(service) && progress.desired > 0 && started >= progress.desired;
        if self.progress.as_ref() != Some(&progress) {
            self.changed = looked_at;
        }
        let is_over = progress.done && looked_at - self.changed >= STABLE_FOR;
        match progress.failed.as_ref().or(progress.job_failure.as_ref().filter(|_| is_over)) {
            Some(why) => self.stage = Stage::Failed(why.clone()),
            None if is_over => self.stage = Stage::Converged,
            None => {}
        }
        self.progress = Some(progress);
        Ok(())
    }
}
