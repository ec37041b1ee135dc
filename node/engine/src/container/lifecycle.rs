//! User operations on a container: start, signal, freeze, rename, update, remove.

use super::actor::{ContainerActor, fault};
use super::footprint::empty_layer;
use super::start::runtime_error;
use super::state::{State, StopRequest};
use super::streams;
use crate::actors::message;
use crate::config::{Fencing, RestartPolicy};
use crate::container::stdio::AttachStreams;
use crate::disk::{Durability, blocking};
use crate::error::{EngineError, Result, chain};
use crate::event::By;
use crate::info::ContainerStatus;
use crate::limits;
use crate::requests::{AttachOptions, ContainerUpdate};
use actix::{
    ActorFutureExt as _, AsyncContext as _, AtomicResponse, Context, Handler, ResponseFuture,
    WrapFuture as _,
};
use futures_util::FutureExt as _;
use shoal_runtime::{EndWatch, ShimError, ShimHandle};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The timeout for the processes of an evicted container to exit.
const EVICTION_TIME_MAX: Duration = Duration::from_secs(10);

type Atomic<T> = AtomicResponse<ContainerActor, T>;

fn now<T: 'static>(actor: &ContainerActor, value: T) -> Atomic<T> {
    AtomicResponse::new(Box::pin(std::future::ready(value).into_actor(actor)))
}

impl ContainerActor {
    /// Returns the running container's shim. If the container is not running, returns an error that
    /// begins with `what`.
    pub(crate) fn shim(&self, what: &str) -> Result<ShimHandle> {
        self.state.run().map(|run| run.shim.clone()).ok_or_else(|| {
            EngineError::conflict(format!("{what}: container {} is not running", self.record.id))
        })
    }

    /// Cancels a pending automatic start, and returns whether there was one.
    fn cancel_restart(&mut self, ctx: &mut Context<Self>) -> bool {
        let State::Restarting(timer) = self.state else { return false };
        ctx.cancel_future(timer);
        self.state = self.stopped_state();
        self.publish();
        true
    }

    /// Writes the state before this actor does anything else, so that this write can't overwrite a
    /// later state.
    fn save_first(&self, ctx: &mut Context<Self>) -> oneshot::Receiver<Result<()>> {
        let (done, written) = oneshot::channel();
        let saving = self.save(Durability::Cached).into_actor(self);
        // A failed send is ignored, because the caller may have stopped waiting for the result.
        ctx.wait(saving.map(|saved, _, _| drop(done.send(saved))));
        written
    }
}

/// Syncs the state to disk so that it survives a power cut. This is used when a container has just
/// been given a restart policy.
pub(crate) struct SyncState;
message!(SyncState => Result<()>);

impl Handler<SyncState> for ContainerActor {
    type Result = Atomic<Result<()>>;

    fn handle(&mut self, _: SyncState, _: &mut Self::Context) -> Self::Result {
        AtomicResponse::new(Box::pin(self.save(Durability::Synced).into_actor(self)))
    }
}

/// Starts the container.
pub(crate) struct Start;
message!(Start => Result<()>);

impl Handler<By<Start>> for ContainerActor {
    type Result = Atomic<Result<()>>;

