//! Live output and input of a container.

use super::conn::Conn;
use super::error::{ShimError, unexpected};
use crate::Bundle;
use crate::logs::StreamKind;
use crate::proto::{self, Request, Response};
use crate::stream_fd::StreamFd;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Selects the standard streams of the container that a client attaches to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AttachOptions {
    /// Whether to write to standard input. With `stdin_once`, the container's input is closed when
    /// this client detaches.
    pub stdin: bool,
    /// Whether to read standard output. With a terminal, that includes all output.
    pub stdout: bool,
    /// Read standard error.
    pub stderr: bool,
}

/// Both directions of an attached client. Dropping both detaches.
#[derive(Debug)]
pub struct AttachStreams {
    /// The input that is sent to the container.
    pub input: AttachInput,
    /// The output that comes from the container.
    pub output: AttachOutput,
}

/// The sending half of an attached client.
#[derive(Debug)]
pub struct AttachInput {
    half: StreamFd,
}

/// The receiving half of an attached client.
#[derive(Debug, Serialize, Deserialize)]
pub struct AttachOutput {
    half: StreamFd,
    buffer: BytesMut,
    ended: bool,
}

pub(super) async fn start(
    bundle: Bundle,
    options: AttachOptions,
) -> Result<AttachStreams, ShimError> {
    let mut conn = Conn::connect(&bundle).map_err(|e| bundle.gone_or("connect to", e))?;
    let AttachOptions { stdin, stdout, stderr } = options;
    conn.send(&Request::Attach { stdin, stdout, stderr })
        .await
        .map_err(|e| bundle.gone_or("ask", e))?;
    let answer = conn.recv::<Response>().await.map_err(|e| bundle.gone_or("hear from", e))?;
    match answer {
        Some((Response::Attached, _)) => {
            let (read, buffer) = conn.into_parts();
            let write = read.try_clone().map_err(|e| bundle.io("attach to", e))?;
            Ok(AttachStreams {
                input: AttachInput { half: write },
                output: AttachOutput {
                    half: read,
                    buffer: BytesMut::from(&buffer[..]),
                    ended: false,
                },
            })
        }
        Some((other, _)) => Err(unexpected(&bundle, other)),
        None => Err(bundle.lost()),
    }
}

impl AttachInput {
    /// The frame that ends the input.
    pub const END: [u8; 5] = [proto::DATA_END, 0, 0, 0, 0];

    /// Appends `data` as input frames.
    pub fn encode(data: &[u8], frames: &mut BytesMut) {
        for piece in data.chunks(proto::DATA_BYTES_MAX) {
            frames.extend_from_slice(&proto::data_header(proto::DATA_STDIN, piece.len()));
            frames.extend_from_slice(piece);
        }
    }

    /// The connection, for a caller that queues frames itself.
    pub fn into_stream(self) -> StreamFd {
        self.half
    }

    /// Sends input. Waits if the container is not reading.
    ///
    /// # Errors
    /// When the shim is gone.
    pub async fn write(&mut self, data: &[u8]) -> io::Result<()> {
        let mut frames = BytesMut::new();
        Self::encode(data, &mut frames);
        self.half.write_all(&frames).await
    }

    /// Signals that there is no more input: the container reads end of file.
    ///
    /// # Errors
    /// When the shim is gone.
    pub async fn close(&mut self) -> io::Result<()> {
        self.half.write_all(&Self::END).await
    }
}

impl AttachOutput {
    /// Returns the next chunk of output, or `None` once the container has exited and all of its
    /// output was read. Safe to cancel.
    ///
    /// # Errors
    /// `UnexpectedEof` when the shim is gone.
    pub async fn next(&mut self) -> io::Result<Option<(StreamKind, Bytes)>> {
        while !self.ended {
            let frame = proto::data_frame(&self.buffer).map_err(io::Error::other)?;
            let Some((kind, end)) = frame else {
                if self.half.read_buf(&mut self.buffer).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                continue;
            };
            let mut data = self.buffer.split_to(end);
            let data = data.split_off(proto::DATA_HEADER_BYTES).freeze();
            match kind {
                proto::DATA_STDOUT => return Ok(Some((StreamKind::Stdout, data))),
                proto::DATA_STDERR => return Ok(Some((StreamKind::Stderr, data))),
                proto::DATA_END => self.ended = true,
                _ => return Err(io::Error::other("unknown kind of data frame")),
            }
        }
        Ok(None)
    }
}
