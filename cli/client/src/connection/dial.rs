//! The handle to one daemon: on a unix socket, by TCP with or without TLS, at an access port, or
//! through `ssh`.
//!
//! *Invariants:* a request that fails with [`CliError::Connect`], [`CliError::WrongServer`] or
//! [`CliError::Denied`] has not reached the daemon.
//! No request is sent with a [`Limit`] that the daemon has not confirmed on that same connection.

use super::access_port::{PortAccess, TOKEN_VARIABLE};
use super::login::{LOGIN_MAX, Login};
use super::multiplex::{self, Multiplexer};
use super::pool::{self, Body, Pool};
use super::relay::{Relay, Slot};
use super::stream::Stream;
use super::tls::TlsFiles;
use crate::error::{CliError, Result};
use crate::program::program_name;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use shoal_model::access::port::SERVER_NAME;
use shoal_model::primitives::error::chain;
use shoal_transport::login_text::Link;
use shoal_wire::v1::limit::{LIMIT_HEADER, Limit};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;

const CONNECT_MAX: Duration = Duration::from_secs(30);

/// Opens a connection to the daemon that runs in this same process.
pub(crate) type Connect = Arc<dyn Fn() -> io::Result<UnixStream> + Send + Sync>;

/// A daemon's address and connection settings, as the user has given them.
pub(crate) struct Endpoint {
    pub(crate) host: String,
    /// The TLS files, which are only used for TCP.
    pub(crate) tls: Option<TlsFiles>,
    /// Set if `host` is a cluster's access port.
    pub(crate) port: Option<PortAccess>,
}

impl Endpoint {
    /// A daemon that needs neither TLS nor a login.
    pub(crate) const fn plain(host: String) -> Self {
        Self { host, tls: None, port: None }
    }
}

/// A parsed endpoint that can open connections. It connects lazily.
///
/// Keep the dialer for as long as the machine may be needed: it owns the ssh session that all
/// requests share, and rate-limits login attempts. If a request is cancelled, its login continues,
/// and serves a later request.
pub(crate) struct Dialer {
    pub(crate) host: String,
    way: Transport,
    pool: Arc<Pool>,
    /// Held by the request that is next in line for a connection.
    turn: Mutex<()>,
}

enum Transport {
    Unix(String),
    InDaemon(Connect),
    Session(Mutex<Multiplexer>),
    Tcp {
        name: String,
        port: u16,
        tls: Option<TlsConnector>,
    },
    Port {
        /// `HOST:PORT`.
        authority: String,
        login: PortLogin,
    },
    Ssh {
        relay: Box<Relay>,
        /// The remote client and its flags, unless the relay is a script.
        client: Option<String>,
    },
}

/// The connection settings that are the same for the access port of every manager in a cluster.
#[derive(Clone)]
struct PortLogin {
    tls: TlsConnector,
    /// Whether the server is verified by its pinned root CA, regardless of its address.
    is_pinned: bool,
    bearer: Option<HeaderValue>,
}

/// The connection that the next request uses.
enum Next {
    Idle(SendRequest<Body>),
    /// A new connection. It has a session slot only if the transport is ssh.
    New(Option<Slot>),
}

impl Dialer {
    pub(crate) fn new(Endpoint { host, tls, port }: &Endpoint) -> Result<Self> {
        if let Some(access) = port {
            let mut config = access.config(tls.as_ref())?;
            config.resumption = rustls::client::Resumption::disabled();
            let is_pinned = access.pin()?.is_some();
            let login =
                PortLogin { tls: Arc::new(config).into(), is_pinned, bearer: access.bearer()? };
            return Self::at_port(host, login);
        }
        let invalid = || {
            let expected =
                "expected unix://PATH, tcp://HOST[:PORT] or ssh://[USER@]HOST[:PORT][/SOCKET]";
            CliError::Usage(format!("`{host}` is not a valid daemon address: {expected}"))
        };
        let way = match host.split_once("://").unwrap_or(("tcp", host)) {
            ("unix", path) => Transport::Unix(path.to_owned()),
            ("ssh", rest) => {
                let (place, client) = ssh_arguments(rest).ok_or_else(invalid)?;
                let relay = Relay::new(Login::new(place), format!("{client} system dial-stdio"));
                Transport::Ssh { relay: Box::new(relay), client: Some(client) }
            }
            ("tcp", rest) => {
                let (name, port) = name_and_port(rest.trim_end_matches('/')).ok_or_else(invalid)?;
                let tls = tls.as_ref().map(TlsFiles::config).transpose()?;
                Transport::Tcp {
                    name: if name.is_empty() { "localhost" } else { name }.to_owned(),
                    port: port.unwrap_or(if tls.is_some() { 2376 } else { 2375 }),
                    tls: tls.map(|mut config| {
                        // Disable TLS session resumption, because proxies that use OpenSSL often
                        // fail to resume a session that has a client certificate.
                        config.resumption = rustls::client::Resumption::disabled();
                        Arc::new(config).into()
                    }),
                }
            }
            _ => return Err(invalid()),
        };
        Ok(Self::by(host.clone(), way))
    }

