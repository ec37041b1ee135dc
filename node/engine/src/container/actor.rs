//! The actor of one container: its state, and what happens when its process ends.

use super::directory::Snapshot;
use super::env::Env;
use super::exec_table::Execs;
use super::health::{self, GetProbeSite, ProbeDone, ProbeSite};
use super::kept_exec::ExecDir;
use super::kills::{GiveWay, KillWatch, Killed};
use super::record::{ContainerDir, ContainerRecord, Phase, StateRecord};
use super::restart::{self, RestartDelay};
use super::start::{self, Ended, Started};
use super::state::{Run, State, StopRequest};
use super::streams::PendingAttach;
use super::tmpfs::{self, TmpfsWatch};
use super::{connect, logs, ranking, removal};
use crate::actors::{AbortOnPanic, MAILBOX_CAPACITY};
use crate::config::RestartPolicy;
use crate::disk::{Durability, blocking};
use crate::error::{EngineError, Result, chain};
use crate::event::{Author, Event};
use crate::info::{ContainerInfo, ContainerState, Health, HealthStatus};
use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler,
    ResponseActFuture, WrapFuture as _,
};
use futures_util::FutureExt as _;
use shoal_image::ImageLease;
use shoal_model::Timestamp;
use shoal_model::task::priority::{MemoryKill, Shortage};
use shoal_runtime::{Bundle, KillCounts, ShimError, ShimHandle};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Exit code of a container whose shim has vanished.
const EXIT_LOST: i32 = 255;

const EXIT_KILLED: i32 = 128 + libc::SIGKILL;

const WAIT_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A container with `--rm` is kept for at least this long after its start, unless a client has
/// stopped it or waited for it. SDKs request the log and the exit code only after the start call
/// has returned, and rely on Docker being too slow to have removed the container by then.
const AUTO_REMOVE_AFTER_MIN: Duration = Duration::from_millis(500);

/// The actor that manages one container.
pub(crate) struct ContainerActor {
    pub(super) env: Arc<Env>,
    pub(super) dir: ContainerDir,
    pub(super) record: Arc<ContainerRecord>,
    pub(super) state: State,
    /// The persisted data about the last run. [`Self::state_record`] adds the phase.
    pub(super) stored: StateRecord,
    health: Option<Health>,
    pub(super) execs: Execs,
    pub(super) attachers: Vec<PendingAttach>,
    pub(super) backoff: RestartDelay,
    lease: Option<ImageLease>,
    exits: u64,
    runs: u64,
    publisher: watch::Sender<Snapshot>,
    ended: watch::Sender<bool>,
    _guard: AbortOnPanic,
}

/// The inputs for starting an actor.
pub(crate) struct ContainerParts {
    pub(crate) env: Arc<Env>,
    pub(crate) dir: ContainerDir,
    pub(crate) record: Arc<ContainerRecord>,
    pub(crate) state: StateRecord,
    /// The shim of a container that is already running.
    pub(crate) shim: Option<ShimHandle>,
    pub(crate) lease: Option<ImageLease>,
}

impl ContainerActor {
    pub(crate) fn new(
        parts: ContainerParts,
    ) -> (Self, watch::Receiver<Snapshot>, watch::Receiver<bool>) {
        let ContainerParts { env, dir, record, state: mut stored, shim, lease } = parts;
        stored.decides_boot = record.restart_policy() != RestartPolicy::No;
        let state = match shim {
            Some(shim) => State::running(Run::new(shim, 1, true), stored.phase == Phase::Paused),
            None => State::stopped(stored.started_at.is_some()),
        };
        let is_running = state.run().is_some();
        let health =
            health::command(&record.config).filter(|_| is_running).map(|_| health::fresh());
        let execs = Execs::load(&dir);
        let info = describe(&env, &dir, &record, &state, &stored, health.as_ref(), &execs);
        if !info.network.endpoints.is_empty() {
            connect::notify_linked(&env, record.id);
        }
        let (publisher, snapshots) = watch::channel(Snapshot {
            info: Arc::new(info),
            exits: 0,
            last_exit_code: if is_running { 0 } else { stored.exit_code },
            gone: false,
            has_execs: execs.ids().next().is_some(),
            awaited: Arc::default(),
            layer_lock: Arc::default(),
        });
        let (ended, has_ended) = watch::channel(!is_running);
        let actor = Self {
            env,
            dir,
            record,
            state,
            stored,
            health,
            execs,
            attachers: Vec::new(),
            backoff: RestartDelay::default(),
            lease,
            exits: 0,
            runs: u64::from(is_running),
            publisher,
            ended,
            _guard: AbortOnPanic::default(),
        };
        (actor, snapshots, has_ended)
    }

