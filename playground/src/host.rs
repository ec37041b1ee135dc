//! One simulated host: starts its init process and its daemon, and runs commands in it.

use crate::error::PlaygroundError;
use crate::size::HostSize;
use crate::{cgroups, disk};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use shoal_overlay_net::{forget_floating_addresses, netns};
use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};
use tokio::process::{ChildStdin, Command};

/// The polling interval while waiting for a condition.
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// Longest time for a daemon to answer on its socket.
const DAEMON_START_MAX: Duration = Duration::from_secs(20);

/// The longest wait for the kernel to release a host's disk, including the images on it.
const DISK_RELEASE_MAX: Duration = Duration::from_secs(60);

/// Settings that vary between daemons.
#[derive(Debug, Clone, Default)]
pub struct DaemonOptions {
    /// Extra arguments of `shoal daemon`.
    pub args: Vec<String>,
}

/// A host.
#[derive(Debug, Serialize, Deserialize)]
pub struct Host {
    /// The host's name in the playground, which is also its host name.
    pub name: String,
    /// The host's address on the switch. With 0.0.0.0, its daemon chooses the address to advertise.
    pub address: Ipv4Addr,
    /// The directory that holds the host's `data`, `run` and `daemon.log`.
    pub dir: PathBuf,
    /// The `shoal` program.
    pub exe: PathBuf,
    /// The path at which the host's network namespace is pinned.
    pub netns: PathBuf,
    /// The parent cgroup of the host's containers, relative to the root of each hierarchy.
    pub cgroup_parent: String,
    /// The pid of the host's init process, while the host is up.
    pub init_pid: Option<i32>,
    /// The pid of the host's daemon as seen from outside the host, if one was started.
    pub daemon_pid: Option<i32>,
    /// Whether the host's data root is a separate file system, which only the host sees. See
    /// [`crate::Cluster::give_disk`].
    #[serde(default)]
    pub has_disk: bool,
    /// The host's resource limits. See [`crate::Cluster::resize`].
    #[serde(default)]
    pub size: HostSize,
    /// A pipe to the init process, which exits when the pipe is closed.
    #[serde(skip)]
    tether: Option<ChildStdin>,
}

impl Host {
    pub(crate) fn new(
        name: &str,
        address: Ipv4Addr,
        dir: PathBuf,
        exe: &Path,
        netns: PathBuf,
        cgroup_parent: String,
    ) -> Self {
        Self {
            name: name.to_owned(),
            address,
            dir,
            exe: exe.to_owned(),
            netns,
            cgroup_parent,
            init_pid: None,
            daemon_pid: None,
            has_disk: false,
            size: HostSize::default(),
            tether: None,
        }
    }

    /// Path of its daemon's socket, usable from outside of the host.
    pub fn socket(&self) -> PathBuf {
        self.dir.join("run/shoal.sock")
    }

