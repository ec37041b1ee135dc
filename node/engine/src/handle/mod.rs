//! The engine's single entry point: startup and all container operations.

mod archive;
pub(crate) mod commit;
mod early_signal;
mod evict;
pub(crate) mod filters;
pub(crate) mod freeze;
pub(crate) mod halt;
pub(crate) mod handover;
pub(crate) mod image_prune;
pub(crate) mod inside;
pub(crate) mod join;
pub(crate) mod list;
pub(crate) mod networks;
pub(crate) mod objects;
pub(crate) mod observe;
mod project_files;
pub(crate) mod staging;
mod stop_order;

use crate::config::{ContainerConfig, Fencing, TerminalSize, signal};
use crate::container::directory::{Rewire, Snapshot};
use crate::container::exec::{CreateExec, InspectExec, ResizeExec, StartExec};
use crate::container::lifecycle::{
    self, Attach, Freeze, GetShim, Purpose, Remove, Rename, Renew, Signal, Start, Update,
};
use crate::container::logs;
use crate::container::stdio::{AttachStreams, Log, Output};
use crate::container::supervisor::{
    All, Create, Entry, FindExec, FreeName, NoteExec, ReserveName, Resolve,
};
use crate::engine::Engine;
use crate::error::{EngineError, Result, chain};
use crate::event::{Author, By, EventType};
use crate::info::{ContainerInfo, ContainerStatus, ExecInfo};
use crate::options::EngineOptions;
use crate::requests::{
    AttachOptions, ContainerUpdate, Created, ExecConfig, ListFilter, LogEntry, LogOptions, Pruned,
    RemoveOptions, WaitCondition, WaitResult,
};
use early_signal::EarlySignal;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _};
use shoal_model::ContainerId;
use shoal_model::Opaque;
use shoal_model::task::priority::MemoryKill;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a killed container may take to exit before the caller gets an error.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// A running engine. Cheap to clone; the containers outlive it.
#[derive(Clone)]
pub struct EngineHandle {
    pub(crate) engine: Opaque<Engine>,
    pub(crate) author: Author,
}

impl std::fmt::Debug for EngineHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EngineHandle")
            .field("data_root", &self.engine.env.options.data_root)
            .finish_non_exhaustive()
    }
}

