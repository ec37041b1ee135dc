//! The production container runtime, which is backed by the engine.

use crate::files::{self, FileDir};
use crate::images::Spread;
use crate::local_networks::LocalNetworks;
use crate::runtime::{
    ContainerChange, ContainerPhase, Exit, Finding, Found, Health, Running, RuntimeError,
    TaskRuntime,
};
use crate::{anonymous_volumes, nested_volumes, shared_volumes};
use async_trait::async_trait;
use futures_util::StreamExt;
use shoal_engine::info::{HealthStatus, MountPointKind};
use shoal_engine::{
    ContainerConfig, ContainerInfo, ContainerPort, ContainerStatus, EngineError, EngineHandle,
    ErrorKind, EventFilter, Fencing, HostConfig, ListFilter, LogConfig, Owner, PortBinding,
    RemoveOptions, ResourceLimits, TerminalSize, WaitCondition,
};
use shoal_image::{Progress, RegistryAuth, machine_platform};
use shoal_model::cluster::Redacted;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::stack_of;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::messages::task_access::TASK_ID_LABEL;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::TaskFile;
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::spec::probe::{Check, ProbeKind};
use shoal_model::spec::registry_login::share_a_registry;
use shoal_model::spec::{ContainerSpec, PortConfig, Protocol, PublishMode};
use shoal_model::task::priority::MemoryKill;
use shoal_model::{ContainerId, Task, TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of queued progress events of a pull.
const PROGRESS_EVENTS_MAX: usize = 64;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// Exit code of a container that was removed while it ran.
const REMOVED_EXIT_CODE: i32 = 137;

/// Runs tasks as containers of the engine.
#[derive(Debug, Clone)]
pub struct EngineRuntime {
    engine: EngineHandle,
    files_root: PathBuf,
    spread: Option<Spread>,
    networks: LocalNetworks,
    /// Bytes that pulls without [`Spread`] have received or unpacked.
    pulled_bytes: Arc<AtomicU64>,
}

impl EngineRuntime {
    /// Runs tasks on `engine`. Their secrets and configs are mounted under `run_root`.
    pub fn new(engine: EngineHandle, run_root: &Path) -> Self {
        Self {
            engine,
            files_root: run_root.join("secrets"),
            spread: None,
            networks: LocalNetworks::default(),
            pulled_bytes: Arc::default(),
        }
    }

    /// Fetches images through the cluster, instead of pulling each one from its registry.
    #[must_use]
    pub fn with_spread(self, spread: Spread) -> Self {
        Self { spread: Some(spread), ..self }
    }

    /// Creates a container that is configured like the task's, but is not a task and has no
    /// network. It gets the secrets and configs that [`TaskRuntime::put_files`] has stored for the
    /// task.
    ///
    /// # Errors
    /// Fails if the engine rejects the container.
    pub async fn create_for_restore_test(
        &self,
        name: String,
        task: &Task,
    ) -> Result<ContainerId, RuntimeError> {
        let mut config = config(task, None)?;
        crate::hardware::grant(task, &mut config);
        // With a task's labels, other tools would mistake this container for a task.
        config.labels.clear();
        config.owner = Owner::RestoreTest;
        config.host.network_mode = shoal_engine::NetworkMode::None;
        FileDir::new(&self.files_root, task.id).grant(&task.spec.container.secrets, &mut config);
        Ok(self.engine.create(Some(name), config).await.map_err(error)?.id)
    }

    async fn with_files<T: Send + 'static>(
        &self,
        task_id: TaskId,
        work: impl FnOnce(FileDir) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, RuntimeError> {
        let dir = FileDir::new(&self.files_root, task_id);
        let done = shoal_spawn::spawn_blocking(move || work(dir)).await;
        done.unwrap_or_else(|err| Err(err.into())).map_err(|err| RuntimeError::Unavailable {
            reason: format!("failed to change the files in `{}`: {err}", self.files_root.display()),
        })
    }

    /// Sets the owners and modes of the task's secrets and configs to those that the container
    /// should see.
    async fn hand_over(&self, task: &Task, host: &HostConfig) -> Result<(), RuntimeError> {
        let mut references = task.spec.container.secrets.clone();
        if let Some(map) = &host.id_map {
            for used in &mut references {
                let ids = map.users.to_host(used.uid).zip(map.groups.to_host(used.gid));
                (used.uid, used.gid) = ids.ok_or_else(|| RuntimeError::Rejected {
                    reason: format!(
                        "the owner of `{}` is outside the ID range of userns-remap",
                        used.name
                    ),
                })?;
            }
        }
        self.with_files(task.id, move |dir| dir.hand_over(&references)).await
    }

    /// Fetches an image in the same way as for a task, unless the node already has it.
    ///
    /// # Errors
    /// Fails if neither another node nor the registry provides the image.
    pub async fn provide_image(
        &self,
        image: &str,
        auth: Option<&Redacted<String>>,
    ) -> Result<(), RuntimeError> {
        match self.engine.image_inspect(image) {
            Ok(found) => {
                self.spread.iter().for_each(|spread| spread.touch(&found.manifest));
                Ok(())
            }
            Err(err) if err.kind() == ErrorKind::NotFound => {
                let auth = auth.map(|auth| RegistryAuth::from_header(&auth.0));
                let auth = auth
                    .transpose()
                    .map_err(|err| RuntimeError::Rejected { reason: err.to_string() })?;
                self.pull(image, auth.flatten()).await?;
                let name = Reference::parse(image).ok();
                match (name.as_ref().and_then(stack_of), self.engine.image_inspect(image)) {
                    (Some(stack), Err(err)) if err.kind() == ErrorKind::NotFound => {
                        let reason = format!("image `{image}` was not built for stack `{stack}`");
                        Err(RuntimeError::Rejected { reason })
                    }
                    _ => Ok(()),
                }
            }
            Err(err) => Err(error(err)),
        }
    }

    async fn pull(&self, image: &str, auth: Option<RegistryAuth>) -> Result<(), RuntimeError> {
        if let Some(spread) = &self.spread {
            match spread.obtain(image, auth.clone()).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::Conflict) => {
                    return Err(RuntimeError::Rejected { reason: error.message });
                }
                Err(error) => return Err(RuntimeError::Unavailable { reason: error.message }),
            }
        }
        let (progress, mut events) = mpsc::channel(PROGRESS_EVENTS_MAX);
        let pull = self.engine.image_pull(image, machine_platform(), auth, progress);
        let drain = async {
            let mut by_layer = BTreeMap::new();
            while let Some(event) = events.recv().await {
                if let Progress::Layer { id, state } = event
                    && let Some((bytes, _)) = state.counts()
                {
                    let before = by_layer.insert(id, bytes).unwrap_or(0);
                    self.pulled_bytes.fetch_add(bytes.saturating_sub(before), Ordering::Relaxed);
                }
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            pulled = pull => pulled.map(drop).map_err(error),
            () = drain => Ok(()),
        }
    }

    /// Rejects a task whose required volume is missing, because the engine would create an empty
    /// volume and the task would run without its data. Also rejects a task whose volume contains
    /// data that has since been replaced, since the leader's instruction to block the volume may
    /// not have arrived yet.
    async fn check_volumes(&self, task: &Task) -> Result<(), RuntimeError> {
        for volume in task.volumes.iter().filter(|volume| volume.must_exist) {
            match self.engine.volume_inspect(&volume.name).await {
                Ok(_) => {}
                Err(err) if err.kind() == ErrorKind::NotFound => {
                    let name = &volume.name;
                    let reason = format!(
                        "volume `{name}` is recorded as having data but is missing on this node; \
                         it is not recreated automatically: use `shoal volume adopt {name}` for \
                         data that `shoal volume ls --cluster` lists, `shoal volume restore \
                         {name}` for a backup, or `shoal volume reset {name}` for an empty volume"
                    );
                    return Err(RuntimeError::Rejected { reason });
                }
                Err(err) => return Err(error(err)),
            }
        }
        for volume in task.volumes.iter().filter(|volume| volume.epoch.is_some()) {
            let name = &volume.name;
            let local = self.engine.volume_local(name).await.map_err(error)?;
            let marker = local.and_then(|local| local.marker);
            if marker.is_some_and(|marker| volume.is_replaced(marker.volume_id, marker.epoch)) {
                let reason = format!(
                    "this node has only outdated data of volume `{name}`; see `shoal status`"
                );
                return Err(RuntimeError::Withheld { reason });
            }
        }
        shared_volumes::check(&self.engine, task).await
    }

    async fn fence(&self, id: ContainerId, fencing: Option<Fencing>) -> Result<(), RuntimeError> {
        match self.engine.renew_fencing(&id.to_string(), fencing).await {
            Ok(()) => Ok(()),
            // The container has exited in the meantime, so there is nothing to fence. Its exit is
            // about to be reported.
            Err(err) if matches!(err.kind(), ErrorKind::NotFound | ErrorKind::Conflict) => Ok(()),
            Err(err) => Err(error(err)),
        }
    }

    async fn inspect(&self, id: ContainerId) -> Result<Option<ContainerInfo>, RuntimeError> {
        match self.engine.inspect(&id.to_string()).await {
            Ok(info) => Ok(Some(info)),
            Err(err) if err.kind() == ErrorKind::NotFound => Ok(None),
            Err(err) => Err(error(err)),
        }
    }
}

