//! Backs up the cluster's own state while this node is the leader, runs checks and restore tests on
//! those backups, and restores the state from a repository.

use crate::lifecycle::Lifecycle;
use shoal_agent::images::Spread;
use shoal_api::{InitOptions, StateRepository};
use shoal_engine::EngineHandle;
use shoal_manager::ManagerHandle;
use shoal_manager::manager::{RandomIds, write_backup};
use shoal_model::cluster::level;
use shoal_model::control::ControlRequest;
use shoal_model::control::request::{EndClusterBackup, EndClusterCheck, EndClusterRehearsal};
use shoal_model::image::reference::Reference;
use shoal_model::primitives::error::{ReportedError, chain, printable};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::Repository;
use shoal_model::volume::checks::CheckOutcome;
use shoal_model::volume::status::MadeBackup;
use shoal_model::{Cluster, NodeId, OperationId};
use shoal_rules::IdSource as _;
use shoal_rules::data::volumes::hold::{hold, moved_at};
use shoal_store::State;
use shoal_volumes::VolumeError;
use shoal_volumes::cluster_backup::{self, Contents, Found, Order, SealedState};
use shoal_wire::v1::cluster::StateSummary;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, timeout_at};

/// How often the daemon checks whether a backup has been requested. The check reads only the
/// daemon's own memory.
const PERIOD: Duration = Duration::from_millis(500);
/// How long a backup waits for images from other nodes. Images that arrive later are included in
/// the next backup.
const GATHERING_MAX: Duration = Duration::from_secs(30 * 60);
/// The maximum number of attempts for one restore test. A test is retried if it fails while a new
/// backup is being created.
const RESTORE_TEST_ATTEMPTS_MAX: u32 = 3;
/// The maximum length of a failure or warning message in the store.
const TEXT_CHARS_MAX: usize = 1000;

/// The parts of the daemon that the backups need.
pub(crate) struct ClusterBackups<'a> {
    pub(crate) lifecycle: &'a Lifecycle,
    pub(crate) engine: &'a EngineHandle,
    pub(crate) spread: &'a Spread,
}

/// A kind of test that verifies that the backups can be restored.
#[derive(Debug, Clone, Copy)]
enum Trial {
    /// A repository check by restic.
    Check,
    /// A restore test, which reads the last backup in the same way as a restore.
    RestoreTest,
}

