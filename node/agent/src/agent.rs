//! Starts the agent, and provides the handle that controls it.

pub use crate::presence::SessionState;

use crate::clock::AgentClock;
use crate::disk::{AgentDisk, AgentRecord, DiskError};
use crate::lease::{Grant, Lease};
use crate::managers::Managers;
use crate::netfeed::{self, FeedLoop};
use crate::network::AgentNetwork;
use crate::presence::Announcement;
use crate::reports::Reports;
use crate::runtime::{ContainerPhase, RuntimeError, TaskRuntime};
use crate::session::{Search, SessionLoop};
use crate::task::Shared;
use crate::tasks::{StopCause, Tasks};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rand::SeedableRng;
use rand::rngs::StdRng;
use shoal_model::cluster::Trust;
use shoal_model::cluster::node::{DiskShortage, NodeDescription};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::{NodeRole, TaskId, TaskStatus};
use shoal_transport::Connector;
use shoal_transport::feed::Leaders;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of containers that are created or started concurrently. More would only slow
/// each other down, and take CPU time that heartbeats need.
pub const STARTS_MAX: usize = 8;

/// The maximum number of announcements that are queued while waiting for a session.
const ANNOUNCEMENTS_MAX: usize = 4;

/// The timeout for sending an announcement. It is needed because there may be no manager to receive
/// the announcement.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a node that is being drained is checked for remaining tasks.
const EMPTIED_POLL_PERIOD: Duration = Duration::from_millis(50);

/// How long a shutdown waits for the other nodes to stop sending new connections to this node's
/// tasks. The managers may first have to wait for the lease of a node that has just died to expire,
/// so this timeout is longer than that lease.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a shutdown waits for the managers to store the last statuses.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a shutdown looks for tasks that have exited, and for the managers' acknowledgement.
const EXITS_POLL_PERIOD: Duration = Duration::from_millis(200);
const SETTLED_POLL_PERIOD: Duration = Duration::from_millis(10);

/// The agent's settings and dependencies.
pub struct AgentOptions {
    pub connector: Arc<dyn Connector>,
    /// The managers to try if none is saved on disk: those specified when the node joined, or this
    /// node itself.
    pub seeds: Vec<ManagerPeer>,
    /// The persistent storage for the node's assignments.
    pub disk: Arc<dyn AgentDisk>,
    pub runtime: Arc<dyn TaskRuntime>,
    /// The node's multi-host networking, or `None` if it has none.
    pub network: Option<AgentNetwork>,
    pub clock: Arc<dyn AgentClock>,
    /// Seeds the jitter.
    pub seed: u64,
    pub description: NodeDescription,
}

/// Why the agent could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The assignments on disk can't be read.
    #[error("failed to read the assignments of this node")]
    Disk(#[from] DiskError),
    /// The containers can't be listed.
    #[error("failed to find the containers of this node's tasks")]
    Runtime(#[from] RuntimeError),
}

/// Starts agents.
#[derive(Debug)]
pub struct Agent;

/// A handle to a running agent. Clones control the same agent.
#[derive(Clone)]
pub struct AgentHandle {
    tasks: Tasks,
    description: Arc<watch::Sender<NodeDescription>>,
    announcements: mpsc::Sender<(Announcement, oneshot::Sender<()>)>,
    role: watch::Receiver<Option<NodeRole>>,
    renewal: Arc<Notify>,
    state: watch::Receiver<SessionState>,
    cloned: CancellationToken,
    cancel: CancellationToken,
    tracker: TaskTracker,
}

impl std::fmt::Debug for AgentHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentHandle")
            .field("session", &*self.state.borrow())
            .finish_non_exhaustive()
    }
}