#[async_trait]
impl TaskRuntime for EngineRuntime {
    async fn prepare(
        &self,
        task: &Task,
        auth: Option<&Redacted<String>>,
    ) -> Result<(), RuntimeError> {
        self.check_volumes(task).await?;
        let spec = &task.spec.container;
        let images: Vec<&String> = spec.images().collect();
        for image in images {
            // The credentials are for the registry of the service's own image, so they are not used
            // for any other registry.
            let auth = auth.filter(|_| share_a_registry(image, &spec.image));
            self.provide_image(image, auth).await?;
        }
        Ok(())
    }

    async fn close_cloud_metadata(&self, closed: bool) {
        if let Err(err) = self.engine.close_cloud_metadata(closed).await {
            let err = &err as &dyn std::error::Error;
            tracing::error!(
                closed,
                err,
                "failed to change the access to the cloud's metadata service"
            );
        }
    }

    fn pulled_bytes(&self) -> u64 {
        let spread = self.spread.as_ref().map_or(0, Spread::received_bytes);
        self.pulled_bytes.load(Ordering::Relaxed).saturating_add(spread)
    }

    async fn create(
        &self,
        task: &Task,
        attempt: u32,
        deadline: Option<u64>,
    ) -> Result<ContainerId, RuntimeError> {
        self.check_volumes(task).await?;
        let mut attempt = u64::from(attempt);
        // `attempt` can be too low after a daemon crash, so skip names that an exited container
        // still uses.
        let name = loop {
            let name = match attempt {
                0 => format!("{}.{}", task.name(), task.id),
                attempt => format!("{}.{}-r{attempt}", task.name(), task.id),
            };
            match self.engine.inspect(&name).await {
                Ok(holder) if !holder.state.status.is_running() => attempt += 1,
                Ok(_) | Err(_) => break name,
            }
        };
        let mut config = config(task, deadline)?;
        config.kept_volumes = anonymous_volumes::kept(&self.engine, task).await.map_err(error)?;
        crate::hardware::grant(task, &mut config);
        FileDir::new(&self.files_root, task.id).grant(&task.spec.container.secrets, &mut config);
        let _kept = self.networks.provide(&self.engine, task, &mut config).await.map_err(error)?;
        let created = self.engine.create(Some(name), config).await.map_err(error)?;
        Ok(created.id)
    }

