//! `shoal system dial-stdio`, which clients run over ssh.

use crate::connection::dial::Dialer;
use crate::connection::multiplex;
use crate::connection::stream::Stream;
use crate::error::{CliError, Result};
use futures_util::FutureExt as _;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

/// The buffer size for standard input. It is large because each read is handed to another thread,
/// which makes many small reads slow.
const INPUT_BUFFER_BYTES: usize = 256 << 10;

/// Multiplexes many connections if the client requests that, and otherwise proxies a single one.
/// Fails immediately if the daemon is down.
pub(super) async fn dial_stdio(dialer: &Arc<Dialer>) -> Result<()> {
    let mut daemon = dialer.connect().await?;
    let mut input = BufReader::with_capacity(INPUT_BUFFER_BYTES, tokio::io::stdin());
    let first = tokio::select! {
        first = multiplex::await_greeting(&mut input) => first,
        // A daemon never sends data first, so a completed read means that it has closed the
        // connection.
        _ = daemon.read_u8() => return Ok(()),
    };
    if let Some(first) = first.map_err(CliError::io("read from standard input"))? {
        return carry_one(first.as_slice().chain(input), daemon).await;
    }
    drop(daemon);
    let connect = || {
        let dialer = Arc::clone(dialer);
        async move { dialer.connect().await.map_err(without_advice) }.boxed()
    };
    let session = Box::new(tokio::io::join(input, tokio::io::stdout()));
    multiplex::serve(session, connect).await.map_err(CliError::io("serve the client"))
}

/// Keeps only the first line of the error, because the client at the other end of ssh adds its own
/// advice.
fn without_advice(error: CliError) -> io::Error {
    io::Error::other(error.to_string().lines().next().unwrap_or_default().to_owned())
}

/// Proxies one connection until the daemon closes it. EOF on the input is forwarded, but does not
/// end the proxying.
async fn carry_one(mut input: impl AsyncRead + Unpin, daemon: Box<dyn Stream>) -> Result<()> {
    let (mut from_daemon, mut to_daemon) = tokio::io::split(daemon);
    let feeding = async {
        // Ignore a write error, because the daemon may respond without reading the whole request.
        drop(tokio::io::copy(&mut input, &mut to_daemon).await);
        drop(to_daemon.shutdown().await);
        // On an idle stream no write can fail, so without this check it would stay open after its
        // client has disconnected.
        drop(shoal_spawn::spawn_blocking(wait_until_output_has_no_reader).await);
    };
    let mut output = tokio::io::stdout();
    tokio::select! {
        copied = tokio::io::copy(&mut from_daemon, &mut output) => {
            copied.map(drop).map_err(CliError::io("copy the daemon's output"))
        }
        () = feeding => Ok(()),
    }
}

fn wait_until_output_has_no_reader() {
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use std::os::fd::AsFd as _;
    let output = std::io::stdout();
    // `poll` reports errors and hang-ups even with no flags set.
    let mut watched = [PollFd::new(output.as_fd(), PollFlags::empty())];
    while poll(&mut watched, PollTimeout::NONE) == Err(nix::errno::Errno::EINTR) {}
}
