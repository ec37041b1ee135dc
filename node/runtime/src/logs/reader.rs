//! The reader: every file of a log from the oldest to the newest, or only its end, and new lines as
//! they arrive.

use super::cursor::Cursor;
use super::{LogEntry, StreamKind};
use crate::stream_fd::StreamFd;
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use shoal_spawn::JoinHandle;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// The line that a reader gets in place of records that rotation removed before they were read.
pub(super) const GAP_NOTICE: &str =
    "shoal: lines may be missing here, because the log was rotated faster than it was read\n";

/// Selects which records to read, and whether to wait for new ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOptions {
    /// Only this many lines from the end, counted before any other filter; `None` for all.
    pub tail: Option<u64>,
    /// Only records at or after this time.
    pub since: Option<Timestamp>,
    /// Only records at or before this time; the stream ends at the first later one.
    pub until: Option<Timestamp>,
    /// Records of standard output.
    pub stdout: bool,
    /// Records of standard error.
    pub stderr: bool,
    /// Wait for more until the container has ended.
    pub follow: bool,
}

impl Default for LogOptions {
    /// Selects all records that the log has now, without following it.
    fn default() -> Self {
        Self { tail: None, since: None, until: None, stdout: true, stderr: true, follow: false }
    }
}

/// Why a log can't be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file can't be read.
    #[error("failed to read the log `{path}`")]
    Read {
        /// The path of the log's newest file.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Changes of the log can't be watched.
    #[error("failed to watch the log `{path}`")]
    Watch {
        /// The path of the log's newest file.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// A stream of log records, oldest first.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogStream {
    path: PathBuf,
    options: LogOptions,
    ready: VecDeque<LogEntry>,
    state: State,
    watch: Option<StreamFd>,
    #[serde(skip, default = "already_ended")]
    ended: watch::Receiver<bool>,
    /// Whether the container had already exited when the last read began, so that no data can
    /// follow that read.
    last_pass: bool,
    /// For each stream, the timestamp of a long line that has been returned only in part.
    unfinished: [Option<Timestamp>; 2],
}

#[derive(Debug, Serialize, Deserialize)]
enum State {
    Idle(Cursor),
    Waiting(Cursor),
    Over,
    /// This variant must be last, because serde numbers the variants after a skipped one
    /// differently when serializing and deserializing.
    #[serde(skip)]
    Reading(JoinHandle<(Cursor, io::Result<Vec<LogEntry>>)>),
}

fn already_ended() -> watch::Receiver<bool> {
    watch::channel(true).1
}

/// Opens the log whose newest file is `path`. `ended` signals that the container has exited and
/// nothing more will be written; it only matters with `follow`. A log without files is empty.
///
/// # Errors
/// When changes can't be watched. Errors of reading come from [`LogStream::next`].
pub fn read_logs(
    path: &Path,
    options: LogOptions,
    ended: watch::Receiver<bool>,
) -> Result<LogStream, LogError> {
    let watch = if options.follow {
        // The watch starts before the first read, so that no change is missed in between.
        Some(
            watch_directory(path)
                .map_err(|source| LogError::Watch { path: path.to_owned(), source })?,
        )
    } else {
        None
    };
    Ok(LogStream {
        path: path.to_owned(),
        state: State::Idle(Cursor::new(path, options.tail)),
        options,
        ready: VecDeque::new(),
        watch,
        ended,
        last_pass: false,
        unfinished: [None; 2],
    })
}

impl LogStream {
    /// Returns the next record, or `None` at the end. Cancel-safe. The stream ends after an error.
    pub async fn next(&mut self) -> Option<Result<LogEntry, LogError>> {
        loop {
            if let Some(mut entry) = self.ready.pop_front() {
                let stream = entry.stream as usize;
                entry.continued = self.unfinished[stream].take() == Some(entry.time);
                match self.evaluate(&entry) {
                    Evaluation::Show => {
                        self.unfinished[stream] = entry.is_cut().then_some(entry.time);
                        return Some(Ok(entry));
                    }
                    Evaluation::Skip => continue,
                    Evaluation::Stop => {
                        self.ready.clear();
                        self.state = State::Over;
                        return None;
                    }
                }
            }
            match self.advance().await {
                Ok(true) => {}
                Ok(false) => return None,
                Err(source) => {
                    self.state = State::Over;
                    let path = self.path.clone();
                    return Some(Err(LogError::Read { path, source }));
                }
            }
        }
    }

    /// Completes a read in progress, so that the stream can be serialized into an `FdMessage`.
    pub async fn suspend(&mut self) {
        if matches!(self.state, State::Reading(_)) && self.advance().await.is_err() {
            self.state = State::Over;
        }
    }

    /// A deserialized stream assumes that its container has exited. After this call, the caller
    /// signals the exit through the returned sender instead.
    pub fn resume(&mut self) -> watch::Sender<bool> {
        let sender = watch::Sender::new(false);
        self.ended = sender.subscribe();
        sender
    }

    /// Performs one step of reading or waiting for more records. Returns `false` at the end of the
    /// log.
    async fn advance(&mut self) -> io::Result<bool> {
        match &mut self.state {
            State::Over => return Ok(false),
            State::Waiting(_) => self.changed().await?,
            State::Reading(task) => {
                let (mut cursor, batch) = task.await.map_err(io::Error::other)?;
                let batch = batch?;
                let at_end = batch.is_empty();
                if let Some(next) = batch.first()
                    && cursor.was_overtaken()
                {
                    let line = GAP_NOTICE.into();
                    self.ready.push_back(LogEntry {
                        stream: StreamKind::Stderr,
                        line,
                        ..next.clone()
                    });
                }
                self.ready.extend(batch);
                self.state = match (at_end, self.options.follow, self.last_pass) {
                    (false, _, _) => State::Idle(cursor),
                    (true, true, false) => State::Waiting(cursor),
                    (true, _, _) => State::Over,
                };
                return Ok(true);
            }
            State::Idle(_) => {}
        }
        if let State::Idle(mut cursor) | State::Waiting(mut cursor) =
            std::mem::replace(&mut self.state, State::Over)
        {
            self.last_pass = *self.ended.borrow();
            self.state = State::Reading(shoal_spawn::spawn_blocking(move || {
                let batch = cursor.read();
                (cursor, batch)
            }));
        }
        Ok(true)
    }

    /// Waits until a file changed or the container ended.
    async fn changed(&mut self) -> io::Result<()> {
        let Some(StreamFd { fd: watch }) = &self.watch else {
            return Ok(());
        };
        if *self.ended.borrow_and_update() {
            return Ok(());
        }
        tokio::select! {
            guard = watch.readable() => {
                let mut guard = guard?;
                let drained = drain(watch.get_ref());
                guard.clear_ready();
                drained
            }
            gone = self.ended.changed() => {
                if gone.is_err() {
                    // The sender of `ended` is gone, so the container's end will never be
                    // announced. The log's current content is treated as final.
                    self.watch = None;
                    self.options.follow = false;
                }
                Ok(())
            }
        }
    }

    fn evaluate(&self, entry: &LogEntry) -> Evaluation {
        if self.options.until.is_some_and(|until| entry.time > until) {
            return if self.unfinished == [None; 2] { Evaluation::Stop } else { Evaluation::Skip };
        }
        let wanted = match entry.stream {
            StreamKind::Stdout => self.options.stdout,
            StreamKind::Stderr => self.options.stderr,
        };
        if wanted && self.options.since.is_none_or(|since| entry.time >= since) {
            Evaluation::Show
        } else {
            Evaluation::Skip
        }
    }
}

enum Evaluation {
    Show,
    Skip,
    Stop,
}

/// An inotify descriptor that reports every change to a file in the log's directory.
fn watch_directory(path: &Path) -> io::Result<StreamFd> {
    // SAFETY: the call takes flags and touches no memory.
    let raw = unsafe { libc::inotify_init1(libc::IN_CLOEXEC | libc::IN_NONBLOCK) };
    let raw = Errno::result(raw)?;
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    let fd = unsafe { OwnedFd::from_raw_fd(raw) };
    let directory = path.parent().unwrap_or(Path::new("/"));
    let name = std::ffi::CString::new(directory.as_os_str().as_bytes())?;
    let mask = libc::IN_MODIFY | libc::IN_CREATE | libc::IN_MOVED_TO;
    // SAFETY: the path ends with a zero byte and outlives the call.
    Errno::result(unsafe { libc::inotify_add_watch(fd.as_raw_fd(), name.as_ptr(), mask) })?;
    StreamFd::new(fd)
}

/// Discards the inotify events, because it only matters that something changed.
fn drain(fd: &OwnedFd) -> io::Result<()> {
    let mut events = [0u8; 4096];
    loop {
        // SAFETY: the pointer and the length come from the same array.
        let count = unsafe { libc::read(fd.as_raw_fd(), events.as_mut_ptr().cast(), events.len()) };
        match Errno::result(count) {
            Ok(_) => {}
            Err(Errno::EAGAIN) => return Ok(()),
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}
