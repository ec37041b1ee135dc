//! The daemon's client for a shim: spawns a shim, reconnects to one, and sends it requests.
//!
//! A handle holds no essential state. Everything can be queried from the shim again, so if the
//! daemon dies, the next daemon can carry on.

mod attach;
mod conn;
mod error;
mod exec;
mod freeze;
mod launch;
mod liveness;
mod processes;
mod recover;

pub use attach::{AttachInput, AttachOptions, AttachOutput, AttachStreams};
pub use error::{ShimError, StartError};
pub use exec::{ExecExit, ExecHandle, ExecSpec, ExecStdio};
pub use freeze::Frozen;
pub use liveness::EndWatch;
pub use processes::RunningBundle;

use crate::proto::{Phase, Request, Response, ShimStatus};
use crate::{Bundle, Exit, Stats};
use conn::Conn;
use error::unexpected;
use oci_spec::runtime::LinuxResources;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

/// How a shim is started.
#[derive(Debug, Clone)]
pub struct SpawnOptions {
    /// The program that calls [`crate::shim_main`] when its first argument is `shim`.
    pub exe: PathBuf,
    /// The directory with `config.json` and `shoal.json`.
    pub bundle: PathBuf,
    /// Timeout for creating the container. When it expires, the shim is killed and everything is
    /// undone.
    pub setup_timeout: Duration,
}

impl SpawnOptions {
    /// Default of `setup_timeout`.
    pub const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

    /// Default options for running the container of `bundle` with the shim program `exe`.
    pub fn new(exe: impl Into<PathBuf>, bundle: impl Into<PathBuf>) -> Self {
        Self { exe: exe.into(), bundle: bundle.into(), setup_timeout: Self::SETUP_TIMEOUT }
    }
}

/// The state in which a bundle's container was found.
#[derive(Debug)]
pub enum Existing {
    /// The shim is alive. The container may be running, waiting to be started, or exited but not
    /// yet deleted. The shim may be uncontrollable: see [`ShimHandle::fault`].
    Alive(ShimHandle),
    /// The shim is gone, and has left a record of how the container ended.
    Exited(Exit),
    /// The shim died without an exit record, because it was killed or the machine was rebooted.
    /// None of the container's processes is running.
    Lost,
    /// No shim has ever run this bundle.
    Absent,
}

/// A running shim. Cheap to clone; dropping it changes nothing for the container.
#[derive(Debug, Clone)]
pub struct ShimHandle {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    bundle: Bundle,
    shim_pid: u32,
    init_pid: u32,
    /// The connection for short requests. It is taken out during a request, so that a cancelled
    /// request drops the connection instead of leaving a partial response for the next request.
    control: Mutex<Option<Conn>>,
    fault: watch::Sender<Option<String>>,
    /// The container was killed together with its shim, which left no exit record.
    destroyed: AtomicBool,
    /// When the last freeze ended or, while the container is frozen, when the freeze times out.
    frozen_until: watch::Sender<Option<Instant>>,
}

/// A shim that has created nothing yet, and is waiting for its bundle. It exits when this is
/// dropped, or when the daemon dies.
#[derive(Debug)]
pub struct IdleShim {
    options: SpawnOptions,
    conn: Conn,
    child: tokio::process::Child,
    executable: launch::Executable,
}

impl IdleShim {
    /// Starts a shim, so that the kernel loads it while the bundle is written. The directory must
    /// exist.
    ///
    /// `new_pid_namespace` says whether the container will have its own PID namespace. If so, the
    /// shim gets a new one too. Otherwise the shim must not, because a process can only join a PID
    /// namespace below its own.
    ///
    /// # Errors
    /// The bundle already has a shim, or the program can't be started.
    pub async fn spawn(options: SpawnOptions, new_pid_namespace: bool) -> Result<Self, ShimError> {
        if let Existing::Alive(_) = ShimHandle::attach_existing(&options.bundle).await? {
            return Err(ShimError::AlreadyRunning { bundle: options.bundle });
        }
        match launch::launch(&options.exe, &Bundle::new(&options.bundle), new_pid_namespace).await {
            Ok((conn, child, executable)) => Ok(Self { options, conn, child, executable }),
            Err(source) => Err(ShimError::Spawn { exe: options.exe, source }),
        }
    }

