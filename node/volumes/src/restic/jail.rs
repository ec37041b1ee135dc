//! Runs a program in its own root file system. The program never outlives its caller.
//!
//! A repository is untrusted, and restic runs as root when it restores. So restic's root file
//! system is a read-only tmpfs with the system's libraries and the few paths that one call needs.
//! It has no `/proc`, whose links lead to other root file systems, and no usable devices. The ssh
//! key is stored in that tmpfs, which no other process can see.
//!
//! This confines the file paths that come from a repository to the jail. restic keeps its
//! capabilities, because it needs them to read and restore `trusted.*` attributes.

use super::refusal::Refusal;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use shoal_engine::sandbox::{Bind, Root, Sandbox};
use shoal_engine::{NodeGroup, oom_score};
use shoal_model::task::priority::Priority;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The system paths that a program needs to start, resolve host names and verify certificates.
const SYSTEM: &[&str] = &[
    "/usr",
    "/bin",
    "/lib",
    "/lib64",
    "/nix/store",
    "/etc/ld.so.cache",
    "/etc/passwd",
    "/etc/group",
    "/etc/hosts",
    "/etc/resolv.conf",
    "/etc/nsswitch.conf",
    "/etc/ssl",
    "/etc/pki",
    "/etc/ca-certificates",
];
/// The size of the program's `/tmp`.
const SCRATCH_BYTES_MAX: u64 = 1 << 30;
/// The file to which a child of the program may write its errors. restic drops the errors of an ssh
/// process that exits too quickly.
pub(super) const CHILD_LOG: &str = "/tmp/child.log";
/// The maximum number of bytes kept from the end of the standard error.
const STDERR_BYTES_MAX: usize = 8 << 10;
/// A program that reads and writes fewer bytes than this counts as inactive. Renewing a lock stays
/// below this threshold.
const ACTIVITY_BYTES_MIN: u64 = 128 << 10;
const ACTIVITY_PERIOD: Duration = Duration::from_secs(5);
const NICENESS: i32 = 5;
/// The I/O priority for background work: the lowest level of the class "best effort". In the class
/// "idle", restic would never finish while a database keeps the disk busy.
const IO_PRIORITY: libc::c_int = (2 << 13) | 7;

/// A program, together with everything that is visible inside its jail. It does not implement
/// `Debug`, because it contains credentials.
#[derive(Clone)]
pub(super) struct Jail {
    /// The program's path inside the jail.
    pub(super) program: &'static str,
    pub(super) args: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
    pub(super) binds: Vec<Bind>,
    pub(super) files: Vec<(&'static str, String)>,
    pub(super) hostname: String,
    /// Whether the program gets a low CPU and I/O priority.
    pub(super) gives_way: bool,
    /// The control group of the node whose tasks take priority over the program if `gives_way` is
    /// set.
    pub(super) node: Option<NodeGroup>,
}

/// A running program. Dropping it kills the program.
pub(super) struct Process {
    pid: Pid,
    stderr: ChildStderr,
    /// Receives the program's exit. Its `error_output` has only the content of [`CHILD_LOG`], and
    /// not yet the standard error.
    exit: oneshot::Receiver<Ended>,
    /// The program is reaped only after this is dropped, so `pid` never names another process.
    _reaper: mpsc::Sender<()>,
}

/// How a program has ended.
#[derive(Default)]
pub(super) struct Ended {
    /// The exit code, or `None` if a signal ended the program.
    pub(super) code: Option<i32>,
    /// The start of [`CHILD_LOG`], followed by the end of the program's standard error.
    pub(super) error_output: String,
}

type Started = (Process, ChildStdin, ChildStdout);

impl Jail {
    pub(super) async fn start(self) -> io::Result<Started> {
        let node = self.node.clone().filter(|_| self.gives_way);
        let (started, starting) = oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        // The program is started from a dedicated thread, because namespaces and priorities belong
        // to a thread. The kernel kills the program when this thread ends.
        std::thread::Builder::new().name("shoal-restic".to_owned()).spawn(move || {
            let _context = runtime.enter();
            match self.enter().and_then(|()| self.command().spawn()) {
                Ok(child) => attend(child, started),
                Err(err) => drop(started.send(Err(err))),
            }
        })?;
        let (process, stdin, stdout) = starting.await.map_err(io::Error::other)??;
        let pid = process.pid.as_raw();
        let ranking = shoal_spawn::spawn_blocking(move || {
            oom_score::set(pid, oom_score::of(Priority::Chore))?;
            node.map_or(Ok(()), |node| node.add_chore(pid.cast_unsigned()))
        });
        if let Ok(Err(err)) = ranking.await {
            tracing::debug!(%err, "failed to lower the priority of restic");
        }
        Ok((process, stdin, stdout))
    }

