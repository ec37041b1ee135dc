//! Runs the node's lifecycle transitions one at a time. Only the daemon's shutdown can interrupt a
//! transition, and that is as safe as a crash at the same point.

use super::context::Context;
use super::error::LifecycleError;
use super::files::NodeFiles;
use super::record::NodeRecord;
use super::state::{SharedState, State};
use super::{autolock, clones, ingress_nodes, member, recovery, regroup, transitions};
use crate::machine::Machine;
use crate::options::NodeOptions;
use futures_util::future::BoxFuture;
use shoal_agent::AgentHandle;
use shoal_api::{InitOptions, JoinOptions, LocalNode};
use shoal_backoff::Backoff;
use shoal_manager::ManagerHandle;
use shoal_manager::manager::{RecoveryError, read_backup, write_backup};
use shoal_model::NodeId;
use shoal_model::cluster::UnlockKey;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_wire::v1::cluster::StateSummary;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The initial delay before a node retries rejoining its cluster. The delay doubles with each
/// failure.
const RETURN_RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest wait between two attempts to return to the cluster.
const RETURN_RETRY_MAX: Duration = Duration::from_secs(30);
/// For this long after the daemon starts, requests wait for the node to rejoin its cluster, as in
/// Docker.
const RETURN_WAIT_MAX: Duration = Duration::from_secs(20);

/// The pause after a clone check whose result changed no state. On a full disk, the same result
/// repeats.
const OUTCOME_PAUSE: Duration = Duration::from_secs(1);

/// The placeholder that an existing member passes instead of a join token.
const NO_TOKEN: &str = "none";

/// A handle to a node's cluster membership. Clones control the same node.
#[derive(Clone)]
pub struct Lifecycle {
    node: Arc<Context>,
    /// Held during each transition.
    turn: Arc<Mutex<()>>,
    stopping: CancellationToken,
    opened_at: Instant,
    /// Cancelled once the first attempt to rejoin the cluster has finished, whether or not it
    /// succeeded.
    tried: CancellationToken,
}

impl std::fmt::Debug for Lifecycle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Lifecycle").field(&self.local()).finish()
    }
}

impl Lifecycle {
    /// Creates the handle without starting anything. A node with a certificate is pending until
    /// [`Self::resume`] is called.
    pub fn open(options: NodeOptions, machine: Arc<dyn Machine>) -> Self {
        let files = NodeFiles::new(&options.data_root, machine.raft_disk());
        let state = SharedState::default();
        // An unreadable certificate is not an error here, because containers and the API work
        // without it. `resume` reports the error later.
        if !matches!(files.identity.load(), Ok(None)) || files.has_record() {
            state.set(State::Pending);
        }
        let node = Arc::new(Context {
            options,
            machine,
            files,
            state,
            directions: Arc::default(),
            seal_turn: Mutex::default(),
            role_turn: Mutex::default(),
            role_turn_wanted: Default::default(),
        });
        Self {
            node,
            turn: Arc::default(),
            stopping: CancellationToken::new(),
            opened_at: Instant::now(),
            tried: CancellationToken::new(),
        }
    }

    /// Returns to the cluster that the node was in, if any. Retries as long as the failure may be
    /// temporary.
    pub fn resume(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            let mut backoff = Backoff::new(RETURN_RETRY_MIN, RETURN_RETRY_MAX);
            loop {
                let node = this.node.clone();
                let attempt =
                    this.run(Box::pin(async move { Ok(transitions::resume(&node).await) }));
                let outcome = attempt.await;
                if !this.tried.is_cancelled() {
                    let following =
                        this.stopping.clone().run_until_cancelled_owned(this.follow_outcomes());
                    drop(shoal_spawn::spawn(following));
                }
                this.tried.cancel();
                if outcome != Ok(ControlFlow::Continue(())) {
                    return;
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        })
    }

