//! Starts a container in a sequence of named steps. Each step is undone if a later one fails.

use super::connect::{self, make_network, wiring};
use super::env::Env;
use super::first_process::FirstProcess;
use super::ranking;
use super::record::{ContainerDir, ContainerRecord, Phase, StateRecord};
use super::streams::PendingAttach;
use crate::config::apparmor::{self, DEFAULT_PROFILE};
use crate::config::security::Security;
use crate::config::{HostConfig, IpcSharing, NamespaceMode, NetworkMode};
use crate::disk::{self, Durability, blocking};
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::images::rootfs::Layers;
use crate::info::{MountPoint, MountPointKind};
use crate::network::Lease;
use crate::oci::mounts::SHARED_MEMORY;
use crate::oci::user::Identity;
use crate::oci::{self, Joined, NetworkNamespace};
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use oci_spec::runtime::{LinuxNamespaceType, Spec};
use shoal_model::{ContainerId, Timestamp};
use shoal_runtime::{
    Bundle, IdMap, IdleShim, KillCounts, Rootfs, ShimHandle, ShimSpec, SpawnOptions, StartError,
    StdioSpec,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The exit code of a container that could not be created.
pub(crate) const EXIT_NOT_MADE: i32 = 128;

/// How long a start waits for a copy into the container to finish. The wait is limited because `rm`
/// and `stop` queue behind a start.
const COPY_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(30);

/// The inputs of a start.
pub(crate) struct StartInput {
    pub(crate) env: Arc<Env>,
    pub(crate) record: Arc<ContainerRecord>,
    pub(crate) dir: ContainerDir,
    pub(crate) state: StateRecord,
    /// Clients that attached before the start.
    pub(crate) attachers: Vec<PendingAttach>,
    pub(crate) layer_lock: Arc<Mutex<()>>,
}

/// The result of a start.
pub(crate) struct Started {
    pub(crate) shim: ShimHandle,
    pub(crate) state: StateRecord,
    /// Blocks copies into the container until the run is published.
    _layer_lock: OwnedMutexGuard<()>,
}

/// The resources that the steps have created.
#[derive(Default)]
struct Made {
    lease: Lease,
    /// Containers whose namespaces the shim joins.
    joined: Vec<FirstProcess>,
    idle: Option<IdleShim>,
    shim: Option<ShimHandle>,
}

/// Starts a container. After an error nothing of the attempt is left.
pub(crate) async fn start(input: StartInput) -> Result<Started> {
    let mut made = Made::default();
    match steps(&input, &mut made).await {
        Ok(started) => Ok(started),
        Err(err) => {
            undo(&input.env, &input.record, made).await;
            input.env.sources.end_run(input.record.id).await;
            input.env.gates.leave(input.record.id);
            Err(err)
        }
    }
}

async fn undo(env: &Env, record: &ContainerRecord, made: Made) {
    if let Some(idle) = made.idle
        && let Err(err) = idle.abandon().await
    {
        tracing::warn!(container_id = %record.id, err = chain(&err), "the shim did not exit cleanly");
    }
    if let Some(shim) = made.shim {
        delete_shim(record.id, shim).await;
    }
    wiring(env, record).release(&made.lease).await;
}

async fn delete_shim(id: ContainerId, shim: ShimHandle) {
    if let Err(err) = shim.delete(true).await
        && !matches!(err, shoal_runtime::ShimError::Lost { .. })
    {
        tracing::warn!(container_id = %id, err = chain(&err), "the shim did not exit cleanly");
    }
}

async fn steps(input: &StartInput, made: &mut Made) -> Result<Started> {
    let StartInput { env, record, dir, .. } = input;
    let layer_lock = lock_layer(&input.layer_lock, &record.name).await?;
    let mut state = input.state.clone();
    state.phase = Phase::Starting;
    state.lease = Lease::default();

    let options = SpawnOptions::new(&env.options.exe, dir.bundle());
    let spawning = IdleShim::spawn(options, record.config.host.pid_mode == NamespaceMode::Private);
    let (idle, bundled) = tokio::join!(spawning, make_bundle(input, &state, made));
    let idle = idle.map_err(|err| start_error(&StartError::from(err)))?;
    let nothing = Lease::default();
    // Network sysctls may require the network interfaces to exist already. Without such sysctls,
    // the interfaces and ports are set up in parallel with the container.
    let links_first = record.config.host.sysctls.keys().any(|key| key.starts_with("net"));
    let ready = match bundled {
        Ok(()) if links_first => connect::apply(env, record, &nothing, &mut made.lease).await,
        bundled => bundled,
    };
    if let Err(err) = ready {
        made.idle = Some(idle);
        return Err(err);
    }
    let connecting = async {
        if links_first {
            Ok(())
        } else {
            connect::apply(env, record, &nothing, &mut made.lease).await
        }
    };
    let creating = async {
        let spawned = idle.create().await;
        if spawned.is_ok() {
            ranking::apply(&env.node_group, record, dir).await;
        }
        spawned
    };
    let (spawned, connected) = tokio::join!(creating, connecting);
    made.shim = spawned.as_ref().ok().cloned();
    connected?;
    let shim = spawned.map_err(|err| start_error(&StartError::from(err)))?;
    for attacher in &input.attachers {
        attacher.connect(&shim).await;
    }
    // The start time is taken before the start, because a short-lived program can exit before the
    // shim's response is read.
    state.started_at = Some(crate::clock::now());
    shim.start().await.map_err(|err| start_error(&err))?;
    state.phase = Phase::Running;
    state.lease = made.lease.clone();
    state.error = String::new();
    state.oom_killed = false;
    state.last_kill = None;
    state.interrupted = false;
    state.fenced = false;
    state.halted_at = None;
    state.exit_code = 0;
    write_state(input, &state).await?;
    connect::announce(env, record.id, &nothing, &state.lease).await;
    Ok(Started { shim, state, _layer_lock: layer_lock })
}

/// Creates everything that the shim needs: the network namespace, the addresses and the bundle.
async fn make_bundle(input: &StartInput, state: &StateRecord, made: &mut Made) -> Result<()> {
    let StartInput { env, record, .. } = input;
    let Made { lease, joined: held, .. } = made;
    write_state(input, state).await?;
    let (prepared, network) = tokio::join!(prepare(input), make_network(env, record, lease, held));
    let prepared = prepared?;
    let network = network?;
    let joined = joined_namespaces(env, record, held).await?;
    let spec = spec(input, &prepared, lease, network, joined)?;
    write_bundle(input, env.root_layers(prepared.lower), lease, spec).await
}

/// Loads the default AppArmor profile if the container uses it. A failure is an error, so that the
/// container never starts without the profile.
async fn load_profile(host: &HostConfig) -> Result<()> {
    if Security::of(host)?.apparmor_profile() != Some(DEFAULT_PROFILE) {
        return Ok(());
    }
    let failed = |err| EngineError::Start {
        exit_code: 128,
        errno: None,
        reason: format!(
            "the AppArmor profile `{DEFAULT_PROFILE}` could not be loaded: {err}; use \
             `--security-opt apparmor=unconfined` to run the container without it"
        ),
    };
    blocking("AppArmor profile", move || apparmor::load_default().map_err(failed)).await
}

fn start_error(err: &StartError) -> EngineError {
    let errno = if let StartError::Failed(failure) = err { failure.errno } else { None };
    EngineError::Start { exit_code: err.exit_code(), errno, reason: chain(err) }
}

/// Wraps a shim error together with the action that was attempted.
pub(crate) fn runtime_error(
    action: &'static str,
    id: ContainerId,
) -> impl Fn(&shoal_runtime::ShimError) -> EngineError {
    move |err| EngineError::Runtime { action, id, reason: chain(err) }
}

async fn write_state(input: &StartInput, state: &StateRecord) -> Result<()> {
    let dir = input.dir.clone();
    let state = state.clone();
    let auto_remove = input.record.config.host.auto_remove;
    let durability = if auto_remove { Durability::Volatile } else { Durability::Cached };
    blocking("state record", move || dir.write_state(&state, durability)).await
}

struct Prepared {
    lower: Vec<PathBuf>,
    identity: Identity,
    /// The directory with the container's `hostname`, `hosts` and `resolv.conf`: its own, or that
    /// of the container whose network it shares.
    names: ContainerDir,
    hostname: String,
}

/// Prepares the layers, the numeric user id, and the sources of bind mounts.
async fn prepare(input: &StartInput) -> Result<Prepared> {
    let StartInput { env, record, dir, .. } = input;
    let is_fenced = record.config.fencing.is_some();
    env.gates.enter_thawed(record.id, record.config.owner, is_fenced, &record.mounts).await;
    env.gates.check(&record.mounts, is_fenced)?;
    env.gates.check_writers(record.id, &record.mounts)?;
    load_profile(&record.config.host).await?;
    let image = env.image(&record.image_id)?;
    let lower = env.lower(&image).await?;
    let layers = Layers { lower: lower.clone(), upper: Some((dir.upper(), dir.work())) };
    let accounts = env.accounts(&record.image_id, layers).await?;
    let identity = accounts.resolve(&record.config.user, &record.config.host.group_add)?;
    env.sources.begin_run(record.id, &record.config.host, &record.mounts).await?;
    env.sources.announce(record.id, &record.mounts).await;
    for point in record.mounts.iter() {
        check_source(point, record.config.host.id_map.as_ref())?;
        // The propagation check is skipped for an `rslave` mount that overlaps the data root,
        // because the engine itself chose that propagation, regardless of the host's mounts.
        if point.propagation != "rslave"
            || !crate::volume::mounts::overlaps(point, &env.options.data_root)
        {
            crate::host::mounts::check_propagation(Path::new(&point.source), &point.propagation)?;
        }
    }
    let (names, hostname) = match &record.network_mode {
        NetworkMode::Container(name) => {
            // The other container must be running, because it has files such as `hostname` only
            // once it has been started.
            let (owner_id, _) = connect::network_owner(env, record, name).await?;
            let theirs = ContainerDir::new(&env.containers_dir, &owner_id);
            let path = theirs.hostname();
            let text = std::fs::read_to_string(&path).map_err(EngineError::disk("read", &path))?;
            (theirs, text.trim().to_owned())
        }
        _ => (dir.clone(), record.hostname()),
    };
    Ok(Prepared { lower, identity, names, hostname })
}

/// Ensures that a bind mount's source exists. If the short form requires it, the source is created,
/// owned by the container's root user. A volume's data is never recreated here.
pub(crate) fn check_source(point: &MountPoint, id_map: Option<&IdMap>) -> Result<()> {
    let path = Path::new(&point.source);
    // The path of a volume that is backed by a device is not checked, because an unresponsive file
    // server would block this thread.
    if point.kind == MountPointKind::Tmpfs || point.has_device || path.exists() {
        return Ok(());
    }
    match (point.kind, point.create_source) {
        (MountPointKind::Bind, true) => make_source(path, id_map),
        (MountPointKind::Volume, _) => Err(EngineError::NoSuch {
            object: "volume",
            name: format!("{} (its directory `{}` is missing)", point.name, point.source),
        }),
        _ => Err(EngineError::invalid(
            "mount config for type \"bind\"",
            format!("bind source path does not exist: {}", point.source),
        )),
    }
}

/// Creates the source directory of a bind mount, owned by the container's root user.
pub(crate) fn make_source(path: &Path, id_map: Option<&IdMap>) -> Result<()> {
    disk::create_dir_all(path, 0o755)?;
    let Some(IdMap { users, groups }) = id_map else { return Ok(()) };
    give_to(path, users.to_host(0), groups.to_host(0))
        .map_err(EngineError::disk("change the owner of", path))
}

/// Sets the owner of a new directory. The owner is left unchanged if the path contains a symbolic
/// link or the directory contains files, because another container may have planted the link or
/// swapped the directory.
fn give_to(dir: &Path, user: Option<u32>, group: Option<u32>) -> std::io::Result<()> {
    let how = OpenHow::new()
        .flags(OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    let mut opened = match openat2(AT_FDCWD, dir, how) {
        Err(nix::Error::ELOOP) => return Ok(()),
        opened => nix::dir::Dir::from_fd(opened?)?,
    };
    // An empty directory has two entries, `.` and `..`.
    if opened.iter().nth(2).is_some() {
        return Ok(());
    }
    std::os::unix::fs::fchown(&opened, user, group)
}

/// Returns the paths of the namespaces to join. They are valid only while `held` exists.
async fn joined_namespaces(
    env: &Env,
    record: &ContainerRecord,
    held: &mut Vec<FirstProcess>,
) -> Result<Joined> {
    let host = &record.config.host;
    let of_host = (host.ipc_mode == NamespaceMode::Host).then(|| SHARED_MEMORY.into());
    let memory = of_host.or_else(|| env.sources.shared_memory(record.id, host));
    let mut joined = Joined { namespaces: Vec::new(), memory };
    for (typ, mode, file) in [
        (LinuxNamespaceType::Pid, &host.pid_mode, "pid"),
        (LinuxNamespaceType::Ipc, &host.ipc_mode, "ipc"),
    ] {
        let NamespaceMode::Container(name) = mode else { continue };
        let other = env.find_container(name).await?.info();
        let id = other.id;
        let theirs = &other.config.host;
        let refuse = |kind, why: &str| {
            let message =
                format!("failed to join {} namespace: container {id} {why}", file.to_uppercase());
            Err(EngineError::Setting { kind, message })
        };
        let Some(process) = FirstProcess::open(&env.containers_dir, &other)? else {
            return refuse(ErrorKind::Internal, "is not running");
        };
        if typ == LinuxNamespaceType::Ipc {
            if matches!(theirs.ipc_sharing, Some(IpcSharing::Private | IpcSharing::NoMemory)) {
                return refuse(
                    ErrorKind::InvalidArgument,
                    "has non-shareable IPC; give it `--ipc shareable`",
                );
            }
            let inside = || process.path(&format!("root{SHARED_MEMORY}"));
            joined.memory = Some(env.sources.shared_memory(id, theirs).unwrap_or_else(inside));
        }
        joined.namespaces.push((typ, process.path(&format!("ns/{file}"))));
        held.push(process);
    }
    Ok(joined)
}

fn spec(
    input: &StartInput,
    prepared: &Prepared,
    lease: &Lease,
    network: NetworkNamespace,
    joined: Joined,
) -> Result<Spec> {
    let StartInput { env, record, dir, .. } = input;
    let names = &prepared.names;
    let policy = env.policy();
    let host = &record.config.host;
    let mut parent = env.options.cgroup_parent.clone();
    if let Some(group) = ranking::joint_group(record) {
        parent = format!("{parent}/{group}");
    }
    oci::build(&oci::Inputs {
        config: &policy.complete(&lease.with_link_environment(&record.config)),
        devices: crate::oci::cdi::edits(&host.device_requests, &policy.cdi_spec_dirs())?,
        command: &record.command(),
        identity: &prepared.identity,
        hostname: &prepared.hostname,
        mounts: &record.mounts,
        etc_files: vec![
            (names.resolv_conf(), "/etc/resolv.conf"),
            (names.hostname(), "/etc/hostname"),
            (names.hosts(), "/etc/hosts"),
        ],
        rootfs: dir.rootfs(),
        cgroup: policy.prepare_cgroup(&parent, host, record.id)?,
        oom_score: ranking::score(record),
        network,
        joined,
    })
}

/// Writes the files for /etc, `config.json` and `shoal.json`.
async fn write_bundle(
    input: &StartInput,
    lower: Vec<PathBuf>,
    lease: &Lease,
    spec: Spec,
) -> Result<()> {
    let StartInput { env, record, dir, .. } = input;
    let env = Arc::clone(env);
    let record = Arc::clone(record);
    let dir = dir.clone();
    let lease = lease.clone();
    let mut shim = ShimSpec::new(
        record.id.to_string(),
        Rootfs::Overlay { lower, upper: dir.upper(), work: dir.work() },
    );
    shim.stdio =
        StdioSpec { open_stdin: record.config.open_stdin, stdin_once: record.config.stdin_once };
    shim.fencing_deadline_ns = record.config.fencing.map(|fencing| fencing.deadline_boottime_ns);
    // Every task gets a fencing signal, because it may get its first fencing deadline while it
    // runs.
    let may_be_fenced = record.config.fencing.is_some() || record.config.owner.task().is_some();
    shim.fencing_signal = may_be_fenced.then(|| record.config.stop_signal_number());
    shim.init = env.policy().wants_init(&record.config.host);
    shim.volatile = record.config.host.auto_remove;
    shim.remap.clone_from(&record.config.host.id_map);
    shim.secret_env.clone_from(&record.config.secret_env);
    let stop_timeout_s = record.config.stop_timeout_s.and_then(|seconds| seconds.try_into().ok());
    let grace_s = stop_timeout_s.unwrap_or(env.options.stop_timeout.as_secs());
    shim.unattended_grace_s = record.config.ends_with_client.then_some(grace_s);
    blocking("bundle", move || {
        shim.log = super::logs::prepare(&env.options, &record, &dir)?;
        let hostname = record.hostname();
        let wiring = wiring(&env, &record);
        let hosts = wiring.hosts(&lease)?;
        let resolv = wiring.resolv_conf(&lease);
        crate::network::etc_files::update_resolv_conf(&dir.resolv_conf(), &resolv)
            .map_err(EngineError::disk("write", dir.resolv_conf()))?;
        for (path, text) in [(dir.hosts(), hosts), (dir.hostname(), format!("{hostname}\n"))] {
            // Written in place: a running container may have the file bind-mounted.
            std::fs::write(&path, text).map_err(EngineError::disk("write", &path))?;
        }
        Bundle::new(dir.bundle())
            .write(&spec, &shim)
            .map_err(|err| EngineError::Record { path: dir.bundle(), reason: chain(&err) })
    })
    .await
}

/// How a container ended, as the engine reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) oom_killed: bool,
    /// See [`Bundle::read_kills`].
    pub(crate) kills: Option<KillCounts>,
    pub(crate) fenced: bool,
    /// Whether the shim has vanished, in which case the exit code is a placeholder.
    pub(crate) lost: bool,
    pub(crate) at: Timestamp,
}

/// Releases the resources of a run.
pub(crate) async fn teardown(env: &Env, record: &ContainerRecord, shim: ShimHandle, lease: &Lease) {
    delete_shim(record.id, shim).await;
    env.sources.end_run(record.id).await;
    env.gates.leave(record.id);
    wiring(env, record).release(lease).await;
    connect::announce(env, record.id, lease, &Lease::default()).await;
}

async fn lock_layer(lock: &Arc<Mutex<()>>, name: &str) -> Result<OwnedMutexGuard<()>> {
    let locked = tokio::time::timeout(COPY_WAIT_MAX, Arc::clone(lock).lock_owned()).await;
    locked.map_err(|_| EngineError::Conflict {
        message: format!(
            "a copy into container `{name}` is still running: wait for it to finish, or cancel it"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_copy_fails_the_start_instead_of_hanging_it() {
        let lock = Arc::new(Mutex::new(()));
        let _copy = lock.lock().await;
        assert!(matches!(lock_layer(&lock, "box").await, Err(EngineError::Conflict { .. })));
    }
}
