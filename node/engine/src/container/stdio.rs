//! Open streams of containers and execs.
//!
//! All stream state is kept in fields, never in a future. Any call can therefore be cancelled, and
//! the stream can be moved to another process.

use crate::container::exec_output::{ExecPipe, Exited};
use crate::error::{EngineError, Result, chain};
use crate::info::ExecId;
use crate::requests::{LogEntry, OutputChunk, StdStream};
use bytes::BytesMut;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use serde::{Deserialize, Serialize};
use shoal_model::ContainerId;
use shoal_runtime::logs::{LogError, LogStream, StreamKind};
use shoal_runtime::{AttachInput, AttachOutput, EndWatch, StreamFd};
use std::io;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::oneshot;

/// How long the end of the output is delayed until the engine reports the exit. The wait is
/// limited, because output can also end while the container keeps running.
const REPORT_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// The input and output streams of an attached client.
#[derive(Debug, Serialize, Deserialize)]
pub struct AttachStreams {
    /// `None` when standard input was not attached.
    pub stdin: Option<Input>,
    pub output: Output,
    /// Whether there is a terminal. If so, all output arrives raw, as [`StdStream::Stdout`].
    pub tty: bool,
}

/// The input stream of a container or an exec.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Input {
    /// Yields the connection when the container starts.
    #[serde(skip)]
    pending: Option<oneshot::Receiver<StreamFd>>,
    to: Option<StreamFd>,
    through_shim: bool,
    unsent: BytesMut,
    ended: bool,
}

impl Input {
    pub(crate) fn of_container(pending: oneshot::Receiver<StreamFd>) -> Self {
        Self { pending: Some(pending), through_shim: true, ..Self::default() }
    }

    pub(crate) fn of_exec(to: StreamFd) -> Self {
        Self { to: Some(to), ..Self::default() }
    }

    /// Queues bytes for [`Self::flush`].
    pub fn push(&mut self, data: &[u8]) {
        if self.through_shim {
            AttachInput::encode(data, &mut self.unsent);
        } else {
            self.unsent.extend_from_slice(data);
        }
    }

    /// Queues the end of the input.
    pub fn end(&mut self) {
        if !std::mem::replace(&mut self.ended, true) && self.through_shim {
            self.unsent.extend_from_slice(&AttachInput::END);
        }
    }

    /// Whether [`Self::end`] was called.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Sends the queued input. Waits while the program has not started or is not reading.
    ///
    /// # Errors
    /// Fails if the program accepts no more input.
    pub async fn flush(&mut self) -> io::Result<()> {
        if !self.unsent.is_empty() {
            if let Some(pending) = &mut self.pending {
                self.to = pending.await.ok();
                self.pending = None;
            }
            self.to
                .as_mut()
                .ok_or(io::ErrorKind::BrokenPipe)?
                .write_all_buf(&mut self.unsent)
                .await?;
        }
        if self.ended {
            self.to = None;
        }
        Ok(())
    }

    /// Prepares the input to be serialized for another process. It must be called before
    /// serializing.
    pub fn suspend(&mut self) {
        if let Some(mut pending) = self.pending.take() {
            self.to = pending.try_recv().ok();
        }
    }
}

/// The output stream of a container or an exec. The sources in its fields are read in declaration
/// order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Output {
    pub(crate) message: Option<OutputChunk>,
    pub(crate) past: Option<Box<Log>>,
    /// Yields `live` when the container starts.
    #[serde(skip)]
    pub(crate) pending: Option<oneshot::Receiver<Result<AttachOutput>>>,
    pub(crate) live: Option<AttachOutput>,
    pub(crate) exec: Option<ExecOutput>,
    /// Closes when the engine has reported the end of the run. The output waits for this, because
    /// clients inspect the container as soon as the output ends. If the run or the exec was killed,
    /// it yields a final line.
    #[serde(skip)]
    pub(crate) reported: Option<oneshot::Receiver<OutputChunk>>,
}

impl Output {
    /// Creates an output that consists of one chunk.
    pub fn message(chunk: OutputChunk) -> Self {
        Self { message: Some(chunk), ..Self::default() }
    }

