//! The session with the leader, which renews the lease, receives assignments and sends task
//! statuses.
//!
//! A leader that is late to respond may be dead. The agent then searches for another leader while
//! it keeps the session open, so that a manager's death does not stop the tasks that depend on the
//! lease.

mod error;
mod open;
mod prolongation;
mod search;

use crate::presence::{Announcement, SessionState};
use crate::tasks::{OutOfSync, Tasks};
use error::SessionError;
use open::{Open, Sent};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
pub(crate) use search::Search;
use shoal_model::NodeRole;
use shoal_model::messages::session::{HELD_LEASE, ManagerMessage, NodeMessage, NodeVolumes};
use shoal_spawn::beat;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// The timeout for the acknowledgement of a batch of statuses, after which the batch is resent. It
/// is multiplied by the cluster's slowdown factor.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest pause between two listings of this node's volumes.
const VOLUMES_PERIOD: Duration = Duration::from_secs(5);

/// A running search for the leader.
type Searching = Pin<Box<dyn Future<Output = Open> + Send>>;

/// The session loop's dependencies.
pub(crate) struct SessionLoop {
    pub(crate) search: Arc<Search>,
    pub(crate) tasks: Tasks,
    pub(crate) announcements: mpsc::Receiver<(Announcement, oneshot::Sender<()>)>,
    pub(crate) role: watch::Sender<Option<NodeRole>>,
    pub(crate) renewal: Arc<Notify>,
    pub(crate) state: watch::Sender<SessionState>,
    /// Whether this daemon has announced its own restart.
    pub(crate) restarting: bool,
    /// The source of jitter.
    pub(crate) random: StdRng,
}

