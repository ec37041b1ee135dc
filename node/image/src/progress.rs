//! Progress reports of a pull, a push or a load.

use shoal_model::image::digest::Digest;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::mpsc;

/// Maximum number of events queued for a slow reader of [`ProgressSink::channel`]. Byte counts are
/// dropped once the queue is half full.
pub const PROGRESS_EVENTS_MAX: usize = 1024;
/// Minimum interval between two byte count reports for one layer.
const PROGRESS_PERIOD_MS: u64 = 100;

/// One progress event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// A message about the whole operation, such as `Pulling from library/busybox`, with the tag as
    /// its id.
    Status {
        /// The subject of the message, as in Docker's progress ids: the tag, or empty.
        id: String,
        message: String,
    },
    /// A progress update for one layer.
    Layer {
        /// The first twelve digits of the layer's digest.
        id: String,
        state: LayerState,
    },
}

/// The progress of one layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LayerState {
    /// The layer is part of the operation, but work on it has not started.
    Pending,
    /// The layer is waiting for a free slot, or for another pull that is already fetching it.
    Waiting,
    /// The layer is being downloaded, and unpacked at the same time.
    Downloading {
        /// Compressed bytes so far.
        current: u64,
        /// Compressed bytes of the layer.
        total: u64,
    },
    /// The transfer was interrupted, and resumes where it stopped.
    Retrying {
        /// Which retry this is, from 1.
        attempt: u32,
    },
    /// The download is complete and has the right digest.
    DownloadComplete,
    /// The layer is being unpacked as a separate step, and not during its download.
    Extracting {
        /// Compressed bytes read so far.
        current: u64,
        /// Compressed bytes of the layer.
        total: u64,
    },
    /// The layer is unpacked and visible in the store.
    Complete,
    /// The layer was already present.
    AlreadyExists,
    /// The push has not started to upload this layer yet.
    Preparing,
    /// The compressed layer is being uploaded to a registry.
    Pushing {
        current: u64,
        total: u64,
    },
    Pushed,
    /// The repository already had the layer.
    InRegistry,
    /// The registry mounted the layer from another repository.
    Mounted {
        from: String,
    },
}

impl LayerState {
    /// Returns the status text that Docker shows for this state.
    pub fn status(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Pending => "Pulling fs layer",
            Self::Waiting => "Waiting",
            Self::Downloading { .. } => "Downloading",
            Self::Retrying { .. } => "Retrying",
            Self::DownloadComplete => "Download complete",
            Self::Extracting { .. } => "Extracting",
            Self::Complete => "Pull complete",
            Self::AlreadyExists => "Already exists",
            Self::Preparing => "Preparing",
            Self::Pushing { .. } => "Pushing",
            Self::Pushed => "Pushed",
            Self::InRegistry => "Layer already exists",
            Self::Mounted { from } => return format!("Mounted from {from}").into(),
        })
    }

    /// Returns the current and total bytes, if this state has byte counts.
    pub fn counts(&self) -> Option<(u64, u64)> {
        match self {
            Self::Downloading { current, total }
            | Self::Extracting { current, total }
            | Self::Pushing { current, total } => Some((*current, *total)),
            Self::Pending
            | Self::Waiting
            | Self::Retrying { .. }
            | Self::DownloadComplete
            | Self::Complete
            | Self::AlreadyExists
            | Self::Preparing
            | Self::Pushed
            | Self::InRegistry
            | Self::Mounted { .. } => None,
        }
    }
}

/// The destination of progress events. It is cheap to clone, and never blocks the work that it
/// reports on.
#[derive(Clone, Default)]
pub struct ProgressSink(Option<Arc<dyn Fn(Progress) + Send + Sync>>);

impl ProgressSink {
    /// Discards all progress reports.
    pub fn none() -> Self {
        Self(None)
    }

    /// Calls `listen` for each event. It runs on the thread that does the work, so it must return
    /// immediately.
    pub fn new(listen: impl Fn(Progress) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(listen)))
    }

    /// A bounded channel. When the reader is slow, byte counts are dropped first.
    pub fn channel() -> (Self, mpsc::Receiver<Progress>) {
        let (sender, receiver) = mpsc::channel(PROGRESS_EVENTS_MAX);
        let sink = Self::new(move |event| {
            let is_count =
                matches!(&event, Progress::Layer { state, .. } if state.counts().is_some());
            if is_count && sender.capacity() < PROGRESS_EVENTS_MAX / 2 {
                return;
            }
            // If the channel is full or closed, the event is dropped and the work continues.
            drop(sender.try_send(event));
        });
        (sink, receiver)
    }

    pub(crate) fn status(&self, id: impl Into<String>, message: impl Into<String>) {
        if let Some(listen) = &self.0 {
            listen(Progress::Status { id: id.into(), message: message.into() });
        }
    }

    /// Reports byte counts of a blob, at most once in `PROGRESS_PERIOD_MS`.
    pub(crate) fn counter<F: Fn(u64) -> LayerState>(
        &self,
        blob: &Digest,
        state: F,
    ) -> impl Fn(u64) + use<F> {
        let progress = self.clone();
        let id = blob.short().to_owned();
        let start = Instant::now();
        let next_ms = AtomicU64::new(0);
        move |bytes| {
            let now_ms = start.elapsed().as_millis() as u64;
            if now_ms >= next_ms.load(Ordering::Relaxed) {
                next_ms.store(now_ms + PROGRESS_PERIOD_MS, Ordering::Relaxed);
                progress.layer(&id, state(bytes));
            }
        }
    }

    pub(crate) fn layer(&self, id: &str, state: LayerState) {
        if let Some(listen) = &self.0 {
            listen(Progress::Layer { id: id.to_owned(), state });
        }
    }
}

impl fmt::Debug for ProgressSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ProgressSink").field(&self.0.is_some()).finish()
    }
}