    async fn put_files(
        &self,
        task: &Task,
        files: &[TaskFile],
        container: Option<ContainerId>,
    ) -> Result<bool, RuntimeError> {
        let files = files.to_vec();
        let written =
            self.with_files(task.id, |dir| Ok((dir.write(&files)?, dir.is_filled(), files)));
        let (signals, was_filled, files) = written.await?;
        if signals.is_none() && !was_filled {
            return Ok(false);
        }
        if let Some(id) = container
            && let Some(info) = self.inspect(id).await?
        {
            if info.state.status.is_running() {
                for signal in signals.iter().flatten() {
                    self.engine.kill(&id.to_string(), signal).await.map_err(error)?;
                }
            } else {
                self.hand_over(task, &info.config.host).await?;
            }
        }
        if signals.is_some() {
            self.with_files(task.id, move |dir| dir.commit(&files)).await?;
        }
        Ok(true)
    }

    async fn drop_files(&self, task_id: TaskId) {
        if let Err(err) = self.with_files(task_id, |dir| dir.remove()).await {
            tracing::warn!(%task_id, %err, "failed to remove the secrets and configs of a task");
        }
    }

    fn file_holders(&self) -> Vec<TaskId> {
        files::holders(&self.files_root)
    }

    async fn start(&self, id: ContainerId) -> Result<Running, RuntimeError> {
        if let Some(info) = self.inspect(id).await?.filter(|info| info.config.ends_with_client) {
            // The client of a one-off task starts the container once it is attached, so that no
            // output is lost and no command runs twice.
            return match info.state.status {
                ContainerStatus::Created => Err(RuntimeError::Withheld {
                    reason: "waiting for its client to attach".to_owned(),
                }),
                _ => Ok(running(&info)),
            };
        }
        // Check that the container's volumes are available before trying to start it. A task may
        // wait a long time for its volume, and each failed start would cost a shim process and a
        // write.
        self.engine.check_volume_gates(&id.to_string()).await.map_err(error)?;
        match self.engine.start_container(&id.to_string()).await {
            Ok(()) => {}
            Err(err) if err.kind() == ErrorKind::NotModified => {}
            Err(err) => return Err(error(err)),
        }
        let gone = || RuntimeError::Unavailable {
            reason: format!("container {id} was removed while it was starting"),
        };
        let info = self.inspect(id).await?.ok_or_else(gone)?;
        Ok(running(&info))
    }

