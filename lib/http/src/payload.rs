//! A request body that can be sent any number of times, because an authentication challenge or a
//! redirect requires resending it.

use bytes::Bytes;
use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes of a file that are read at a time.
const PIECE_BYTES: u64 = 512 << 10;

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;
/// Called with the position in a file up to which it has been sent.
pub type OnSent = Arc<dyn Fn(u64) + Send + Sync>;

/// The body of a request.
pub enum Payload {
    Bytes(Bytes),
    File { file: Arc<File>, range: Range<u64>, on_sent: OnSent },
}

impl Payload {
    /// The body of a request that has none.
    pub const EMPTY: Self = Self::Bytes(Bytes::new());

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File { range, .. } => range.end - range.start,
        }
    }

    /// Returns the body. The counter `pieces` keeps increasing while the connection accepts data.
    pub(crate) fn body(&self, pieces: Arc<AtomicU64>) -> Body {
        let (file, Range { start, end }, on_sent) = match self {
            Self::Bytes(bytes) => {
                return Full::new(bytes.clone()).map_err(|never| match never {}).boxed_unsync();
            }
            Self::File { file, range, on_sent } => {
                (Arc::clone(file), range.clone(), Arc::clone(on_sent))
            }
        };
        let frames = stream::try_unfold(start, move |at| {
            pieces.fetch_add(1, Ordering::Relaxed);
            let file = Arc::clone(&file);
            let next = end.min(at + PIECE_BYTES);
            on_sent(next);
            async move {
                if at == end {
                    return Ok(None);
                }
                let read = move || {
                    let mut piece = vec![0; (next - at) as usize];
                    file.read_exact_at(&mut piece, at).map(|()| Bytes::from(piece))
                };
                let piece = shoal_spawn::spawn_blocking(read).await??;
                Ok(Some((Frame::data(piece), next)))
            }
        });
        StreamBody::new(frames).boxed_unsync()
    }
}
