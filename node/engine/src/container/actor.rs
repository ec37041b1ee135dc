//! The actor of one container: its state, and what happens when its process ends.

use super::exec::Execs;
use super::record::{ContainerDir, ContainerRecord, Phase, StateRecord};
use super::restart::{self, Backoff};
use super::start::{self, Ended, Started};
use super::streams::PendingAttach;
use super::{connect, health, logs};
use crate::actors::{AbortOnPanic, MAILBOX_CAPACITY, message};
use crate::disk::{Durability, blocking};
use crate::env::Env;
use crate::error::{EngineError, Result, chain};
use crate::event::Event;
use crate::info::{
    ContainerInfo, ContainerState, ContainerStatus, Health, HealthProbe, HealthStatus,
    NetworkSettings,
};
use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler,
    SpawnHandle, WrapFuture as _,
};
use futures_util::FutureExt as _;
use shoal_image::ImageLease;
use shoal_runtime::{ShimError, ShimHandle};
use std::sync::Arc;
use tokio::sync::watch;

/// Exit code of a container whose shim has vanished.
const EXIT_LOST: i32 = 255;

const WAIT_RETRY_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// A container with `--rm` is there for at least this long after its start, unless a client has stopped it or waited for
/// it. SDKs ask for its log and exit code only after the start has returned, and rely on Docker being slower than they are.
const AUTO_REMOVE_AFTER_MIN: std::time::Duration = std::time::Duration::from_millis(500);

/// A view of a container that can be read at any time without querying its actor.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(crate) info: Arc<ContainerInfo>,
    /// Runs that have ended since the engine started.
    pub(crate) exits: u64,
    /// How the last of them ended. The next run may have begun before a waiting client looks.
    pub(crate) last_exit_code: i32,
    /// It was removed.
    pub(crate) gone: bool,
    pub(crate) has_execs: bool,
    /// Notified when a client waits for the container, and so will get its exit code.
    pub(crate) awaited: Arc<tokio::sync::Notify>,
    /// Held by a start, and by a copy into the stopped container. A second overlay mount of the writable layer
    /// would delete the work directory of the first.
    pub(crate) layer_lock: Arc<tokio::sync::Mutex<()>>,
}

/// A run of the container.
pub(crate) struct Run {
    pub(crate) shim: ShimHandle,
    pub(crate) number: u64,
    /// An earlier engine began it.
    adopted: bool,
    prober: Option<tokio::task::AbortHandle>,
    /// Kept from the first probe on, so that the container can't stop its probes by spoiling its `/etc/passwd`.
    pub(super) probe_site: Option<health::ProbeSite>,
}

/// One container.
pub(crate) struct ContainerActor {
    pub(crate) env: Arc<Env>,
    pub(crate) dir: ContainerDir,
    pub(crate) record: Arc<ContainerRecord>,
    pub(crate) state: StateRecord,
    pub(crate) run: Option<Run>,
    pub(crate) health: Option<Health>,
    pub(crate) execs: Execs,
    pub(crate) attachers: Vec<PendingAttach>,
    pub(crate) removing: bool,
    pub(crate) dead: bool,
    /// Waits for its restart.
    pub(crate) restart_timer: Option<SpawnHandle>,
    pub(crate) backoff: Backoff,
    /// The user wants it stopped: no restart.
    pub(crate) stopping: bool,
    /// The user restarts it: the end of this run does not remove it.
    pub(crate) restarting: bool,
    pub(crate) lease: Option<ImageLease>,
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
    /// Its shim, when it runs already.
    pub(crate) shim: Option<ShimHandle>,
    pub(crate) lease: Option<ImageLease>,
}

