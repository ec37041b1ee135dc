//! Relays a TLS connection to the server, which sees every client as a unix stream.

use crate::hangup;
use nix::sys::socket::{setsockopt, sockopt};
use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;

const KEEPALIVE_IDLE_S: u32 = 30;
const BUFFER_BYTES: usize = 32 << 10;
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// The maximum number of bytes read from a client before it is trusted. This is enough for the
/// largest request head plus the body of a login request.
const UNTRUSTED_BYTES_MAX: u64 = 96 << 10;

/// Relays data until either side closes or fails. After the first `UNTRUSTED_BYTES_MAX` bytes,
/// reading from the client pauses until `trusted` completes.
pub(super) async fn relay(
    mut tls: TlsStream<TcpStream>,
    mut server: UnixStream,
    trusted: impl Future<Output = ()>,
) -> io::Result<()> {
    let (tcp, _) = tls.get_ref();
    tcp.set_nodelay(true)?;
    // The kernel would otherwise buffer megabytes for each client that does not read.
    socket2::SockRef::from(tcp).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    // Only a keepalive probe can distinguish a dead client from a client that has nothing more to
    // send.
    setsockopt(tcp, sockopt::KeepAlive, &true)?;
    setsockopt(tcp, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_S)?;
    let gone = hangup::gone(Arc::new(tcp.as_fd().try_clone_to_owned()?))?;
    let (from_client, mut to_client) = tokio::io::split(&mut tls);
    let (from_server, mut to_server) = server.split();
    let requests = async {
        // The server may stop reading before its last response has been relayed, so a failure in
        // this direction does not end the relay.
        let mut first = from_client.take(UNTRUSTED_BYTES_MAX);
        if tokio::io::copy(&mut first, &mut to_server).await.is_ok() && first.limit() == 0 {
            trusted.await;
            drop(tokio::io::copy(&mut first.into_inner(), &mut to_server).await);
        }
        drop(to_server.shutdown().await);
        gone.await
    };
    let responses = async {
        let mut from_server = tokio::io::BufReader::with_capacity(BUFFER_BYTES, from_server);
        tokio::io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::select! {
        ended = requests => ended,
        ended = responses => ended,
    }
}
