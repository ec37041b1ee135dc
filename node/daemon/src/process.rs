//! The daemon as a process: it starts engine, lifecycle and API, and stops them on a signal.
//!
//! There are three runtimes. One does all ordinary work. One has a single thread with real-time
//! priority, for Raft and the control port. A small one serves the bulk port, so that a transfer
//! never delays a heartbeat.

use crate::config::{Config, ConfigError, Invocation};
use crate::lifecycle::{Lifecycle, NodeRecord, agent_directory};
use crate::linux::{
    DiskWatch, LinuxMachine, MemoryWatch, OverlaySettings, ThisNode, proxy_handle, release_floating,
};
use crate::logging::{self, Levels};
use crate::ops::Daemon;
use crate::options::{DaemonOptions, NodeOptions};
use crate::roots;
use crate::service::{self, PidFile};
use crate::status::Reporter;
use crate::systemd;
use shoal_agent::images::Spread;
use shoal_api::{
    ApiOptions, ApiServer, DaemonSettings, Listener, MetricsServer, PortOptions, ServePage,
    SocketFile, TaskTunnels, TunnelClients,
};
use shoal_engine::info::MountPoint;
use shoal_engine::{ContainerDefaults, EngineHandle, EngineOptions, Event, EventType, ListFilter};
use shoal_history::requests::RequestRecorder;
use shoal_history::usage::Recorder;
use shoal_model::primitives::error::chain;
use shoal_model::primitives::id::BootId;
use shoal_overlay_net::local::reserve_ports;
use shoal_overlay_net::probe::PROBE_PORT;
use shoal_overlay_net::{FloatingHandle, InstanceTag};
use shoal_queries::{Responder, Storage};
use shoal_spawn::AbortOnDropHandle;
use std::os::fd::{OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The number of threads in the ordinary runtime. It does not depend on the number of cores,
/// because the daemon mostly waits rather than computes.
const WORKER_THREADS: usize = 2;

/// Why the daemon did not start, or did not reload its configuration.
#[derive(Debug, thiserror::Error)]
enum DaemonError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Levels(#[from] logging::InvalidLevels),
    #[error("must run as root: the daemon creates namespaces, mounts and network links")]
    NotRoot,
    #[error(transparent)]
    Format(#[from] roots::FormatError),
    #[error("failed to start threads: {err}")]
    Threads { err: std::io::Error },
    #[error("failed to acquire the pid file `{path}`: {err}")]
    PidFile { path: PathBuf, err: std::io::Error },
    #[error("failed to read the host name: {err}")]
    Hostname { err: nix::Error },
    #[error("failed to handle signals: {err}")]
    Signals { err: std::io::Error },
    #[error("failed to serve the API: {}", chain(.0))]
    Listen(service::ListenError),
    #[error("failed to start the engine: {}", chain(.0))]
    Engine(shoal_engine::EngineError),
    #[error("failed to stop the containers: {}", chain(.0))]
    StopContainers(shoal_engine::EngineError),
    #[error("failed to start the journal's thread: {err}")]
    Journal { err: std::io::Error },
    #[error("{}", chain(.0))]
    Metrics(shoal_api::MetricsBindError),
    #[error("{}", chain(.0))]
    Defaults(shoal_engine::EngineError),
    #[error(transparent)]
    Reload(#[from] tracing_subscriber::reload::Error),
}

/// The scope of a shutdown: the daemon alone, its containers too, or the whole machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// Only the daemon stops. Containers keep running.
    Daemon,
    /// The containers stop with the daemon, because live restore is disabled.
    DaemonAndContainers,
    Machine,
}

/// Runs the daemon until SIGTERM, SIGINT or SIGPWR. `page` serves the dashboard on the access port.
pub fn main(invocation: &Invocation, page: ServePage) -> ExitCode {
    let ended = configure_and_run(invocation, page);
    let priority = if systemd::logs_to_journal() {
        logging::journal_prefix(tracing::Level::ERROR)
    } else {
        ""
    };
    let name = invocation.program.name();
    let ended = ended.inspect_err(|failure| eprintln!("{priority}{name}: {failure}"));
    ended.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn configure_and_run(invocation: &Invocation, page: ServePage) -> Result<(), DaemonError> {
    crate::heap::configure();
    let inherited = service::inherited_sockets();
    let config = Config::load(invocation)?;
    let levels = logging::start(&config.options.log, config.options.log_json)?;
    config.report();
    if invocation.validate {
        eprintln!("configuration OK");
        return Ok(());
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(DaemonError::NotRoot);
    }
    // If the `format` file is missing, either no daemon has used this data root, or its disk is no
    // longer mounted.
    if invocation.stop_containers && !config.options.engine.data_root.join("format").exists() {
        return Ok(());
    }
    // The umask is fixed, because the modes of container roots and of built files must not depend
    // on who started the daemon.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    roots::check_format(&config.options.engine.data_root)?;
    shoal_spawn::beat::start();
    // The daemon's code is locked in memory only if the daemon could lower its OOM score. That may
    // be forbidden, for example in a container.
    let scored = shoal_engine::oom_score::protect_daemon();
    if let Err(err) = scored.and_then(|()| crate::linux::resident::lock_code()) {
        tracing::debug!(%err, "failed to protect the daemon from running out of memory");
    }
    let runtime = shoal_spawn::runtime::multi_thread()
        .worker_threads(WORKER_THREADS)
        .thread_name("shoal")
        .build()
        .map_err(|err| DaemonError::Threads { err })?;
    let pidfile = config.options.pidfile.as_deref().map(|path| {
        PidFile::create(path).map_err(|err| DaemonError::PidFile { path: path.to_owned(), err })
    });
    let _pidfile = pidfile.transpose()?;
    let ended = if invocation.stop_containers {
        runtime.block_on(only_stop_containers(&config.options))
    } else {
        let of_mesh = config.options.wireguard_port.into_iter().chain([PROBE_PORT]);
        if let Err(err) = reserve_ports(of_mesh) {
            tracing::warn!(err = chain(&err), "failed to reserve the ports of the mesh");
        }
        drop(shoal_spawn::spawn_on(runtime.handle(), crate::heap::keep_trimmed()));
        runtime.block_on(run(invocation, &config, &levels, inherited, page))
    };
    // The runtime is dropped before the pid file, because a process that waits for the pid file to
    // disappear must then find the data root unlocked.
    drop(runtime);
    ended
}

/// Runs `shoal netd`. It must be called before any thread is started.
pub fn netd_main(run_root: &Path, log: &str) -> ExitCode {
    if let Err(err) = logging::start(log, false) {
        eprintln!("shoal netd: {err}");
        return ExitCode::FAILURE;
    }
    let run_root = run_root.to_owned();
    match shoal_overlay_net::netd::main(&shoal_overlay_net::netd::NetdArgs { run_root }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => {
            tracing::error!(err = chain(&err), "netd ended");
            ExitCode::FAILURE
        }
    }
}

/// Runs `shoal proxy`. It must be called before any thread is started or any file is opened.
pub fn proxy_main(listeners: [RawFd; 2]) -> ExitCode {
    // SAFETY: this process has done nothing yet but parse its arguments, so the inherited
    // descriptors have no owner.
    logged("proxy", || unsafe { shoal_ingress::proxy_main(listeners) })
}

/// Runs `shoal proxy-keeper`.
pub fn proxy_keeper_main(run_root: PathBuf, access_log: PathBuf) -> ExitCode {
    let args = shoal_ingress::SupervisorArgs { run_root, access_log };
    logged("proxy-keeper", || shoal_ingress::supervisor_main(args))
}

fn logged(name: &str, main: impl FnOnce() -> std::io::Result<()>) -> ExitCode {
    let ended = logging::start("info", false).map_err(std::io::Error::other).and_then(|_| main());
    let ended = ended.inspect_err(|err| eprintln!("shoal {name}: {err}"));
    ended.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Runs `shoal streams`. `socket` is where the next daemon will listen.
pub fn streams_main(socket: &Path) -> ExitCode {
    let ended =
        shoal_api::streams_main(socket).inspect_err(|err| eprintln!("shoal streams: {err}"));
    ended.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Runs `shoal socket-keeper`. It has no log, because a daemon reports its exit and replaces it.
pub fn socket_keeper_main(socket: PathBuf, inode: u64) -> ExitCode {
    shoal_api::socket_keeper_main(socket, inode).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn node_options(options: &DaemonOptions) -> Result<NodeOptions, DaemonError> {
    let hostname = match &options.hostname {
        Some(hostname) => hostname.clone(),
        None => nix::unistd::gethostname()
            .map_err(|err| DaemonError::Hostname { err })?
            .to_string_lossy()
            .into_owned(),
    };
    // Machines without `/proc` all get the same boot id, so they can't be told apart.
    let boot =
        shoal_transport::ca::sha256(shoal_engine::boot_name().unwrap_or_default().as_bytes());
    Ok(NodeOptions {
        boot: BootId::from_bits(u128::from_be_bytes(std::array::from_fn(|index| boot[index]))),
        data_root: options.engine.data_root.clone(),
        listen: options.listen,
        advertise: options.advertise_addr,
        hostname,
        engine_labels: options.labels.clone(),
        bulk_port: options.bulk_port,
        generic_resources: options.generic_resources.clone(),
    })
}

/// Starts the engine. If `closing` is set, the engine starts no containers.
async fn start_engine(options: &DaemonOptions, closing: bool) -> Result<EngineHandle, DaemonError> {
    crate::reserve::Reserve::of(&options.engine.data_root).release_for_start();
    // An unreadable node record is ignored here, because the error is reported when the node
    // rejoins its cluster.
    let overlay_expected = matches!(NodeRecord::load(&options.engine.data_root), Ok(Some(_)));
    let engine = EngineOptions { overlay_expected, closing, ..options.engine.clone() };
    let started = EngineHandle::start(engine).await;
    started.map_err(DaemonError::Engine)
}

/// Implements `--stop-containers`. This fails while a daemon runs, because that daemon's engine
/// holds the lock on the data root.
async fn only_stop_containers(options: &DaemonOptions) -> Result<(), DaemonError> {
    let engine = start_engine(options, true).await?;
    service::notify_stopping_containers();
    let tag = InstanceTag::derive(&options.engine.data_root.to_string_lossy());
    stop_serving(&FloatingHandle::new(tag), &proxy_handle(&options.engine, &engine)).await;
    let stopped = engine.stop_all(options.shutdown_timeout()).await;
    engine.shutdown().await;
    stopped.map_err(DaemonError::StopContainers)
}

/// Stops the proxy permanently, and releases the floating IPs. The machine may stay on, and without
/// a daemon it could not release the IPs later. It would then take traffic away from their next
/// owner.
async fn stop_serving(floating: &FloatingHandle, proxy: &shoal_ingress::ProxyHandle) {
    release_floating(floating).await;
    proxy.stop().await;
}

async fn start(options: &DaemonOptions) -> Result<(Arc<Daemon>, TunnelClients), DaemonError> {
    let data_root = &options.engine.data_root;
    let boot = SystemTime::now().into();
    if options.engine.cgroup_parent == systemd::CONTAINERS_CGROUP
        && let Err(err) = systemd::vacate_containers_cgroup()
    {
        tracing::error!(%err, "failed to prepare the control group of `shoal-containers.service`");
    }
    let engine = start_engine(options, false).await?;
    let node = node_options(options)?;
    let id = roots::engine_id(data_root);
    let events = crate::linux::events::start(&engine, &id, &node.hostname).await;
    let events = events.map_err(|err| DaemonError::Journal { err })?;
    if !options.live_restore {
        let stopped = engine.stop_leftovers(boot).await;
        stopped.map_err(DaemonError::Engine)?;
    }
    let overlay = OverlaySettings::new(options, options.engine.exe.clone());
    let spread = Spread::new(engine.clone(), options.spread, &agent_directory(data_root));
    let (tunnels, tunnel_clients) = TaskTunnels::new(engine.clone());
    let disk = DiskWatch::new(data_root, options.min_free_disk_percent).await;
    let proxy = proxy_handle(&options.engine, &engine);
    let responder = Responder {
        storage: Storage {
            engine: engine.clone(),
            builder: crate::builder::builder(engine.clone(), &spread),
            spread: Some(spread.clone()),
        },
        journal: events.journal().clone(),
        audit: shoal_history::audit::AuditLog::open(data_root),
        usage: Recorder::new(data_root),
        requests: RequestRecorder::new(data_root),
        failures: crate::linux::failure_recorder(data_root, proxy.clone()),
        proxy: Arc::new(crate::linux::QueriedProxy::new(proxy.clone())),
        floating: overlay.floating.clone(),
        access_port: tokio::sync::watch::Sender::default(),
        runtime: tokio::runtime::Handle::current(),
    };
    let this_node = ThisNode { responder, tunnels };
    let restore_tests = shoal_agent::EngineRuntime::new(
        engine.clone(),
        &options.engine.run_root.join("rehearsals"),
    );
    let machine = LinuxMachine {
        proxy: proxy.clone(),
        disk: disk.clone(),
        events: events.clone(),
        engine: engine.clone(),
        spread: spread.clone(),
        volume_supervisor: shoal_volumes::VolumeSupervisor::new(
            engine.clone(),
            restore_tests.with_spread(spread.clone()),
        ),
        this_node: this_node.clone(),
        overlay,
    };
    let settings = tokio::sync::watch::Sender::new(shown(options, id, node.hostname.clone()));
    let name = node.hostname.clone();
    let lifecycle = Lifecycle::open(node, Arc::new(machine));
    let memory = MemoryWatch::new(engine.node_group().clone(), options.min_free_memory_percent);
    let status = Reporter::new(lifecycle.clone(), engine.clone(), (disk.clone(), memory), &name);
    let daemon =
        Daemon { lifecycle, engine, spread, this_node, events, disk, status, proxy, settings };
    Ok((Arc::new(daemon), tunnel_clients))
}

async fn run(
    invocation: &Invocation,
    first: &Config,
    levels: &Levels,
    inherited: Vec<OwnedFd>,
    page: ServePage,
) -> Result<(), DaemonError> {
    let options = &first.options;
    let stop = CancellationToken::new();
    let mut signals = Signals::new().map_err(|err| DaemonError::Signals { err })?;
    // The sockets are opened before the engine starts, because the engine restarts containers that
    // have one of the sockets mounted.
    let (listeners, mut sockets) =
        service::listen(options, inherited).map_err(DaemonError::Listen)?;
    sockets.iter_mut().for_each(SocketFile::keep);
    let (daemon, tunnel_clients) = start(options).await?;
    let Daemon { lifecycle, engine, .. } = &*daemon;
    sockets.iter_mut().for_each(|socket| socket.set_needed(true));
    warn_of_lost_sockets(engine, &sockets).await;
    let server = api_server(&daemon, listeners, page);
    let _watching = watch_resources(&daemon, options);
    let backing_up = back_up_cluster(daemon.clone());
    let mut measuring = None;
    if let Some(addr) = options.metrics_addr {
        let server =
            MetricsServer::bind(addr, daemon.clone()).await.map_err(DaemonError::Metrics)?;
        tracing::info!(addr = %server.addr(), "serving metrics");
        measuring = Some(shoal_spawn::spawn(server.serve(stop.clone())));
    }
    // The API serves requests while the node rejoins its cluster. Requests about the cluster wait
    // for the rejoin.
    let resuming = shoal_spawn::spawn(lifecycle.resume());
    tracing::info!(hosts = ?options.hosts, data_root = %options.engine.data_root.display(), "serving the API");
    let serving = shoal_spawn::spawn(server.with_tunnels(tunnel_clients).serve(stop.clone()));
    let mut reloaded = None;
    service::notify("READY=1");
    while signals.asks_for_reload().await {
        service::notify_reloading();
        match reload(invocation, first, levels, &daemon).await {
            Ok(config) => reloaded = Some(config),
            Err(err) => tracing::error!(%err, "failed to reload; the configuration is unchanged"),
        }
        service::notify("READY=1");
    }
    service::notify("STOPPING=1");
    let last = &reloaded.as_ref().unwrap_or(first).options;
    resuming.abort();
    backing_up.abort();
    lifecycle.interrupt();
    let ending = ending(&signals, last).await;
    leave_ingress(&daemon, ending).await;
    stop_containers(&daemon, last, ending).await;
    stop.cancel();
    let served = serving.await;
    release_sockets(engine, sockets).await;
    match served {
        Ok(streams) if ending == Ending::Daemon => {
            streams.hand_over(&options.engine.run_root).await
        }
        Ok(_) => {}
        Err(_) => tracing::warn!("the API server exited with an error"),
    }
    // The agent renews the lease of tasks with `--on-partition stop`, so it is shut down only after
    // all waits for clients and shims.
    lifecycle.shutdown().await;
    if ending != Ending::Daemon {
        stop_serving(&daemon.this_node.responder.floating, &daemon.proxy).await;
    }
    if let Some(measuring) = measuring
        && measuring.await.is_err()
    {
        tracing::warn!("the metrics server exited with an error");
    }
    engine.shutdown().await;
    daemon.events.journal().flush().await;
    daemon.this_node.responder.audit.flush().await;
    Ok(())
}

fn api_server(daemon: &Arc<Daemon>, listeners: Vec<Listener>, page: ServePage) -> ApiServer {
    let ops = Arc::new(crate::access_port::StoredPort(daemon.lifecycle.clone()));
    let report = daemon.this_node.responder.access_port.clone();
    ApiServer::new(ApiOptions {
        listeners,
        engine: daemon.engine.clone(),
        events: daemon.events.clone(),
        builder: Arc::clone(&daemon.this_node.responder.storage.builder),
        lifecycle: daemon.clone(),
        control: daemon.clone(),
        images: daemon.clone(),
        status: daemon.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        git_commit: option_env!("SHOAL_GIT_COMMIT").unwrap_or("unknown").to_owned(),
    })
    .with_audit(Arc::new(daemon.audit()))
    .with_port(PortOptions { ops, page, report })
}

/// Watches the disk, records the usage and the requests, keeps the logs of removed tasks, and sends
/// the audit log, until the result is dropped.
fn watch_resources(daemon: &Daemon, options: &DaemonOptions) -> impl Sized + use<> {
    let disk =
        shoal_spawn::spawn(daemon.disk.clone().run(daemon.engine.clone(), daemon.spread.clone()));
    let (journal, store) = (daemon.events.journal().clone(), daemon.engine.image_store().clone());
    let releases = shoal_spawn::spawn(crate::linux::note_past_releases(journal, store));
    let recorder = &daemon.this_node.responder.usage;
    let usage = shoal_spawn::spawn(recorder.run(daemon.engine.clone(), options.usage_period));
    let take = crate::linux::request_source(daemon.proxy.clone());
    let requests =
        shoal_spawn::spawn(daemon.this_node.responder.requests.run(take, options.usage_period));
    let failures = shoal_spawn::spawn(daemon.this_node.responder.failures.clone().run());
    let logs = shoal_history::logs::KeptLogs::new(&options.engine.data_root);
    let pruning = shoal_spawn::spawn(logs.clone().run(daemon.disk.shortage()));
    daemon.engine.offer_removed_logs(Box::new(move |log| logs.keep(log)));
    let status = shoal_spawn::spawn(daemon.status.clone().run());
    let audit = shoal_spawn::spawn(daemon.audit().run());
    [disk, releases, usage, requests, failures, pruning, audit, status].map(AbortOnDropHandle::new)
}

fn back_up_cluster(daemon: Arc<Daemon>) -> shoal_spawn::JoinHandle<()> {
    shoal_spawn::spawn(async move { daemon.backups().run().await })
}

/// Warns about containers that have a dead API socket mounted. This happens if the socket's daemon
/// had no `socket-keeper`, or if both were killed.
async fn warn_of_lost_sockets(engine: &EngineHandle, sockets: &[SocketFile]) {
    let running = engine.list_shared(ListFilter::default()).await.unwrap_or_default();
    for container in running.iter().filter(|container| container.state.pid != 0) {
        let is_lost = |mount: &MountPoint| {
            let inside = format!("/proc/{}/root{}", container.state.pid, mount.target);
            sockets.iter().any(|socket| socket.has_replaced(mount.source.as_ref(), inside.as_ref()))
        };
        if container.mounts.iter().any(is_lost) {
            tracing::error!(
                container = container.name,
                "a container has mounted the socket of a previous daemon process, and can't reach \
                 the current daemon: restart the container"
            );
        }
    }
}

/// Releases the socket paths. If any container keeps running, the sockets stay open for the next
/// daemon.
async fn release_sockets(engine: &EngineHandle, sockets: Vec<SocketFile>) {
    let running = engine.list_shared(ListFilter::default()).await;
    let needed = !running.is_ok_and(|running| running.is_empty());
    sockets.into_iter().for_each(|mut socket| socket.set_needed(needed));
}

async fn ending(signals: &Signals, options: &DaemonOptions) -> Ending {
    if signals.is_power_failing || systemd::is_shutting_down().await {
        tracing::info!("the machine is shutting down; stopping all containers");
        Ending::Machine
    } else if options.live_restore {
        tracing::info!("daemon is stopping; containers keep running");
        Ending::Daemon
    } else {
        tracing::info!(
            "daemon is stopping with its containers; `live-restore` would keep them running"
        );
        Ending::DaemonAndContainers
    }
}

/// Moves traffic to other nodes if this node's proxy is stopping too. This node keeps working
/// normally in the meantime.
async fn leave_ingress(daemon: &Daemon, ending: Ending) {
    let state = daemon.engine.overlay().map(|overlay| overlay.state());
    let is_followed =
        state.is_some_and(|state| state.proxy.own.as_ref().is_some_and(|own| own.is_followed));
    if is_followed && ending != Ending::Daemon {
        service::notify_stopping_containers();
        daemon.lifecycle.leave_ingress().await;
    }
}

/// Stops all containers, if `ending` includes them. The API is still serving, so attached clients
/// receive the last output and the exit code.
async fn stop_containers(daemon: &Daemon, options: &DaemonOptions, ending: Ending) {
    let mut stopped = Ok(());
    let stop = Box::pin(async {
        service::notify_stopping_containers();
        stopped = daemon.engine.stop_all(options.shutdown_timeout()).await;
    });
    match ending {
        Ending::Daemon => return,
        Ending::DaemonAndContainers => daemon.lifecycle.shutdown_with_containers(stop).await,
        Ending::Machine => daemon.lifecycle.shutdown_with_machine(stop).await,
    }
    if let Err(err) = stopped {
        tracing::error!(err = chain(&err), "failed to stop the containers");
    } else if let Some(overlay) = daemon.engine.overlay()
        && let Err(err) = overlay.leave().await
    {
        // The failure is only logged, because the next start builds the overlay again, as after a
        // reboot.
        tracing::error!(err = chain(&err), "failed to take the cluster's networks down");
    }
}

/// Reloads the configuration. Either all reloadable settings are applied, or none.
async fn reload(
    invocation: &Invocation,
    first: &Config,
    levels: &Levels,
    daemon: &Daemon,
) -> Result<Config, DaemonError> {
    let mut config = Config::load(invocation)?;
    config.options.experimental = first.options.experimental;
    let options = &config.options;
    let name = node_options(&first.options)?.hostname;
    let filter = logging::filter(&options.log)?;
    let new = &options.engine.containers;
    let defaults = ContainerDefaults {
        shm_size_bytes: new.shm_size_bytes,
        ipc_shareable: new.ipc_shareable,
        cgroupns_host: new.cgroupns_host,
        ..first.options.engine.containers.clone()
    };
    daemon.engine.set_container_defaults(defaults).map_err(DaemonError::Defaults)?;
    levels.reload(filter)?;
    first.options.engine.registries.send_replace(options.registries.clone());
    let id = daemon.settings.borrow().id.clone();
    daemon.settings.send_replace(shown(options, id.clone(), name.clone()));
    config.report();
    for setting in config.awaiting_restart(first) {
        tracing::warn!(setting, "a changed setting takes effect at the next start");
    }
    let attributes = config.reloadable();
    tracing::info!(settings = ?attributes, "Reloaded configuration");
    let event = Event::new(EventType::Daemon, "reload", id, SystemTime::now().into());
    daemon.engine.announce(Event { attributes, ..event }.with("name", name)).await;
    Ok(config)
}

fn shown(options: &DaemonOptions, id: String, hostname: String) -> Arc<DaemonSettings> {
    Arc::new(DaemonSettings {
        id,
        hostname,
        debug: options.debug,
        experimental: options.experimental,
        classic_builder: options.features.get("buildkit") == Some(&false),
        live_restore: options.live_restore,
        labels: options.labels.clone(),
        registries: options.registries.clone(),
    })
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    /// The stream of SIGPWR signals, which announce a shutdown on machines without systemd.
    power: Signal,
    is_power_failing: bool,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            power: signal(SignalKind::from_raw(libc::SIGPWR))?,
            is_power_failing: false,
        })
    }

    /// Waits for a signal. Returns true for SIGHUP, and false for the signals that stop the daemon.
    async fn asks_for_reload(&mut self) -> bool {
        tokio::select! {
            // SIGPWR is often followed immediately by SIGTERM, and must take priority over it.
            biased;
            _ = self.power.recv() => {
                self.is_power_failing = true;
                false
            }
            _ = self.terminate.recv() => false,
            _ = self.interrupt.recv() => false,
            _ = self.hangup.recv() => true,
        }
    }
}