impl ContainerActor {
    pub(crate) fn new(
        parts: ContainerParts,
    ) -> (Self, watch::Receiver<Snapshot>, watch::Receiver<bool>) {
        let ContainerParts { env, dir, record, state, shim, lease } = parts;
        let health = health::command(&record.config).map(|_| health::fresh());
        let run =
            shim.map(|shim| Run { shim, number: 1, adopted: true, prober: None, probe_site: None });
        let execs = Execs::load(&dir);
        let mut actor = Self {
            env,
            dir,
            record,
            state,
            health: run.as_ref().and(health),
            runs: u64::from(run.is_some()),
            ended: watch::Sender::new(run.is_none()),
            run,
            execs,
            attachers: Vec::new(),
            removing: false,
            dead: false,
            restart_timer: None,
            backoff: Backoff::default(),
            stopping: false,
            restarting: false,
            lease,
            exits: 0,
            publisher: watch::Sender::new(Snapshot {
                info: Arc::new(placeholder()),
                exits: 0,
                last_exit_code: 0,
                gone: false,
                has_execs: false,
                awaited: Arc::default(),
                layer_lock: Arc::default(),
            }),
            _guard: AbortOnPanic::default(),
        };
        actor.publish();
        let snapshots = actor.publisher.subscribe();
        let ended = actor.ended.subscribe();
        (actor, snapshots, ended)
    }

    /// Makes the present state visible.
    pub(crate) fn publish(&mut self) {
        self.state.decides_boot = self.record.restart_policy() != crate::config::RestartPolicy::No;
        let before = self.publisher.send_replace(self.snapshot());
        self.tell_linked(&before);
    }

    /// Publishes state and events in one step: an observer that sees one also sees the other.
    fn publish_with(&self, events: Vec<Event>, ctx: &mut Context<Self>) {
        let mut snapshot = self.snapshot();
        self.publisher.send_modify(|shown| {
            std::mem::swap(shown, &mut snapshot);
            events.into_iter().for_each(|event| self.tell(event, ctx));
        });
        self.tell_linked(&snapshot);
    }

    fn tell_linked(&self, before: &Snapshot) {
        if before.info.network.endpoints != self.publisher.borrow().info.network.endpoints {
            connect::tell_linked(&self.env, self.record.id);
        }
    }

    fn snapshot(&self) -> Snapshot {
        let layer_lock = Arc::clone(&self.publisher.borrow().layer_lock);
        let last_exit_code = match self.run {
            Some(_) => self.publisher.borrow().last_exit_code,
            None => self.state.exit_code,
        };
        Snapshot {
            last_exit_code,
            info: Arc::new(self.info()),
            exits: self.exits,
            gone: false,
            awaited: Arc::clone(&self.publisher.borrow().awaited),
            has_execs: self.execs.ids().next().is_some(),
            layer_lock,
        }
    }

    /// The container is no more.
    pub(crate) fn publish_gone(&mut self) {
        self.publisher.send_modify(|snapshot| snapshot.gone = true);
    }

    pub(crate) fn status(&self) -> ContainerStatus {
        if self.removing {
            ContainerStatus::Removing
        } else if self.dead {
            ContainerStatus::Dead
        } else if self.restart_timer.is_some() {
            ContainerStatus::Restarting
        } else {
            self.state.status()
        }
    }

    /// Why the container can only be killed and removed, with the way out.
    pub(crate) fn trouble(&self) -> Option<String> {
        let unreadable = self.record.unreadable.clone();
        let Some(run) = &self.run else {
            let advice = "use the version of Shoal that created the container, or remove it";
            return unreadable.map(|reason| format!("{reason}; {advice}"));
        };
        let reason = unreadable.or_else(|| run.shim.trouble().borrow().clone())?;
        Some(ShimError::Uncontrollable { reason }.to_string())
    }

    /// Publishes each loss and return of control, until the run's shim handle is dropped.
    fn follow_trouble(
        &self,
        mut changes: watch::Receiver<Option<String>>,
        ctx: &mut Context<Self>,
    ) {
        if let Some(err) = self.trouble() {
            tracing::error!(container_id = %self.record.id, err, "a container can't be controlled");
        }
        let changed = async move { changes.changed().await.map(|()| changes) };
        ctx.spawn(changed.into_actor(self).map(|changes, actor, ctx| {
            if let (Ok(changes), Some(_)) = (changes, &actor.run) {
                actor.publish();
                actor.follow_trouble(changes, ctx);
            }
        }));
    }