impl EngineHandle {
    /// Recovers the state of an earlier engine, cleans up its unfinished work, and starts.
    ///
    /// # Errors
    /// Fails if a directory can't be used, or if the local networks can't be restored.
    pub fn start(options: EngineOptions) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let engine = Engine::start(options).await?;
            Ok(Self { engine: Opaque::new(engine), author: None })
        })
    }

    /// Returns a handle whose requests record `author` in their events. Events that follow from
    /// those requests, such as an exit, have no author.
    #[must_use]
    pub fn on_behalf_of(&self, author: &str) -> Self {
        Self { engine: self.engine.clone(), author: Some(author.into()) }
    }

    pub(crate) fn by<M>(&self, message: M) -> By<M> {
        By(message, self.author.clone())
    }

    pub(crate) async fn entry(&self, name: &str) -> Result<Entry> {
        self.engine.supervisor.send(Resolve(name.to_owned())).await?
    }

    /// Like [`Self::entry`], for actions that need a working shim or a complete record.
    pub(crate) async fn controllable(&self, name: &str, action: &'static str) -> Result<Entry> {
        let entry = self.entry(name).await?;
        let info = entry.info();
        if info.state.uncontrollable {
            return Err(EngineError::Runtime {
                action,
                id: entry.id,
                reason: info.state.error.clone(),
            });
        }
        Ok(entry)
    }

    /// Creates a container. If no name is given, one is generated.
    ///
    /// # Errors
    /// The request is invalid; no partial state remains.
    pub async fn create(&self, name: Option<String>, config: ContainerConfig) -> Result<Created> {
        if let Some(name) = &name
            && let Ok(holder) = self.entry(name).await
        {
            hasten_removal(&holder).await;
        }
        self.engine.supervisor.send(self.by(Create { name, config })).await?
    }

    /// Starts a container.
    ///
    /// # Errors
    /// [`EngineError::Start`] contains the exit code that `docker run` exits with. A failed start
    /// leaves nothing behind.
    pub async fn start_container(&self, name: &str) -> Result<()> {
        let entry = self.controllable(name, "start").await?;
        refuse_second_run(&entry.info())?;
        entry.ask(self.by(Start)).await
    }

    /// Asks a container to stop, and kills it after the grace period. If the grace period or the
    /// signal is `None`, the container's own setting is used.
    ///
    /// # Errors
    /// Fails with `NotModified` if the container is not running.
    pub async fn stop(
        &self,
        name: &str,
        grace: Option<Duration>,
        signal: Option<&str>,
    ) -> Result<()> {
        let entry = self.entry(name).await?;
        if !entry.info().state.status.is_active() {
            hasten_removal(&entry).await;
            return Err(EngineError::NotModified {
                name: entry.info().name.clone(),
                state: "stopped",
            });
        }
        self.stop_entry(&entry, grace, signal, Purpose::Stop).await
    }

    async fn stop_entry(
        &self,
        entry: &Entry,
        grace: Option<Duration>,
        by: Option<&str>,
        purpose: Purpose,
    ) -> Result<()> {
        let info = entry.info();
        let number = match by {
            Some(text) if !text.is_empty() => signal::parse(text)?,
            _ => info.config.stop_signal_number(),
        };
        // A negative stop timeout in the container's configuration means no limit.
        let grace = match (grace, info.config.stop_timeout_s) {
            (Some(grace), _) => Some(grace),
            (None, None) => Some(self.engine.env.options.stop_timeout),
            (None, Some(seconds)) => u64::try_from(seconds).ok().map(Duration::from_secs),
        };
        let early = EarlySignal::of(info.state.pid, number);
        let send = || signal_or_gone(entry, self.by(Signal { number, purpose }));
        send().await?;
        let end = EarlySignal::repeat_until(early, send(), end_of_run(entry));
        if tokio::time::timeout(grace.unwrap_or(Duration::MAX), end).await.is_err() {
            kill_and_wait(entry, self.author.clone()).await?;
        }
        self.announce(info.event("stop")).await;
        Ok(())
    }

    /// Reports that a client has typed the keys that detach it from a container, or from one of its
    /// execs.
    pub async fn note_detach(&self, name: &str, exec_id: Option<&str>) {
        let Ok(entry) = self.entry(name).await else { return };
        let event = match exec_id {
            Some(id) => entry.info().event("exec_detach").with("execID", id),
            None => entry.info().event("detach"),
        };
        self.announce(event).await;
    }

    /// Reports that a client has been connected to a port inside a container.
    pub async fn note_port_forward(&self, name: &str, port: u16) {
        let Ok(entry) = self.entry(name).await else { return };
        self.announce(entry.info().event("port-forward").with("port", port.to_string())).await;
    }

    /// Sends a signal (`KILL`, `SIGTERM`, `9`).
    ///
    /// # Errors
    /// When the container does not run.
    pub async fn kill(&self, name: &str, signal: &str) -> Result<()> {
        let number = if signal.is_empty() { libc::SIGKILL } else { signal::parse(signal)? };
        let message = Signal { number, purpose: Purpose::Kill };
        let entry = self.entry(name).await?;
        entry.ask(self.by(message)).await?;
        // As in Docker, a SIGKILL request returns only after the container has exited.
        if number == libc::SIGKILL
            && tokio::time::timeout(KILL_TIMEOUT, end_of_run(&entry)).await.is_err()
        {
            return Err(did_not_end(&entry));
        }
        Ok(())
    }

    /// Stops the container if it is running, and then starts it. A container that
    /// [runs once](ContainerConfig::runs_once) is only stopped, and its task gets a new container.
    ///
    /// # Errors
    /// Any error from stopping or starting.
    pub async fn restart(
        &self,
        name: &str,
        grace: Option<Duration>,
        signal: Option<&str>,
    ) -> Result<()> {
        let entry = self.controllable(name, "restart").await?;
        if entry.info().config.runs_once {
            refuse_second_run(&entry.info())?;
            return self.stop(name, grace, signal).await;
        }
        if entry.info().state.status.is_active() {
            self.stop_entry(&entry, grace, signal, Purpose::Restart).await?;
        }
        match entry.ask(self.by(Start)).await {
            // Another client may have started the container in the meantime, which is not an error.
            Ok(()) | Err(EngineError::NotModified { .. }) => {}
            Err(err) => return Err(err),
        }
        self.announce(entry.info().event("restart")).await;
        Ok(())
    }

    /// Freezes a container's processes.
    ///
    /// # Errors
    /// Fails if the container is not running or is already frozen.
    pub async fn pause(&self, name: &str) -> Result<()> {
        self.controllable(name, "pause").await?.ask(self.by(Freeze::On)).await
    }

    /// Thaws a paused container.
    ///
    /// # Errors
    /// When the container is not paused.
    pub async fn unpause(&self, name: &str) -> Result<()> {
        self.controllable(name, "unpause").await?.ask(self.by(Freeze::Off)).await
    }

    /// Renames a container.
    ///
    /// # Errors
    /// Fails if the name is invalid or already in use.
    pub async fn rename(&self, name: &str, new_name: &str) -> Result<()> {
        let entry = self.controllable(name, "rename").await?;
        let old = entry.info().name.clone();
        let reserve = ReserveName { id: entry.id, name: new_name.to_owned() };
        let reserved = self.engine.supervisor.send(reserve).await??;
        let renamed = entry.address.send(self.by(Rename(reserved.clone()))).await?;
        let free = if renamed.is_ok() { old } else { reserved };
        self.engine.supervisor.send(FreeName(free)).await?;
        if renamed.is_ok() && !entry.info().config.network_requests().is_empty() {
            // Other containers on its networks must resolve the new name.
            entry.address.send(Rewire).await??;
        }
        renamed
    }

    /// Waits until the container meets the wait condition.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn wait(&self, name: &str, condition: WaitCondition) -> Result<WaitResult> {
        Ok(self.wait_begin(name, condition).await?.await)
    }

    /// Like [`EngineHandle::wait`], but in two phases. Once this call returns, the wait is
    /// registered, so no exit can be missed.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn wait_begin(
        &self,
        name: &str,
        condition: WaitCondition,
    ) -> Result<impl Future<Output = WaitResult> + Send + 'static> {
        let mut snapshots = self.entry(name).await?.snapshots;
        let before = snapshots.borrow_and_update().exits;
        snapshots.borrow().awaited.notify_one();
        Ok(async move {
            let holds = |now: &Snapshot| match condition {
                _ if now.gone => true,
                WaitCondition::NotRunning => {
                    now.exits > before || !now.info.state.status.is_active()
                }
                WaitCondition::NextExit => now.exits > before,
                WaitCondition::Removed => now.info.state.status == ContainerStatus::Dead,
            };
            // If the sender is gone, the actor has ended and its last snapshot is final.
            drop(snapshots.wait_for(holds).await);
            let last = snapshots.borrow();
            // A wait for the container's removal gets no error text. The client that started the
            // container already has the start error, and would print it twice.
            let removed = last.gone && matches!(condition, WaitCondition::Removed);
            let error = if removed { String::new() } else { last.info.state.error.clone() };
            WaitResult { exit_code: last.last_exit_code, error }
        })
    }

    /// Waits for an OOM kill other than `known` that the container survives. If the container exits
    /// or is removed, this never completes.
    pub async fn survived_kill(&self, name: &str, known: Option<MemoryKill>) -> MemoryKill {
        let news = |now: &Snapshot| {
            let state = &now.info.state;
            state.memory_kill.filter(|kill| state.status.is_running() && Some(*kill) != known)
        };
        if let Ok(Entry { mut snapshots, .. }) = self.entry(name).await {
            let found = snapshots.wait_for(|now| news(now).is_some()).await.map(|now| news(&now));
            if let Ok(Some(kill)) = found {
                return kill;
            }
        }
        std::future::pending().await
    }

    /// Returns the parent cgroup of this engine's containers, which also reports the node's
    /// capacity.
    pub fn node_group(&self) -> &shoal_runtime::NodeGroup {
        &self.engine.env.node_group
    }

    /// The memory that builds have needed on this node.
    pub fn build_needs(&self) -> &crate::build_needs::BuildNeeds {
        &self.engine.build_needs
    }

    /// Removes a container.
    ///
    /// # Errors
    /// Fails if the container is running and `force` is not set.
    pub async fn remove(&self, name: &str, options: RemoveOptions) -> Result<()> {
        let entry = self.entry(name).await?;
        if options.force && entry.info().state.status.is_active() {
            kill_and_wait(&entry, self.author.clone()).await?;
        }
        let volumes = options.volumes;
        match entry.address.send(self.by(Remove { volumes })).await {
            Ok(removed) => removed,
            // With `--rm`, the container was already removed when it exited.
            Err(_) if entry.snapshots.borrow().gone => Ok(()),
            Err(err) => Err(err.into()),
        }
    }

    /// Returns all information about a container, given its id, its name, or a unique prefix of its
    /// id.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn inspect(&self, name: &str) -> Result<ContainerInfo> {
        Ok((*self.entry(name).await?.info()).clone())
    }

    /// The id of the container with that name or unique prefix.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn resolve(&self, name: &str) -> Result<ContainerId> {
        Ok(self.entry(name).await?.id)
    }

    /// Lists containers, newest first.
    ///
    /// # Errors
    /// A bad filter.
    pub async fn list(&self, filter: ListFilter) -> Result<Vec<ContainerInfo>> {
        Ok(self.list_shared(filter).await?.into_iter().map(Arc::unwrap_or_clone).collect())
    }

    /// Like [`Self::list`], but without copying. A container's `Arc` points to the same value until
    /// the container changes.
    ///
    /// # Errors
    /// A bad filter.
    pub async fn list_shared(&self, filter: ListFilter) -> Result<Vec<Arc<ContainerInfo>>> {
        let entries = self.engine.supervisor.send(All).await?;
        let infos = entries.iter().map(Entry::info).collect();
        list::select(infos, &filter, &self.engine.env.images)
    }

    /// Reads the container's log.
    ///
    /// # Errors
    /// Fails if the log driver keeps no log.
    pub fn logs<'a>(
        &'a self,
        name: &'a str,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Result<LogEntry>>>> {
        Box::pin(async move {
            let log = Box::new(self.open_log(name, options).await?);
            Ok(futures_util::stream::unfold(log, |mut log| async {
                Some((log.next().await?, log))
            })
            .boxed())
        })
    }

    /// Like [`Self::logs`], in a form that can outlive the engine.
    ///
    /// # Errors
    /// When the driver keeps no log.
    pub async fn open_log(&self, name: &str, options: LogOptions) -> Result<Log> {
        let entry = self.entry(name).await?;
        logs::read(&entry.info(), &options, entry.ended.clone())
    }

    /// Attaches to a container's standard streams. If the container has not started yet, the
    /// streams wait for its start, so that no output is missed.
    ///
    /// # Errors
    /// When the container is paused.
    pub async fn attach(&self, name: &str, options: AttachOptions) -> Result<AttachStreams> {
        let entry = self.controllable(name, "attach to").await?;
        let past = if options.logs && (options.stdout || options.stderr) {
            let wanted = LogOptions {
                stdout: options.stdout,
                stderr: options.stderr,
                ..LogOptions::default()
            };
            Some(logs::read(&entry.info(), &wanted, entry.ended.clone())?)
        } else {
            None
        };
        let tty = entry.info().config.tty;
        let mut live = if options.stream {
            let reported = entry.next_exit();
            let mut live = entry.ask(self.by(Attach(options))).await?;
            live.output.reported = Some(reported);
            live
        } else {
            AttachStreams { stdin: None, output: Output::default(), tty }
        };
        live.output.past = past.map(Box::new);
        Ok(live)
    }

    /// Sets the terminal size, if there is a terminal.
    ///
    /// # Errors
    /// When the container does not run.
    pub async fn resize(&self, name: &str, size: TerminalSize) -> Result<()> {
        let entry = self.controllable(name, "resize").await?;
        let shim = entry.ask(GetShim("cannot resize")).await?;
        let info = entry.info();
        if info.config.tty {
            let resized = shim.resize(size.width, size.height).await;
            resized
                .map_err(|err| EngineError::conflict(format!("cannot resize: {}", chain(&err))))?;
        }
        let event = info.event("resize").with("height", size.height.to_string());
        self.announce(event.with("width", size.width.to_string())).await;
        Ok(())
    }

    /// Creates an exec, which is an additional process in a container, without starting it.
    ///
    /// # Errors
    /// When the container does not run.
    pub async fn exec_create(&self, name: &str, config: ExecConfig) -> Result<String> {
        let entry = self.controllable(name, "exec in").await?;
        let id = entry.ask(self.by(CreateExec(config))).await?;
        let note = NoteExec { exec: id.clone(), container: entry.id };
        self.engine.supervisor.send(note).await?;
        Ok(id)
    }

    async fn exec_entry(&self, exec_id: &str) -> Result<Entry> {
        self.engine.supervisor.send(FindExec(exec_id.to_owned())).await?
    }

    /// Starts an exec. With `detach`, no client is attached and the returned streams are empty.
    ///
    /// # Errors
    /// [`EngineError::Start`] when the program can't be run.
    pub async fn exec_start(&self, exec_id: &str, detach: bool) -> Result<AttachStreams> {
        let id = exec_id.to_owned();
        self.exec_entry(exec_id).await?.ask(self.by(StartExec { id, detach })).await
    }

    /// The state of an exec.
    ///
    /// # Errors
    /// An unknown exec instance.
    pub async fn exec_inspect(&self, exec_id: &str) -> Result<ExecInfo> {
        let id = exec_id.to_owned();
        self.exec_entry(exec_id).await?.ask(InspectExec(id)).await
    }

    /// Sets the terminal size, if there is a terminal.
    ///
    /// # Errors
    /// When the container does not run.
    pub async fn exec_resize(&self, exec_id: &str, size: TerminalSize) -> Result<()> {
        let id = exec_id.to_owned();
        self.exec_entry(exec_id).await?.ask(ResizeExec { id, size }).await
    }

    /// Changes the container's limits or restart policy, and returns any warnings.
    ///
    /// # Errors
    /// Fails if a limit is out of range, or if the kernel rejects it.
    pub async fn update(&self, name: &str, update: ContainerUpdate) -> Result<Vec<String>> {
        let entry = self.controllable(name, "update").await?;
        let warnings = entry.address.send(self.by(Update(update))).await??;
        entry.address.send(lifecycle::SyncState).await??;
        Ok(warnings)
    }

    /// The daemon's present defaults for containers.
    pub fn policy(&self) -> Arc<crate::policy::Policy> {
        self.engine.env.policy()
    }

    /// Replaces the defaults for containers. Running processes keep the old defaults.
    ///
    /// # Errors
    /// Fails if a value is invalid. Nothing is changed in that case.
    pub fn set_container_defaults(
        &self,
        defaults: crate::config::defaults::ContainerDefaults,
    ) -> Result<()> {
        self.engine.env.policy.send_replace(Arc::new(crate::policy::Policy::load(defaults)?));
        Ok(())
    }

    /// Sets the deadline until which a fenced container may run. `None` removes the deadline.
    ///
    /// # Errors
    /// When the deadline has passed already.
    pub async fn renew_fencing(&self, name: &str, fencing: Option<Fencing>) -> Result<()> {
        self.entry(name).await?.address.send(Renew(fencing)).await?
    }

    /// Removes the stopped containers that match the filters (`label`, `until`).
    ///
    /// # Errors
    /// A bad filter.
    pub async fn prune_containers(&self, filters: BTreeMap<String, Vec<String>>) -> Result<Pruned> {
        let until = crate::handle::filters::prune_filters(&filters)?;
        let labels: BTreeMap<_, _> =
            filters.into_iter().filter(|(key, _)| key.starts_with("label")).collect();
        let all = ListFilter { all: true, limit: 0, filters: labels };
        let mut pruned = Pruned::default();
        for info in self.list(all).await? {
            let ended = matches!(
                info.state.status,
                ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Dead
            );
            if !ended || until.is_some_and(|until| info.created > until) {
                continue;
            }
            let size = crate::host::tree_size::tree_bytes(info.upper_dir).await?;
            match self.remove(&info.id.to_string(), RemoveOptions::default()).await {
                Ok(()) => {
                    pruned.removed.push(info.id.to_string());
                    pruned.reclaimed_bytes += size;
                }
                // Skip a container that another caller has started or removed in the meantime.
                Err(EngineError::Conflict { .. } | EngineError::NoSuch { .. }) => {}
                Err(err) => return Err(err),
            }
        }
        self.emit_prune_event(EventType::Container, pruned.reclaimed_bytes).await;
        Ok(pruned)
    }
}

