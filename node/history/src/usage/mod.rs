//! One day of resource usage history for this machine and its containers. See
//! docs/reference/usage.md.

pub(crate) mod files;
mod machine;
mod sample;
mod sampler;
mod series;

pub use crate::day::KEEP_S;
pub use machine::{disk_space, machine_reading};
pub use sample::{Sample, Subject, Values};
pub use series::{POINTS_MAX, Query, Select, Span, merge};

use crate::day::next_tick;
use files::Writer;
use futures_util::future::BoxFuture;
use sampler::Sampler;
use series::Fold;
use shoal_engine::{EngineHandle, ListFilter};
use shoal_wire::v1::usage_history::UsageHistory;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The longest time between two samples.
pub const PERIOD_MAX: Duration = Duration::from_secs(60);
/// Maximum number of queries that read the files concurrently, so that open dashboards can't take
/// all CPUs from the containers.
pub(crate) const READS_AT_ONCE_MAX: usize = 2;

/// Takes the samples and serves queries about them. Clones share the same state.
#[derive(Clone)]
pub struct Recorder {
    dir: PathBuf,
    latest: watch::Sender<Arc<Sample>>,
    reads: Arc<Semaphore>,
}

impl Recorder {
    /// A recorder that takes no samples until [`Self::run`] is called.
    pub fn new(data_root: &Path) -> Self {
        Self {
            dir: data_root.join(crate::DIRECTORY).join("usage"),
            latest: watch::Sender::default(),
            reads: Arc::new(Semaphore::new(READS_AT_ONCE_MAX)),
        }
    }

    /// Returns a watch on the newest sample. It is updated even while the disk is full.
    pub fn latest(&self) -> watch::Receiver<Arc<Sample>> {
        self.latest.subscribe()
    }

    /// Takes a sample every `period`, which is from one second to [`PERIOD_MAX`], until the future
    /// is dropped.
    pub fn run(&self, engine: EngineHandle, period: Duration) -> BoxFuture<'static, ()> {
        let sampler = Sampler::new(engine.options().data_root.clone(), engine.node_group().clone());
        let writer = Writer::new(self.dir.clone());
        let latest = self.latest.clone();
        Box::pin(async move {
            let mut recording = Recording { sampler, writer, latest, is_failing: false };
            loop {
                let at_s = next_tick(period.as_secs().max(1)).await;
                let Ok(running) = engine.list_shared(ListFilter::default()).await else { continue };
                let round = shoal_spawn::spawn_blocking(move || {
                    if let Some(sample) = recording.sampler.sample(&running, at_s) {
                        recording.record(Arc::new(sample));
                    }
                    recording
                });
                let Ok(returned) = round.await else { return };
                recording = returned;
            }
        })
    }

    /// Returns this node's partial result, for [`merge`]. Returns `None` if the daemon is stopping.
    pub fn query(&self, query: Query) -> BoxFuture<'_, Option<UsageHistory>> {
        Box::pin(async move {
            let turn = Arc::clone(&self.reads).acquire_owned().await;
            let dir = self.dir.clone();
            let reading = shoal_spawn::spawn_blocking(move || {
                let (from_s, to_s) = query.span.bounds();
                let mut fold = Fold::new(&query);
                // This reads one period further, because a sample that was taken after the span's
                // end may cover time before it.
                let to_s = to_s.saturating_add(PERIOD_MAX.as_secs());
                files::read(&dir, from_s, to_s, &mut |sample| fold.add(sample));
                drop(turn);
                fold.finish()
            });
            reading.await.ok()
        })
    }
}

struct Recording {
    sampler: Sampler,
    writer: Writer,
    latest: watch::Sender<Arc<Sample>>,
    is_failing: bool,
}

impl Recording {
    fn record(&mut self, sample: Arc<Sample>) {
        self.latest.send_replace(Arc::clone(&sample));
        let written = self.writer.append(&sample);
        if let (Err(err), false) = (&written, self.is_failing) {
            tracing::warn!(%err, "failed to write the history of usage; it will have a gap");
        }
        self.is_failing = written.is_err();
    }
}