    fn handle(&mut self, By(_, author): By<Start>, _: &mut Self::Context) -> Self::Result {
        let name = self.record.name.clone();
        let refused = match self.state.status() {
            ContainerStatus::Running | ContainerStatus::Restarting => {
                Some(EngineError::NotModified { name, state: "running" })
            }
            ContainerStatus::Paused => {
                Some(EngineError::conflict("cannot start a paused container, try unpause instead"))
            }
            ContainerStatus::Removing | ContainerStatus::Dead => {
                Some(EngineError::conflict("container is marked for removal and cannot be started"))
            }
            ContainerStatus::Created | ContainerStatus::Exited => None,
        };
        if let Some(err) = refused {
            return now(self, Err(err));
        }
        self.stored.stopped_by_user = false;
        self.stored.restart_count = 0;
        self.backoff = Default::default();
        let work = self.begin_start();
        AtomicResponse::new(Box::pin(work.into_actor(self).then(|started, actor, ctx| {
            let (answer, saving) = match started {
                Ok(started) => {
                    actor.started_run(started, author, ctx);
                    (Ok(()), None)
                }
                Err(err) => {
                    actor.failed_start(&err);
                    actor.publish();
                    if actor.record.config.host.auto_remove {
                        // A container with `--rm` is removed after a failed start too, because the
                        // client waits for the removal as it does after any other exit.
                        actor.remove_self(ctx);
                        (Err(err), None)
                    } else {
                        (Err(err), Some(actor.save(Durability::Cached)))
                    }
                }
            };
            async move {
                if let Some(saving) = saving
                    && let Err(err) = saving.await
                {
                    tracing::error!(err = chain(&err), "a failed start was not recorded");
                }
                answer
            }
            .into_actor(actor)
        })))
    }
}

/// Why a signal is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// `kill`: the restart policy still applies, unless the signal is one that stops the container.
    Kill,
    /// `stop` or a forced removal: the restart policy does not apply afterwards.
    Stop,
    /// `restart`: like a stop, but a container with `--rm` is not removed.
    Restart,
}

/// Sends a signal.
pub(crate) struct Signal {
    pub(crate) number: i32,
    pub(crate) purpose: Purpose,
}
message!(Signal => Result<()>);

impl Handler<By<Signal>> for ContainerActor {
    type Result = ResponseFuture<Result<()>>;

    fn handle(&mut self, By(message, author): By<Signal>, ctx: &mut Self::Context) -> Self::Result {
        let Signal { number, purpose } = message;
        if number != libc::SIGKILL
            && let Some(reason) = fault(&self.record, &self.state)
        {
            let action = if purpose == Purpose::Kill { "signal" } else { "stop" };
            let err = EngineError::Runtime { action, id: self.record.id, reason };
            return Box::pin(std::future::ready(Err(err)));
        }
        let stops = purpose != Purpose::Kill
            || number == libc::SIGKILL
            || number == self.record.config.stop_signal_number();
        self.stored.stopped_by_user |= stops;
        let waited_for_restart = stops && self.cancel_restart(ctx);
        let shim = match self.shim("cannot kill container") {
            Ok(shim) => shim,
            Err(_) if waited_for_restart => {
                let saving = self.save(Durability::Synced);
                return Box::pin(saving);
            }
            Err(err) => return Box::pin(std::future::ready(Err(err))),
        };
        let request = match purpose {
            Purpose::Restart => StopRequest::Restart,
            Purpose::Kill if !stops => StopRequest::None,
            Purpose::Kill | Purpose::Stop => StopRequest::Stop,
        };
        let is_stopping = self.state.run_mut().is_some_and(|run| {
            run.stop = run.stop.max(request);
            run.stop != StopRequest::None
        });
        let was_paused = matches!(self.state, State::Paused(_));
        let id = self.record.id;
        // This is saved before the signal is sent, so that an engine that later finds the container
        // stopped knows that the user stopped it.
        let noted = (is_stopping && self.record.restart_policy() != RestartPolicy::No)
            .then(|| self.save_first(ctx));
        self.emit(self.event("kill").with("signal", number.to_string()).by(author), ctx);
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            // A failure is only logged, because a full disk must not keep a container from being
            // stopped.
            if let Some(noted) = noted
                && let Ok(Err(err)) = noted.await
            {
                tracing::warn!(container_id = %id, err = chain(&err), "failed to record a manual stop");
            }
            match shim.kill(number, false).await {
                // These errors count as success. They mean that the container has just exited,
                // which was the purpose of the signal.
                Ok(()) | Err(ShimError::WrongState { .. } | ShimError::Lost { .. }) => {}
                Err(err) => return Err(runtime_error("kill", id)(&err)),
            }
            if was_paused
                && stops
                && let Err(err) = shim.resume().await
                && !matches!(err, ShimError::WrongState { .. } | ShimError::Lost { .. })
            {
                return Err(runtime_error("thaw", id)(&err));
            }
            Ok(())
        });
        Box::pin(work.map(|done| done.map_err(|_| EngineError::WorkLost { what: "signal" })?))
    }
}

