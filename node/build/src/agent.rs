//! The socket for `RUN --mount=type=ssh`. It forwards to the client's SSH agent for as long as the
//! step runs.

use crate::client::Client;
use futures_util::FutureExt as _;
use shoal_spawn::AbortOnDropHandle;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

/// Maximum number of concurrent connections per step. Any others wait.
const CONNECTIONS_MAX: usize = 32;

/// Listens at `dir/name` until the handle is dropped.
pub(crate) fn listen(
    dir: &Path,
    name: &str,
    client: Arc<dyn Client>,
    id: String,
) -> io::Result<AbortOnDropHandle<()>> {
    // The directory's path may be too long for a socket's address, so the socket is bound through
    // `/proc/self/fd`.
    let dir = std::fs::File::open(dir)?;
    let listener = UnixListener::bind(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()))?;
    Ok(AbortOnDropHandle::new(shoal_spawn::spawn(async move {
        let mut open = JoinSet::new();
        while let Ok((connection, _)) = listener.accept().await {
            open.spawn(client.forward_agent(&id, connection).boxed());
            if open.len() >= CONNECTIONS_MAX
                && let Some(Ok(Err(err))) = open.join_next().await
            {
                tracing::debug!(%err, "a connection to an ssh agent failed");
            }
        }
    })))
}
