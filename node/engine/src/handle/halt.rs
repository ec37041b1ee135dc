//! Stops containers when the machine shuts down, or when a daemon without live restore stops.
//!
//! Signals go straight to the shims. This does not count as a stop by the user, so restart policies
//! bring the containers back.

use super::early_signal::EarlySignal;
use super::stop_order::{KILL_WAIT_MIN, Turn, turns};
use crate::container::lifecycle::{GetFencing, Halt};
use crate::container::supervisor::{All, Entry};
use crate::error::{Result, chain};
use crate::handle::EngineHandle;
use crate::info::{ContainerInfo, ContainerStatus};
use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

impl EngineHandle {
    /// Stops every container, and refuses starts from now on. Gives up after `wait_max`, but never
    /// before each container's own stop timeout has elapsed. Within that time, a task is stopped
    /// after the tasks that depend on its service.
    pub fn stop_all(&self, wait_max: Duration) -> BoxFuture<'_, Result<()>> {
        self.engine.env.closing.store(true, Ordering::SeqCst);
        Box::pin(async move {
            let entries = self.engine.supervisor.send(All).await?;
            let infos: Vec<_> = entries.iter().map(Entry::info).collect();
            // The grace period of a container that is not running does not extend the deadline.
            let grace = |info: &ContainerInfo| match info.state.pid {
                0 => Duration::ZERO,
                _ => self.grace(info),
            };
            let all: Vec<_> = infos.iter().map(|info| (&info.config.labels, grace(info))).collect();
            let turns = turns(&all, wait_max);
            let ends: Vec<_> = entries.iter().map(|_| watch::Sender::new(false)).collect();
            let halts = entries.iter().zip(&turns).zip(&ends).map(|((entry, turn), end)| {
                let turn = Box::pin(self.await_turn(entry, turn, &ends));
                self.halt(entry, wait_max, turn).map(|()| end.send_replace(true))
            });
            join_all(halts).await;
            Ok(())
        })
    }

    /// Stops the containers that an earlier daemon has left running, which are those that started
    /// before `boot`.
    pub fn stop_leftovers(&self, boot: shoal_model::Timestamp) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let mut entries = self.engine.supervisor.send(All).await?;
            entries.retain(|entry| {
                let state = &entry.info().state;
                state.pid != 0 && state.started_at < Some(boot)
            });
            let halt = |entry| self.halt(entry, Duration::ZERO, Box::pin(async {}));
            join_all(entries.iter().map(halt)).await;
            Ok(())
        })
    }

    fn grace(&self, info: &ContainerInfo) -> Duration {
        match info.config.stop_timeout_s {
            None => self.engine.env.options.stop_timeout,
            Some(seconds) => u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs),
        }
    }

    /// Waits on `ends` for the containers that must stop first, but not so long that this container
    /// would lose part of its grace period.
    async fn await_turn(&self, entry: &Entry, turn: &Turn, ends: &[watch::Sender<bool>]) {
        let others = turn.after.iter().filter_map(|index| ends.get(*index));
        let others = join_all(others.map(|end| async move {
            drop(end.subscribe().wait_for(|has_ended| *has_ended).await);
        }));
        // Stop waiting one grace period before the container's lease expires, because a fenced
        // container is killed at that point unless the lease is renewed.
        let lease_runs_out = async {
            while let Ok(Some(fencing)) = entry.ask(GetFencing).await {
                let left = Duration::from_nanos(fencing.deadline_boottime_ns)
                    .saturating_sub(crate::clock::boottime())
                    .saturating_sub(self.grace(&entry.info()));
                if left.is_zero() {
                    return;
                }
                sleep(left).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            _ = others => return,
            () = sleep(turn.wait_max) => {}
            () = lease_runs_out => {}
        }
        tracing::info!(container_id = %entry.id, "stopping a container before its dependants, so \
             that it gets its full grace period");
    }

    /// Waits for the future `turn`, and then sends the container its stop signal.
    async fn halt(&self, entry: &Entry, wait_max: Duration, turn: BoxFuture<'_, ()>) {
        // The actor responds only after any start in progress has finished, so a starting container
        // is stopped too.
        let Ok(Ok(shim)) = entry.address.send(Halt).await else {
            return;
        };
        let began = Instant::now();
        turn.await;
        let info = entry.info();
        if info.state.uncontrollable {
            return tracing::warn!(container_id = %entry.id, "a container that can't be controlled keeps running");
        }
        let grace = self.grace(&info);
        let rest =
            wait_max.saturating_sub(began.elapsed()).saturating_sub(grace).max(KILL_WAIT_MIN);
        let mut snapshots = entry.snapshots.clone();
        for (signal, wait) in [(info.config.stop_signal_number(), grace), (libc::SIGKILL, rest)] {
            let early = EarlySignal::of(shim.pid(), signal);
            let mut sent = shim.kill(signal, false).await;
            if info.state.status == ContainerStatus::Paused {
                sent = sent.and(shim.resume().await);
            }
            if let Err(err) = sent {
                tracing::debug!(container_id = %entry.id, err = chain(&err), "a signal was not delivered");
            }
            let over = snapshots.wait_for(|now| {
                let state = &now.info.state;
                now.gone || (state.pid != shim.pid() && state.status != ContainerStatus::Removing)
            });
            let repeat = async { shim.kill(signal, false).await };
            let over = EarlySignal::repeat_until(early, repeat, async { over.await.is_ok() });
            if timeout(wait, over).await.is_ok() {
                return;
            }
        }
        tracing::error!(container_id = %entry.id, "a container did not exit when it was killed");
    }
}