    async fn changed(
        &self,
        id: ContainerId,
        known: Health,
        known_kill: Option<MemoryKill>,
    ) -> Result<ContainerChange, RuntimeError> {
        let name = id.to_string();
        let filter = EventFilter {
            filters: BTreeMap::from([("container".to_owned(), vec![name.clone()])]),
            ..EventFilter::default()
        };
        let ended = match self.engine.wait_begin(&name, WaitCondition::NotRunning).await {
            Ok(ended) => ended,
            Err(err) if err.kind() == ErrorKind::NotFound => return Ok(removed()),
            Err(err) => return Err(error(err)),
        };
        let killed = self.engine.survived_kill(&name, known_kill);
        tokio::pin!(ended, killed);
        // The container is inspected again after subscribing to events, so that no change in
        // between is missed.
        let mut events = None;
        loop {
            let Some(info) = self.inspect(id).await? else {
                return Ok(removed());
            };
            if !info.state.status.is_running() {
                return Ok(ContainerChange::Exited(exit(&info)));
            }
            let health = health(&info);
            if health != known {
                return Ok(ContainerChange::Health(health));
            }
            if health == Health::Unchecked {
                tokio::select! {
                    _ = &mut ended => continue,
                    kill = &mut killed => return Ok(ContainerChange::Killed(kill)),
                }
            }
            let Some(stream) = &mut events else {
                let stream = self.engine.events(filter.clone()).await.map_err(error)?;
                events = Some(stream);
                continue;
            };
            tokio::select! {
                _ = &mut ended => {}
                kill = &mut killed => return Ok(ContainerChange::Killed(kill)),
                event = stream.next() => {
                    // The event stream ends if events were missed. In that case, resubscribe and
                    // check the container's state again.
                    if !matches!(event, Some(Ok(_))) {
                        events = None;
                    }
                }
            }
        }
    }

    async fn listeners(&self, running: &Running) -> Option<crate::runtime::Listeners> {
        let pid = running.pid;
        shoal_spawn::spawn_blocking(move || crate::listening::read(pid)).await.ok()?
    }