/// Records why a running container is about to be stopped. Its exit is then a failure, whatever
/// its exit code is.
pub(crate) struct ExplainStop(pub(crate) &'static str);
message!(ExplainStop => Result<()>);

impl Handler<ExplainStop> for ContainerActor {
    type Result = Result<()>;

    fn handle(&mut self, ExplainStop(reason): ExplainStop, _: &mut Self::Context) -> Self::Result {
        self.shim("cannot stop container")?;
        reason.clone_into(&mut self.stored.error);
        Ok(())
    }
}

/// Kills the container for the given reason if it runs, and empties its writable layer.
pub(crate) struct Evict(pub(crate) &'static str);
message!(Evict => Result<()>);

impl Handler<Evict> for ContainerActor {
    // The handler is atomic, so the exit is not published until the layer is emptied. Otherwise a
    // replacement container would take the last free space on the disk.
    type Result = Atomic<Result<()>>;

    fn handle(&mut self, Evict(reason): Evict, _: &mut Self::Context) -> Self::Result {
        let shim = self.state.run().map(|run| run.shim.clone());
        if shim.is_some() {
            reason.clone_into(&mut self.stored.error);
        }
        let (id, upper) = (self.record.id, self.dir.upper());
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            if let Some(shim) = shim {
                match shim.kill(libc::SIGKILL, true).await {
                    Ok(()) | Err(ShimError::WrongState { .. } | ShimError::Lost { .. }) => {}
                    Err(err) => return Err(runtime_error("kill", id)(&err)),
                }
                let Ok(ended) = tokio::time::timeout(EVICTION_TIME_MAX, shim.wait()).await else {
                    return Err(EngineError::conflict(format!("container {id} did not exit")));
                };
                ended.map_err(|err| runtime_error("kill", id)(&err))?;
            }
            blocking("eviction", move || {
                empty_layer(&upper).map_err(EngineError::disk("empty", upper.as_path()))
            })
            .await
        });
        let done = work.map(|done| done.unwrap_or(Err(EngineError::WorkLost { what: "eviction" })));
        AtomicResponse::new(Box::pin(done.into_actor(self)))
    }
}

/// Freezes or thaws the container's processes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Freeze {
    On,
    /// Freezes the container without persisting that. This works on a full disk, and the next
    /// daemon thaws the container.
    Briefly,
    Off,
}
message!(Freeze => Result<()>);

impl Handler<By<Freeze>> for ContainerActor {
    type Result = Atomic<Result<()>>;

    fn handle(&mut self, By(message, author): By<Freeze>, _: &mut Self::Context) -> Self::Result {
        let freeze = message != Freeze::Off;
        let name = &self.record.name;
        let shim = match (&self.state, freeze) {
            (State::Paused(_), true) => {
                Err(EngineError::conflict(format!("container {name} is already paused")))
            }
            (State::Paused(run), false) => Ok(run.shim.clone()),
            (_, false) => Err(EngineError::conflict(format!("Container {name} is not paused"))),
            (_, true) => self.shim("cannot pause"),
        };
        let shim = match shim {
            Ok(shim) => shim,
            Err(err) => return now(self, Err(err)),
        };
        let id = self.record.id;
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            if freeze {
                shim.pause().await.map_err(|err| runtime_error("pause", id)(&err))
            } else {
                shim.resume().await.map_err(|err| runtime_error("unpause", id)(&err))
            }
        });
        AtomicResponse::new(Box::pin(work.into_actor(self).then(move |done, actor, ctx| {
            let done = done.unwrap_or(Err(EngineError::WorkLost { what: "pause" }));
            let saving = done.is_ok().then(|| {
                if let Some(run) = actor.state.end_run() {
                    actor.state = State::running(run, freeze);
                }
                actor.publish();
                actor.emit(actor.event(if freeze { "pause" } else { "unpause" }).by(author), ctx);
                (message != Freeze::Briefly).then(|| actor.save(Durability::Cached))
            });
            async move {
                done?;
                match saving.flatten() {
                    Some(saving) => saving.await,
                    None => Ok(()),
                }
            }
            .into_actor(actor)
        })))
    }
}

