//! Starts containers according to their restart policy when the engine starts.
//!
//! After a reboot, the machine may be up long before its cluster or a volume plugin is. A start
//! that fails only because one of these is unavailable is retried until it succeeds or a user
//! intervenes. Meanwhile the container is *restarting*, and can be stopped or removed like any
//! other container that awaits a restart.

use super::actor::ContainerActor;
use super::connect::linked_container;
use super::env::Env;
use super::record::ContainerRecord;
use super::state::State;
use crate::actors::message;
use crate::config::{NamespaceMode, NetworkMode};
use crate::disk::Durability;
use crate::error::{EngineError, ErrorKind, chain};
use crate::info::ContainerStatus;
use actix::{ActorFutureExt as _, AsyncContext as _, Context, Handler, WrapFuture as _};
use std::sync::Arc;
use std::time::Duration;

/// Starts the container when the engine starts, or as soon afterwards as that is possible.
pub(crate) struct StartAtBoot;
message!(StartAtBoot => ());

impl Handler<StartAtBoot> for ContainerActor {
    type Result = ();

    fn handle(&mut self, _: StartAtBoot, ctx: &mut Self::Context) -> Self::Result {
        // Do nothing if a user has already started the container, or has begun to remove it.
        if !matches!(self.state.status(), ContainerStatus::Created | ContainerStatus::Exited) {
            return;
        }
        self.stored.stopped_by_user = false;
        self.stored.restart_count = 0;
        self.start_after(Duration::ZERO, ctx);
    }
}

impl ContainerActor {
    /// Whether a start failed only because the cluster or a plugin is not available yet.
    fn is_temporary(&self, err: &EngineError) -> bool {
        match err {
            EngineError::Attach { kind, .. } => *kind == ErrorKind::Unavailable,
            EngineError::NoOverlay { .. } => self.env.overlay.is_expected(),
            EngineError::VolumeWithheld { .. } | EngineError::PluginAbsent { .. } => true,
            _ => false,
        }
    }

    /// Schedules a start after `pause`. If the container needs cluster networks, this also waits
    /// for them, without blocking access to the container.
    fn start_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        let env = Arc::clone(&self.env);
        let record = Arc::clone(&self.record);
        let waiting = async move {
            tokio::time::sleep(pause).await;
            if record.config.needs_managers() {
                env.overlay.settled().await;
            }
            await_others(&env, &record).await;
        };
        let waiting = waiting.into_actor(self);
        self.state =
            State::Restarting(ctx.spawn(waiting.map(|(), actor, ctx| actor.start_now(ctx))));
        self.publish();
    }

    fn start_now(&mut self, ctx: &mut Context<Self>) {
        let work = self.begin_start();
        ctx.wait(work.into_actor(self).map(|started, actor, ctx| {
            let err = match started {
                Ok(started) => return actor.started_run(started, None, ctx),
                Err(err) => err,
            };
            actor.failed_start(&err);
            let id = actor.record.id;
            if actor.is_temporary(&err) {
                tracing::info!(container_id = %id, err = chain(&err), "a container is waiting for its cluster or a plugin");
                let pause = actor.backoff.after(Duration::ZERO);
                return actor.start_after(pause, ctx);
            }
            tracing::warn!(container_id = %id, err = chain(&err), "failed to restart a container");
            actor.publish();
            let saving = actor.save(Durability::Cached);
            ctx.wait(saving.into_actor(actor).map(move |saved, _, _| {
                if let Err(err) = saved {
                    tracing::error!(container_id = %id, err = chain(&err), "a failed start was not recorded");
                }
            }));
        }));
    }
}

/// Waits while containers that this one links to, or shares a namespace with, are about to start.
async fn await_others(env: &Env, record: &ContainerRecord) {
    let host = &record.config.host;
    let mut others = Vec::new();
    for link in &host.links {
        others.extend(linked_container(env, link).await);
    }
    if let NetworkMode::Container(name) = &record.network_mode {
        others.extend(env.find_container(name).await);
    }
    for mode in [&host.pid_mode, &host.ipc_mode] {
        if let NamespaceMode::Container(name) = mode {
            others.extend(env.find_container(name).await);
        }
    }
    // A name that is resolved only now can refer to this very container, which must not wait for
    // itself.
    for mut other in others.into_iter().filter(|other| other.id != record.id) {
        // The result is ignored. If the other container is gone or not running after the wait, this
        // container's start reports the error.
        drop(
            other
                .snapshots
                .wait_for(|now| now.info.state.status != ContainerStatus::Restarting)
                .await,
        );
    }
}