    async fn probe(
        &self,
        id: ContainerId,
        kind: ProbeKind,
        check: &Check,
        limit: Duration,
    ) -> Finding {
        crate::checks::run(&self.engine, &id.to_string(), kind, check, limit).await
    }

    async fn stop(&self, id: ContainerId) -> Result<(), RuntimeError> {
        match self.engine.stop(&id.to_string(), None, None).await {
            Ok(()) => Ok(()),
            Err(err) if matches!(err.kind(), ErrorKind::NotModified | ErrorKind::NotFound) => {
                Ok(())
            }
            Err(err) => Err(error(err)),
        }
    }

    async fn remove(&self, id: ContainerId) -> Result<(), RuntimeError> {
        let info = self.inspect(id).await.ok().flatten();
        let keeps_volumes = match &info {
            Some(info) => nested_volumes::may_hold_data(info).await,
            None => false,
        };
        let options = RemoveOptions { force: true, volumes: !keeps_volumes };
        match self.engine.remove(&id.to_string(), options).await {
            Ok(()) => {
                if let Some(info) = info {
                    self.networks.release(&self.engine, &info.config).await;
                }
                Ok(())
            }
            Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
            Err(err) => Err(error(err)),
        }
    }

    async fn renew(&self, id: ContainerId, deadline: u64) -> Result<(), RuntimeError> {
        self.fence(id, Some(Fencing { deadline_boottime_ns: deadline })).await
    }

    async fn unfence(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.fence(id, None).await
    }

    async fn found(&self) -> Result<Vec<Found>, RuntimeError> {
        let filter = ListFilter {
            all: true,
            limit: 0,
            filters: BTreeMap::from([("is-task".to_owned(), vec![true.to_string()])]),
        };
        let containers = self.engine.list(filter).await.map_err(error)?;
        Ok(containers.iter().filter_map(found).collect())
    }

    async fn has_data(&self, volume: &str) -> bool {
        anonymous_volumes::has_data(&self.engine, volume).await
    }

    fn volume_plugins(&self) -> Vec<shoal_model::volume::VolumePlugin> {
        self.engine.volume_plugins()
    }

    async fn volumes(&self) -> Result<Vec<String>, RuntimeError> {
        let volumes = self.engine.volume_list(BTreeMap::new()).await.map_err(error)?;
        let named = volumes.into_iter().filter(|volume| !volume.anonymous);
        Ok(named.map(|volume| volume.name).collect())
    }

    async fn removed_volumes(&self, now: Timestamp) -> Result<Vec<String>, RuntimeError> {
        let words = |word: &str| vec![word.to_owned()];
        let filter = EventFilter {
            since: Some(Timestamp(0)),
            until: Some(now),
            filters: BTreeMap::from([
                ("type".to_owned(), words("volume")),
                ("event".to_owned(), words("destroy")),
            ]),
        };
        let removals = self.engine.events(filter).await.map_err(error)?;
        let names = removals.filter_map(async |event| event.ok().map(|event| event.actor_id));
        Ok(names.collect().await)
    }
}

fn found(info: &ContainerInfo) -> Option<Found> {
    let task_id = info.config.owner.task()?;
    let phase = match info.state.status {
        ContainerStatus::Created => ContainerPhase::Created,
        ContainerStatus::Running | ContainerStatus::Paused => {
            ContainerPhase::Running(running(info))
        }
        ContainerStatus::Restarting
        | ContainerStatus::Removing
        | ContainerStatus::Exited
        | ContainerStatus::Dead => ContainerPhase::Exited(exit(info)),
    };
    Some(Found { container_id: info.id, task_id, created: info.created, phase })
}

fn running(info: &ContainerInfo) -> Running {
    let ports: BTreeSet<PortConfig> = info
        .network
        .ports
        .iter()
        .map(|port| PortConfig {
            name: String::new(),
            // Anything but UDP is TCP, because services support no other protocol.
            protocol: if port.container.protocol == Protocol::Udp.into() {
                Protocol::Udp
            } else {
                Protocol::Tcp
            },
            target: port.container.port,
            published: port.host_port,
            mode: PublishMode::Host,
            addrs: Vec::new(),
            allow: Vec::new(),
        })
        .collect();
    Running {
        pid: info.state.pid,
        ports: ports.into_iter().collect(),
        health: health(info),
        has_volumes: info
            .mounts
            .iter()
            .any(|mount| mount.kind == MountPointKind::Volume && !mount.is_project_copy()),
        nested_volumes: nested_volumes::of(info),
        anonymous_volumes: anonymous_volumes::of(info),
    }
}