/// Renames the container. The supervisor has already reserved the new name.
pub(crate) struct Rename(pub(crate) String);
message!(Rename => Result<()>);

impl Handler<By<Rename>> for ContainerActor {
    type Result = Atomic<Result<()>>;

    fn handle(&mut self, By(message, author): By<Rename>, _: &mut Self::Context) -> Self::Result {
        let old = self.record.name.clone();
        let mut record = (*self.record).clone();
        record.name = message.0;
        change_record(self, record, move |actor, ctx| {
            actor.emit(actor.event("rename").with("oldName", format!("/{old}")).by(author), ctx);
        })
    }
}

fn change_record(
    actor: &ContainerActor,
    record: super::record::ContainerRecord,
    then: impl FnOnce(&mut ContainerActor, &mut Context<ContainerActor>) + 'static,
) -> Atomic<Result<()>> {
    let dir = actor.dir.clone();
    let work = async move {
        blocking("container record", move || {
            dir.write_record(&record)?;
            Ok(record)
        })
        .await
    };
    AtomicResponse::new(Box::pin(work.into_actor(actor).map(|written, actor, ctx| {
        actor.record = Arc::new(written?);
        actor.publish();
        then(actor, ctx);
        Ok(())
    })))
}

/// Changes the container's resource limits or restart policy.
pub(crate) struct Update(pub(crate) ContainerUpdate);
message!(Update => Result<Vec<String>>);

impl Handler<By<Update>> for ContainerActor {
    type Result = Atomic<Result<Vec<String>>>;

    fn handle(&mut self, By(message, author): By<Update>, _: &mut Self::Context) -> Self::Result {
        let ContainerUpdate { resources, restart_policy } = message.0;
        let mut record = (*self.record).clone();
        let old = Arc::clone(&record.config);
        if old.host.auto_remove && restart_policy.is_some_and(|policy| policy != RestartPolicy::No)
        {
            let err = EngineError::conflict(
                "Restart policy cannot be updated because AutoRemove is enabled for the container",
            );
            return now(self, Err(err));
        }
        let env = Arc::clone(&self.env);
        let dir = self.dir.clone();
        let shim = self.state.run().map(|run| run.shim.clone());
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            let host = &mut Arc::make_mut(&mut record.config).host;
            host.restart_policy = restart_policy.unwrap_or(host.restart_policy);
            let mut warnings = Vec::new();
            if let Some(new) = resources {
                limits::merge(&mut host.resources, new)?;
                warnings = limits::admit(host)?;
                if let Some(shim) = shim {
                    env.policy().prepare_cgroup(&env.options.cgroup_parent, host, record.id)?;
                    limits::change(&shim, record.id, &old.host, host).await?;
                }
            }
            blocking("container record", move || {
                dir.write_record(&record)?;
                Ok((record, warnings))
            })
            .await
        });
        AtomicResponse::new(Box::pin(work.into_actor(self).map(|written, actor, ctx| {
            let (record, warnings) =
                written.map_err(|_| EngineError::WorkLost { what: "update" })??;
            actor.record = Arc::new(record);
            actor.publish();
            actor.emit(actor.event("update").by(author), ctx);
            Ok(warnings)
        })))
    }
}