    fn info(&self) -> ContainerInfo {
        let trouble = self.trouble();
        let record = &self.record;
        let state = &self.state;
        let network =
            self.run.as_ref().map(|_| connect::wiring(&self.env, record).shown(&state.lease));
        ContainerInfo {
            id: record.id,
            name: record.name.clone(),
            created: record.created,
            image_id: record.image_id.clone(),
            config: Arc::clone(&record.config),
            path: record.path.clone(),
            args: record.args.clone(),
            state: ContainerState {
                status: self.status(),
                pid: self.run.as_ref().map_or(0, |run| run.shim.pid()),
                exit_code: state.exit_code,
                uncontrollable: trouble.is_some(),
                error: trouble.unwrap_or_else(|| state.error.clone()),
                oom_killed: state.oom_killed,
                interrupted: state.interrupted,
                fenced: state.fenced,
                started_at: state.started_at,
                finished_at: state.finished_at,
                health: self.health.clone(),
            },
            restart_count: state.restart_count,
            mounts: Arc::clone(&record.mounts),
            network: network.unwrap_or_default(),
            network_mode: record.network_mode.clone(),
            log_path: logs::path(&self.env.options, record, &self.dir),
            hostname_path: self.dir.hostname(),
            hosts_path: self.dir.hosts(),
            resolv_conf_path: self.dir.resolv_conf(),
            exec_ids: self.execs.unfinished(),
            upper_dir: self.dir.upper(),
        }
    }

    /// An event about this container, with Docker's attributes.
    pub(crate) fn event(&self, action: &str) -> Event {
        container_event(&self.record, action)
    }

    /// Publishes an event before this actor does anything else, so events stay in order.
    pub(crate) fn tell(&self, event: Event, ctx: &mut Context<Self>) {
        ctx.wait(crate::event::bus::publish(&self.env.events, event).into_actor(self));
    }

    /// A run has begun: watch for its end, probe its health.
    pub(crate) fn started_run(&mut self, started: Started, ctx: &mut Context<Self>) {
        self.runs += 1;
        self.state = started.state;
        self.run = Some(Run {
            shim: started.shim,
            number: self.runs,
            adopted: false,
            prober: None,
            probe_site: None,
        });
        self.health = health::command(&self.record.config).map(|_| health::fresh());
        self.ended.send_replace(false);
        self.follow_run(ctx);
        self.publish();
    }

