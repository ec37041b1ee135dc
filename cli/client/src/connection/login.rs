//! How `ssh` is run: all calls for one machine share a login, and no session outlives this process.
//!
//! The login is OpenSSH's control master. It exits shortly after its last use, so consecutive
//! commands share it too. See docs/reference/client.md.

use super::config;
use nix::sys::signal::{SigSet, Signal};
use sha2::{Digest as _, Sha256};
use shoal_model::primitives::error::printable;
use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::time::Instant;

/// The exit code of `ssh` for its own errors.
const EXIT_SSH: i32 = 255;
/// The timeout of an ssh login. It is long because the user may have to type a passphrase.
pub(crate) const LOGIN_MAX: Duration = Duration::from_secs(300);
/// Minimum time between two login attempts. `ufw limit` blocks a client that connects six times in
/// 30 s.
pub(crate) const LOGIN_PAUSE: Duration = Duration::from_secs(7);
/// How long ssh's control master stays open after its last use. This exceeds the 30 s window in
/// which `ufw limit` counts connections, so commands can't trigger that limit at any rate.
const PERSIST_SECONDS: u32 = 35;
const PERSIST_VARIABLE: &str = "SHOAL_SSH_PERSIST";
/// How long a command waits for another command's ssh login, in order to share it. That is enough
/// for a high-latency link. A login that takes longer may be waiting for its user, or be stopped.
const TURN_WAIT_MAX: Duration = Duration::from_secs(5);
const TURN_POLL_PERIOD: Duration = Duration::from_millis(10);
/// Size limit for captured output. Only the tail of a longer output is kept.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// The most lines of ssh's error output that are shown. That is enough for the whole warning about
/// a changed host key.
const ERROR_LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 1_000;

const OPTIONS: [&str; 9] = [
    "-T",
    // No agent, display or Kerberos ticket is forwarded: a worker could log in to the managers with
    // them.
    "-a",
    "-x",
    "-k",
    "-oClearAllForwardings=yes",
    "-oConnectTimeout=15",
    // A connection counts as dead after 15 to 20 s without a response. A shorter timeout would kill
    // a terminal or a build whenever the Wi-Fi network changes.
    "-oServerAliveInterval=5",
    "-oServerAliveCountMax=3",
    "-oControlMaster=auto",
];

/// The ssh login settings for one machine. Equal values share one login, even across processes.
#[derive(Clone)]
pub(crate) struct Login {
    /// The `ssh` arguments that identify the machine. They come directly before the remote command.
    place: Vec<String>,
    /// If set, `ssh` shows no prompts, and refuses a host whose key it does not know.
    pub(super) is_unattended: bool,
}

impl Login {
    /// `place` holds the flags for user and port, `--`, and the host.
    pub(crate) const fn new(place: Vec<String>) -> Self {
        Self { place, is_unattended: false }
    }

    /// Builds the `ssh` command that runs `line` in the remote user's login shell.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut ssh = self.ssh();
        ssh.args(&self.place).arg(line);
        ssh
    }

    /// Lets only one of several concurrently started commands log in, and makes the others wait
    /// until they can share that login. That one command gets a lock, which it keeps until its
    /// session has started. The others wait for [`TURN_WAIT_MAX`] at most.
    pub(super) async fn take_turn(&self) -> Option<File> {
        let machine = hex::encode(&Sha256::digest(self.place.join(" ").as_bytes())[..8]);
        let path = control_path()?.replace("%C", &format!("{machine}.lock"));
        let lock = File::create(path).ok()?;
        if lock.try_lock().is_ok() {
            return Some(lock);
        }
        let end = Instant::now() + TURN_WAIT_MAX;
        while matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock))
            && Instant::now() < end
        {
            tokio::time::sleep(TURN_POLL_PERIOD).await;
        }
        None
    }

    /// Makes the next command log in again. Running sessions continue. Returns whether there was a
    /// shared login. It blocks briefly, but needs no response from the machine.
    pub(crate) fn retire(&self) -> bool {
        let mut ssh = self.ssh();
        ssh.arg("-Ostop").args(&self.place);
        ssh.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        ssh.as_std_mut().status().is_ok_and(|status| status.success())
    }

    fn ssh(&self) -> Command {
        let chosen = config::variable(PERSIST_VARIABLE).and_then(|text| text.parse::<u32>().ok());
        // Use at least one second, because `ssh` treats 0 as no limit.
        let seconds = chosen.unwrap_or(PERSIST_SECONDS).max(1);
        let mut ssh = Command::new("ssh");
        ssh.args(OPTIONS).arg(format!("-oControlPersist={seconds}"));
        ssh.arg(format!("-oControlPath={}", control_path().as_deref().unwrap_or("none")));
        if self.is_unattended {
            ssh.args(["-oBatchMode=yes", "-oStrictHostKeyChecking=yes"]);
        }
        ssh
    }
}