fn health(info: &ContainerInfo) -> Health {
    match info.state.health.as_ref().map(|health| health.status) {
        None => Health::Unchecked,
        Some(HealthStatus::Starting) => Health::Starting,
        Some(HealthStatus::Healthy) => Health::Healthy,
        Some(HealthStatus::Unhealthy) => Health::Unhealthy,
    }
}

fn exit(info: &ContainerInfo) -> Exit {
    Exit {
        exit_code: info.state.exit_code,
        oom_killed: info.state.oom_killed,
        memory_kill: info.state.memory_kill,
        interrupted: info.state.interrupted,
        fenced: info.state.fenced,
        at: info.state.finished_at.unwrap_or(info.created),
        reason: info.state.error.clone(),
    }
}

fn removed() -> ContainerChange {
    ContainerChange::Exited(Exit {
        exit_code: REMOVED_EXIT_CODE,
        oom_killed: false,
        memory_kill: None,
        interrupted: false,
        fenced: false,
        at: Timestamp::default(),
        reason: "the container was removed".to_owned(),
    })
}

fn error(err: EngineError) -> RuntimeError {
    let reason = chain(&err);
    if let EngineError::Start { exit_code, .. } = err {
        return RuntimeError::Start { exit_code, reason };
    }
    if let EngineError::Unkillable { .. } = err {
        return RuntimeError::Unkillable { reason };
    }
    if let EngineError::VolumeWithheld { .. }
    | EngineError::StrayWriter { .. }
    | EngineError::PluginAbsent { .. } = err
    {
        return RuntimeError::Withheld { reason };
    }
    match err.kind() {
        ErrorKind::NotFound
        | ErrorKind::InvalidArgument
        | ErrorKind::NotImplemented
        | ErrorKind::Forbidden => RuntimeError::Rejected { reason },
        ErrorKind::Conflict
        | ErrorKind::NotModified
        | ErrorKind::Unavailable
        | ErrorKind::Internal => RuntimeError::Unavailable { reason },
    }
}

fn config(task: &Task, deadline: Option<u64>) -> Result<ContainerConfig, RuntimeError> {
    let spec = &task.spec.container;
    let listed = |list: &Vec<String>| (!list.is_empty()).then(|| list.clone());
    Ok(ContainerConfig {
        image: spec.image.clone(),
        hostname: task.hostname(),
        user: spec.user.clone(),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        stdin_once: task.one_off.is_some(),
        ends_with_client: task.one_off.is_some(),
        env: spec.env.clone(),
        cmd: listed(&spec.args),
        entrypoint: listed(&spec.command),
        working_dir: spec.dir.clone(),
        labels: labels(task),
        owner: Owner::Task(task.id),
        runs_once: task.spec.lifecycle == Lifecycle::Compose,
        healthcheck: spec.healthcheck.clone(),
        stop_signal: spec.stop_signal.clone(),
        stop_timeout_s: spec
            .stop_grace_period_ns
            .map(|ns| i64::try_from(ns.div_ceil(NANOSECONDS_PER_SECOND)).unwrap_or(i64::MAX)),
        endpoints: task.endpoints.clone(),
        own_names: crate::own_names::of(task),
        exposed_ports: crate::discovery::exposed_ports(task),
        unlisted_network: crate::discovery::unlisted_network(task),
        host: host(task, spec)?,
        fencing: deadline.map(|deadline_boottime_ns| Fencing { deadline_boottime_ns }),
        ..ContainerConfig::default()
    })
}

