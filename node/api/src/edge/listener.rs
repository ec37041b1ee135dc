//! Where the API listens, and who may connect: unix sockets by credentials, TCP by client
//! certificate only.
//!
//! The server sees every client as a unix stream with its [`Caller`]. A TLS client is relayed
//! through a socket pair.

use super::{peer, tls_relay};
use crate::caller::{Caller, Permission};
use crate::refusal::Refusals;
use crate::socket_file::SocketFile;
use crate::socket_keeper;
use http::StatusCode;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use shoal_spawn::JoinHandle;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

/// The maximum number of TLS clients that have not presented a certificate yet. Beyond that, the
/// oldest is dropped, so that unauthenticated clients can't exhaust file descriptors.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const SOCKET_MODE: u32 = 0o660;
/// The read-only socket is protected by its directory's permissions, not its own. This lets any
/// user in a container use the socket once it is mounted there.
const READ_ONLY_SOCKET_MODE: u32 = 0o666;
const READ_ONLY_DIRECTORY_MODE: u32 = 0o750;

/// An accepted connection and its authenticated caller.
pub(crate) type Client = (UnixStream, Caller);

/// Why a socket could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("another daemon is listening on `{0}`: stop it, or choose another socket with -H")]
    InUse(PathBuf),
    #[error(
        "the group `{0}` for the socket does not exist: create it with groupadd, or choose another --group"
    )]
    NoGroup(String),
    #[error(
        "the API gives root access to this machine, so TCP needs client certificates: set --tlsverify, \
         --tlscacert, --tlscert and --tlskey, or let clients use ssh://"
    )]
    NeedsTls,
    #[error("failed to use `{path}` for TLS: {reason}")]
    Tls { path: PathBuf, reason: String },
    #[error("failed to {action} `{address}`")]
    Socket {
        action: &'static str,
        address: String,
        #[source]
        err: io::Error,
    },
}

fn failed(action: &'static str, address: &str) -> impl Fn(io::Error) -> BindError + use<> {
    let address = address.to_owned();
    move |err| BindError::Socket { action, address: address.clone(), err }
}

/// The PEM files of a server that demands client certificates.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The file with the CAs that client certificates are verified against.
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl TlsFiles {
    fn acceptor(&self) -> Result<TlsAcceptor, BindError> {
        let bad = |path: &Path, err: &dyn std::fmt::Display| BindError::Tls {
            path: path.to_owned(),
            reason: err.to_string(),
        };
        let certificates = |path: &Path| -> Result<Vec<_>, BindError> {
            let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            all.map_err(|err| bad(path, &err))
        };
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.authority)?);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let clients = clients.build().map_err(|err| bad(&self.authority, &err))?;
        let chain = certificates(&self.certificate)?;
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(|err| bad(&self.key, &err))?;
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                config.with_client_cert_verifier(clients).with_single_cert(chain, key)
            });
        Ok(Arc::new(config.map_err(|err| bad(&self.certificate, &err))?).into())
    }
}

/// A listening socket. Clients wait in its backlog until a server starts accepting. Its
/// constructors must be called within a tokio runtime.
pub struct Listener {
    kind: Kind,
    /// The socket's path. Set only for a unix socket with full access.
    pub(crate) path: Option<PathBuf>,
}

enum Kind {
    Unix { listener: UnixListener, gid: u32 },
    ReadOnly(UnixListener),
    Tls { listener: TcpListener, acceptor: TlsAcceptor },
}

impl Listener {
    /// Listens at `socket` for root and `group`. The path refers to this listener until the
    /// [`SocketFile`] is dropped.
    pub fn unix(socket: &Path, group: Option<&str>) -> Result<(Self, SocketFile), BindError> {
        let gid = group_id(group)?;
        let (listener, file) = bind(socket, gid, SOCKET_MODE)?;
        let kind = Kind::Unix { listener, gid: gid.unwrap_or(0) };
        Ok((Self { kind, path: Some(socket.to_owned()) }, file))
    }

    /// Listens at `socket` for callers that may only read. The socket's directory must be used for
    /// nothing else: it is created if it is missing, and closed to all but root and `group`.
    pub fn read_only(socket: &Path, group: Option<&str>) -> Result<(Self, SocketFile), BindError> {
        let gid = group_id(group)?.unwrap_or_else(|| nix::unistd::getegid().as_raw());
        let directory = socket.parent().unwrap_or(socket);
        let failed = &failed("create", &directory.to_string_lossy());
        // Other users may traverse the parent directories, as with the engine's run root.
        std::fs::DirBuilder::new().recursive(true).mode(0o711).create(directory).map_err(failed)?;
        std::os::unix::fs::chown(directory, None, Some(gid)).map_err(failed)?;
        let mode = std::fs::Permissions::from_mode(READ_ONLY_DIRECTORY_MODE);
        std::fs::set_permissions(directory, mode).map_err(failed)?;
        let (listener, file) = bind(socket, Some(gid), READ_ONLY_SOCKET_MODE)?;
        Ok((Self { kind: Kind::ReadOnly(listener), path: None }, file))
    }

    /// Binds `HOST:PORT`.
    pub fn tcp(address: &str, tls: Option<&TlsFiles>) -> Result<Self, BindError> {
        let listener = std::net::TcpListener::bind(address).map_err(failed("bind", address))?;
        Self::adopt(listener.into(), tls)
    }