/// Sets the deadline until which a fenced container may run.
pub(crate) struct Renew(pub(crate) Option<Fencing>);
message!(Renew => Result<()>);

impl Handler<Renew> for ContainerActor {
    type Result = ResponseFuture<Result<()>>;

    fn handle(&mut self, message: Renew, _: &mut Self::Context) -> Self::Result {
        let mut config = (*self.record.config).clone();
        config.fencing = message.0;
        // The record is updated for later starts. A running shim keeps its own deadline.
        let mut record = (*self.record).clone();
        record.config = Arc::new(config);
        self.record = Arc::new(record);
        let Some(run) = self.state.run() else {
            return Box::pin(std::future::ready(Ok(())));
        };
        let shim = run.shim.clone();
        let id = self.record.id;
        let env = Arc::clone(&self.env);
        Box::pin(async move {
            shim.renew_deadline(message.0.map(|fencing| fencing.deadline_boottime_ns))
                .await
                .map_err(|err| runtime_error("renew the lease of", id)(&err))?;
            env.gates.note_fence(id, message.0.is_some());
            Ok(())
        })
    }
}

/// Queries the fencing deadline from the last renewal. The published snapshots don't contain it.
pub(crate) struct GetFencing;
message!(GetFencing => Result<Option<Fencing>>);

impl Handler<GetFencing> for ContainerActor {
    type Result = Result<Option<Fencing>>;

    fn handle(&mut self, _: GetFencing, _: &mut Self::Context) -> Self::Result {
        Ok(self.record.config.fencing)
    }
}

/// Attaches a client to the container's standard streams.
pub(crate) struct Attach(pub(crate) AttachOptions);
message!(Attach => Result<AttachStreams>);

/// The maximum number of attached clients that may wait for one start.
const ATTACHERS_MAX: usize = 64;

impl Handler<By<Attach>> for ContainerActor {
    type Result = ResponseFuture<Result<AttachStreams>>;

    fn handle(&mut self, By(message, author): By<Attach>, ctx: &mut Self::Context) -> Self::Result {
        let options = message.0;
        let tty = self.record.config.tty;
        let obstacle = match self.state.status() {
            ContainerStatus::Paused => Some("paused, unpause the container before attach"),
            ContainerStatus::Restarting => Some("restarting, wait until the container is running"),
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            let err = EngineError::conflict(format!("container {} is {obstacle}", self.record.id));
            return Box::pin(std::future::ready(Err(err)));
        }
        self.emit(self.event("attach").by(author), ctx);
        self.attachers.retain(streams::PendingAttach::is_awaited);
        match self.state.run() {
            Some(run) => {
                let shim = run.shim.clone();
                let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
                    streams::attach(&shim, options, tty).await
                });
                Box::pin(
                    work.map(|done| done.map_err(|_| EngineError::WorkLost { what: "attach" })?),
                )
            }
            None if self.attachers.len() >= ATTACHERS_MAX => {
                Box::pin(std::future::ready(Err(EngineError::conflict(format!(
                    "{ATTACHERS_MAX} clients are already waiting for this container to start"
                )))))
            }
            None => {
                let (pending, streams) = streams::attach_later(options, tty);
                self.attachers.push(pending);
                Box::pin(std::future::ready(Ok(streams)))
            }
        }
    }
}

