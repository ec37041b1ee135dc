//! The bidirectional byte stream that every transport to a daemon provides.

use std::error::Error;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to a daemon. A shutdown closes only the write half.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Why an optimistically opened stream failed to connect. Nothing that was written to it has
/// reached a daemon.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unreached(pub(super) String);

impl Unreached {
    /// Searches `error` and its chain of sources for an error of this type.
    pub(super) fn behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<Self>())
    }
}