    /// Adopts a socket that is already listening. For a unix socket, the group that owns its file
    /// may use it.
    pub fn adopt(socket: OwnedFd, tls: Option<&TlsFiles>) -> Result<Self, BindError> {
        let failed = &failed("listen on", "fd://");
        let unix = std::os::unix::net::UnixListener::from(socket);
        unix.set_nonblocking(true).map_err(failed)?;
        let Ok(address) = unix.local_addr() else {
            let acceptor = tls.ok_or(BindError::NeedsTls)?.acceptor()?;
            let listener = TcpListener::from_std(OwnedFd::from(unix).into()).map_err(failed)?;
            return Ok(Self { kind: Kind::Tls { listener, acceptor }, path: None });
        };
        let path = address.as_pathname().map(Path::to_owned);
        let gid = path.as_ref().and_then(|path| path.metadata().ok()).map_or(0, |file| file.gid());
        let listener = UnixListener::from_std(unix).map_err(failed)?;
        Ok(Self { kind: Kind::Unix { listener, gid }, path })
    }

    /// Accepts connections, and sends those that may use the API to `clients`. Never returns.
    pub(crate) async fn admit(&self, clients: &mpsc::Sender<Client>) {
        let mut handshakes = VecDeque::new();
        let mut failing = false;
        let mut refusals = Refusals::default();
        loop {
            let accepted = self.admit_one(clients, &mut handshakes, &mut refusals).await;
            if let Err(err) = &accepted {
                // The daemon has most likely run out of file descriptors, which lasts until a
                // connection ends. Log only the first of consecutive failures.
                if !failing {
                    tracing::warn!(%err, "failed to accept a connection to the API socket");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            failing = accepted.is_err();
        }
    }

    async fn admit_one(
        &self,
        clients: &mpsc::Sender<Client>,
        handshakes: &mut VecDeque<JoinHandle<()>>,
        refusals: &mut Refusals,
    ) -> io::Result<()> {
        match &self.kind {
            Kind::Unix { listener, gid } => {
                let (stream, _) = listener.accept().await?;
                match peer::check(&stream, *gid) {
                    Ok(()) => pass_on(stream, Permission::Write, clients).await?,
                    Err(reason) => {
                        tracing::warn!(%reason, "refused a connection to the API socket");
                        refusals.send(stream, StatusCode::FORBIDDEN, &reason.to_string());
                    }
                }
            }
            Kind::ReadOnly(listener) => {
                pass_on(listener.accept().await?.0, Permission::Read, clients).await?;
            }
            Kind::Tls { listener, acceptor } => {
                let (stream, peer) = listener.accept().await?;
                handshakes.retain(|task| !task.is_finished());
                let surplus = (handshakes.len() + 1).saturating_sub(HANDSHAKES_MAX);
                handshakes.drain(..surplus).for_each(|oldest| oldest.abort());
                let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream));
                let clients = clients.clone();
                handshakes.push_back(shoal_spawn::spawn(async move {
                    match handshake.await.unwrap_or_else(|late| Err(late.into())) {
                        // The relay ends when either side closes or fails, so its result is of no
                        // interest.
                        Ok(stream) => drop(shoal_spawn::spawn(relay(stream, clients))),
                        Err(err) => tracing::debug!(%peer, %err, "refused a TLS client"),
                    }
                }));
            }
        }
        Ok(())
    }
}

fn group_id(group: Option<&str>) -> Result<Option<u32>, BindError> {
    group.map(|name| peer::group_id(name).ok_or(BindError::NoGroup(name.into()))).transpose()
}

fn bind(
    socket: &Path,
    gid: Option<u32>,
    mode: u32,
) -> Result<(UnixListener, SocketFile), BindError> {
    let failed = &failed("listen on", &socket.to_string_lossy());
    // Query `socket-keeper` before checking whether the socket is in use. If the previous daemon
    // was killed, `socket-keeper` frees the path before it responds.
    let kept = socket_keeper::take(socket).unwrap_or_else(|err| {
        tracing::warn!(%err, path = %socket.display(), "failed to get the socket from `socket-keeper`");
        None
    });
    if std::os::unix::net::UnixStream::connect(socket).is_ok() {
        return Err(BindError::InUse(socket.to_owned()));
    }
    let (listener, file) = SocketFile::open(socket, gid, mode, kept).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    Ok((UnixListener::from_std(listener).map_err(failed)?, file))
}

async fn pass_on(
    stream: UnixStream,
    permission: Permission,
    clients: &mpsc::Sender<Client>,
) -> io::Result<()> {
    let caller = Caller::new(&peer::user_name(&stream), permission);
    clients.send((stream, caller)).await.map_err(io::Error::other)
}

async fn relay(tls: TlsStream<TcpStream>, clients: mpsc::Sender<Client>) -> io::Result<()> {
    let (connection, session) = tls.get_ref();
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    let name = certificate.and_then(|der| shoal_transport::common_name(der));
    let caller = Caller::new(name.as_deref().unwrap_or("unnamed certificate"), Permission::Write);
    let caller = Caller { address: connection.peer_addr().ok(), ..caller };
    let (ours, theirs) = UnixStream::pair()?;
    clients.send((theirs, caller)).await.map_err(io::Error::other)?;
    tls_relay::relay(tls, ours, std::future::ready(())).await
}