impl Agent {
    /// Starts the agent. It resumes from the record on disk and from the containers that are
    /// actually running, and then looks for the leader.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(options: AgentOptions) -> BoxFuture<'static, Result<AgentHandle, StartError>> {
        Box::pin(async move {
            let record = AgentRecord::load(&*options.disk).await?;
            if let Some(network) = &options.network {
                netfeed::restore(network).await;
            }
            let cancel = CancellationToken::new();
            let shared = Arc::new(Shared {
                runtime: options.runtime,
                clock: options.clock,
                lease: Lease::default(),
                reports: Reports::default(),
                starts: Semaphore::new(STARTS_MAX),
                dirty: Notify::new(),
            });
            let tasks = Tasks::new(shared, Managers::new(options.seeds), cancel.clone());
            tasks.resume(record).await?;
            let (description, described) = watch::channel(options.description);
            let (announcements, announced) = mpsc::channel(ANNOUNCEMENTS_MAX);
            let (role, wanted_role) = watch::channel(None);
            let (state, session_state) = watch::channel(SessionState::Searching);
            let tracker = TaskTracker::new();
            if let Some(network) = options.network {
                let (lease, clock) = (tasks.shared().lease.clone(), tasks.shared().clock.clone());
                let lease = netfeed::follow_lease(lease, clock, Arc::clone(&network.sink));
                let own = tasks.clone();
                let feed = FeedLoop {
                    connector: Arc::clone(&options.connector),
                    network,
                    session: session_state.clone(),
                    managers: Box::new(move || own.managers().list()),
                };
                tracker.spawn(cancel.clone().run_until_cancelled_owned(lease).boxed());
                tracker.spawn(cancel.clone().run_until_cancelled_owned(feed.run()).boxed());
            }
            let cloned = CancellationToken::new();
            let search = Search {
                cloned: cloned.clone(),
                connector: options.connector,
                tasks: tasks.clone(),
                description: described,
                state: state.clone(),
                slowdown: 1.into(),
            };
            let renewal = Arc::<Notify>::default();
            let session = SessionLoop {
                renewal: Arc::clone(&renewal),
                search: Arc::new(search),
                tasks: tasks.clone(),
                announcements: announced,
                role,
                state,
                restarting: false,
                random: StdRng::seed_from_u64(options.seed),
            };
            tracker.spawn(cancel.clone().run_until_cancelled_owned(session.run()).boxed());
            let saver = tasks.clone();
            let disk = options.disk;
            tracker.spawn(async move { saver.keep_on_disk(disk).await }.boxed());
            Ok(AgentHandle {
                tasks,
                description: Arc::new(description),
                announcements,
                role: wanted_role,
                renewal,
                state: session_state,
                cloned,
                cancel,
                tracker,
            })
        })
    }
}

impl AgentHandle {
    /// Announces that this daemon is restarting and will be back within `duration`. Returns true
    /// once the managers have extended the lease, and every fenced container has the new deadline.
    pub async fn announce_hold(&self, duration: Duration) -> bool {
        self.announce(Announcement::Hold(duration)).await
            && tokio::time::timeout(ANNOUNCEMENT_TIMEOUT, self.tasks.pass_lease_on()).await
                == Ok(true)
    }

    /// Stops this node's containers with `stop`, reports that their tasks have ended, and sends the
    /// managers a good-bye message. No task starts here afterwards. The caller must then call
    /// [`Self::shutdown`].
    pub async fn sign_off(&self, stop: BoxFuture<'_, ()>) {
        self.tasks.abandon();
        tokio::select! {
            () = stop => {}
            // A fenced container needs its whole grace period too, so its deadline is renewed while
            // it stops.
            never = self.tasks.keep_passing_lease_on() => match never {},
        }
        let is_heard = self.is_heard();
        self.tasks.report_stopped(StopCause::Daemon, is_heard, is_running).await;
        if is_heard && !self.say_goodbye().await {
            tracing::info!("no manager acknowledged the shutdown; this node will be marked down");
        }
    }

