//! Freezes a container for a limited time. The shim thaws it even if this process dies.

use super::conn::Conn;
use super::{ShimError, ShimHandle};
use crate::proto::{Request, Response};
use std::time::{Duration, Instant};

/// A guard for a frozen container. Dropping it thaws the container.
#[derive(Debug)]
pub struct Frozen {
    shim: ShimHandle,
    /// The freeze lasts only as long as this connection.
    conn: Conn,
}

impl ShimHandle {
    /// Freezes every process for at most `limit`, and returns when all have stopped. The
    /// container's state stays running or paused. Execs wait during the freeze, and any signal ends
    /// it.
    ///
    /// # Errors
    /// [`ShimError::WrongState`] if the container is not running or is already frozen, or if the
    /// freeze was ended before it took effect.
    pub async fn freeze(&self, limit: Duration) -> Result<Frozen, ShimError> {
        let bundle = self.bundle();
        let conn = Conn::connect(bundle);
        let conn = conn.map_err(|source| self.diagnose(bundle.gone_or("connect to", source)))?;
        self.inner.frozen_until.send_replace(Instant::now().checked_add(limit));
        let mut frozen = Frozen { shim: self.clone(), conn };
        let limit_ms = u64::try_from(limit.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        frozen.ask(&Request::Freeze { limit_ms }).await?;
        Ok(frozen)
    }

    /// Whether this handle or a clone of it had the container frozen at any time after `start`.
    pub fn was_frozen_since(&self, start: Instant) -> bool {
        *self.inner.frozen_until.borrow() >= Some(start)
    }
}

impl Frozen {
    /// Ends the freeze.
    ///
    /// # Errors
    /// [`ShimError::WrongState`], with the reason, if the container did not stay frozen for the
    /// whole time.
    pub async fn thaw(mut self) -> Result<(), ShimError> {
        self.ask(&Request::Thaw).await
    }

    async fn ask(&mut self, request: &Request) -> Result<(), ShimError> {
        let shim = &self.shim;
        let conn = &mut self.conn;
        let bundle = shim.bundle();
        let exchange = async {
            match conn.send(request).await {
                // The shim may have exited together with its container. In that case it sent its
                // response before exiting, and that can still be read.
                Err(err) if err.kind() == std::io::ErrorKind::BrokenPipe => {}
                sent => sent.map_err(|source| bundle.gone_or("ask", source))?,
            }
            let answer = conn.recv().await.map_err(|source| bundle.gone_or("hear from", source))?;
            answer.ok_or_else(|| bundle.lost())
        };
        match shim.supervised(exchange).await?.0 {
            Response::Done => Ok(()),
            other => Err(shim.unexpected(other)),
        }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.shim.inner.frozen_until.send_replace(Some(Instant::now()));
    }
}