    /// The next chunk; `None` once the process has ended.
    pub async fn next(&mut self) -> Option<Result<OutputChunk>> {
        if let Some(chunk) = self.message.take() {
            return Some(Ok(chunk));
        }
        if let Some(log) = &mut self.past
            && let Some(entry) = log.next().await
        {
            return Some(
                entry.map(|entry| OutputChunk { stream: entry.stream, bytes: entry.line }),
            );
        }
        if let Some(pending) = &mut self.pending {
            let connected = pending.await;
            self.pending = None;
            // If the sender was dropped, the container was removed or its start failed.
            match connected.ok()? {
                Ok(live) => self.live = Some(live),
                Err(err) => return Some(Err(err)),
            }
        }
        if let Some(live) = &mut self.live {
            let err = match live.next().await {
                Ok(Some((kind, bytes))) => {
                    return Some(Ok(OutputChunk { stream: named(kind), bytes }));
                }
                ended => ended.err(),
            };
            self.live = None;
            if let Some(err) = err.filter(|err| err.kind() != io::ErrorKind::UnexpectedEof) {
                return Some(Err(EngineError::conflict(format!(
                    "the container's output was interrupted: {err}"
                ))));
            }
        }
        if let Some(exec) = &mut self.exec
            && let Some(chunk) = exec.next().await
        {
            return Some(Ok(chunk));
        }
        let notice = tokio::time::timeout(REPORT_WAIT_MAX, self.reported.as_mut()?).await;
        self.reported = None;
        notice.ok()?.ok().map(Ok)
    }

    /// Converts the output into a stream of all its chunks.
    pub fn into_stream(self) -> BoxStream<'static, Result<OutputChunk>> {
        stream::unfold(self, |mut output| async { Some((output.next().await?, output)) }).boxed()
    }

    /// Returns whether this is an exec's output, whose client will request the exit code
    /// afterwards.
    pub fn is_of_exec(&self) -> bool {
        self.exec.is_some()
    }

    /// Prepares the output to be serialized for another process. It must be called before
    /// serializing.
    pub async fn suspend(&mut self) {
        if let Some(log) = &mut self.past {
            log.reader.suspend().await;
        }
        if let Some(mut pending) = self.pending.take() {
            self.live = pending.try_recv().ok().and_then(Result::ok);
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExecOutput {
    pub(crate) id: ExecId,
    pub(crate) stdout: ExecPipe,
    pub(crate) stderr: ExecPipe,
    #[serde(skip)]
    pub(crate) exited: Exited,
}

impl ExecOutput {
    async fn next(&mut self) -> Option<OutputChunk> {
        let (stream, bytes) = tokio::select! {
            Some(bytes) = self.stdout.next(&self.exited) => (StdStream::Stdout, bytes),
            Some(bytes) = self.stderr.next(&self.exited) => (StdStream::Stderr, bytes),
            else => {
                // Wait for the exit before ending the output, because clients request the exit code
                // as soon as the output has ended.
                self.exited.wait().await;
                return None;
            }
        };
        Some(OutputChunk { stream, bytes })
    }
}

/// A container's log, open for reading.
#[derive(Debug, Serialize, Deserialize)]
pub struct Log {
    pub(crate) container: ContainerId,
    pub(crate) reader: LogStream,
    /// Watches for the container's exit, so that a followed log still ends after the engine has
    /// stopped.
    pub(crate) end: Option<EndWatch>,
}

impl Log {
    /// The next entry; `None` at the end.
    pub async fn next(&mut self) -> Option<Result<LogEntry>> {
        let entry = self.reader.next().await?.map_err(|err| unreadable_log(&err));
        Some(entry.map(|entry| LogEntry {
            stream: named(entry.stream),
            time: entry.time,
            line: entry.line,
            continued: entry.continued,
            attributes: entry.attrs,
        }))
    }

    /// Resumes watching for the container's exit. It must be called after the log was deserialized
    /// in another process.
    pub fn resume(&mut self) {
        if let Some(end) = self.end.take() {
            let ended = self.reader.resume();
            shoal_spawn::spawn(async move {
                end.wait().await;
                ended.send_replace(true);
            });
        }
    }
}

pub(crate) fn unreadable_log(err: &LogError) -> EngineError {
    EngineError::conflict(format!("the log can't be read: {}", chain(err)))
}

fn named(kind: StreamKind) -> StdStream {
    match kind {
        StreamKind::Stdout => StdStream::Stdout,
        StreamKind::Stderr => StdStream::Stderr,
    }
}