    /// Returns the container's state for when it is not running: `Created` or `Exited`.
    pub(super) fn stopped_state(&self) -> State {
        State::stopped(self.stored.started_at.is_some())
    }

    /// Returns the current state in the form in which it is stored on disk.
    pub(super) fn state_record(&self) -> StateRecord {
        let phase = self.state.phase(self.stored.started_at.is_some());
        StateRecord { phase, ..self.stored.clone() }
    }

    /// Returns a future that writes the current state to disk.
    pub(super) fn save(&self, durability: Durability) -> impl Future<Output = Result<()>> + use<> {
        let dir = self.dir.clone();
        let state = self.state_record();
        blocking("state record", move || dir.write_state(&state, durability))
    }

    /// Publishes the current state to observers.
    pub(crate) fn publish(&mut self) {
        self.stored.decides_boot = self.record.restart_policy() != RestartPolicy::No;
        let before = self.publisher.send_replace(self.snapshot());
        self.notify_linked(&before);
    }

    /// Publishes state and events in one step: an observer that sees one also sees the other.
    fn publish_with(&self, events: Vec<Event>, ctx: &mut Context<Self>) {
        let mut snapshot = self.snapshot();
        self.publisher.send_modify(|shown| {
            std::mem::swap(shown, &mut snapshot);
            events.into_iter().for_each(|event| self.emit(event, ctx));
        });
        self.notify_linked(&snapshot);
    }

    fn notify_linked(&self, before: &Snapshot) {
        if before.info.network.endpoints != self.publisher.borrow().info.network.endpoints {
            connect::notify_linked(&self.env, self.record.id);
        }
    }

    fn snapshot(&self) -> Snapshot {
        let layer_lock = Arc::clone(&self.publisher.borrow().layer_lock);
        let last_exit_code = match self.state.run() {
            Some(_) => self.publisher.borrow().last_exit_code,
            None => self.stored.exit_code,
        };
        let Self { env, dir, record, state, stored, health, execs, .. } = self;
        Snapshot {
            last_exit_code,
            info: Arc::new(describe(env, dir, record, state, stored, health.as_ref(), execs)),
            exits: self.exits,
            gone: false,
            awaited: Arc::clone(&self.publisher.borrow().awaited),
            has_execs: self.execs.ids().next().is_some(),
            layer_lock,
        }
    }

    /// Publishes the state each time the engine loses or regains control of the container's shim,
    /// until the run's shim handle is dropped.
    fn follow_faults(&self, mut changes: watch::Receiver<Option<String>>, ctx: &mut Context<Self>) {
        if let Some(err) = fault(&self.record, &self.state) {
            tracing::error!(container_id = %self.record.id, err, "the daemon has lost control of a \
                 container");
        }
        let changed = async move { changes.changed().await.map(|()| changes) };
        ctx.spawn(changed.into_actor(self).map(|changes, actor, ctx| {
            if let (Ok(changes), Some(_)) = (changes, actor.state.run()) {
                actor.publish();
                actor.follow_faults(changes, ctx);
            }
        }));
    }

    /// An event about this container, with Docker's attributes.
    pub(crate) fn event(&self, action: &str) -> Event {
        self.record.event(action)
    }

    /// Publishes an event before this actor does anything else, so events stay in order.
    pub(crate) fn emit(&self, event: Event, ctx: &mut Context<Self>) {
        ctx.wait(crate::event::bus::publish(&self.env.events, event).into_actor(self));
    }

