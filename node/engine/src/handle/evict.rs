//! Freezes and stops containers that fill the disk. Volumes are never touched.

use crate::container::exec::ExplainExecKill;
use crate::container::footprint::processes_of;
use crate::container::lifecycle::{Evict, ExplainStop, GetShim};
use crate::error::Result;
use crate::handle::EngineHandle;
use crate::host::processes::written_bytes;
use crate::info::ContainerInfo;
use futures_util::future::BoxFuture;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use shoal_model::ContainerId;
use shoal_runtime::Frozen;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl EngineHandle {
    /// Freezes a container until the result is dropped, but for at most `limit`. The container is
    /// still reported as running. Returns `None` if it is not running, or is already frozen.
    pub fn hold_up(&self, id: ContainerId, limit: Duration) -> BoxFuture<'_, Option<Frozen>> {
        Box::pin(async move {
            let entry = self.entry(&id.to_string()).await.ok()?;
            let shim = entry.ask(GetShim("cannot freeze")).await.ok()?;
            shim.freeze(limit).await.ok()
        })
    }

    /// Returns the session ids of the started execs in `info`. Each exec is the leader of its own
    /// session.
    pub async fn exec_sessions(&self, info: &ContainerInfo) -> Vec<i64> {
        let mut sessions = Vec::new();
        for id in &info.exec_ids {
            if let Ok(exec) = self.exec_inspect(id).await
                && exec.pid != 0
            {
                sessions.push(i64::from(exec.pid));
            }
        }
        sessions
    }

    /// Kills the execs in `info` that have written much more than the others, or all execs if none
    /// stands out. The execs' supervisors reap their children, so the container's own program is
    /// not affected. The execs' clients are told the `reason`.
    pub async fn kill_writing_execs(&self, info: Arc<ContainerInfo>, reason: &'static str) {
        let sessions = self.exec_sessions(&info).await;
        let Ok(entry) = self.entry(&info.id.to_string()).await else { return };
        if let Err(err) = entry.ask(ExplainExecKill(reason)).await {
            tracing::debug!(%err, "failed to send the reason for the kill to the exec clients");
        }
        if shoal_spawn::spawn_blocking(move || kill_writers(&info, &sessions)).await.is_err() {
            tracing::debug!("the daemon stopped before an exec was killed");
        }
    }

    /// Stops a container with its configured stop signal and grace period, and records `reason` as
    /// its error.
    ///
    /// # Errors
    /// Fails if the container is not running, or does not exit.
    pub fn stop_because(&self, id: ContainerId, reason: &'static str) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let name = id.to_string();
            self.entry(&name).await?.ask(ExplainStop(reason)).await?;
            self.stop(&name, None, None).await
        })
    }

    /// Kills a container if it is running, records `reason` as its error, and empties its writable
    /// layer.
    ///
    /// # Errors
    /// Fails if the container does not exit, or its files can't be removed.
    pub fn evict(&self, id: ContainerId, reason: &'static str) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.entry(&id.to_string()).await?.ask(Evict(reason)).await })
    }
}

fn kill_writers(info: &ContainerInfo, sessions: &[i64]) {
    let mut all = processes_of(info).unwrap_or_default();
    all.retain(|process| sessions.contains(&process.session));
    let mut written = BTreeMap::<i64, u64>::new();
    for process in &all {
        *written.entry(process.session).or_default() += written_bytes(process.pid);
    }
    let most = written.values().copied().max().unwrap_or(0);
    for process in all {
        if written[&process.session] >= most / 4
            && let Ok(pid) = i32::try_from(process.pid)
            && let Err(err) = kill(Pid::from_raw(pid), Signal::SIGKILL)
        {
            tracing::debug!(pid, %err, "a process of an exec was not killed");
        }
    }
}