    fn follow_run(&mut self, ctx: &mut Context<Self>) {
        let Some(run) = &self.run else {
            return;
        };
        let shim = run.shim.clone();
        self.follow_trouble(shim.trouble(), ctx);
        let waiting = shoal_spawn::spawn_on(&self.env.runtime, wait_for_end(shim, self.record.id));
        ctx.spawn(waiting.into_actor(self).map(|exit, actor, ctx| {
            let ended = match exit {
                Ok(Ok(exit)) => Ended {
                    code: exit.code,
                    oom_killed: exit.oom_killed,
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
    }

    fn lost(&self, err: &ShimError) -> Ended {
        tracing::error!(container_id = %self.record.id, err = chain(err), "a container's shim is gone");
        Ended {
            code: EXIT_LOST,
            oom_killed: false,
            fenced: false,
            lost: true,
            at: crate::clock::now(),
        }
    }

    fn start_prober(&mut self, ctx: &mut Context<Self>) {
        let site = Handler::handle(self, health::GetProbeSite, ctx);
        ctx.spawn(site.map(|site, actor, ctx| {
            let started = actor.state.started_at.unwrap_or_default();
            let (Some(run), Ok(Some(site))) = (&mut actor.run, site) else {
                return;
            };
            let prober = health::Prober {
                site,
                actor: ctx.address(),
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
        let Some(run) = self.run.take() else {
            return;
        };
        if let Some(prober) = run.prober {
            prober.abort();
        }
        self.ended.send_replace(true);
        self.execs.forget_unstarted();
        let lease = std::mem::take(&mut self.state.lease);
        let ran = self.state.started_at.map_or_else(Default::default, |at| ended.at.since(at));
        if let Some(health) = &mut self.health {
            health.status = HealthStatus::Unhealthy;
        }
        self.state.phase = Phase::Exited;
        self.state.exit_code = ended.code;
        self.state.oom_killed = ended.oom_killed;
        self.state.interrupted =
            ended.fenced || ended.lost || self.state.was_halted(run.adopted, ended.at);
        self.state.finished_at = Some(ended.at);
        self.state.fenced = ended.fenced;
        if ended.fenced {
            "stopped because its lease was not renewed".clone_into(&mut self.state.error);
        }
        let again = !self.stopping
            && !self.removing
            && !self.env.is_closing()
            && restart::wanted(self.record.restart_policy(), ended.code, self.state.restart_count);
        let (env, id) = (Arc::clone(&self.env), self.record.id);
        let (dir, state) = (self.dir.clone(), self.state.clone());
        let stays = std::mem::take(&mut self.restarting) || again;
        let auto_remove = self.record.config.host.auto_remove && !stays;
        let (events, record) = (self.end_events(&ended), Arc::clone(&self.record));
        let has_finished = !self.stopping && (ended.code == 0 || record.config.fencing.is_some());
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            let durability = if again { Durability::Cached } else { Durability::Synced };
            let recording = async {
                if !auto_remove {
                    record_exit(id, dir, state, durability).await;
                }
            };
            let teardown = start::teardown(&env, &record, run.shim, &lease);
            if lease.asked {
                // After a crash, addresses go back to the managers only if the record says that the container runs.
                teardown.await;
                recording.await;
            } else if has_finished {
                // The shim takes the exit code with it. After a crash in between, a finished job would run again.
                recording.await;
                teardown.await;
            } else {
                tokio::join!(recording, teardown);
            }
        });
        ctx.wait(work.into_actor(self).map(move |_, actor, ctx| {
            actor.exits += 1;
            if again {
                let pause = actor.backoff.after(ran);
                actor.restart_timer =
                    Some(ctx.run_later(pause, |actor, ctx| actor.restart_by_policy(ctx)));
            }
            actor.publish_with(events, ctx);
            if auto_remove {
                actor.remove_self_soon(AUTO_REMOVE_AFTER_MIN.saturating_sub(ran), ctx);
            }
        }));
    }

    fn remove_self_soon(&mut self, pause: std::time::Duration, ctx: &mut Context<Self>) {
        let awaited = Arc::clone(&self.publisher.borrow().awaited);
        if self.stopping || pause.is_zero() || awaited.notified().now_or_never().is_some() {
            return self.remove_self(ctx);
        }
        let (runs, seen) = (self.runs, async move { awaited.notified().await });
        ctx.spawn(tokio::time::timeout(pause, seen).into_actor(self).map(move |_, actor, ctx| {
            if actor.runs == runs && !actor.removing {
                actor.remove_self(ctx);
            }
        }));
    }

    fn end_events(&self, ended: &Ended) -> Vec<Event> {
        let mut events = Vec::new();
        if ended.oom_killed {
            events.push(self.event("oom"));
        }
        let ran = self.state.started_at.map_or_else(Default::default, |at| ended.at.since(at));
        events.push(
            self.event("die")
                .with("exitCode", ended.code.to_string())
                .with("execDuration", ran.as_secs().to_string()),
        );
        events
    }

    pub(crate) fn remove_self(&mut self, ctx: &mut Context<Self>) {
        self.removing = true;
        self.publish();
        let removal = super::lifecycle::removal(self, true);
        ctx.wait(removal.into_actor(self).map(|removed, actor, ctx| actor.removed(removed, ctx)));
    }

    /// The directory is gone, or could not be removed.
    pub(crate) fn removed(&mut self, removed: Result<()>, ctx: &mut Context<Self>) {
        match removed {
            Ok(()) => {
                self.publish_gone();
                ctx.stop();
            }
            Err(err) => {
                tracing::error!(container_id = %self.record.id, err = chain(&err), "a container could not be removed");
                self.removing = false;
                self.dead = true;
                self.state.error = chain(&err);
                self.publish();
            }
        }
    }

    fn restart_by_policy(&mut self, ctx: &mut Context<Self>) {
        self.restart_timer = None;
        self.state.restart_count += 1;
        let work = self.begin_start();
        ctx.wait(work.into_actor(self).map(|started, actor, ctx| {
            let code = match started {
                Ok(started) => {
                    actor.started_run(started, ctx);
                    return actor.tell(actor.event("start"), ctx);
                }
                Err(err) => actor.failed_start(&err),
            };
            actor.exits += 1;
            if restart::wanted(actor.record.restart_policy(), code, actor.state.restart_count)
                && !actor.stopping
            {
                let pause = actor.backoff.after(std::time::Duration::ZERO);
                actor.restart_timer =
                    Some(ctx.run_later(pause, |actor, ctx| actor.restart_by_policy(ctx)));
            }
            actor.publish();
        }));
    }

    /// Takes a failed start's error into the state; gives the exit code.
    pub(crate) fn failed_start(&mut self, err: &EngineError) -> i32 {
        let code = match err {
            EngineError::Start { exit_code, .. } => *exit_code,
            _ => start::EXIT_NOT_MADE,
        };
        self.state.phase =
            if self.state.started_at.is_some() { Phase::Exited } else { Phase::Created };
        self.state.exit_code = code;
        self.state.error = chain(err);
        self.state.lease = Default::default();
        code
    }

    /// Runs the steps of a start on the daemon's runtime: a client that goes away does not stop them half-way.
    pub(crate) fn begin_start(&mut self) -> impl Future<Output = Result<Started>> + use<> {
        let input = start::StartInput {
            env: Arc::clone(&self.env),
            record: Arc::clone(&self.record),
            dir: self.dir.clone(),
            state: self.state.clone(),
            attachers: std::mem::take(&mut self.attachers),
            layer_lock: Arc::clone(&self.publisher.borrow().layer_lock),
        };
        let work = shoal_spawn::spawn_on(&self.env.runtime, start::start(input));
        async move { work.await.map_err(|_| EngineError::WorkLost { what: "container start" })? }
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

/// A container counts as running until its processes are known to be gone: its successor would share its volumes.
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

/// An event about a container.
pub(crate) fn container_event(record: &ContainerRecord, action: &str) -> Event {
    Event::of_container(record.id, &record.name, &record.config, action)
}

/// A probe has ended. The answer is the status now; nothing when the run is over.
pub(crate) struct ProbeDone {
    pub(crate) run: u64,
    pub(crate) probe: HealthProbe,
}
message!(ProbeDone => Option<HealthStatus>);

impl Handler<ProbeDone> for ContainerActor {
    type Result = Option<HealthStatus>;

    fn handle(&mut self, message: ProbeDone, ctx: &mut Self::Context) -> Self::Result {
        self.run.as_ref().filter(|run| run.number == message.run)?;
        let check = self.record.config.healthcheck.clone()?;
        let since_start = crate::clock::now().since(self.state.started_at.unwrap_or_default());
        let health = self.health.as_mut()?;
        let changed = health::record(health, &check, message.probe, since_start);
        let status = health.status;
        let event =
            changed.map(|status| self.event(&format!("health_status: {}", status.as_str())));
        self.publish_with(event.into_iter().collect(), ctx);
        Some(status)
    }
}

/// Stands in until the actor has published for the first time.
fn placeholder() -> ContainerInfo {
    ContainerInfo {
        id: shoal_model::ContainerId::from_bytes([0; 32]),
        name: String::new(),
        created: shoal_model::Timestamp::default(),
        image_id: String::new(),
        config: Arc::default(),
        path: String::new(),
        args: Vec::new(),
        state: ContainerState {
            status: ContainerStatus::Created,
            pid: 0,
            exit_code: 0,
            error: String::new(),
            uncontrollable: false,
            oom_killed: false,
            interrupted: false,
            fenced: false,
            started_at: None,
            finished_at: None,
            health: None,
        },
        restart_count: 0,
        mounts: Arc::default(),
        network: NetworkSettings::default(),
        network_mode: crate::config::NetworkMode::default(),
        log_path: None,
        hostname_path: Default::default(),
        hosts_path: Default::default(),
        resolv_conf_path: Default::default(),
        exec_ids: Vec::new(),
        upper_dir: Default::default(),
    }
}
