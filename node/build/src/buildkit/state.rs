//! The state of the BuildKit API. None of it outlives the daemon.

use super::job::{Attributes, Job};
use super::table::Table;
use crate::builder::Builder;
use crate::client::Archive;
use shoal_buildkit::grpc::{Channel, Connection, Result, Status};
use shoal_engine::EngineHandle;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// The most finished builds that the history keeps.
const HISTORY_BUILDS_MAX: usize = 64;
const HISTORY_BYTES_MAX: usize = 4 << 20;

/// The shared state of the BuildKit API.
pub struct Service {
    pub(crate) engine: EngineHandle,
    pub(crate) builder: Arc<Builder>,
    /// The commit that the daemon was built from.
    pub(crate) revision: String,
    pub sessions: Table<Channel>,
    pub jobs: Table<Job>,
    /// The build contexts that Docker 20.10 uploads in a separate request.
    pub uploads: Table<Mutex<Option<Archive>>>,
}

impl Service {
    /// Starts without sessions and jobs. Clients are shown `revision` as the commit of the daemon.
    pub fn new(engine: EngineHandle, builder: Arc<Builder>, revision: String) -> Self {
        Self {
            engine,
            builder,
            revision,
            sessions: Table::new("session"),
            jobs: Table::new("build"),
            uploads: Table::new("upload"),
        }
    }

    /// Hosts a session until its connection ends. On that connection the roles are reversed: the
    /// daemon makes the calls, and the client serves them.
    pub async fn host_session(
        &self,
        id: &str,
        connection: Box<dyn Connection>,
        stop: &CancellationToken,
    ) -> Result<()> {
        let (channel, carrying) = Channel::open(connection).await?;
        self.sessions.insert(id, Arc::new(channel))?;
        // Clients end a session by hanging up, so an error is the usual end.
        stop.run_until_cancelled(carrying).await;
        self.sessions.remove(id);
        Ok(())
    }

    /// Ends a job, and removes the oldest finished jobs if the history exceeds its limits.
    pub fn finish(&self, job: &Job, outcome: Result<Attributes, Status>) {
        job.end(outcome);
        self.jobs.entries.send_modify(|jobs| {
            let mut finished: Vec<_> =
                jobs.values().filter(|job| job.has_ended()).cloned().collect();
            finished.sort_unstable_by_key(|job| std::cmp::Reverse(job.created));
            let mut bytes = 0;
            for (place, old) in finished.iter().enumerate() {
                bytes += old.bytes();
                // The build that has just finished is always kept, because its client may not have
                // asked for its progress yet.
                if (place >= HISTORY_BUILDS_MAX || bytes > HISTORY_BYTES_MAX) && old.id != job.id {
                    jobs.remove(&old.id);
                }
            }
        });
    }
}