/// Returns the path pattern for ssh's control sockets. `None` if no directory is available that
/// other users can't access.
fn control_path() -> Option<String> {
    let user = nix::unistd::geteuid().as_raw();
    // Don't use `$TMPDIR`, because on macOS it is too long for a socket path.
    let dir = format!("/tmp/shoal-ssh-{user}");
    // The error is ignored, because the directory may exist already. Whoever has made it, its owner
    // and mode are checked below.
    drop(std::fs::DirBuilder::new().mode(0o700).create(&dir));
    let found = std::fs::symlink_metadata(&dir).ok()?;
    if !found.is_dir() || found.uid() != user || found.mode() & 0o077 != 0 {
        return None;
    }
    // The socket's name includes a hash of these variables, so that a job with another ssh agent or
    // another `ssh` can't reuse this job's login.
    let mut setting = Sha256::new();
    for name in ["HOME", "PATH", "SSH_AUTH_SOCK", "DOCKER_CONFIG"] {
        setting.update(std::env::var_os(name).as_deref().map_or(&[][..], OsStr::as_encoded_bytes));
        setting.update([0]);
    }
    Some(format!("{dir}/{}-%C", hex::encode(&setting.finalize()[..4])))
}

/// A process that is ended when this value is dropped, or when this process dies in any way.
pub(crate) struct Tethered {
    pub(crate) child: Child,
    /// A shell that waits for EOF on a pipe from this process, to detect its death. macOS has no
    /// parent-death signal.
    guard: Option<Child>,
}

impl Tethered {
    pub(crate) fn spawn(command: Command) -> io::Result<Self> {
        let mut process = Self::spawn_loose(command)?;
        process.tie()?;
        Ok(process)
    }

    /// Starts the process without tying it to this one. Until it is [tied](Self::tie), it is not
    /// killed, and exits on its own.
    pub(super) fn spawn_loose(mut command: Command) -> io::Result<Self> {
        // Block SIGINT in the child. Ctrl-C is sent to all foreground processes, but `run` needs
        // its ssh connection to survive so that it can forward the signal.
        let interrupt = SigSet::from(Signal::SIGINT);
        // SAFETY: pthread_sigmask(3) may be called between fork and exec.
        unsafe { command.pre_exec(move || Ok(interrupt.thread_block()?)) };
        Ok(Self { child: command.spawn()?, guard: None })
    }

    pub(super) fn tie(&mut self) -> io::Result<()> {
        let (None, Some(id)) = (&self.guard, self.child.id()) else { return Ok(()) };
        let mut guard = Command::new("/bin/sh");
        guard.arg("-c").arg(format!("read -r line; kill {id}")).process_group(0);
        match guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            Ok(guard) => self.guard = Some(guard),
            Err(err) => return self.child.start_kill().and(Err(err)),
        }
        Ok(())
    }

    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        // The child's pid may be reused from now on, so the guard is killed before it can signal
        // that pid.
        drop(self.guard.as_mut().map(Child::start_kill));
        Ok(status)
    }
}

/// Whether `ssh` itself has failed, and not the command that it ran.
pub(crate) fn is_ssh_failure(status: ExitStatus) -> bool {
    status.code().is_none_or(|code| code == EXIT_SSH)
}

/// Reads a stream to its end, and keeps its last bytes. It may be cancelled and called again.
pub(crate) async fn read_tail(stream: &mut Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(stream) = stream else { return };
    let mut buffer = vec![0; 8 << 10];
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..count]);
        kept.drain(..kept.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
}

/// Returns the tail of the output of `ssh` or its command, made safe for a terminal.
pub(crate) fn last_lines(said: &[u8]) -> String {
    let text = String::from_utf8_lossy(said);
    let lines: Vec<_> = text.lines().collect();
    let last = lines.iter().skip(lines.len().saturating_sub(ERROR_LINES_MAX));
    let shown = last.map(|line| {
        let indent = line.bytes().take(LINE_CHARS_MAX).take_while(|byte| *byte == b' ').count();
        " ".repeat(indent) + &printable(line, LINE_CHARS_MAX)
    });
    shown.collect::<Vec<_>>().join("\n")
}

/// Like [`last_lines`], for a login that has failed.
pub(crate) fn login_failure(said: &[u8]) -> String {
    let text = last_lines(said);
    if !text.ends_with("Connection refused") {
        return text;
    }
    format!(
        "{text}\nEither sshd is not running on that host, or a firewall rate-limits logins: `ufw \
         limit` unblocks after 30 s without a login attempt."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_ends_with_its_tether() {
        let mut sleep = Command::new("sleep");
        sleep.arg("600").stdout(Stdio::piped());
        let mut process = Tethered::spawn(sleep).unwrap();
        let mut output = process.child.stdout.take();
        drop(process);
        let mut kept = Vec::new();
        let ended = read_tail(&mut output, &mut kept);
        tokio::time::timeout(Duration::from_secs(60), ended).await.unwrap();
    }

    #[tokio::test]
    async fn a_loose_process_finishes_its_work() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "cat; sleep 0.2; echo finished"]);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Tethered::spawn_loose(shell).unwrap();
        let mut output = process.child.stdout.take();
        drop(process);
        let mut kept = Vec::new();
        read_tail(&mut output, &mut kept).await;
        assert_eq!(kept, b"finished\n");
    }

    #[test]
    fn the_socket_of_a_login_fits_the_limit_of_macos() {
        // The path must fit in a socket address. `ssh` expands `%C` to 40 characters, and appends
        // 17 more while it creates the socket.
        assert!(control_path().unwrap().len() - 2 + 40 + 17 < 104);
    }

    #[test]
    fn a_machine_cannot_command_the_terminal() {
        assert_eq!(last_lines(b"one\x1b[2J\r\n  two\n"), "one [2J\n  two");
    }
}