    /// Moves this thread into the new root.
    fn enter(&self) -> io::Result<()> {
        let mut root = Root::new();
        root.bind_existing(SYSTEM)?;
        self.binds.iter().try_for_each(|bind| root.bind(bind))?;
        self.files.iter().try_for_each(|(path, content)| root.file(path, content.as_bytes()))?;
        root.basic_devices();
        root.scratch_directory("/tmp", SCRATCH_BYTES_MAX)?;
        Sandbox::new().root(root).hostname(&self.hostname).enter()?;
        if self.gives_way {
            // SAFETY: both calls take integers and touch no memory. A failure only leaves the
            // priority as it is.
            unsafe {
                libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS);
                libc::syscall(libc::SYS_ioprio_set, 1, 0, IO_PRIORITY);
            }
        }
        Ok(())
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.program);
        command.args(&self.args).env_clear().envs(self.variables.iter().cloned()).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Sandbox::new().ends_with_parent().confine(&mut command);
        command
    }
}

/// Passes the started program to the caller, reports its exit, and reaps it.
fn attend(mut child: Child, started: oneshot::Sender<io::Result<Started>>) {
    let pid = Pid::from_raw(child.id().cast_signed());
    let (exited, exit) = oneshot::channel();
    let (_reaper, dropped) = mpsc::channel();
    let handles = || {
        let missing = || io::Error::other("a pipe is missing");
        let stderr = ChildStderr::from_std(child.stderr.take().ok_or_else(missing)?)?;
        let stdin = ChildStdin::from_std(child.stdin.take().ok_or_else(missing)?)?;
        let stdout = ChildStdout::from_std(child.stdout.take().ok_or_else(missing)?)?;
        Ok((Process { pid, stderr, exit, _reaper }, stdin, stdout))
    };
    let handles: io::Result<Started> = handles();
    if handles.is_err() {
        drop(child.kill());
    }
    drop(started.send(handles));
    let code = loop {
        match waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            Err(nix::errno::Errno::EINTR) => {}
            Ok(WaitStatus::Exited(_, code)) => break Some(code),
            _ => break None,
        }
    };
    // The log can be opened by its path in the jail, because this thread is still in the program's
    // root. A missing file is ignored, since most calls write no log.
    let mut log = Vec::new();
    drop(
        File::open(CHILD_LOG).and_then(|it| it.take(STDERR_BYTES_MAX as u64).read_to_end(&mut log)),
    );
    if exited.send(Ended { code, error_output: String::from_utf8_lossy(&log).into_owned() }).is_ok()
    {
        // Nothing is ever sent on this channel, so this waits until the `Process` is dropped.
        while dropped.recv().is_ok() {}
    }
    drop(child.wait());
}

impl Process {
    /// Waits for the program to exit. It times out only if the program is inactive for
    /// `silence_max`, never because the program is slow. With `ends_at_refusal`, restic is stopped
    /// rather than left to retry a deletion that the repository has refused.
    pub(super) async fn finish(
        &mut self,
        silence_max: Duration,
        mut ends_at_refusal: bool,
    ) -> Ended {
        let (mut error_output, mut chunk) = (Vec::new(), vec![0; STDERR_BYTES_MAX]);
        let pid = self.pid;
        let ending = async {
            while let Ok(count @ 1..) = self.stderr.read(&mut chunk).await {
                error_output.extend_from_slice(&chunk[..count]);
                error_output.drain(..error_output.len().saturating_sub(STDERR_BYTES_MAX));
                if ends_at_refusal
                    && let Some(refusal) = Refusal::find(&String::from_utf8_lossy(&error_output))
                {
                    ends_at_refusal = false;
                    end_after(refusal, pid);
                }
            }
            (&mut self.exit).await.unwrap_or_default()
        };
        let mut ended = tokio::select! {
            ended = ending => ended,
            () = silence(pid, silence_max) => {
                self.kill();
                error_output.extend(format!("\nnothing was transferred for {} s", silence_max.as_secs()).bytes());
                Ended::default()
            }
        };
        ended.error_output += &String::from_utf8_lossy(&error_output);
        ended
    }

    fn kill(&self) {
        // restic gets `SIGKILL`, because with time to wind down it could still save a snapshot of
        // files that are being removed.
        if let Err(err) = killpg(self.pid, Signal::SIGKILL) {
            tracing::trace!(%err, "restic had already exited");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Stops restic, but gives it time to delete its lock if it can. Its ssh process must keep running
/// until then.
fn end_after(refusal: Refusal, pid: Pid) {
    let sent = match refusal {
        Refusal::Lock => killpg(pid, Signal::SIGKILL),
        Refusal::Data => kill(pid, Signal::SIGINT),
    };
    if let Err(err) = sent {
        tracing::trace!(%err, "restic had already exited");
    }
}

/// Returns once the process has done almost no I/O for `limit`. Its output is no sign of activity:
/// some commands print nothing while they work, and others keep printing progress while they are
/// stalled.
async fn silence(pid: Pid, limit: Duration) {
    let mut since = Instant::now();
    let mut mark = 0;
    while since.elapsed() < limit {
        tokio::time::sleep(ACTIVITY_PERIOD).await;
        let counters = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        let counter =
            |name| counters.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        let moved =
            counter("rchar: ").zip(counter("wchar: ")).map(|(read, written)| read + written);
        // If the kernel lacks these I/O counters, the process is treated as active.
        if moved.is_none_or(|moved| moved >= mark + ACTIVITY_BYTES_MIN) {
            (since, mark) = (Instant::now(), moved.unwrap_or(mark));
        }
    }
}
