//! Detaches streams and execs from a stopping engine, so that another process can take them over.

use crate::container::exec::ReleaseExecs;
use crate::container::kept_exec::KeptExec;
use crate::container::lifecycle::WatchEnd;
use crate::container::stdio::Log;
use crate::container::supervisor::All;
use crate::handle::EngineHandle;
use shoal_model::ContainerId;
use shoal_runtime::EndWatch;

impl EngineHandle {
    /// Returns a watch for the end of the current run that works without the engine. Returns `None`
    /// if the container is not running.
    pub async fn watch_end(&self, id: ContainerId) -> Option<EndWatch> {
        self.entry(&id.to_string()).await.ok()?.address.send(WatchEnd).await.ok()?
    }

    /// Suspends a log reader. This must be called before the log is serialized for another process.
    pub async fn suspend_log(&self, log: &mut Log) {
        log.reader.suspend().await;
        log.end = self.watch_end(log.container).await;
    }

    /// Records all execs for the next engine, and returns the running ones. This process must not
    /// read their output after this call.
    pub async fn release_execs(&self) -> Vec<KeptExec> {
        let mut kept = Vec::new();
        let entries = self.engine.supervisor.send(All).await.unwrap_or_default();
        // Only containers with execs are queried, so that an actor that is busy with a slow start
        // does not needlessly delay the daemon's exit.
        for entry in entries.iter().filter(|entry| entry.snapshots.borrow().has_execs) {
            kept.extend(entry.address.send(ReleaseExecs).await.unwrap_or_default());
        }
        kept
    }
}