    /// Takes over a run that has started: watches for its exit, starts its health checks, and
    /// publishes the start.
    pub(crate) fn started_run(
        &mut self,
        started: Started,
        author: Author,
        ctx: &mut Context<Self>,
    ) {
        self.runs += 1;
        self.stored = started.state;
        self.state = State::Running(Run::new(started.shim, self.runs, false));
        self.health = health::command(&self.record.config).map(|_| health::fresh());
        self.ended.send_replace(false);
        self.follow_run(ctx);
        self.publish();
        self.emit(self.event("start").by(author), ctx);
    }

    fn follow_run(&mut self, ctx: &mut Context<Self>) {
        let Some(run) = self.state.run() else {
            return;
        };
        let shim = run.shim.clone();
        self.follow_faults(shim.fault(), ctx);
        let waiting = shoal_spawn::spawn_on(&self.env.runtime, wait_for_end(shim, self.record.id));
        ctx.spawn(waiting.into_actor(self).map(|exit, actor, ctx| {
            let ended = match exit {
                Ok(Ok(exit)) => Ended {
                    code: exit.code,
                    oom_killed: exit.oom_killed,
                    kills: exit
                        .oom_killed
                        .then(|| Bundle::new(actor.dir.bundle()).read_kills())
                        .flatten(),
                    fenced: exit.fenced,
                    lost: false,
                    at: exit.at,
                },
                Ok(Err(err)) => actor.lost(&err),
                Err(_) => return,
            };
            actor.end_run(ended, ctx);
        }));
        if self.health.is_some() {
            self.start_prober(ctx);
        }
        self.watch_memory(ctx);
    }

    fn watch_memory(&mut self, ctx: &Context<Self>) {
        let Some(run) = self.state.run_mut() else {
            return;
        };
        let kills = KillWatch {
            dir: self.dir.clone(),
            run: run.number,
            known: self.stored.kill_counts(),
            machine: self.env.machine_kills.subscribe(),
            actor: ctx.address().recipient(),
        };
        let node = self.env.node_group.clone();
        let record = Arc::clone(&self.record);
        let is_adopted = run.adopted;
        let files = TmpfsWatch {
            dir: self.dir.clone(),
            first_pid: run.shim.pid().cast_signed(),
            is_adopted,
            actor: ctx.address().recipient(),
        };
        let task = shoal_spawn::spawn_on(&self.env.runtime, async move {
            if is_adopted {
                ranking::apply(&node, &record, &kills.dir).await;
                ranking::score_adopted(&record, &kills.dir).await;
            }
            let is_build = ranking::is_among_builds(&record.config);
            tokio::select! {
                _ = kills.follow() => {}
                () = ranking::keep_builds_bounded(&node), if is_build => {}
                Some(()) = files.follow(&node, &record), if tmpfs::is_watched(&record) => {}
            }
        });
        run.memory_watch = Some(task.abort_handle());
    }

    /// Records an OOM kill, and returns its event. Returns `None` if the counters show no new kill.
    fn note_kill(&mut self, counts: Option<KillCounts>, at: Timestamp) -> Option<Event> {
        let known = self.stored.kill_counts();
        let shortage = match counts {
            Some(counts) => counts.shortage_since(known)?,
            None => Shortage::by_limit(self.record.config.host.resources.memory_bytes),
        };
        Some(self.record_kill(MemoryKill { at, shortage }, counts.unwrap_or(known)))
    }

    fn record_kill(&mut self, kill: MemoryKill, counts: KillCounts) -> Event {
        self.stored.last_kill = Some((kill, counts));
        self.event("oom").with(Shortage::ATTRIBUTE, kill.shortage.as_str())
    }

    fn lost(&self, err: &ShimError) -> Ended {
        tracing::error!(container_id = %self.record.id, err = chain(err), "a container's shim is gone");
        Ended {
            code: EXIT_LOST,
            oom_killed: false,
            kills: None,
            fenced: false,
            lost: true,
            at: crate::clock::now(),
        }
    }