    fn at_port(host: &str, login: PortLogin) -> Result<Self> {
        let Some(Link { authority, .. }) = Link::parse(host) else {
            return Err(CliError::Usage(format!(
                "`{host}` is not a cluster's access port, which a login requires: set SHOAL_HOST \
                 to tcp://HOST:PORT, or unset {TOKEN_VARIABLE}"
            )));
        };
        Ok(Self::by(format!("tcp://{authority}"), Transport::Port { authority, login }))
    }

    /// Returns a dialer for another manager of the same cluster. For an access port, it uses the
    /// same credentials.
    pub(super) fn beside(&self, host: &str) -> Result<Self> {
        match &self.way {
            Transport::Port { login, .. } => Self::at_port(host, login.clone()),
            _ => Ok(Self::new(&Endpoint::plain(host.to_owned()))?.unattended()),
        }
    }

    /// Whether the daemon is reached at a cluster's access port.
    pub(crate) const fn is_access_port(&self) -> bool {
        matches!(self.way, Transport::Port { .. })
    }

    fn authorize(&self, request: &mut Request<Body>) {
        if let Transport::Port { login: PortLogin { bearer: Some(bearer), .. }, .. } = &self.way {
            request.headers_mut().insert(AUTHORIZATION, bearer.clone());
        }
    }

    /// Creates a dialer that runs `command` on the remote machine. The command must end in `system
    /// dial-stdio`.
    pub(crate) fn through(host: String, login: Login, command: &str) -> Self {
        let relay = Box::new(Relay::new(login, command.to_owned()));
        Self::by(host, Transport::Ssh { relay, client: None })
    }

    /// Creates a dialer for the daemon that runs in this same process.
    pub(crate) fn in_daemon(connect: Connect) -> Self {
        Self::by("this manager".to_owned(), Transport::InDaemon(connect))
    }

    /// Creates a dialer for the daemon that started this process. `session` is the socket that the
    /// daemon has passed to it.
    pub(crate) async fn in_session(session: UnixStream) -> io::Result<Self> {
        let mut session = tokio::io::BufReader::new(session);
        multiplex::greet(&mut session).await?;
        let streams = Multiplexer::start(Box::new(session)).await?;
        Ok(Self::by("this manager".to_owned(), Transport::Session(Mutex::new(streams))))
    }

    /// Whether this code runs in the daemon's own process.
    pub(crate) const fn is_in_daemon(&self) -> bool {
        matches!(self.way, Transport::InDaemon(_))
    }

    fn by(host: String, way: Transport) -> Self {
        Self { host, way, pool: Arc::default(), turn: Mutex::default() }
    }

    /// Makes `ssh` non-interactive: it shows no prompts or output, and refuses a host whose key it
    /// does not know.
    pub(crate) fn unattended(mut self) -> Self {
        if let Transport::Ssh { relay, .. } = &mut self.way {
            relay.remote.login.is_unattended = true;
        }
        self
    }

