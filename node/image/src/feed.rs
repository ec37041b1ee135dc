//! A bridge from an asynchronous reader to a blocking one.

use crate::layer::DOWNLOAD_CHUNKS_MAX;
use bytes::{Buf, Bytes, BytesMut};
use shoal_tree::compression::{Compression, MAGIC_BYTES, decompressed};
use shoal_tree::disk::READ_BYTES;
use std::io::{self, BufRead, Read};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

/// Reads `source` on the runtime, and forwards its bytes through a bounded channel. Reading stops
/// when the receiver is dropped.
pub(crate) fn feed(
    mut source: impl AsyncRead + Send + Unpin + 'static,
) -> mpsc::Receiver<Result<Bytes, io::Error>> {
    let (sender, receiver) = mpsc::channel(DOWNLOAD_CHUNKS_MAX);
    shoal_spawn::spawn(async move {
        loop {
            let mut buffer = BytesMut::with_capacity(READ_BYTES);
            let read = tokio::select! {
                read = source.read_buf(&mut buffer) => read,
                () = sender.closed() => return,
            };
            let (chunk, last) = match read {
                Ok(0) => return,
                Ok(_) => (Ok(buffer.freeze()), false),
                Err(err) => (Err(err), true),
            };
            if sender.send(chunk).await.is_err() || last {
                return;
            }
        }
    });
    receiver
}

/// Like [`feed`], but also decompresses xz and bzip2. A few bytes in those formats can take hours
/// to decompress, so the stream fails as soon as the caller drops `wanted`.
pub(crate) async fn feed_archive(
    mut source: impl AsyncRead + Send + Unpin + 'static,
    wanted: &Arc<()>,
) -> io::Result<mpsc::Receiver<Result<Bytes, io::Error>>> {
    let mut magic = Vec::new();
    (&mut source).take(MAGIC_BYTES).read_to_end(&mut magic).await?;
    let is_foreign = Compression::of(&magic).is_err();
    let receiver = feed(AsyncReadExt::chain(io::Cursor::new(magic), source));
    if !is_foreign {
        return Ok(receiver);
    }
    let source = ChunkReader::of(receiver);
    let wanted = Arc::downgrade(wanted);
    let (sender, receiver) = mpsc::channel(DOWNLOAD_CHUNKS_MAX);
    shoal_spawn::spawn_blocking(move || {
        let passed = decompressed(source).and_then(|mut plain| {
            while wanted.strong_count() > 0 {
                let mut chunk = vec![0; READ_BYTES];
                let count = plain.read(&mut chunk)?;
                chunk.truncate(count);
                if count == 0 || sender.blocking_send(Ok(chunk.into())).is_err() {
                    return Ok(());
                }
            }
            Err(io::ErrorKind::ConnectionAborted.into())
        });
        passed.or_else(|err| sender.blocking_send(Err(err)))
    });
    Ok(receiver)
}

/// An asynchronous reader for use on a blocking thread.
#[derive(Debug)]
pub struct ChunkReader {
    receiver: mpsc::Receiver<Result<Bytes, io::Error>>,
    chunk: Bytes,
}

impl ChunkReader {
    /// Creates a blocking reader for `source`. This must be called on the runtime that drives
    /// `source`.
    pub fn feed(source: impl AsyncRead + Send + Unpin + 'static) -> Self {
        Self::of(feed(source))
    }

    pub(crate) fn of(receiver: mpsc::Receiver<Result<Bytes, io::Error>>) -> Self {
        Self { receiver, chunk: Bytes::new() }
    }
}

impl BufRead for ChunkReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.chunk.is_empty()
            && let Some(chunk) = self.receiver.blocking_recv()
        {
            self.chunk = chunk?;
        }
        Ok(&self.chunk)
    }

    fn consume(&mut self, count: usize) {
        self.chunk.advance(count);
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let count = available.len().min(buffer.len());
        buffer[..count].copy_from_slice(&available[..count]);
        self.consume(count);
        Ok(count)
    }
}