/// Why the cluster's state was not backed up, or its backup not checked.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("the manager's state contains no cluster")]
    NoCluster,
    #[error("the backups were turned off")]
    TurnedOff,
    #[error(transparent)]
    Credentials(#[from] shoal_store::RepositoryError),
    #[error(transparent)]
    Seal(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Repository(#[from] shoal_volumes::VolumeError),
    #[error("{}", .0.message)]
    Restore(RpcError),
}

impl BackupError {
    /// Converts the error to the form in which the store persists it.
    fn report(self) -> ReportedError {
        ReportedError::new(printable(&chain(&self), TEXT_CHARS_MAX))
    }
}

impl Trial {
    /// The id of the check or restore test that the user has asked for.
    const fn wanted(self, cluster: &Cluster) -> Option<OperationId> {
        match self {
            Self::Check => cluster.backups.checks.wanted,
            Self::RestoreTest => cluster.restore_tests.wanted,
        }
    }

    /// Returns the repository if this check or restore test is due or has been requested.
    fn due_in(self, state: &State) -> Option<&Repository> {
        let cluster = state.cluster().filter(|_| state.feature_level() >= level::V0_2)?;
        let policy = cluster.backup_policy.as_ref()?;
        let backed_up_at = cluster.backups.last_success.as_ref()?.at;
        let now = SystemTime::now().into();
        let due = match self {
            Self::Check => cluster.backups.checks.due_at(policy.check_every, now),
            Self::RestoreTest => {
                cluster.restore_tests.due_at(policy.verify_every, backed_up_at, now)
            }
        };
        let is_due = self.wanted(cluster).is_some() || due.is_some_and(|due| due <= now);
        is_due.then_some(&policy.repository)
    }
}

impl ClusterBackups<'_> {
    /// Runs the backup, check and restore test loops. Never returns. A backup never waits for a
    /// check or a restore test.
    pub(crate) async fn run(&self) {
        tokio::join!(self.back_up(), self.try_out(Trial::Check), self.try_out(Trial::RestoreTest));
    }

    /// Runs a check or restore test whenever one is due. It stays due until its result is recorded,
    /// so after a failover the new leader runs it again.
    async fn try_out(&self, trial: Trial) {
        loop {
            shoal_spawn::beat::pause(PERIOD).await;
            let Some((manager, node_id)) = self.leader() else { continue };
            let state = manager.store().view();
            let Some(repository) = trial.due_in(&state) else { continue };
            let wanted = state.cluster().and_then(|cluster| trial.wanted(cluster));
            let id = wanted.unwrap_or_else(|| OperationId::from_bits(RandomIds.bits()));
            let location = repository.location.clone();
            let work = async {
                match trial {
                    Trial::Check => {
                        let outcome = check(&state, node_id).await.map_err(BackupError::report);
                        ControlRequest::from(EndClusterCheck { id, location, outcome })
                    }
                    Trial::RestoreTest => {
                        let outcome = self
                            .test_restore(&manager, repository)
                            .await
                            .map_err(BackupError::report);
                        EndClusterRehearsal { id, location, outcome }.into()
                    }
                }
            };
            let is_current = |(manager, _): (ManagerHandle, NodeId)| {
                let state = manager.store().view();
                trial.due_in(&state) == Some(repository)
                    && state.cluster().and_then(|cluster| trial.wanted(cluster)) == wanted
            };
            let outdated = async {
                while self.leader().is_some_and(is_current) {
                    sleep(PERIOD).await;
                }
            };
            let request = tokio::select! {
                request = work => request,
                () = outdated => continue,
            };
            if let Err(err) = manager.control().answer(node_id, request).await {
                tracing::debug!(%err, ?trial, "failed to record a restore test of the cluster's \
                     backup");
            }
        }
    }

    /// Runs a restore test: reads the cluster's last successful backup, as `swarm restore
    /// --dry-run` does.
    async fn test_restore(
        &self,
        manager: &ManagerHandle,
        repository: &Repository,
    ) -> Result<(), BackupError> {
        let last =
            |state: &State| Some(state.cluster()?.backups.last_success.clone()?.made.snapshot);
        let mut attempts = 0;
        loop {
            let state = manager.store().view();
            let from = StateRepository {
                location: repository.location.clone(),
                credentials: state.credentials_of(repository)?,
                snapshot: last(&state),
            };
            let Err(err) = Box::pin(self.restore(from, None)).await else { return Ok(()) };
            attempts += 1;
            // A concurrent backup may have removed the backup under test, or moved its data. So
            // wait for the concurrent backup to finish, and retry if there is a newer backup.
            let running = wanted(&manager.store().view());
            while running.is_some() && wanted(&manager.store().view()) == running {
                sleep(PERIOD).await;
            }
            if attempts == RESTORE_TEST_ATTEMPTS_MAX
                || last(&manager.store().view()) == last(&state)
            {
                return Err(BackupError::Restore(err));
            }
        }
    }

    /// Runs the requested backups. A request stays in the store until its result is recorded, so
    /// after a failover the new leader runs the backup again.
    async fn back_up(&self) {
        loop {
            shoal_spawn::beat::pause(PERIOD).await;
            let Some((manager, node_id)) = self.leader() else { continue };
            let state = manager.store().view();
            let Some(id) = wanted(&state) else { continue };
            let outcome = tokio::select! {
                made = self.make(state, node_id) => made.map_err(BackupError::report),
                () = self.unwanted(id) => continue,
            };
            match &outcome {
                Ok(made) => {
                    tracing::info!(snapshot = made.snapshot, "the cluster's state was backed up");
                }
                Err(err) => {
                    tracing::error!(quote = err.message, "failed to back up the cluster's state");
                }
            }
            let request = ControlRequest::from(EndClusterBackup { id, outcome });
            if let Err(err) = manager.control().answer(node_id, request).await {
                tracing::debug!(%err, "failed to record the end of the cluster's backup");
            }
        }
    }

    fn leader(&self) -> Option<(ManagerHandle, NodeId)> {
        let leads = |(manager, _): &(ManagerHandle, _)| {
            manager.is_reached() && manager.consensus().leadership().borrow().is_leader()
        };
        self.lifecycle.state().require_manager().ok().filter(leads)
    }

    async fn unwanted(&self, id: OperationId) {
        while self.leader().is_some_and(|(manager, _)| wanted(&manager.store().view()) == Some(id))
        {
            sleep(PERIOD).await;
        }
    }

    async fn make(&self, state: Arc<State>, node_id: NodeId) -> Result<MadeBackup, BackupError> {
        let order = order(&state, node_id)?;
        let credentials = state.credentials_of(&order.policy.repository)?;
        let at = SystemTime::now().into();
        // The cluster state is more important than any image, so the backup continues without the
        // images that are unavailable.
        let mut images = BTreeMap::<_, BTreeSet<_>>::new();
        let mut lacking = Vec::new();
        let deadline = Instant::now() + GATHERING_MAX;
        for (name, is_present) in image_names(&state) {
            let late = |_| {
                Err(RpcError::new(
                    ErrorCode::Unavailable,
                    "the image was not transferred to the leader in time",
                ))
            };
            match timeout_at(deadline, self.spread.gather(&name)).await.unwrap_or_else(late) {
                Ok(Some((id, tags))) => images.entry(id).or_default().extend(tags),
                Err(err) if is_present => lacking.push(format!("`{}`: {err}", name.familiar())),
                Ok(None) | Err(_) => {}
            }
        }
        let warning =
            (!lacking.is_empty()).then(|| format!("it lacks images: {}", lacking.join("; ")));
        let (view, key) = (Arc::clone(&state), RandomIds.unlock_key());
        let seal = move || write_backup(&view, &key).map(|bytes| SealedState { key, bytes });
        let sealed =
            shoal_spawn::spawn_blocking(seal).await.map_err(|err| BackupError::Seal(err.into()))?;
        let contents = Contents {
            state: sealed.map_err(|err| BackupError::Seal(err.into()))?,
            at,
            images,
            warning: warning.map(|text| printable(&text, TEXT_CHARS_MAX)),
        };
        let made = cluster_backup::write(self.engine, order, &credentials, contents);
        Ok(made.await?)
    }

    /// Validates a backup. With `options`, also loads the backup's images, and makes this node the
    /// only manager of the restored cluster.
    pub(crate) async fn restore(
        &self,
        from: StateRepository,
        options: Option<InitOptions>,
    ) -> Result<StateSummary, RpcError> {
        let failed = |err: VolumeError| RpcError::new(ErrorCode::FailedPrecondition, chain(&err));
        let found = Found::find(&from.location, &from.credentials, from.snapshot.as_deref())
            .await
            .map_err(failed)?;
        let SealedState { key, bytes } = found.state().await.map_err(failed)?;
        let summary = self.lifecycle.restore(bytes.clone(), key.clone(), None).await?;
        if options.is_none() {
            return Ok(summary);
        }
        // The membership is checked before the images are loaded, because loading moves tags, which
        // a refused command must not do.
        if self.lifecycle.state().require_member().is_ok() {
            let text = "this node is in a cluster: restore from a repository on a machine that is \
                 not in any cluster";
            return Err(RpcError::new(ErrorCode::FailedPrecondition, text));
        }
        // The images are loaded first, because the command can be retried until the state has been
        // restored.
        found.load_images(self.engine).await.map_err(failed)?;
        self.lifecycle.restore(bytes, key, options).await
    }
}

async fn check(state: &State, node_id: NodeId) -> Result<CheckOutcome, BackupError> {
    let order = order(state, node_id)?;
    let credentials = state.credentials_of(&order.policy.repository)?;
    Ok(cluster_backup::check(order, &credentials).await?)
}

fn order(state: &State, node_id: NodeId) -> Result<Order<'_>, BackupError> {
    let cluster = state.cluster().ok_or(BackupError::NoCluster)?;
    let policy = cluster.backup_policy.as_ref().ok_or(BackupError::TurnedOff)?;
    Ok(Order {
        cluster,
        policy,
        hold: hold(state, None),
        node_id,
        moved_at: moved_at(state, node_id),
    })
}

fn wanted(state: &State) -> Option<OperationId> {
    state.cluster()?.backups.wanted
}

/// Returns the images that services run or can roll back to, each with whether a service currently
/// runs it.
fn image_names(state: &State) -> BTreeMap<Reference, bool> {
    let services = || state.services().filter(|it| !it.pending_delete);
    let all = services().flat_map(|it| it.specs()).map(|spec| (spec, false));
    let specs = all.chain(services().map(|it| (&it.spec, true)));
    let mut names = BTreeMap::new();
    for (spec, is_present) in specs {
        let images = spec.task.container.images().filter_map(|image| Reference::parse(image).ok());
        names.extend(images.map(|name| (name, is_present)));
    }
    names
}
