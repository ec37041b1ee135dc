//! Keeps all containers from writing to some volumes for a bounded time.
//!
//! These freezes are not recorded on disk and publish no events. The containers are still reported
//! as running, and their shims thaw them.

use crate::container::lifecycle::{GetShim, GetSteadyShim};
use crate::handle::EngineHandle;
use crate::volume::gates::HeldStarts;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use shoal_runtime::{ShimError, ShimHandle};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The longest wait for containers that are starting or stopping.
const STEADY_WAIT_MAX: Duration = Duration::from_secs(120);
/// The time allowed for one check of whether any container is starting or stopping. New starts are
/// blocked during a check. The pause after each check has the same length.
const STEADY_LOOK_TIME: Duration = Duration::from_millis(250);

/// Why writes to a volume could not be kept frozen. The volume's containers are running again.
#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
    #[error("the operation took longer than {limit:?}")]
    Overrun { limit: Duration },
    /// The container was stopped, killed or fenced, or has exited. Another attempt may succeed.
    #[error("container `{container}` did not stay frozen: {reason}")]
    Broken { container: String, reason: String },
    #[error("container `{container}` is still starting or stopping after {STEADY_WAIT_MAX:?}")]
    Unsteady { container: String },
    #[error("container `{container}` can't be frozen")]
    Shim {
        container: String,
        #[source]
        err: ShimError,
    },
}

impl EngineHandle {
    /// Runs `work` while every container that mounts one of the volumes is frozen, and no container
    /// can start on them. Also returns how long the containers were frozen. When `limit` is reached
    /// or this future is dropped, the containers are thawed and `work` is dropped.
    ///
    /// # Errors
    /// Fails if a volume did not stay frozen for the whole duration of `work`.
    pub async fn while_frozen<T>(
        &self,
        volumes: &[&str],
        limit: Duration,
        work: BoxFuture<'_, T>,
    ) -> Result<(T, Duration), FreezeError> {
        let (_starts, shims) = self.steady_shims(volumes).await?;
        let start = Instant::now();
        let failed = |container: &str, err| match (container.to_owned(), err) {
            _ if start.elapsed() >= limit => FreezeError::Overrun { limit },
            (container, ShimError::WrongState { message }) => {
                FreezeError::Broken { container, reason: message }
            }
            (container, ShimError::Lost { .. }) => {
                FreezeError::Broken { container, reason: "the container has exited".to_owned() }
            }
            (container, err) => FreezeError::Shim { container, err },
        };
        let frozen_work = async {
            let freezing: Vec<_> = shims.iter().map(|(_, shim)| shim.freeze(limit)).collect();
            let mut thawing = Vec::new();
            for (frozen, (name, _)) in join_all(freezing).await.into_iter().zip(&shims) {
                let frozen = frozen.map_err(|err| failed(name, err))?;
                thawing.push(async move { frozen.thaw().await.map_err(|err| failed(name, err)) });
            }
            let done = work.await;
            try_join_all(thawing).await.map(|_| done)
        };
        let done = timeout(limit, frozen_work).await.map_err(|_| FreezeError::Overrun { limit })?;
        Ok((done?, if shims.is_empty() { Duration::ZERO } else { start.elapsed() }))
    }

    /// Whether [`Self::while_frozen`] had this container frozen at any time after `start`.
    pub async fn was_frozen_since(&self, container: &str, start: Instant) -> bool {
        let Ok(entry) = self.entry(container).await else { return false };
        entry.ask(GetShim("probe")).await.is_ok_and(|shim| shim.was_frozen_since(start))
    }

    /// Waits until no container on the volumes is starting or stopping, and returns their names and
    /// shims.
    async fn steady_shims(
        &self,
        volumes: &[&str],
    ) -> Result<(HeldStarts<'_>, Vec<(String, ShimHandle)>), FreezeError> {
        let gates = &self.engine.env.gates;
        let start = Instant::now();
        'look: loop {
            let held = gates.hold_starts(volumes).await;
            let mut shims = Vec::new();
            let runs = volumes.iter().flat_map(|volume| gates.runs(volume));
            for container in runs.map(|run| run.container).collect::<BTreeSet<_>>() {
                let id = container.to_string();
                let is_late = start.elapsed() > STEADY_WAIT_MAX;
                let asking = async {
                    let entry = self.entry(&id).await.ok()?;
                    let shim = entry
                        .address
                        .send(GetSteadyShim { may_be_stopping: is_late })
                        .await
                        .ok()??;
                    Some((entry.info().name.clone(), shim))
                };
                if let Ok(Some(found)) = timeout(STEADY_LOOK_TIME, asking).await {
                    shims.push(found);
                } else if is_late {
                    return Err(FreezeError::Unsteady { container: id });
                } else {
                    drop(held);
                    sleep(STEADY_LOOK_TIME).await;
                    continue 'look;
                }
            }
            return Ok((held, shims));
        }
    }
}