    fn start_prober(&mut self, ctx: &mut Context<Self>) {
        let site = Handler::handle(self, GetProbeSite, ctx);
        ctx.spawn(site.map(|site, actor, ctx| {
            let started = actor.stored.started_at.unwrap_or_default();
            let (Some(run), Ok(Some(site))) = (actor.state.run_mut(), site) else {
                return;
            };
            let prober = health::Prober {
                site,
                actor: ctx.address().recipient(),
                run: run.number,
                started,
                at_once: run.adopted,
            };
            let task = shoal_spawn::spawn_on(&actor.env.runtime, health::probe_loop(prober));
            run.prober = Some(task.abort_handle());
        }));
    }

    /// The process has exited: release its resources, then decide the next step.
    fn end_run(&mut self, ended: Ended, ctx: &mut Context<Self>) {
        let Some(run) = self.state.end_run() else {
            return;
        };
        run.prober.iter().chain(&run.memory_watch).for_each(tokio::task::AbortHandle::abort);
        self.ended.send_replace(true);
        self.execs.forget_unstarted();
        let lease = std::mem::take(&mut self.stored.lease);
        let ran = self.stored.started_at.map_or_else(Default::default, |at| ended.at.since(at));
        if let Some(health) = &mut self.health {
            health.status = HealthStatus::Unhealthy;
        }
        self.stored.exit_code = ended.code;
        self.stored.oom_killed = ended.oom_killed || self.stored.last_kill.is_some();
        // A server that exits with code 0 because it was asked to stop has not completed its work,
        // so the run counts as interrupted.
        let has_obeyed =
            self.record.config.runs_once && self.stored.stopped_by_user && ended.code == 0;
        self.stored.interrupted = has_obeyed
            || ended.fenced
            || ended.lost
            || self.stored.was_halted(run.adopted, ended.at);
        self.stored.finished_at = Some(ended.at);
        self.stored.fenced = ended.fenced;
        if ended.fenced {
            "stopped because its lease was not renewed".clone_into(&mut self.stored.error);
        }
        let was_stopped = run.stop != StopRequest::None;
        let again = !was_stopped
            && !self.env.is_closing()
            && restart::wanted(self.record.restart_policy(), ended.code, self.stored.restart_count);
        let env = Arc::clone(&self.env);
        let id = self.record.id;
        let dir = self.dir.clone();
        let events = self.end_events(&ended);
        let state = self.state_record();
        let stays = run.stop == StopRequest::Restart || again;
        let auto_remove = self.record.config.host.auto_remove && !stays;
        let record = Arc::clone(&self.record);
        let has_finished = !was_stopped && (ended.code == 0 || record.config.fencing.is_some());
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            let durability = if again { Durability::Cached } else { Durability::Synced };
            let recording = async {
                if !auto_remove {
                    record_exit(id, dir, state, durability).await;
                }
            };
            let teardown = start::teardown(&env, &record, run.shim, &lease);
            if lease.asked {
                // The teardown happens before the exit is recorded. After a crash, addresses are
                // returned to the managers only if the record still says that the container is
                // running.
                teardown.await;
                recording.await;
            } else if has_finished {
                // The exit is recorded first, because the teardown ends the shim, which holds the
                // exit code. In the other order, a crash in between would make a finished job run
                // again.
                recording.await;
                teardown.await;
            } else {
                tokio::join!(recording, teardown);
            }
        });
        ctx.wait(work.into_actor(self).map(move |_, actor, ctx| {
            actor.exits += 1;
            if again {
                actor.schedule_restart(ran, ctx);
            }
            actor.publish_with(events, ctx);
            if auto_remove {
                let stay = if was_stopped { Duration::ZERO } else { AUTO_REMOVE_AFTER_MIN };
                actor.remove_self_soon(stay.saturating_sub(ran), ctx);
            }
        }));
    }

    fn remove_self_soon(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        let awaited = Arc::clone(&self.publisher.borrow().awaited);
        if pause.is_zero() || awaited.notified().now_or_never().is_some() {
            return self.remove_self(ctx);
        }
        let runs = self.runs;
        let seen = async move { awaited.notified().await };
        ctx.spawn(tokio::time::timeout(pause, seen).into_actor(self).map(move |_, actor, ctx| {
            if actor.runs == runs && !matches!(actor.state, State::Removing) {
                actor.remove_self(ctx);
            }
        }));
    }

    fn end_events(&mut self, ended: &Ended) -> Vec<Event> {
        let mut events = Vec::new();
        // Without kill counts, `oom_killed` may refer to a child process whose kill was already
        // reported. So check that the kill can be new before emitting an event.
        let may_be_new =
            ended.kills.is_some() || ended.code == EXIT_KILLED || self.stored.last_kill.is_none();
        if ended.oom_killed && may_be_new {
            events.extend(self.note_kill(ended.kills, ended.at));
        }
        let ran = self.stored.started_at.map_or_else(Default::default, |at| ended.at.since(at));
        events.push(
            self.event("die")
                .with("exitCode", ended.code.to_string())
                .with("execDuration", ran.as_secs().to_string()),
        );
        events
    }

    pub(crate) fn remove_self(&mut self, ctx: &mut Context<Self>) {
        let removal = self.begin_removal(true, None);
        ctx.wait(removal.into_actor(self).map(|removed, actor, ctx| actor.removed(removed, ctx)));
    }

    /// Runs the removal on the daemon's runtime, so that a client disconnect does not interrupt it.
    pub(super) fn begin_removal(
        &mut self,
        volumes: bool,
        author: Author,
    ) -> impl Future<Output = Result<()>> + use<> {
        self.state = State::Removing;
        self.publish();
        self.attachers.clear();
        let env = Arc::clone(&self.env);
        let record = Arc::clone(&self.record);
        let work =
            removal::remove(env, record, self.dir.clone(), self.lease.take(), volumes, author);
        let work = shoal_spawn::spawn_on(&self.env.runtime, work);
        async move { work.await.map_err(|_| EngineError::WorkLost { what: "container removal" })? }
    }

    /// Ends the actor after a removal, or marks the container as dead if the removal failed.
    pub(crate) fn removed(&mut self, removed: Result<()>, ctx: &mut Context<Self>) {
        match removed {
            Ok(()) => {
                self.publisher.send_modify(|snapshot| snapshot.gone = true);
                ctx.stop();
            }
            Err(err) => {
                tracing::error!(container_id = %self.record.id, err = chain(&err), "a container could not be removed");
                self.state = State::Dead;
                self.stored.error = chain(&err);
                self.publish();
            }
        }
    }

    /// Schedules a restart. `ran` is the duration of the last run, which determines the backoff
    /// delay.
    fn schedule_restart(&mut self, ran: Duration, ctx: &mut Context<Self>) {
        let timer = ctx.run_later(self.backoff.after(ran), Self::restart_by_policy);
        self.state = State::Restarting(timer);
    }

    fn restart_by_policy(&mut self, ctx: &mut Context<Self>) {
        self.stored.restart_count += 1;
        let work = self.begin_start();
        ctx.wait(work.into_actor(self).map(|started, actor, ctx| {
            let code = match started {
                Ok(started) => return actor.started_run(started, None, ctx),
                Err(err) => actor.failed_start(&err),
            };
            actor.exits += 1;
            if restart::wanted(actor.record.restart_policy(), code, actor.stored.restart_count) {
                actor.schedule_restart(Duration::ZERO, ctx);
            }
            actor.publish();
        }));
    }

    /// Records the error of a failed start, and returns its exit code.
    pub(crate) fn failed_start(&mut self, err: &EngineError) -> i32 {
        let code = match err {
            EngineError::Start { exit_code, .. } => *exit_code,
            _ => start::EXIT_NOT_MADE,
        };
        self.stored.exit_code = code;
        self.stored.error = chain(err);
        self.stored.lease = Default::default();
        code
    }

    /// Runs the start steps on the daemon's runtime, so that a client disconnect does not interrupt
    /// them.
    pub(crate) fn begin_start(&mut self) -> impl Future<Output = Result<Started>> + use<> {
        self.state = self.stopped_state();
        let input = start::StartInput {
            env: Arc::clone(&self.env),
            record: Arc::clone(&self.record),
            dir: self.dir.clone(),
            state: self.state_record(),
            attachers: std::mem::take(&mut self.attachers),
            layer_lock: Arc::clone(&self.publisher.borrow().layer_lock),
        };
        let work = shoal_spawn::spawn_on(&self.env.runtime, start::start(input));
        async move { work.await.map_err(|_| EngineError::WorkLost { what: "container start" })? }
    }

    /// Waits for the execs that an earlier engine left running.
    fn follow_kept_execs(&self, ctx: &mut Context<Self>) {
        for id in self.execs.unfinished() {
            let dir = ExecDir::of(self.dir.path());
            let ended = async move { (dir.wait(&id).await, id) };
            ctx.spawn(
                ended.into_actor(self).map(|(code, id), actor, ctx| actor.end_exec(&id, code, ctx)),
            );
        }
    }

    pub(super) fn end_exec(&mut self, id: &str, code: i32, ctx: &mut Context<Self>) {
        self.execs.end(id, code);
        self.publish();
        self.emit(
            self.event("exec_die").with("execID", id).with("exitCode", code.to_string()),
            ctx,
        );
    }
}

