//! Opens a connection to a daemon: on a unix socket, by TCP with or without TLS, or through `ssh`.

use super::tls::TlsFiles;
use crate::error::{CliError, Result};
use crate::program::program_name;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::process::Command;
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tokio_util::io::InspectReader;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long `ssh` may take to deliver the last bytes of a connection that was dropped.
const SSH_LINGER: Duration = Duration::from_secs(2);

/// A daemon as the user names it.
pub(crate) struct Endpoint {
    pub(crate) host: String,
    /// The TLS files, which are only used for TCP.
    pub(crate) tls: Option<TlsFiles>,
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An endpoint that was understood.
pub(crate) struct Dialer {
    pub(crate) host: String,
    way: Transport,
}

enum Transport {
    Unix(String),
    Tcp {
        name: String,
        port: u16,
        tls: Option<TlsConnector>,
    },
    /// The arguments of `ssh`, up to the name of the remote client and its flags.
    Ssh(Vec<String>),
    /// All arguments of an `ssh` whose messages are not shown.
    QuietSsh(Vec<String>),
}

impl Dialer {
    pub(crate) fn new(Endpoint { host, tls }: &Endpoint) -> Result<Self> {
        let invalid = || {
            let expected =
                "expected unix://PATH, tcp://HOST[:PORT] or ssh://[USER@]HOST[:PORT][/SOCKET]";
            CliError::Usage(format!("`{host}` is not a valid daemon address: {expected}"))
        };
        let way = match host.split_once("://").unwrap_or(("tcp", host)) {
            ("unix", path) => Transport::Unix(path.to_owned()),
            ("ssh", rest) => Transport::Ssh(ssh_arguments(rest).ok_or_else(invalid)?),
            ("tcp", rest) => {
                let (name, port) = name_and_port(rest.trim_end_matches('/')).ok_or_else(invalid)?;
                let tls = tls.as_ref().map(TlsFiles::config).transpose()?;
                Transport::Tcp {
                    name: if name.is_empty() { "localhost" } else { name }.to_owned(),
                    port: port.unwrap_or(if tls.is_some() { 2376 } else { 2375 }),
                    tls: tls.map(|mut config| {
                        // Proxies with OpenSSL often fail to resume a session that has a client certificate.
                        config.resumption = rustls::client::Resumption::disabled();
                        Arc::new(config).into()
                    }),
                }
            }
            _ => return Err(invalid()),
        };
        Ok(Self { host: host.clone(), way })
    }

    /// For a caller that polls, and reports failures itself. The remote command must relay its standard streams.
    pub(crate) const fn quiet_ssh(host: String, arguments: Vec<String>) -> Self {
        Self { host, way: Transport::QuietSsh(arguments) }
    }

    /// Whether the daemon is on this machine.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.way, Transport::Unix(_))
    }

    /// If the daemon is reached through `ssh`: the command that runs its machine's client with these shell `words`.
    pub(crate) fn remote_shoal(&self, words: &str) -> Option<Command> {
        let Transport::Ssh(arguments) = &self.way else { return None };
        let mut ssh = Command::new("ssh");
        ssh.args(arguments).arg(words);
        Some(ssh)
    }

    pub(crate) async fn connect(&self) -> Result<Box<dyn Stream>> {
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.open()).await;
        opened.unwrap_or_else(|late| Err(late.into())).map_err(|err| {
            match (&self.way, err.kind()) {
                (Transport::Unix(_), io::ErrorKind::PermissionDenied) => {
                    CliError::Denied { socket: self.host.clone() }
                }
                _ => CliError::Connect { socket: self.host.clone(), cause: err.to_string() },
            }
        })
    }

    async fn open(&self) -> io::Result<Box<dyn Stream>> {
        match &self.way {
            Transport::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            Transport::Ssh(arguments) => Ok(Box::new(through_ssh(
                Command::new("ssh").args(arguments).arg("system dial-stdio"),
            )?)),
            Transport::QuietSsh(arguments) => Ok(Box::new(through_ssh(
                Command::new("ssh").args(arguments).stderr(Stdio::null()),
            )?)),
            Transport::Tcp { name, port, tls } => {
                let stream = TcpStream::connect((name.as_str(), *port)).await?;
                stream.set_nodelay(true)?;
                let Some(tls) = tls else { return Ok(Box::new(stream)) };
                let name = name.clone().try_into().map_err(io::Error::other)?;
                Ok(Box::new(tls.connect(name, stream).await?))
            }
        }
    }
}

fn name_and_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (name, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((name, port)) => (name, Some(port.parse().ok()?)),
        None => (text, None),
    };
    (!name.contains('/')).then(|| (name.trim_matches(['[', ']']), port))
}

/// From `[USER@]HOST[:PORT][/SOCKET]`. No part can become an option of `ssh`, or a command of the remote shell.
fn ssh_arguments(text: &str) -> Option<Vec<String>> {
    let (place, socket) = text.split_at(text.find('/').unwrap_or(text.len()));
    let (user, place) = place.rsplit_once('@').unwrap_or(("", place));
    let (name, port) = name_and_port(place).filter(|(name, _)| !name.is_empty())?;
    let mut words =
        vec!["-T".to_owned(), format!("-oConnectTimeout={}", CONNECT_TIMEOUT.as_secs())];
    words.extend((!user.is_empty()).then(|| format!("-l{user}")));
    words.extend(port.map(|port| format!("-p{port}")));
    let host = match socket {
        "" | "/" => String::new(),
        _ => format!(" --host=unix://{}", shlex::try_quote(socket).ok()?),
    };
    let command = format!("{}{host}", program_name());
    words.extend(["--".to_owned(), name.to_owned(), command]);
    Some(words)
}

fn through_ssh(ssh: &mut Command) -> io::Result<impl Stream + use<>> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    ssh.stdin(theirs.try_clone()?).stdout(theirs);
    // SAFETY: prctl(2) may be called between fork and exec.
    unsafe { ssh.pre_exec(|| Ok(set_pdeathsig(Signal::SIGTERM)?)) };
    let mut child = ssh
        .kill_on_drop(true)
        .spawn()
        .map_err(|err| io::Error::other(format!("failed to run `ssh`: {err}")))?;
    ours.set_nonblocking(true)?;
    // `ssh` takes a closed connection for the end of its input, and would wait for ever on a log that is silent.
    let (in_use, dropped) = oneshot::channel::<()>();
    shoal_spawn::spawn(async move {
        let abandoned = async {
            drop(dropped.await);
            tokio::time::sleep(SSH_LINGER).await;
        };
        tokio::select! {
            _ = child.wait() => {}
            () = abandoned => {}
        }
    });
    Ok(InspectReader::new(UnixStream::from_std(ours)?, move |_| {
        let _held = &in_use;
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_addresses_inject_nothing() {
        let words = |text| ssh_arguments(text).unwrap()[2..].join("|");
        assert_eq!(words("me@[::1]:22"), "-lme|-p22|--|::1|shoal");
        assert_eq!(words("-oX/a;b"), "--|-oX|shoal --host=unix://'/a;b'");
        assert_eq!(ssh_arguments("me@").or(ssh_arguments("host:port")), None);
    }
}