    /// Creates the bundle's container without starting its program. Afterwards the namespaces exist
    /// and [`ShimHandle::pid`] is known.
    ///
    /// # Errors
    /// [`ShimError::Setup`] reports the stage that failed. A failed container leaves nothing
    /// behind.
    pub async fn create(self) -> Result<ShimHandle, ShimError> {
        let Self { options, mut conn, mut child, executable } = self;
        let bundle = Bundle::new(&options.bundle);
        let answer = async {
            conn.wake().await?;
            conn.recv::<Response>().await
        };
        let error = match timeout(options.setup_timeout, answer).await {
            Ok(Ok(Some((Response::Status(status), _)))) => match executable.seal() {
                Ok(()) => {
                    return Ok(ShimHandle::new(
                        bundle,
                        status.shim_pid,
                        status.init_pid,
                        Some(conn),
                    ));
                }
                Err(source) => ShimError::Spawn { exe: options.exe, source },
            },
            Ok(Ok(Some((Response::Failed(failure), _)))) => {
                // After a failed setup the shim cleans up and exits on its own, so only wait for
                // it.
                reap(&mut child, &bundle).await?;
                return Err(ShimError::Setup(failure));
            }
            Ok(Ok(Some(_))) => bundle.protocol(),
            Ok(Ok(None)) => bundle.lost(),
            Ok(Err(source)) => bundle.gone_or("hear from", source),
            Err(_) => ShimError::TimedOut {
                bundle: options.bundle,
                what: "create the container",
                after: options.setup_timeout,
            },
        };
        child.start_kill().map_err(|e| bundle.io("kill", e))?;
        reap(&mut child, &bundle).await?;
        recover::clean_up(&bundle).await?;
        Err(error)
    }

    /// Ends the shim, and returns when it is gone.
    ///
    /// # Errors
    /// The kernel refuses the signal.
    pub async fn abandon(mut self) -> Result<(), ShimError> {
        self.child.kill().await.map_err(|e| Bundle::new(self.options.bundle).io("kill", e))
    }
}

impl ShimHandle {
    /// Calls [`IdleShim::spawn`] and then [`IdleShim::create`], for a bundle that is already
    /// written.
    ///
    /// # Errors
    /// Any error from starting the shim or creating the container.
    pub async fn spawn(options: SpawnOptions) -> Result<Self, ShimError> {
        let new_pid_namespace = Bundle::new(&options.bundle).has_new_pid_namespace();
        IdleShim::spawn(options, new_pid_namespace).await?.create().await
    }

    /// The process id of the bundle's shim, if it is alive. The shim is not contacted.
    pub fn living_shim(bundle: &Path) -> Option<u32> {
        Some(processes::living(&Bundle::new(bundle)).ok()??.shim_pid)
    }

    fn new(bundle: Bundle, shim_pid: u32, init_pid: u32, conn: Option<Conn>) -> Self {
        Self {
            inner: Arc::new(Inner {
                bundle,
                shim_pid,
                init_pid,
                fault: watch::Sender::new(None),
                destroyed: AtomicBool::new(false),
                frozen_until: watch::Sender::new(None),
                control: Mutex::new(conn),
            }),
        }
    }

    /// The host's process id of the container's first process.
    pub fn pid(&self) -> u32 {
        self.inner.init_pid
    }

    /// The shim's own process id.
    pub fn shim_pid(&self) -> u32 {
        self.inner.shim_pid
    }

    /// The container's directory.
    pub fn bundle(&self) -> &Bundle {
        &self.inner.bundle
    }

    /// Starts the container's program. Returns once it has been executed, or with the reason why it
    /// could not be.
    ///
    /// # Errors
    /// [`StartError::Failed`] if the program can't be executed. The container has then exited (its
    /// exit record has the same code), and must be removed with [`ShimHandle::delete`].
    pub async fn start(&self) -> Result<(), StartError> {
        Ok(self.done(&Request::Start).await?)
    }

    /// Sends `signal` to the first process, or to every process of the container.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] if the container has exited.
    pub async fn kill(&self, signal: i32, all: bool) -> Result<(), ShimError> {
        let request = Request::Kill { signal, all };
        if signal == libc::SIGKILL {
            self.enforce(&request).await
        } else {
            self.done(&request).await
        }
    }

    /// Freezes every process of the container.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] unless it is running.
    pub async fn pause(&self) -> Result<(), ShimError> {
        self.done(&Request::Pause).await
    }

    /// Thaws a paused container.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] unless it is paused.
    pub async fn resume(&self) -> Result<(), ShimError> {
        self.done(&Request::Resume).await
    }

    /// Sets the size of the container's terminal.
    ///
    /// # Errors
    /// [`ShimError::Invalid`] if the container has no terminal.
    pub async fn resize(&self, columns: u16, rows: u16) -> Result<(), ShimError> {
        self.done(&Request::Resize { columns, rows }).await
    }

    /// Whether the container is frozen by [`ShimHandle::pause`].
    ///
    /// # Errors
    /// When the shim can't be reached.
    pub async fn is_paused(&self) -> Result<bool, ShimError> {
        Ok(self.status().await?.phase == Phase::Paused)
    }