/// Requests the shim of a running container.
pub(crate) struct GetShim(pub(crate) &'static str);
message!(GetShim => Result<ShimHandle>);

impl Handler<GetShim> for ContainerActor {
    type Result = Result<ShimHandle>;

    fn handle(&mut self, message: GetShim, _: &mut Self::Context) -> Self::Result {
        self.shim(message.0)
    }
}

/// Requests the shim of a container that is running and has not been asked to stop. Freezing a
/// container that is stopping would use up its grace period.
pub(crate) struct GetSteadyShim {
    /// Whether to accept a container that has been asked to stop. A program may ignore its stop
    /// signal indefinitely, and must still be backed up.
    pub(crate) may_be_stopping: bool,
}
message!(GetSteadyShim => Option<ShimHandle>);

impl Handler<GetSteadyShim> for ContainerActor {
    type Result = Option<ShimHandle>;

    fn handle(&mut self, message: GetSteadyShim, _: &mut Self::Context) -> Self::Result {
        let run = self.state.run()?;
        (run.stop == StopRequest::None || message.may_be_stopping).then(|| run.shim.clone())
    }
}

/// Records that the daemon is about to stop a running container, and returns the container's shim.
pub(crate) struct Halt;
message!(Halt => Result<ShimHandle>);

impl Handler<Halt> for ContainerActor {
    type Result = Atomic<Result<ShimHandle>>;

    fn handle(&mut self, _: Halt, _: &mut Self::Context) -> Self::Result {
        let shim = self.shim("stop");
        let id = self.record.id;
        // This is saved before the signal is sent, because the exit may only be observed by the
        // next engine.
        let saving = (shim.is_ok() && self.stored.halted_at.is_none()).then(|| {
            self.stored.halted_at = Some(crate::clock::now());
            self.save(Durability::Cached)
        });
        let work = async move {
            if let Some(saving) = saving
                && let Err(err) = saving.await
            {
                tracing::warn!(container_id = %id, err = chain(&err), "failed to record that the \
                     daemon is stopping a container");
            }
            shim
        };
        AtomicResponse::new(Box::pin(work.into_actor(self)))
    }
}

/// Registers a wait for the container's exit with the shim. The handler is atomic, so that the shim
/// is not deleted in the meantime.
pub(crate) struct WatchEnd;
message!(WatchEnd => Option<EndWatch>);

impl Handler<WatchEnd> for ContainerActor {
    type Result = Atomic<Option<EndWatch>>;

    fn handle(&mut self, _: WatchEnd, _: &mut Self::Context) -> Self::Result {
        let shim = self.state.run().map(|run| run.shim.clone());
        AtomicResponse::new(Box::pin(async move { shim?.watch_end().await }.into_actor(self)))
    }
}

/// Removes a container that does not run.
pub(crate) struct Remove {
    pub(crate) volumes: bool,
}
message!(Remove => Result<()>);

impl Handler<By<Remove>> for ContainerActor {
    type Result = Atomic<Result<()>>;

    fn handle(&mut self, By(message, author): By<Remove>, _: &mut Self::Context) -> Self::Result {
        let name = &self.record.name;
        let status = self.state.status();
        let is_active = |advice| {
            format!(
                "cannot remove container \"/{name}\": container is {status}: {advice} the container \
                 before removing or force remove"
            )
        };
        let refusal = match self.state {
            State::Removing => Some(format!("removal of container {name} is already in progress")),
            State::Paused(_) => Some(is_active("unpause and then stop")),
            State::Running(_) | State::Restarting(_) => Some(is_active("stop")),
            State::Created | State::Exited | State::Dead => None,
        };
        if let Some(refusal) = refusal {
            return now(self, Err(EngineError::conflict(refusal)));
        }
        // A container with `--rm` that has already run was about to be removed automatically, so
        // its anonymous volumes are removed too.
        let due = self.record.config.host.auto_remove && self.stored.started_at.is_some();
        let work = self.begin_removal(message.volumes || due, author);
        AtomicResponse::new(Box::pin(work.into_actor(self).map(|removed, actor, ctx| {
            let answer = match &removed {
                Ok(()) => Ok(()),
                Err(err) => Err(EngineError::conflict(format!(
                    "driver failed to remove the container: {}",
                    chain(err)
                ))),
            };
            actor.removed(removed, ctx);
            answer
        })))
    }
}
