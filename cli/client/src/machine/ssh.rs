//! One login to a machine, which all commands and requests share.

use crate::connection::dial::Dialer;
use crate::connection::login::{self, LOGIN_MAX, Login, Tethered, last_lines, read_tail};
use crate::destination::Destination;
use crate::error::{CliError, Result};
use crate::wait::within;
use std::pin::pin;
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;

/// Timeout for a remote command. It is enough to send the binary over a slow link, or to stop
/// containers with long grace periods.
const COMMAND_MAX: Duration = Duration::from_secs(1_800);
/// How long to keep reading the messages of an `ssh` that has exited. A `ProxyCommand` may keep
/// their pipe open forever.
const LAST_WORDS_MAX: Duration = Duration::from_secs(2);

/// An ssh login to one machine. It stays open however long it is idle. If it breaks, the next
/// command logs in again.
pub(super) struct Ssh {
    pub(super) destination: Destination,
    pub(super) is_root: bool,
    /// Whether the user has been added to a group since this ssh login. Such a login lacks the
    /// group, so it is not kept for the next command.
    pub(super) is_outdated: AtomicBool,
    login: Login,
    _session: Tethered,
}

/// The result of a command that ran to its end.
pub(super) struct Output {
    pub(super) succeeded: bool,
    pub(super) stdout: String,
    /// The last lines of the command's standard error.
    pub(super) stderr: String,
}

impl Ssh {
    /// Logs in. `ssh` checks the host key, and shows any prompts on the terminal.
    pub(super) async fn connect(destination: &Destination) -> Result<Self> {
        let login = Login::new(destination.arguments());
        let mut session = spawn(&login, &shell("echo shoal:$(id -u); exec cat >/dev/null")?)?;
        let mut greeting = Vec::new();
        if let Some(stdout) = &mut session.child.stdout {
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
                Ok(Self {
                    destination,
                    is_root,
                    is_outdated: AtomicBool::new(false),
                    login,
                    _session: session,
                })
            }
            None if greeting.is_empty() => {
                let mut said = Vec::new();
                let reading = read_tail(&mut session.child.stderr, &mut said);
                timeout(LAST_WORDS_MAX, reading).await.unwrap_or_default();
                Err(CliError::Refused(format!(
                    "failed to log in with `ssh {}`:\n{}",
                    destination.url(),
                    login::login_failure(&said)
                )))
            }
            None => Err(CliError::Refused(format!(
                "the login shell prints text, but only commands may write to standard output: \
                 {greeting}"
            ))),
        }
    }

    /// Runs a command line of the user's login shell, with `input` on its standard input.
    pub(super) async fn run(&self, command: &str, input: &[u8]) -> Result<Output> {
        let mut ssh = spawn(&self.login, command)?;
        let stdin = ssh.child.stdin.take();
        let mut output = ssh.child.stdout.take();
        let mut errors = ssh.child.stderr.take();
        let feed = async move {
            if let Some(mut stdin) = stdin {
                // Ignore a write error: a command that stops reading has failed, and reports its
                // own reason.
                drop(stdin.write_all(input).await);
            }
        };
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        let all = async {
            let mut reading = pin!(read_tail(&mut errors, &mut stderr));
            let mut running = pin!(async {
                tokio::join!(feed, read_tail(&mut output, &mut stdout), ssh.wait()).2
            });
            let status = tokio::select! {
                () = &mut reading => running.await,
                status = &mut running => {
                    timeout(LAST_WORDS_MAX, reading).await.unwrap_or_default();
                    status
                }
            };
            status.map_err(CliError::io("wait for `ssh`"))
        };
        let status = within(COMMAND_MAX, all).await?;
        let stdout = String::from_utf8_lossy(&stdout).into_owned();
        let stderr = last_lines(&stderr);
        if login::is_ssh_failure(status) {
            return Err(CliError::Refused(format!(
                "the connection broke: run the same command again to finish the job\n{stderr}"
            )));
        }
        Ok(Output { succeeded: status.success(), stdout, stderr })
    }

    /// Reaches a daemon by `command`, which must relay its standard streams.
    pub(super) fn dialer(&self, command: &str) -> Dialer {
        Dialer::through(self.destination.url(), self.login.clone(), command)
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        if *self.is_outdated.get_mut() {
            self.login.retire();
        }
    }
}

/// Returns a command line that runs `script` with `sh`, regardless of the user's login shell. The
/// script must be one line.
pub(super) fn shell(script: &str) -> Result<String> {
    let quoted = shlex::try_quote(script).map_err(|err| CliError::Usage(err.to_string()))?;
    Ok(format!("sh -c {quoted}"))
}

fn spawn(login: &Login, line: &str) -> Result<Tethered> {
    let mut ssh = login.command(line);
    ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Tethered::spawn(ssh).map_err(CliError::io("run `ssh`"))
}