    /// Path of its daemon's log.
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("daemon.log")
    }

    fn disk_image(&self) -> PathBuf {
        self.dir.join("disk.ext4")
    }

    fn failed(&self, action: &str) -> impl FnOnce(std::io::Error) -> PlaygroundError {
        let action = action.to_owned();
        let host = self.name.clone();
        move |err| PlaygroundError::Process { action, host, err }
    }

    /// Powers the host on, which starts its init process but not its daemon. A tethered host exits
    /// with the process that started it.
    ///
    /// # Errors
    /// Fails if the host's namespaces can't be created.
    pub async fn power_on(&mut self, tethered: bool) -> Result<(), PlaygroundError> {
        for dir in [self.dir.join("data"), self.dir.join("run")] {
            std::fs::create_dir_all(&dir).map_err(|err| PlaygroundError::File {
                action: "make",
                path: dir,
                err,
            })?;
        }
        let mut command = Command::new(&self.exe);
        command.args(["playground", "host-init", "--hostname", &self.name, "--netns"]);
        command.arg(&self.netns);
        if tethered {
            command.arg("--tethered");
        }
        let stdin = if tethered { Stdio::piped() } else { Stdio::null() };
        command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(self.failed("start the init"))?;
        self.tether = child.stdin.take();
        let output = child.wait_with_output().await.map_err(self.failed("start the init"))?;
        let output = self.checked("shoal playground host-init", output)?;
        self.init_pid = String::from_utf8_lossy(&output.stdout).trim().parse().ok();
        if let Some(pid) = self.init_pid {
            self.size.impose(&self.cgroup_parent, pid).map_err(self.failed("set the limits"))?;
        }
        if self.has_disk {
            self.wait_for_disk().await?;
            let mut mount = self.command(["mount", "-t", "ext4", "-o", "loop,noinit_itable"]);
            mount.arg(self.disk_image()).arg(self.dir.join("data"));
            self.run_tool("mount", &mut mount).await?;
        }
        Ok(())
    }

    /// Moves the data root of a host that is off onto a new disk.
    pub(crate) async fn make_disk(&mut self) -> Result<(), PlaygroundError> {
        let data = self.dir.join("data");
        let image = std::fs::File::create_new(self.disk_image());
        image
            .and_then(|file| file.set_len(self.size.disk_bytes.unwrap_or(disk::DISK_BYTES)))
            .map_err(self.failed("make a disk"))?;
        let mut format = Command::new("mkfs.ext4");
        // The block size is fixed, because a small disk would get blocks of 1 KiB, which no server
        // has.
        format.args(["-b", "4096"]);
        format.args(["-q", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1", "-d"]);
        self.run_tool("mkfs.ext4", format.arg(&data).arg(self.disk_image())).await?;
        self.has_disk = true;
        std::fs::remove_dir_all(data).map_err(self.failed("remove the old data root"))
    }

    /// Waits until no loop device is attached to the disk. Until then, a mount would get the file
    /// system that was shut down.
    async fn wait_for_disk(&self) -> Result<(), PlaygroundError> {
        let what = format!("the release of the disk of host `{}`", self.name);
        wait_until_async(&what, DISK_RELEASE_MAX, async || {
            let mut list = Command::new("losetup");
            let devices = self.run_tool("losetup", list.arg("-j").arg(self.disk_image())).await?;
            Ok(if devices.is_empty() { Ok(()) } else { Err(devices) })
        })
        .await
    }

    async fn run_tool(&self, name: &str, tool: &mut Command) -> Result<String, PlaygroundError> {
        let output = tool.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let output = self.checked(name, output.map_err(self.failed(&format!("run `{name}`")))?)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Whether the process `pid` exists and belongs to this host. The second check is needed
    /// because the pid may have been reused.
    fn has(&self, pid: Option<i32>) -> bool {
        let namespace = |path: &Path| {
            let meta = std::fs::metadata(path).ok()?;
            Some((meta.dev(), meta.ino()))
        };
        let inside = pid.and_then(|pid| namespace(Path::new(&format!("/proc/{pid}/ns/net"))));
        inside.is_some() && inside == namespace(&self.netns)
    }

    /// Restarts a host that is off, or whose daemon has exited.
    ///
    /// # Errors
    /// Fails if the host and its daemon are both running already, or don't come up.
    pub async fn start(&mut self, daemon: &DaemonOptions) -> Result<(), PlaygroundError> {
        if !self.has(self.init_pid) {
            self.power_on(false).await?;
        } else if self.has(self.daemon_pid) {
            let text = format!("host `{}` is on and its daemon is running", self.name);
            return Err(PlaygroundError::State(text));
        }
        self.start_daemon(daemon).await
    }

    /// Simulates a power cut. Calls [`Self::strike`], and waits until all of the host's processes
    /// have exited.
    ///
    /// # Errors
    /// Fails if the host is not gone within ten seconds.
    pub async fn kill(&mut self) -> Result<(), PlaygroundError> {
        self.strike()?;
        self.wait_until_off().await
    }

    async fn wait_until_off(&mut self) -> Result<(), PlaygroundError> {
        let Some(pid) = self.init_pid.take() else {
            return Ok(());
        };
        self.tether = None;
        self.daemon_pid = None;
        // Keep thawing cgroups during the wait, because the daemon may have frozen another
        // container between the signal and its death.
        self.gone(pid, || cgroups::thaw_tree(&self.cgroup_parent)).await?;
        self.forget_addresses().await?;
        if self.has_disk { self.wait_for_disk().await } else { Ok(()) }
    }

    /// Removes the host's floating IPs. Its network namespace outlives the host, and must not keep
    /// responding on them.
    async fn forget_addresses(&self) -> Result<(), PlaygroundError> {
        // There is nothing to do if the namespace is gone, as in a partly removed playground.
        let Ok(netlink) = netns::connect_in(self.netns.clone()).await else { return Ok(()) };
        forget_floating_addresses(&netlink).await.map_err(|err| PlaygroundError::Network {
            action: format!("remove the floating IPs of host `{}`", self.name),
            err: Box::new(err),
        })
    }

    /// Forgets the host's processes after they were ended by other means.
    pub(crate) fn forget(&mut self) {
        self.init_pid = None;
        self.daemon_pid = None;
        self.tether = None;
    }

    /// Sends SIGKILL to the host's init, without waiting. The host counts as lost from this moment,
    /// although the kernel takes a while to tear down its namespaces. A host with its own disk
    /// loses its unsynced writes.
    ///
    /// # Errors
    /// When the disk can't be shut down, or the signal can't be sent.
    pub fn strike(&self) -> Result<(), PlaygroundError> {
        let cut = match self.init_pid.filter(|_| self.has_disk && self.has(self.init_pid)) {
            Some(pid) => disk::cut_power(pid, &self.dir.join("data")),
            None => Ok(()),
        };
        self.kill_init()?;
        cut.map_err(self.failed("cut the power"))
    }

    fn kill_init(&self) -> Result<(), PlaygroundError> {
        let Some(pid) = self.init_pid else { return Ok(()) };
        self.signal(pid, Signal::SIGKILL)?;
        cgroups::thaw_tree(&self.cgroup_parent);
        Ok(())
    }

    /// Sends SIGKILL to the daemon only. Containers and the rest of the host keep running.
    ///
    /// # Errors
    /// Fails if the daemon does not exit within five seconds.
    pub async fn kill_daemon(&mut self) -> Result<(), PlaygroundError> {
        self.end_daemon(Signal::SIGKILL).await
    }

    /// Sends SIGTERM to the daemon only, and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the daemon does not exit within five seconds.
    pub async fn stop_daemon(&mut self) -> Result<(), PlaygroundError> {
        self.end_daemon(Signal::SIGTERM).await
    }

    /// Shuts the host down cleanly: its daemon stops all containers, its disk is synced, and it is
    /// powered off.
    ///
    /// # Errors
    /// Fails if the daemon or the host does not exit within ten seconds.
    pub async fn shut_down(&mut self) -> Result<(), PlaygroundError> {
        self.end_daemon(Signal::SIGPWR).await?;
        self.kill_init()?;
        self.wait_until_off().await
    }

    async fn end_daemon(&mut self, signal: Signal) -> Result<(), PlaygroundError> {
        let Some(pid) = self.daemon_pid.take() else {
            return Ok(());
        };
        self.signal(pid, signal)?;
        self.gone(pid, || {}).await
    }

    /// Sends a signal to its daemon, SIGSTOP for example.
    ///
    /// # Errors
    /// Fails if the daemon is not running.
    pub fn signal_daemon(&self, signal: Signal) -> Result<(), PlaygroundError> {
        self.daemon_pid.map_or(Ok(()), |pid| self.signal(pid, signal))
    }

    fn signal(&self, pid: i32, signal: Signal) -> Result<(), PlaygroundError> {
        match kill(Pid::from_raw(pid), signal) {
            Ok(()) | Err(nix::errno::Errno::ESRCH) => Ok(()),
            Err(errno) => Err(self.failed("send a signal")(errno.into())),
        }
    }

    /// Waits until a process is gone or is a zombie. A zombie counts, because the playground is not
    /// always the parent that could reap it. `meanwhile` is called after each check that finds the
    /// process still there.
    async fn gone(&self, pid: i32, meanwhile: impl Fn()) -> Result<(), PlaygroundError> {
        let ended = || {
            let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else {
                return true;
            };
            let is_dead = stat
                .rsplit(')')
                .next()
                .is_some_and(|rest| rest.trim_start().starts_with(['Z', 'X']));
            // Also wait for the process's other threads, because a zombie's sockets still accept
            // connections until those have exited.
            let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
            is_dead && threads.map_or(0, Iterator::count) <= 1
        };
        let what = format!("the exit of process {pid} on host `{}`", self.name);
        wait_until(&what, Duration::from_secs(10), || {
            if ended() {
                return Ok(());
            }
            meanwhile();
            Err("it is still running")
        })
        .await
    }

    /// The command that runs `argv` in this host.
    pub fn command<S: AsRef<OsStr>>(&self, argv: impl IntoIterator<Item = S>) -> Command {
        self.enter(false, argv)
    }

    fn enter<S: AsRef<OsStr>>(&self, detach: bool, argv: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(&self.exe);
        command.args(["playground", "enter", "--init-pid"]);
        command.arg(self.init_pid.unwrap_or(0).to_string());
        if detach {
            command.arg("--detach");
        }
        command.arg("--").args(argv);
        command
    }

    /// Runs a command in this host and returns its output.
    ///
    /// # Errors
    /// [`PlaygroundError::Command`] when it ends with an error.
    pub async fn run<S: AsRef<OsStr>>(
        &self,
        argv: impl IntoIterator<Item = S>,
    ) -> Result<String, PlaygroundError> {
        let mut command = self.command(argv);
        self.run_tool(&format!("{:?}", command.as_std()), &mut command).await
    }

    /// Returns the command that runs the `shoal` client with `args` against this host's daemon.
    pub fn client<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(&self.exe);
        command.arg("--host").arg(format!("unix://{}", self.socket().display())).args(args);
        command
    }

    /// Runs the `shoal` client against this host's daemon and returns its standard output.
    ///
    /// # Errors
    /// [`PlaygroundError::Command`] when it ends with an error.
    pub async fn shoal<S: AsRef<OsStr>>(
        &self,
        args: impl IntoIterator<Item = S>,
    ) -> Result<String, PlaygroundError> {
        let mut command = self.client(args);
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let output = output.map_err(self.failed("run the client"))?;
        let words: Vec<_> = command.as_std().get_args().skip(2).collect();
        let line = words
            .iter()
            .fold("shoal".to_owned(), |line, word| format!("{line} {}", word.to_string_lossy()));
        let output = self.checked(&line, output)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn checked(&self, command: &str, output: Output) -> Result<Output, PlaygroundError> {
        use std::os::unix::process::ExitStatusExt;
        if output.status.success() {
            return Ok(output);
        }
        let signal = || output.status.signal().map_or(-1, |signal| 128 + signal);
        Err(PlaygroundError::Command {
            command: command.to_owned(),
            host: self.name.clone(),
            code: output.status.code().unwrap_or_else(signal),
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        })
    }

    /// Starts the daemon and waits until it answers.
    ///
    /// # Errors
    /// When it does not answer; the end of its log is in the error.
    pub async fn start_daemon(&mut self, options: &DaemonOptions) -> Result<(), PlaygroundError> {
        let log =
            OpenOptions::new().create(true).append(true).open(self.log_path()).map_err(|err| {
                PlaygroundError::File { action: "open", path: self.log_path(), err }
            })?;
        let exe = self.exe.clone().into_os_string();
        let mut argv = vec![exe, "daemon".into()];
        let pairs = [
            ("--data-root", self.dir.join("data").into_os_string()),
            ("--run-root", self.dir.join("run").into_os_string()),
            ("--socket", self.socket().into_os_string()),
            ("--cgroup-parent", self.cgroup_parent.clone().into()),
        ];
        for (name, value) in pairs {
            argv.extend([name.into(), value]);
        }
        if !self.address.is_unspecified() {
            argv.extend(["--advertise-addr".into(), self.address.to_string().into()]);
        }
        argv.extend(options.args.iter().map(Into::into));
        let mut command = self.enter(true, argv);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::from(log));
        // The command prints the daemon's pid to standard output, and the daemon itself logs to
        // standard error.
        let mut child = command.spawn().map_err(self.failed("start the daemon"))?;
        let pid = read_line(&mut child).await.map_err(self.failed("start the daemon"))?;
        child.wait().await.map_err(self.failed("start the daemon"))?;
        let pid = pid.trim().parse::<i32>().ok();
        self.daemon_pid = pid;
        self.wait_for_daemon().await
    }

    async fn wait_for_daemon(&self) -> Result<(), PlaygroundError> {
        let what = format!("a response from the daemon on host `{}`", self.name);
        let answered = wait_until(&what, DAEMON_START_MAX, || ping(&self.socket()));
        answered.await.map_err(|error| match error {
            PlaygroundError::TimedOut { what, seconds, last } => {
                let log = std::fs::read_to_string(self.log_path()).unwrap_or_default();
                let tail: Vec<_> = log.lines().rev().take(10).collect();
                let tail = tail.into_iter().rev().collect::<Vec<_>>().join("\n");
                PlaygroundError::TimedOut { what, seconds, last: format!("{last}\n{tail}") }
            }
            other => other,
        })
    }
}

async fn read_line(child: &mut tokio::process::Child) -> std::io::Result<String> {
    use tokio::io::{AsyncBufReadExt, BufReader};
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).await?;
    }
    Ok(line)
}