fn labels(task: &Task) -> shoal_model::Labels {
    let mut labels = task.spec.container.labels.clone();
    labels.extend(task.stack().map(|stack| (STACK_LABEL.to_owned(), stack.to_owned())));
    if !task.terms.depends_on.is_empty() {
        labels.insert(
            shoal_model::stack::DEPENDS_ON_LABEL.to_owned(),
            task.terms.depends_on.join(","),
        );
    }
    let node_id = task.node_id.map(|id| id.to_string()).unwrap_or_default();
    for (key, value) in [
        ("com.docker.swarm.task", String::new()),
        (TASK_ID_LABEL, task.id.to_string()),
        ("com.docker.swarm.task.name", format!("{}.{}", task.name(), task.id)),
        ("com.docker.swarm.service.id", task.service_id.to_string()),
        ("com.docker.swarm.service.name", task.service_name.clone()),
        ("com.docker.swarm.node.id", node_id),
    ] {
        labels.insert(key.to_owned(), value);
    }
    labels
}

fn host(task: &Task, spec: &ContainerSpec) -> Result<HostConfig, RuntimeError> {
    let resources = &task.spec.resources;
    let log = task.spec.log_driver.as_ref();
    let oom_score_adj = i32::try_from(spec.oom_score_adj).map_err(|_| RuntimeError::Rejected {
        reason: format!("oom-score-adj {} is out of range", spec.oom_score_adj),
    })?;
    Ok(HostConfig {
        mounts: shoal_engine::ContainerMount::all_of(spec),
        port_bindings: port_bindings(&task.ports),
        cap_add: spec.cap_add.clone(),
        cap_drop: spec.cap_drop.clone(),
        security_opt: spec
            .security_options
            .iter()
            .cloned()
            .chain(spec.no_new_privileges.then(|| "no-new-privileges".to_owned()))
            .collect(),
        read_only_rootfs: spec.read_only,
        dns: spec.dns.nameservers.clone(),
        dns_search: spec.dns.search.clone(),
        dns_options: spec.dns.options.clone(),
        extra_hosts: extra_hosts(&spec.hosts)?,
        resources: ResourceLimits {
            memory_bytes: resources.limits.memory_bytes,
            memory_reservation_bytes: resources.reservations.memory_bytes,
            nano_cpus: resources.limits.nano_cpus,
            pids_limit: resources.pids_limit,
            memory_swap_bytes: match resources.swap_bytes {
                None => 0,
                Some(-1) => -1,
                Some(swap) => resources.limits.memory_bytes.saturating_add(swap),
            },
            memory_swappiness: resources.swappiness,
            ..ResourceLimits::default()
        },
        oom_score_adj,
        sysctls: spec.sysctls.clone(),
        ulimits: spec.ulimits.clone(),
        group_add: spec.groups.clone(),
        init: spec.init,
        console_size: task
            .one_off
            .and_then(|one_off| one_off.terminal_size)
            .map(|(height, width)| TerminalSize { height, width }),
        isolation: "default".to_owned(),
        log: log.map_or_else(LogConfig::default, |log| LogConfig {
            driver: log.name.clone(),
            options: log.options.clone(),
        }),
        ..HostConfig::default()
    })
}

fn port_bindings(ports: &[PortConfig]) -> BTreeMap<ContainerPort, Vec<PortBinding>> {
    let mut bindings: BTreeMap<_, Vec<_>> = BTreeMap::new();
    // Ingress ports need no binding, because every node forwards them to the container's address.
    for port in ports.iter().filter(|port| port.mode == PublishMode::Host) {
        let container = ContainerPort { port: port.target, protocol: port.protocol.into() };
        bindings.entry(container).or_default().push(PortBinding {
            host_ports: (port.published, port.published),
            ipv4_only: true,
            ..PortBinding::default()
        });
    }
    bindings
}

/// Converts /etc/hosts lines of the form `IP name…` into one `name:IP` entry for each name.
fn extra_hosts(lines: &[String]) -> Result<Vec<String>, RuntimeError> {
    let mut hosts = Vec::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        if !shoal_model::spec::container::is_host_address(address) {
            let reason = format!("hosts: `{line}` does not begin with an address");
            return Err(RuntimeError::Rejected { reason });
        }
        hosts.extend(words.map(|name| format!("{name}:{address}")));
    }
    Ok(hosts)
}