async fn record_exit(
    id: shoal_model::ContainerId,
    dir: ContainerDir,
    state: StateRecord,
    durability: Durability,
) {
    if let Err(err) = blocking("state record", move || dir.write_state(&state, durability)).await {
        tracing::error!(container_id = %id, err = chain(&err), "failed to record a container's exit");
    }
}

/// Waits for the run to end. A container counts as running until its processes are known to be
/// gone, because its replacement would otherwise share volumes with them.
async fn wait_for_end(
    shim: ShimHandle,
    id: shoal_model::ContainerId,
) -> std::result::Result<shoal_runtime::Exit, ShimError> {
    let mut logged = false;
    loop {
        match shim.wait().await {
            Err(err @ ShimError::Io { .. }) => {
                if !std::mem::replace(&mut logged, true) {
                    tracing::warn!(container_id = %id, err = chain(&err), "container may still have processes; retrying");
                }
                tokio::time::sleep(WAIT_RETRY_PAUSE).await;
            }
            ended => return ended,
        }
    }
}

impl Actor for ContainerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        if let Some(queue) = logs::queue(&self.env.options, &self.record) {
            shoal_spawn::spawn_on(&self.env.runtime, queue.forward(self.ended.subscribe()));
        }
        self.follow_kept_execs(ctx);
        self.follow_run(ctx);
    }
}