    /// Whether the container's program was started and has not ended.
    ///
    /// # Errors
    /// When the shim can't be reached.
    pub async fn is_running(&self) -> Result<bool, ShimError> {
        let phase = self.status().await?.phase;
        Ok(matches!(phase, Phase::Running | Phase::Paused | Phase::Starting))
    }

    /// Runs another process in the container. It shares the container's namespaces, cgroup and
    /// seccomp filter, and takes its capabilities, user and environment from `spec`.
    ///
    /// # Errors
    /// [`ShimError::Setup`] when it can't be executed.
    pub async fn exec(&self, spec: ExecSpec) -> Result<ExecHandle, ShimError> {
        self.supervised(exec::start(self.inner.bundle.clone(), spec, false)).await
    }

    /// Like [`ShimHandle::exec`], but any daemons that the process starts are killed when it exits.
    ///
    /// # Errors
    /// [`ShimError::Setup`] when it can't be executed.
    pub async fn probe(&self, spec: ExecSpec) -> Result<ExecHandle, ShimError> {
        self.supervised(exec::start(self.inner.bundle.clone(), spec, true)).await
    }

    /// Follows the live output, and optionally writes input. Earlier output is available only from
    /// the log.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] if the container has exited.
    pub async fn attach(&self, options: AttachOptions) -> Result<AttachStreams, ShimError> {
        self.supervised(attach::start(self.inner.bundle.clone(), options)).await
    }

    /// Sets the fencing deadline, in `CLOCK_BOOTTIME` nanoseconds. `None` removes the deadline.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] when the deadline has already passed.
    pub async fn renew_deadline(&self, boottime_deadline_ns: Option<u64>) -> Result<(), ShimError> {
        let boottime_ns = boottime_deadline_ns;
        self.done(&Request::RenewDeadline { boottime_ns }).await
    }

    /// Reads the counters.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] if the container has exited.
    pub async fn stats(&self) -> Result<Stats, ShimError> {
        match self.call(&Request::Stats).await? {
            Response::Stats(stats) => Ok(stats),
            other => Err(self.unexpected(other)),
        }
    }

    /// Changes the limits of the running container. Limits that `resources` omits are unchanged.
    ///
    /// # Errors
    /// [`ShimError::Kernel`] when a limit can't be set, for example below the current usage.
    pub async fn update_resources(&self, resources: &LinuxResources) -> Result<(), ShimError> {
        let resources = serde_json::to_string(resources)
            .map_err(|source| ShimError::Encode { what: "resources", source })?;
        self.done(&Request::Update { resources }).await
    }

    /// Removes everything that the shim created (cgroups, socket, run files), and stops the shim.
    /// The container must have exited, unless `force` is set, which kills it first. Returns when
    /// the shim process is gone. The exit record is removed too.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] when the container still runs.
    pub async fn delete(&self, force: bool) -> Result<(), ShimError> {
        let request = Request::Delete { force };
        let deleted = if force { self.enforce(&request).await } else { self.done(&request).await };
        if force && matches!(deleted, Err(ShimError::Lost { .. })) {
            recover::clean_up(&self.inner.bundle).await?;
        }
        deleted?;
        recover::wait_for_end(&self.inner.bundle, self.inner.shim_pid).await
    }

    async fn status(&self) -> Result<ShimStatus, ShimError> {
        match self.call(&Request::Status).await? {
            Response::Status(status) => Ok(status),
            other => Err(self.unexpected(other)),
        }
    }

    async fn done(&self, request: &Request) -> Result<(), ShimError> {
        match self.call(request).await? {
            Response::Done => Ok(()),
            other => Err(self.unexpected(other)),
        }
    }

    async fn call(&self, request: &Request) -> Result<Response, ShimError> {
        Box::pin(self.supervised(self.exchange(request))).await
    }

    async fn exchange(&self, request: &Request) -> Result<Response, ShimError> {
        let bundle = &self.inner.bundle;
        let mut slot = self.inner.control.lock().await;
        let mut conn = match slot.take() {
            Some(conn) => conn,
            None => Conn::connect(bundle).map_err(|source| bundle.gone_or("connect to", source))?,
        };
        conn.send(request).await.map_err(|source| bundle.gone_or("ask", source))?;
        let answer = conn.recv().await.map_err(|source| bundle.gone_or("hear from", source))?;
        let (response, _) = answer.ok_or_else(|| bundle.lost())?;
        *slot = Some(conn);
        Ok(response)
    }

    fn unexpected(&self, response: Response) -> ShimError {
        self.diagnose(unexpected(&self.inner.bundle, response))
    }
}

async fn reap(child: &mut tokio::process::Child, bundle: &Bundle) -> Result<(), ShimError> {
    match child.wait().await {
        Ok(_) => Ok(()),
        Err(source) => Err(bundle.io("wait for", source)),
    }
}