    /// Whether the daemon is on this machine.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.way, Transport::Unix(_))
    }

    /// Whether the daemon is reached at a port, and not at one of its sockets.
    pub(crate) fn is_tcp(&self) -> bool {
        matches!(self.way, Transport::Tcp { .. } | Transport::Port { .. })
    }

    /// Returns the `ssh` command that runs `shoal` on the daemon's machine, with the shell `words`
    /// as its arguments. `None` if the daemon is not reached through `ssh`.
    pub(crate) fn remote_shoal(&self, words: &str) -> Option<Command> {
        let Transport::Ssh { relay, client: Some(client) } = &self.way else { return None };
        Some(relay.remote.login.command(&format!("{client} {words}")))
    }

    /// Sends a request, and waits for the response headers. There is no timeout, because
    /// `stop -t -1` or a large `cp` responds only when it is done. With a `limit`, the daemon
    /// restricts the request to that limit.
    ///
    /// After any error other than [`CliError::Connect`], [`CliError::WrongServer`] and
    /// [`CliError::Denied`], the daemon may have executed the request.
    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
        limit: Option<Limit>,
    ) -> Result<Response<Incoming>> {
        if let Some(limit) = limit {
            request.headers_mut().insert(LIMIT_HEADER, HeaderValue::from_static(limit.as_str()));
        }
        self.authorize(&mut request);
        loop {
            let (mut sender, is_new) = match self.idle_or_slot(limit).await {
                Next::Idle(sender) => (sender, false),
                Next::New(slot) => (self.begin_http(slot, limit).await?, true),
            };
            match sender.try_send_request(request).await {
                Ok(response) => {
                    if limit.is_some()
                        || self.is_access_port()
                        || self.relay().is_some_and(Relay::is_plain)
                    {
                        shoal_spawn::spawn(Arc::clone(&self.pool).keep(sender, limit));
                    }
                    return Ok(response);
                }
                Err(mut err) => match err.take_message().filter(|_| !is_new) {
                    Some(unsent) => request = unsent,
                    None => return Err(pool::failure(&self.host, &err.into_error())),
                },
            }
        }
    }

    /// Opens a dedicated connection for the caller. Over ssh, a daemon that is down may be detected
    /// only at the first read.
    pub(crate) async fn connect(&self) -> Result<Box<dyn Stream>> {
        self.connect_in(None).await
    }

    fn relay(&self) -> Option<&Relay> {
        if let Transport::Ssh { relay, .. } = &self.way { Some(relay) } else { None }
    }

    async fn idle_or_slot(&self, limit: Option<Limit>) -> Next {
        let Some(relay) = self.relay() else {
            return self.pool.take(limit).map_or(Next::New(None), Next::Idle);
        };
        let _turn = self.turn.lock().await;
        tokio::select! {
            biased;
            sender = self.pool.next(limit) => Next::Idle(sender),
            slot = relay.slot() => Next::New(Some(slot)),
        }
    }

    /// Starts HTTP on a connection, and negotiates the limit with a ping. A real request can't be
    /// used for that, because an older daemon would execute it before its response revealed that
    /// the limit was ignored.
    async fn begin_http(
        &self,
        slot: Option<Slot>,
        limit: Option<Limit>,
    ) -> Result<SendRequest<Body>> {
        let host = &self.host;
        let failed = |cause| CliError::Connect { socket: host.clone(), cause };
        let lost = |err: hyper::Error| failed(chain(&err));
        let mut sender = pool::handshake(self.connect_in(slot).await?).await.map_err(lost)?;
        let Some(limit) = limit else { return Ok(sender) };
        let limit = HeaderValue::from_static(limit.as_str());
        let mut ping = Request::new(Body::default());
        *ping.uri_mut() = Uri::from_static("/_ping");
        ping.headers_mut().insert(HOST, HeaderValue::from_static("shoal"));
        ping.headers_mut().insert(LIMIT_HEADER, limit.clone());
        self.authorize(&mut ping);
        let (answer, mut body) = sender.send_request(ping).await.map_err(lost)?.into_parts();
        if !answer.status.is_success() {
            return Err(failed(format!("it responded to a ping with {}", answer.status)));
        }
        if answer.headers.get(LIMIT_HEADER) != Some(&limit) {
            return Err(CliError::Refused(format!(
                "the daemon at `{host}` can't limit what the dashboard may do: upgrade it"
            )));
        }
        while body.frame().await.transpose().map_err(lost)?.is_some() {}
        sender.ready().await.map_err(lost)?;
        Ok(sender)
    }

    async fn connect_in(&self, slot: Option<Slot>) -> Result<Box<dyn Stream>> {
        let deadline = if self.relay().is_some() { LOGIN_MAX } else { CONNECT_MAX };
        let late = |_| Err(io::Error::other(format!("no answer within {} s", deadline.as_secs())));
        let opened = tokio::time::timeout(deadline, self.open(slot)).await;
        opened.unwrap_or_else(late).map_err(|err| match (&self.way, err.kind()) {
            (Transport::Unix(_), io::ErrorKind::PermissionDenied) => {
                CliError::Denied { socket: self.host.clone() }
            }
            _ => match self.wrong_server(&err) {
                Some(cause) => CliError::WrongServer { socket: self.host.clone(), cause },
                None => CliError::Connect { socket: self.host.clone(), cause: err.to_string() },
            },
        })
    }

    /// Explains `err` if it is a TLS failure. Such a failure means that some server is listening at
    /// the address.
    fn wrong_server(&self, err: &io::Error) -> Option<String> {
        let err = err.get_ref()?.downcast_ref::<rustls::Error>()?;
        let is_pinned = matches!(&self.way, Transport::Port { login, .. } if login.is_pinned);
        Some(match err {
            rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)
                if is_pinned =>
            {
                "the server is not the cluster that this login is for: check the address. If the \
                 cluster's root CA was replaced, ask an admin for a new invitation or token"
                    .to_owned()
            }
            rustls::Error::InvalidCertificate(_) => {
                format!(
                    "the server's certificate is not trusted ({err}): check the address and this \
                     computer's clock"
                )
            }
            _ => format!(
                "a server responds, but not with the daemon's TLS ({err}): check the address and \
                 the port"
            ),
        })
    }

    async fn open(&self, slot: Option<Slot>) -> io::Result<Box<dyn Stream>> {
        match &self.way {
            Transport::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
            Transport::InDaemon(connect) => Ok(Box::new(connect()?)),
            Transport::Session(streams) => streams.lock().await.open().await,
            Transport::Ssh { relay, .. } => match slot {
                Some(slot) => relay.open(slot).await,
                None => relay.open(relay.slot().await).await,
            },
            Transport::Port { authority, login } => {
                let stream = TcpStream::connect(authority.as_str()).await?;
                stream.set_nodelay(true)?;
                let own_name = name_and_port(authority).map_or("", |(name, _)| name);
                let name = if login.is_pinned { SERVER_NAME } else { own_name };
                let name = name.to_owned().try_into().map_err(io::Error::other)?;
                Ok(Box::new(login.tls.connect(name, stream).await?))
            }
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

/// Parses `[USER@]HOST[:PORT][/SOCKET]`. No part of the text can be interpreted as an `ssh` option,
/// or as a command of the remote shell.
///
/// Returns the arguments that name the machine, and the remote client with its flags.
fn ssh_arguments(text: &str) -> Option<(Vec<String>, String)> {
    let (place, socket) = text.split_at(text.find('/').unwrap_or(text.len()));
    let (user, place) = place.rsplit_once('@').unwrap_or(("", place));
    let (name, port) = name_and_port(place).filter(|(name, _)| !name.is_empty())?;
    let mut words = Vec::new();
    words.extend((!user.is_empty()).then(|| format!("-l{user}")));
    words.extend(port.map(|port| format!("-p{port}")));
    let host = match socket {
        "" | "/" => String::new(),
        _ => format!(" --host=unix://{}", shlex::try_quote(socket).ok()?),
    };
    words.extend(["--".to_owned(), name.to_owned()]);
    Some((words, format!("{}{host}", program_name())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_addresses_inject_nothing() {
        let words = |text| {
            let (place, client) = ssh_arguments(text).unwrap();
            format!("{}|{client}", place.join("|"))
        };
        assert_eq!(words("me@[::1]:22"), "-lme|-p22|--|::1|shoal");
        assert_eq!(words("-oX/a;b"), "--|-oX|shoal --host=unix://'/a;b'");
        assert_eq!(ssh_arguments("me@").or(ssh_arguments("host:port")), None);
    }
}