impl Handler<Killed> for ContainerActor {
    type Result = ();

    fn handle(&mut self, message: Killed, ctx: &mut Self::Context) {
        if self.state.run().is_some_and(|run| run.number == message.run)
            && let Some(event) = self.note_kill(Some(message.counts), crate::clock::now())
        {
            self.publish_with(vec![event], ctx);
            // If saving fails, the only effect is that the next daemon reports the kill again.
            ctx.wait(self.save(Durability::Cached).into_actor(self).map(|_, _, _| ()));
        }
    }
}

impl Handler<GiveWay> for ContainerActor {
    type Result = ();

    fn handle(&mut self, GiveWay { pid }: GiveWay, ctx: &mut Self::Context) {
        use nix::sys::signal::{Signal, kill};
        // The timestamp is taken before the kill, so that it is not later than the resulting exit.
        let killed = MemoryKill { at: crate::clock::now(), shortage: Shortage::Server };
        // An unknown pid is zero, which `kill` would interpret as the daemon's own process group.
        if self.state.run().is_some()
            && pid > 0
            && kill(nix::unistd::Pid::from_raw(pid), Signal::SIGKILL).is_ok()
        {
            tracing::warn!(container_id = %self.record.id, pid, "killed a process for lack of memory");
            let event = self.record_kill(killed, self.stored.kill_counts());
            self.publish_with(vec![event], ctx);
        }
    }
}