    /// Acts on clone check results. It takes this machine out of the cluster when another machine
    /// owns the node's identity, readmits this machine when it is chosen as the owner, and moves
    /// the node to the machine's new address. Never returns.
    fn follow_outcomes(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            loop {
                let changed = this.state_changed();
                let outcome = tokio::select! {
                    biased;
                    () = changed => continue,
                    outcome = async { clones::next_outcome(&this.node, &this.state()).await } => outcome,
                };
                let node = this.node.clone();
                let state = Arc::downgrade(&this.state());
                let obeyed = this.run(Box::pin(async move {
                    transitions::obey(&node, outcome).await;
                    Ok(())
                }));
                if obeyed.await.is_ok() {
                    this.resume().await;
                }
                if state.upgrade().is_some_and(|before| Arc::ptr_eq(&before, &this.state())) {
                    tokio::time::sleep(OUTCOME_PAUSE).await;
                }
            }
        })
    }

    /// Waits for the first attempt of [`Self::resume`], for a bounded time after the daemon's
    /// start.
    pub(crate) async fn resumed(&self) {
        let deadline = self.opened_at + RETURN_WAIT_MAX;
        tokio::time::timeout_at(deadline, self.tried.cancelled()).await.unwrap_or_default();
    }

    /// Creates a new cluster with this node as its manager.
    pub fn init(&self, options: InitOptions) -> BoxFuture<'static, Result<NodeId, RpcError>> {
        let node = self.node.clone();
        self.run(Box::pin(async move { transitions::init(&node, options).await }))
    }

    /// Joins a cluster. A node that could not resume may join too, and keeps its identity. If a
    /// manager calls this without a token, the given addresses are treated as the new addresses of
    /// its cluster's nodes.
    pub fn join(&self, options: JoinOptions) -> BoxFuture<'static, Result<(), RpcError>> {
        let node = self.node.clone();
        let may_regroup = options.token.0 == NO_TOKEN && self.manager().is_some();
        let remotes = options.remote_addrs.clone();
        let joining = self.run(Box::pin(async move { transitions::join(&node, options).await }));
        if !may_regroup {
            return joining;
        }
        let node = self.node.clone();
        Box::pin(async move {
            // A single address may belong to a manager that this node has never known. So an
            // ordinary join is tried first, before the address is treated as the new address of a
            // known node.
            if remotes.len() == 1 && joining.await.is_ok() {
                return Ok(());
            }
            regroup::run(&node, &remotes).await
        })
    }

    /// Returns the node's address as the cluster knows it, if the machine has lost that address.
    pub(crate) fn lost_address(&self) -> Option<IpAddr> {
        let ip = self.state().member()?.advertise.ip();
        let record = NodeRecord::load(&self.node.options.data_root).ok()??;
        (record.advertises_own_address() && self.node.has_moved(&record)).then_some(ip)
    }

    /// Leaves the cluster for good. A manager, or a node that could not resume, needs `force`.
    pub fn leave(&self, force: bool) -> BoxFuture<'static, Result<(), RpcError>> {
        let node = self.node.clone();
        self.run(Box::pin(async move { transitions::leave(&node, force).await }))
    }

    /// Unseals the keys of a locked manager, and rejoins its cluster.
    pub async fn unlock(&self, key: UnlockKey) -> Result<(), RpcError> {
        let this = self.clone();
        self.run(Box::pin(async move {
            transitions::unlock(&this.node, &key)?;
            if transitions::resume(&this.node).await.is_continue() {
                drop(shoal_spawn::spawn(this.resume()));
            }
            Ok(())
        }))
        .await
    }

    /// Returns once this manager's keys are sealed or unsealed according to the cluster's autolock
    /// setting.
    pub(crate) async fn settle_keys(&self) -> Result<(), RpcError> {
        let node = self.node.clone();
        self.run(Box::pin(async move {
            let (manager, _) = node.state.get().require_manager()?;
            autolock::settle(&node, &manager).await
        }))
        .await
    }

    /// Summarizes the state that a new cluster would keep from this manager's log.
    pub(crate) async fn preview_new_cluster(&self) -> Result<StateSummary, RpcError> {
        recovery::preview(&self.node).await
    }

    /// Makes an encrypted backup of this manager's state. Without a quorum the state may be old, so
    /// `force` is needed.
    pub(crate) async fn backup(&self, key: UnlockKey, force: bool) -> Result<Vec<u8>, RpcError> {
        let (manager, _) = self.state().require_manager()?;
        if !force && let Err(err) = manager.confirmed_cluster().await {
            let text = format!(
                "{err}; use --force to back up this manager's local state, which may be out of \
                 date"
            );
            return Err(RpcError::new(err.code, text));
        }
        aside(move || write_backup(&manager.newest_state()?, &key)).await
    }

    /// Validates a backup. With `options`, also restores it, and makes this node the only manager
    /// of the restored cluster.
    pub(crate) async fn restore(
        &self,
        backup: Vec<u8>,
        key: UnlockKey,
        options: Option<InitOptions>,
    ) -> Result<StateSummary, RpcError> {
        let state = aside(move || read_backup(&backup, &key)).await?;
        let summary = recovery::summary(&self.node, &state);
        let node = self.node.clone();
        if let Some(options) = options {
            self.run(Box::pin(async move { transitions::restore(&node, state, &options).await }))
                .await?;
        }
        Ok(summary)
    }

    /// Aborts the transition in progress and refuses later ones. The caller must then call
    /// [`Self::shutdown`].
    pub(crate) fn interrupt(&self) {
        self.stopping.cancel();
    }

    /// Takes this ingress node out of service, and waits until its proxy may stop.
    pub(crate) async fn leave_ingress(&self) {
        let state = self.state();
        if let Some(member) = state.member() {
            Box::pin(ingress_nodes::leave(member)).await;
        }
    }

    /// Announces a restart and stops the node. Its containers and its membership stay. Later
    /// requests are refused.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.interrupt();
            let _turn = self.turn.lock().await;
            member::announce_restart(&self.node).await;
            member::stop(&self.node).await;
        })
    }

    /// Stops the node, and stops its containers by awaiting `stop`. The managers are told which
    /// tasks have stopped, and replace them immediately. The node remains a cluster member.
    pub(crate) async fn shutdown_with_containers(&self, stop: BoxFuture<'_, ()>) {
        self.interrupt();
        let _turn = self.turn.lock().await;
        match self.agent() {
            Some(agent) => agent.sign_off(stop).await,
            None => stop.await,
        }
        member::stop(&self.node).await;
    }

    /// Stops the node because its machine is shutting down. `stop` stops the containers once no
    /// other node sends them new connections. Unresponsive managers delay this by at most five
    /// seconds. The node's membership and availability don't change.
    pub(crate) async fn shutdown_with_machine(&self, stop: BoxFuture<'_, ()>) {
        self.interrupt();
        let _turn = self.turn.lock().await;
        member::hand_over_leadership(&self.node).await;
        match self.agent() {
            Some(agent) => agent.stop_with_machine(stop).await,
            None => stop.await,
        }
        member::stop(&self.node).await;
    }

    /// The node's current state. Never waits for a transition.
    pub fn local(&self) -> LocalNode {
        LocalNode { engine_labels: self.node.options.engine_labels.clone(), ..self.state().local() }
    }

    /// The agent, while the node is active.
    pub fn agent(&self) -> Option<AgentHandle> {
        self.state().member().map(|member| member.agent.clone())
    }

    /// The manager, while one runs here.
    pub fn manager(&self) -> Option<ManagerHandle> {
        self.node.state.manager()
    }

    /// Returns a future that completes when the node's state changes after this call, for example
    /// by a promotion.
    pub(crate) fn state_changed(&self) -> BoxFuture<'static, ()> {
        self.node.state.changed()
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.node.state.get()
    }

    /// Runs a transition in its own task, so that it finishes even if the API drops the request
    /// when its client hangs up.
    fn run<T: Send + 'static>(
        &self,
        transition: BoxFuture<'static, Result<T, RpcError>>,
    ) -> BoxFuture<'static, Result<T, RpcError>> {
        let turn = self.turn.clone();
        let stopping = self.stopping.clone();
        Box::pin(async move {
            let turn = turn.lock_owned().await;
            let running = shoal_spawn::spawn(async move {
                let _turn = turn;
                stopping.run_until_cancelled(transition).await
            });
            running.await.ok().flatten().unwrap_or_else(|| {
                let text = "the daemon is stopping: try again once it has restarted";
                Err(RpcError::new(ErrorCode::Unavailable, text))
            })
        })
    }
}

/// Runs work that traverses an entire cluster state on a blocking thread.
async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RecoveryError> + Send + 'static,
) -> Result<T, RpcError> {
    let done = shoal_spawn::spawn_blocking(work).await;
    let done = done.map_err(|err| RpcError::new(ErrorCode::Internal, err.to_string()))?;
    Ok(done.map_err(LifecycleError::Recovery)?)
}
