//! One login to a machine, which all commands and requests share.

use crate::connection::dial::Dialer;
use crate::destination::Destination;
use crate::error::{CliError, Result};
use crate::wait::within;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, Command};

const OPTIONS: [&str; 9] = [
    "-T",
    // No agent, display or Kerberos ticket is forwarded: a worker could log in to the managers with them.
    "-a",
    "-x",
    "-k",
    "-oConnectTimeout=15",
    "-oServerAliveInterval=10",
    "-oServerAliveCountMax=3",
    "-oClearAllForwardings=yes",
    "-oControlPersist=no",
];
/// The exit code of `ssh` for its own errors.
const EXIT_SSH: i32 = 255;
/// Only the end of a longer output is kept.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// Enough for the whole warning about a changed host key.
const ERROR_LINES_MAX: usize = 20;
/// The user may have to type a passphrase.
const LOGIN_MAX: Duration = Duration::from_secs(300);
/// Enough to send the binary over a slow line, or to stop containers with long grace periods.
const COMMAND_MAX: Duration = Duration::from_secs(1_800);

/// The connection ends when this is dropped, or when this process dies. If it breaks, each command logs in by itself.
pub(super) struct Ssh {
    pub(super) destination: Destination,
    pub(super) is_root: bool,
    _master: Child,
    /// Holds the master's socket.
    dir: TempDir,
}

/// The result of a command that ran to its end.
pub(super) struct Output {
    pub(super) succeeded: bool,
    pub(super) stdout: String,
    /// The last lines.
    pub(super) stderr: String,
}

impl Ssh {
    /// `ssh` checks the host key, and asks its questions on the terminal.
    pub(super) async fn connect(destination: &Destination) -> Result<Self> {
        // Not in $TMPDIR, which may be too long for the path of a socket.
        let dir = tempfile::Builder::new()
            .prefix("shoal-ssh-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir_in("/tmp")
            .map_err(CliError::io("create a directory in /tmp"))?;
        let greet = shell("echo shoal:$(id -u); exec cat >/dev/null")?;
        let mut master = spawn(&arguments(destination, &dir, "yes", &greet))?;
        let stderr = shoal_spawn::spawn(tail(master.stderr.take()));
        let mut greeting = Vec::new();
        if let Some(stdout) = &mut master.stdout {
            let mut line = BufReader::new(stdout.take(200));
            let read = async {
                line.read_until(b'\n', &mut greeting).await.map_err(CliError::io("read from `ssh`"))
            };
            within(LOGIN_MAX, read).await?;
        }
        let greeting = String::from_utf8_lossy(&greeting);
        match greeting.trim_end().strip_prefix("shoal:") {
            Some(uid) => {
                let destination = destination.clone();
                let is_root = uid == "0";
                Ok(Self { destination, is_root, _master: master, dir })
            }
            None if greeting.is_empty() => {
                let said =
                    within(LOGIN_MAX, async { Ok(stderr.await.unwrap_or_default()) }).await?;
                Err(CliError::Refused(format!(
                    "failed to log in with `ssh {}`:\n{}",
                    destination.url(),
                    last_lines(&said)
                )))
            }
            None => Err(CliError::Refused(format!(
                "logging in prints a text, but only commands may write to standard output: {greeting}"
            ))),
        }
    }

    /// Runs a command line of the user's login shell, with `input` on its standard input.
    pub(super) async fn run(&self, command: &str, input: &[u8]) -> Result<Output> {
        let mut ssh = spawn(&arguments(&self.destination, &self.dir, "no", command))?;
        let stdin = ssh.stdin.take();
        let stdout = ssh.stdout.take();
        let stderr = ssh.stderr.take();
        let feed = async move {
            if let Some(mut stdin) = stdin {
                // A command that stops reading has failed, and says why.
                drop(stdin.write_all(input).await);
            }
        };
        let all = async { Ok(tokio::join!(feed, tail(stdout), tail(stderr), ssh.wait())) };
        let ((), stdout, stderr, status) = within(COMMAND_MAX, all).await?;
        let status = status.map_err(CliError::io("wait for `ssh`"))?;
        let stderr = last_lines(&stderr);
        if status.code().is_none_or(|code| code == EXIT_SSH) {
            return Err(CliError::Refused(format!(
                "the connection broke: run the same command again to finish the job\n{stderr}"
            )));
        }
        Ok(Output { succeeded: status.success(), stdout, stderr })
    }

    /// Reaches a daemon by `command`, which must relay its standard streams.
    pub(super) fn dialer(&self, command: &str) -> Dialer {
        let arguments = arguments(&self.destination, &self.dir, "no", command);
        Dialer::quiet_ssh(self.destination.url(), arguments)
    }
}

/// The command line that has `sh` run a script, whatever the login shell is. The script must be one line.
pub(super) fn shell(script: &str) -> Result<String> {
    let quoted = shlex::try_quote(script).map_err(|err| CliError::Usage(err.to_string()))?;
    Ok(format!("sh -c {quoted}"))
}

fn arguments(destination: &Destination, dir: &TempDir, master: &str, command: &str) -> Vec<String> {
    let mut words: Vec<String> = OPTIONS.map(str::to_owned).into();
    words.push(format!("-oControlMaster={master}"));
    words.push(format!("-oControlPath={}/socket", dir.path().display()));
    words.extend(destination.arguments());
    words.push(command.to_owned());
    words
}

fn spawn(arguments: &[String]) -> Result<Child> {
    let mut ssh = Command::new("ssh");
    ssh.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    ssh.kill_on_drop(true).spawn().map_err(CliError::io("run `ssh`"))
}

/// Reads a stream to its end.
async fn tail(stream: Option<impl AsyncRead + Unpin>) -> String {
    let Some(mut stream) = stream else { return String::new() };
    let (mut kept, mut buffer) = (Vec::new(), vec![0; 8 << 10]);
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..count]);
        kept.drain(..kept.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
    String::from_utf8_lossy(&kept).into_owned()
}

fn last_lines(text: &str) -> String {
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join("\n")
}