/// Sends a stop signal. It is not an error if the container has just exited.
async fn signal_or_gone(entry: &Entry, signal: By<Signal>) -> Result<()> {
    match entry.ask(signal).await {
        Err(EngineError::Conflict { .. } | EngineError::NoSuch { .. }) => Ok(()),
        answer => answer,
    }
}

async fn kill_and_wait(entry: &Entry, author: Author) -> Result<()> {
    signal_or_gone(entry, By(Signal { number: libc::SIGKILL, purpose: Purpose::Stop }, author))
        .await?;
    tokio::time::timeout(KILL_TIMEOUT, end_of_run(entry)).await.map_err(|_| did_not_end(entry))
}

fn did_not_end(entry: &Entry) -> EngineError {
    EngineError::Unkillable { id: entry.id, waited: KILL_TIMEOUT }
}

/// Speeds up and waits for the removal of an exited `--rm` container, which is being kept only so
/// that its client can read the result.
async fn hasten_removal(entry: &Entry) {
    let is_due = |now: &Snapshot| {
        let status = now.info.state.status;
        let has_ended = matches!(status, ContainerStatus::Exited | ContainerStatus::Removing);
        now.info.config.host.auto_remove && has_ended && !now.gone
    };
    let mut snapshots = entry.snapshots.clone();
    if is_due(&snapshots.borrow()) {
        snapshots.borrow().awaited.notify_one();
        // A timeout is ignored here, because the caller reports any container that still exists.
        drop(tokio::time::timeout(KILL_TIMEOUT, snapshots.wait_for(|now| !is_due(now))).await);
    }
}

/// Waits until the current run has ended and released all of its resources. Later runs are not
/// waited for.
async fn end_of_run(entry: &Entry) {
    let mut snapshots = entry.snapshots.clone();
    let before = snapshots.borrow().exits;
    let is_over =
        |now: &Snapshot| now.gone || now.exits > before || !now.info.state.status.is_running();
    // An error is ignored, because it means that the actor has stopped, and so the run has ended
    // too.
    drop(snapshots.wait_for(is_over).await);
}

/// Refuses to restart an exited container for which `runs_once` is true, because the task's next
/// container may be writing to the same volumes.
fn refuse_second_run(info: &ContainerInfo) -> Result<()> {
    if info.config.runs_once && info.state.started_at.is_some() && !info.state.status.is_active() {
        return Err(EngineError::conflict(format!(
            "container `{}` belongs to a task and can't be started a second time: use `shoal svc \
             restart` on its service",
            info.name
        )));
    }
    Ok(())
}