    /// Tells the managers that the machine is shutting down, takes the tasks out of rotation, and
    /// then stops their containers with `stop`. Unresponsive managers delay this by four seconds at
    /// most. The caller must then call [`Self::shutdown`].
    ///
    /// No good-bye message is sent. The managers detect that the node is down, as for any machine
    /// that is off.
    pub fn stop_with_machine<'a>(&'a self, stop: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        let drain = async {
            self.reports_settled().await;
            self.tell(Announcement::AwaitDrained).await
        };
        let drain_and_stop = async {
            if tokio::time::timeout(DRAIN_TIMEOUT, drain).await != Ok(true) {
                tracing::warn!("no manager confirmed that this node's tasks are out of rotation");
            }
            tokio::select! {
                () = stop => {}
                never = self.keep_reporting_exits() => match never {},
            }
        };
        Box::pin(async move {
            self.description.send_modify(|description| description.is_shutting_down = true);
            self.tasks.abandon();
            tokio::select! {
                () = drain_and_stop => {}
                never = self.tasks.keep_passing_lease_on() => match never {},
            }
            let is_heard = self.is_heard();
            self.tasks.report_stopped(StopCause::Machine, is_heard, is_running).await;
            let settled = tokio::time::timeout(LAST_REPORT_TIMEOUT, self.reports_settled());
            if is_heard && settled.await.is_err() {
                tracing::info!("no manager stored the last statuses of this node's tasks");
            }
        })
    }

    /// Reports each exit immediately, so that a fenced task can be rescheduled without waiting for
    /// slower containers.
    async fn keep_reporting_exits(&self) -> ! {
        // A container that has not run yet is treated as possibly running, because it may be
        // starting right now.
        let may_run = |phase: &ContainerPhase| !matches!(phase, ContainerPhase::Exited(_));
        loop {
            tokio::time::sleep(EXITS_POLL_PERIOD).await;
            self.tasks.report_stopped(StopCause::Machine, self.is_heard(), may_run).await;
        }
    }

    async fn reports_settled(&self) {
        while !self.tasks.shared().reports.is_settled() {
            tokio::time::sleep(SETTLED_POLL_PERIOD).await;
        }
    }

    fn is_heard(&self) -> bool {
        matches!(*self.state.borrow(), SessionState::Open { .. })
    }

    /// Announces that this node is going away for now, and opens no session afterwards. Returns
    /// false if no manager was reached.
    pub async fn say_goodbye(&self) -> bool {
        self.announce(Announcement::Goodbye).await
    }

    async fn announce(&self, announcement: Announcement) -> bool {
        tokio::time::timeout(ANNOUNCEMENT_TIMEOUT, self.tell(announcement)).await.unwrap_or(false)
    }

    async fn tell(&self, announcement: Announcement) -> bool {
        // If the session with the leader ends, `done` is dropped. The announcement is then sent
        // again in the next session.
        loop {
            let (done, finished) = oneshot::channel();
            let sent = self.announcements.send((announcement, done)).await.is_ok();
            if !sent || finished.await.is_ok() {
                return sent;
            }
        }
    }

    /// Sends this node's description to the managers. Root certificates, the bulk port, disk,
    /// memory and btrfs support are updated through separate methods.
    pub fn describe(&self, description: NodeDescription) {
        self.description.send_modify(|old| {
            *old = NodeDescription {
                trust: old.trust.take(),
                bulk_addr: old.bulk_addr,
                disk_shortage: old.disk_shortage,
                disk_fillers: std::mem::take(&mut old.disk_fillers),
                taken_ports: std::mem::take(&mut old.taken_ports),
                is_short_of_memory: old.is_short_of_memory,
                is_shutting_down: old.is_shutting_down,
                volumes: std::mem::take(&mut old.volumes),
                unfinished_moves: std::mem::take(&mut old.unfinished_moves),
                ..description
            }
        });
    }

    /// Tells the managers that the bulk port has moved.
    pub fn describe_bulk_port(&self, port: u16) {
        self.description.send_modify(|old| {
            old.bulk_addr.iter_mut().for_each(|socket_addr| socket_addr.set_port(port))
        });
    }

    /// Tells the managers whether this node's disk is nearly full.
    pub fn describe_disk(&self, shortage: Option<DiskShortage>) {
        self.description.send_if_modified(|old| {
            std::mem::replace(&mut old.disk_shortage, shortage) != shortage
        });
    }

    /// Reports to the managers which services and containers have recently filled this node's disk.
    pub fn describe_fillers(&self, fillers: &[shoal_model::cluster::node::DiskFiller]) {
        self.description.send_if_modified(|old| {
            std::mem::replace(&mut old.disk_fillers, fillers.to_vec()) != fillers
        });
    }

    /// Reports to the managers which published ports are already in use by other programs on this
    /// machine.
    pub fn describe_taken_ports(&self, ports: &[(shoal_model::spec::Protocol, u16)]) {
        self.description.send_if_modified(|old| {
            std::mem::replace(&mut old.taken_ports, ports.to_vec()) != ports
        });
    }

    /// Tells the managers whether this node is short of memory.
    pub fn describe_memory(&self, is_short: bool) {
        self.description.send_if_modified(|old| {
            std::mem::replace(&mut old.is_short_of_memory, is_short) != is_short
        });
    }

    /// Tells the managers which projects have an unfinished migration from Docker on this node.
    pub fn describe_moves(&self, projects: &[String]) {
        self.description.send_if_modified(|old| {
            std::mem::replace(&mut old.unfinished_moves, projects.to_vec()) != projects
        });
    }

    /// Tells the managers whether this node can have volumes with standby copies.
    pub fn describe_btrfs(&self, support: shoal_model::volume::BtrfsSupport) {
        self.description
            .send_if_modified(|old| std::mem::replace(&mut old.volumes.btrfs, support) != support);
    }

    /// Tells the managers which programs for backups this node has.
    pub fn describe_programs(&self, programs: Option<shoal_model::volume::Programs>) {
        self.description.send_if_modified(|old| {
            std::mem::replace(&mut old.volumes.programs, programs) != programs
        });
    }

    /// Tells the managers which root certificates this node has on its disk.
    pub fn describe_trust(&self, trust: &Trust) {
        self.description
            .send_if_modified(|old| old.trust.replace(trust.clone()).as_ref() != Some(trust));
    }

    /// Waits until the managers ask this node to get a new certificate.
    pub async fn renewal_wanted(&self) {
        self.renewal.notified().await;
    }

    /// Waits until a leader reports that another machine uses this node's identity.
    pub async fn refused_as_clone(&self) {
        self.cloned.cancelled().await;
    }

    /// The role that the managers want this node to have; `None` until they send it.
    pub fn wanted_role(&self) -> watch::Receiver<Option<NodeRole>> {
        self.role.clone()
    }

    /// Returns a receiver for the state of this node's session, which shows whether a manager is
    /// reachable.
    pub fn session_state(&self) -> watch::Receiver<SessionState> {
        self.state.clone()
    }

    /// Returns a stream that yields the leader of this node's current session, and then each new
    /// leader.
    pub fn leaders(&self) -> Leaders {
        crate::presence::leaders(self.session_state())
    }

    /// Returns the known managers, starting with the most recent leader.
    pub fn managers(&self) -> Vec<ManagerPeer> {
        self.tasks.managers().list()
    }

    /// Returns a future that completes when [`Self::managers`] changes after this call, or when the
    /// agent is gone.
    pub fn managers_changed(&self) -> BoxFuture<'static, ()> {
        let mut list = self.tasks.managers().subscribe();
        Box::pin(async move { drop(list.changed().await) })
    }

    /// Replaces the list of managers with a list that the user has confirmed as trusted.
    pub fn trust_managers(&self, managers: Vec<ManagerPeer>) {
        self.tasks.managers().replace(managers, shoal_model::Version::default());
    }

    /// This node's tasks, with their observed statuses.
    pub fn statuses(&self) -> Vec<(TaskId, TaskStatus)> {
        let reports = &self.tasks.shared().reports;
        let ids = self.tasks.ids().into_iter();
        ids.filter_map(|id| reports.get(id).map(|status| (id, status))).collect()
    }

    /// Waits until no task is running or about to run on this node.
    pub async fn emptied(&self) {
        let ended = |(_, status): &(TaskId, TaskStatus)| status.state.is_terminal();
        while !self.statuses().iter().all(ended) {
            tokio::time::sleep(EMPTIED_POLL_PERIOD).await;
        }
    }

    /// Returns the node's lease, which limits how long fenced tasks may keep running during a
    /// partition.
    pub fn lease(&self) -> Option<Grant> {
        self.tasks.shared().lease.grant()
    }

    /// Stops the agent. The containers keep running, and the next agent adopts them.
    pub async fn shutdown(&self) {
        self.cancel.cancel();
        self.tasks.ended().await;
        self.tracker.close();
        self.tracker.wait().await;
    }
}

fn is_running(phase: &ContainerPhase) -> bool {
    matches!(phase, ContainerPhase::Running(_))
}