impl Handler<ProbeDone> for ContainerActor {
    type Result = Option<HealthStatus>;

    fn handle(&mut self, message: ProbeDone, ctx: &mut Self::Context) -> Self::Result {
        self.state.run().filter(|run| run.number == message.run)?;
        let check = self.record.config.healthcheck.clone()?;
        let health = self.health.as_mut()?;
        let changed = health::record(health, &check, message.probe, message.since_start);
        let status = health.status;
        let event =
            changed.map(|status| self.event(&format!("health_status: {}", status.as_str())));
        self.publish_with(event.into_iter().collect(), ctx);
        Some(status)
    }
}

impl Handler<GetProbeSite> for ContainerActor {
    type Result = ResponseActFuture<Self, Result<Option<ProbeSite>>>;

    fn handle(&mut self, _: GetProbeSite, _: &mut Self::Context) -> Self::Result {
        if let Some(site) = self.state.run().and_then(|run| run.probe_site.clone()) {
            return Box::pin(actix::fut::ready(Ok(Some(site))));
        }
        let env = Arc::clone(&self.env);
        let record = Arc::clone(&self.record);
        let dir = self.dir.clone();
        let identity = async move { env.identity(&record, &dir, "").await };
        Box::pin(identity.into_actor(self).map(|identity, actor, _| {
            let identity = identity?;
            let config = Arc::new(actor.record.config_with_hostname());
            let config =
                actor.env.policy().complete(&actor.stored.lease.with_link_environment(&config));
            Ok(actor.state.run_mut().map(|run| {
                run.probe_site
                    .insert(ProbeSite { shim: run.shim.clone(), config, identity })
                    .clone()
            }))
        }))
    }
}

/// If the container can only be killed and removed, returns the reason and what the user can do.
pub(super) fn fault(record: &ContainerRecord, state: &State) -> Option<String> {
    let unreadable = record.unreadable.clone();
    let Some(run) = state.run() else {
        let advice = "use the version of Shoal that created the container, or remove it";
        return unreadable.map(|reason| format!("{reason}; {advice}"));
    };
    let reason = unreadable.or_else(|| run.shim.fault().borrow().clone())?;
    Some(ShimError::Uncontrollable { reason }.to_string())
}

/// Builds the description of a container that clients see.
fn describe(
    env: &Env,
    dir: &ContainerDir,
    record: &ContainerRecord,
    state: &State,
    stored: &StateRecord,
    health: Option<&Health>,
    execs: &Execs,
) -> ContainerInfo {
    let fault = fault(record, state);
    let network = state.run().map(|_| connect::wiring(env, record).shown(&stored.lease));
    ContainerInfo {
        id: record.id,
        name: record.name.clone(),
        created: record.created,
        image_id: record.image_id.clone(),
        config: Arc::clone(&record.config),
        path: record.path.clone(),
        args: record.args.clone(),
        state: ContainerState {
            status: state.status(),
            pid: state.run().map_or(0, |run| run.shim.pid()),
            exit_code: stored.exit_code,
            uncontrollable: fault.is_some(),
            error: fault.unwrap_or_else(|| stored.error.clone()),
            oom_killed: stored.oom_killed,
            memory_kill: stored.last_kill.map(|(kill, _)| kill),
            interrupted: stored.interrupted,
            fenced: stored.fenced,
            started_at: stored.started_at,
            finished_at: stored.finished_at,
            health: health.cloned(),
        },
        restart_count: stored.restart_count,
        mounts: Arc::clone(&record.mounts),
        network: network.unwrap_or_default(),
        network_mode: record.network_mode.clone(),
        log_path: logs::path(&env.options, record, dir),
        hostname_path: dir.hostname(),
        hosts_path: dir.hosts(),
        resolv_conf_path: dir.resolv_conf(),
        exec_ids: execs.unfinished(),
        upper_dir: dir.upper(),
    }
}