/// Polls `condition` until it is met. An inner error describes what was observed instead, and an
/// outer error aborts the wait.
pub(crate) async fn wait_until_async<T, Seen: ToString>(
    what: &str,
    at_most: Duration,
    mut condition: impl AsyncFnMut() -> Result<Result<T, Seen>, PlaygroundError>,
) -> Result<T, PlaygroundError> {
    let start = Instant::now();
    loop {
        let last = match condition().await? {
            Ok(value) => return Ok(value),
            Err(last) => last.to_string(),
        };
        if start.elapsed() > at_most {
            let seconds = at_most.as_secs();
            return Err(PlaygroundError::TimedOut { what: what.to_owned(), seconds, last });
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// Like [`wait_until_async`], for a synchronous condition.
pub(crate) async fn wait_until<T, Seen: ToString>(
    what: &str,
    at_most: Duration,
    mut condition: impl FnMut() -> Result<T, Seen>,
) -> Result<T, PlaygroundError> {
    wait_until_async(what, at_most, async || Ok(condition())).await
}

/// Sends `GET /_ping` to the daemon and waits for a response. Connecting is not enough, because the
/// socket accepts connections before the daemon is ready.
fn ping(socket: &std::path::Path) -> std::io::Result<()> {
    use std::io::{Read as _, Write as _};
    let mut stream = std::os::unix::net::UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(Duration::from_millis(200)))?;
    stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
    stream.read_exact(&mut [0])
}