impl SessionLoop {
    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let mut open = self.search().await;
        loop {
            let mut searching = None;
            open = match (self.session(open, &mut searching).await, searching) {
                (Some(next), _) => next,
                // Resume the running search instead of starting a new one. In a large cluster it
                // may be queued at a manager, and must not lose its position.
                (None, Some(search)) => search.await,
                (None, None) => {
                    tokio::time::sleep(self.search.delay(&mut self.random)).await;
                    self.search().await
                }
            };
        }
    }

    fn search(&mut self) -> Searching {
        let random = StdRng::seed_from_u64(self.random.random());
        Box::pin(Arc::clone(&self.search).leader(random))
    }

    /// Serves a session until it ends. Returns the next session if a new leader has already
    /// welcomed this node. Otherwise a search that is still under way is left in `searching`.
    async fn session(&mut self, mut open: Open, searching: &mut Option<Searching>) -> Option<Open> {
        let addr = open.addr;
        self.state.send_replace(SessionState::Open { addr, manager: open.manager });
        info!(%addr, "session opened");
        self.tasks.managers().put_first(addr);
        self.tasks.begin_session();
        self.tasks.shared().reports.repeat_all();
        match self.serve(&mut open, searching).await {
            Ok(next) => {
                info!(%addr, leader = %next.addr, "another manager is now the leader");
                Some(next)
            }
            Err(err) => {
                info!(%addr, reason = %err, "session ended");
                match err {
                    SessionError::Removed => self.search.removed(),
                    _ => drop(self.state.send_replace(SessionState::Searching)),
                }
                None
            }
        }
    }

    /// Serves the session until another leader is found.
    async fn serve(
        &mut self,
        open: &mut Open,
        searching: &mut Option<Searching>,
    ) -> Result<Open, SessionError> {
        let shared = Arc::clone(self.tasks.shared());
        let mut listing = Box::pin(next_listing(self.tasks.clone()));
        loop {
            let report_timeout = open.batch.as_ref().map(|sent| sent.repeat_at);
            let doubtful_at = open.doubtful_at();
            tokio::select! {
                message = open.receiver.recv() => {
                    let message = message?.ok_or(SessionError::Ended)?;
                    self.take(open, message).await?;
                    if open.doubtful_at().is_none_or(|at| Instant::now() < at) {
                        *searching = None;
                    }
                }
                // These heartbeats can start a new lease, which allows fenced tasks to start. So
                // they are delayed until this node has its assignments, and knows which tasks it
                // must no longer run.
                () = tokio::time::sleep_until(open.heartbeat_at), if open.synced => {
                    open.heartbeat(&*shared.clock).await?;
                }
                never = open.prolongation.run(open.heartbeat_period) => match never {},
                () = until(doubtful_at), if searching.is_none() => {
                    *searching = Some(self.search());
                }
                next = found(searching) => return Ok(next),
                () = shared.reports.filled(), if open.batch.is_none() => {
                    self.report(open).await?;
                }
                () = until(report_timeout) => self.report(open).await?,
                Some((announcement, done)) = self.announcements.recv(), if open.synced => {
                    self.announce(open, announcement, done).await?;
                }
                changed = open.description.changed() => {
                    if changed.is_ok() {
                        self.describe(open, self.tasks.volumes_unless_busy().await).await?;
                    }
                }
                volumes = &mut listing => {
                    listing.set(next_listing(self.tasks.clone()));
                    let plugins = self.tasks.shared().runtime.volume_plugins();
                    if plugins != open.plugins || volumes != open.volumes {
                        self.describe(open, volumes).await?;
                    }
                }
            }
        }
    }

    async fn announce(
        &mut self,
        open: &mut Open,
        announcement: Announcement,
        done: oneshot::Sender<()>,
    ) -> Result<(), SessionError> {
        if done.is_closed() {
            return Ok(());
        }
        match announcement {
            Announcement::Hold(_) => {
                self.restarting = true;
                open.hold = Some((self.tasks.shared().clock.boottime_ns(), done));
            }
            Announcement::AwaitDrained => open.draining = Some(done),
            Announcement::Goodbye => {
                // The good-bye message ends the session, so send the last statuses first.
                self.report(open).await?;
                open.send(&announcement.message()).await?;
                // The leader ends the stream once it has read the good-bye. No new session is
                // opened afterwards, because that would undo the good-bye.
                while let Ok(Some(_)) = open.receiver.recv::<ManagerMessage>().await {}
                confirm(done);
                return std::future::pending().await;
            }
        }
        open.send(&announcement.message()).await
    }

    async fn describe(&self, open: &mut Open, volumes: NodeVolumes) -> Result<(), SessionError> {
        open.volumes = volumes;
        let message = NodeMessage::Describe {
            description: open.describe(self.tasks.shared().runtime.volume_plugins()),
            volumes: open.volumes.clone(),
        };
        open.send(&message).await
    }

    async fn report(&self, open: &mut Open) -> Result<(), SessionError> {
        let Some(batch) = self.tasks.shared().reports.batch() else {
            open.batch = None;
            return Ok(());
        };
        open.batches += 1;
        let message =
            NodeMessage::Statuses { batch: open.batches, statuses: batch.statuses.clone() };
        open.send(&message).await?;
        open.batch = Some(Sent {
            number: open.batches,
            batch,
            repeat_at: open.sending_until.max(Instant::now()) + self.search.slowed(REPORT_TIMEOUT),
        });
        Ok(())
    }

    async fn take(&self, open: &mut Open, message: ManagerMessage) -> Result<(), SessionError> {
        // The setting for the cloud metadata service must be applied before the first task starts.
        // Applying it waits for the disk and the kernel, so the list of managers is handled first:
        // a new node responds to no request from a manager until it has that list.
        if !open.synced && matches!(message, ManagerMessage::Assignments(_)) {
            self.tasks.shared().runtime.close_cloud_metadata(open.closes_cloud_metadata).await;
        }
        match message {
            ManagerMessage::Welcome {
                session_id: _,
                heartbeat_period_ms,
                fence_timeout_ms,
                slowdown,
                closes_cloud_metadata,
            } => {
                open.closes_cloud_metadata = closes_cloud_metadata;
                self.tasks.shared().runtime.close_cloud_metadata(closes_cloud_metadata).await;
                self.search.set_slowdown(slowdown);
                open.set_times(heartbeat_period_ms, fence_timeout_ms);
            }
            ManagerMessage::Managers(managers, as_of) => {
                self.tasks.managers().replace(managers, as_of);
                self.tasks.managers().put_first(open.addr);
            }
            ManagerMessage::Role(role) => {
                self.role.send_replace(Some(role));
            }
            ManagerMessage::Renew => self.renewal.notify_one(),
            ManagerMessage::Assignments(message) => match self.tasks.apply(message) {
                Ok(true) => open.synced = true,
                Ok(false) => {}
                Err(OutOfSync { .. }) => {
                    warn!("assignments are out of sync; requesting the full set");
                    open.send(&NodeMessage::Resync).await?;
                }
            },
            ManagerMessage::HeartbeatAck { sequence } => {
                open.answered(sequence, &self.tasks.shared().lease);
                if !open.hold_ended && !self.restarting && !self.tasks.has_inherited_deadlines() {
                    open.hold_ended = true;
                    open.send(&NodeMessage::Hold { duration_ms: 0 }).await?;
                }
            }
            ManagerMessage::Held => {
                if let Some((asked_ns, done)) = open.hold.take() {
                    self.tasks.shared().lease.renew(asked_ns, HELD_LEASE);
                    confirm(done);
                }
            }
            ManagerMessage::Drained => open.draining.take().into_iter().for_each(confirm),
            ManagerMessage::StatusesAck { batch } => {
                if let Some(sent) = open.batch.take_if(|sent| sent.number == batch) {
                    self.tasks.shared().reports.acknowledge(&sent.batch);
                }
            }
            ManagerMessage::RollCall(number) => open.send(&NodeMessage::Present(number)).await?,
            ManagerMessage::Cloned => return Err(SessionError::Cloned),
            ManagerMessage::Closed(reason) => return Err(SessionError::Closed(reason)),
            ManagerMessage::Removed => return Err(SessionError::Removed),
        }
        Ok(())
    }
}

fn confirm(done: oneshot::Sender<()>) {
    if done.send(()).is_err() {
        debug!("the caller stopped waiting for the announcement");
    }
}

/// Lists the volumes after a pause. This runs concurrently with the heartbeats, because the engine
/// may be busy.
async fn next_listing(tasks: Tasks) -> NodeVolumes {
    tokio::time::sleep_until(beat::next(VOLUMES_PERIOD)).await;
    tasks.volumes().await
}

async fn found(searching: &mut Option<Searching>) -> Open {
    match searching {
        Some(search) => search.await,
        None => std::future::pending().await,
    }
}

/// Sleeps until `at`, or forever if `at` is `None`.
pub(crate) async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
