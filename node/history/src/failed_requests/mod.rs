//! A week of the requests that have failed at this node's proxy. See docs/reference/proxy.md.
//!
//! The proxy never waits for this module. It buffers its records until they are collected.

mod files;

pub use files::HidingRoutes;

use files::Files;
use futures_util::future::BoxFuture;
use shoal_model::Timestamp;
use shoal_model::route::failed_requests::{FailedRequest, ReadFailedRequests};
use shoal_model::route::proxy::REPORT_PERIOD;
use shoal_model::route::reachability::PROXY_TIMEOUT;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::Mutex;

/// The size limit of all files together.
const BYTES_MAX: u64 = 64 << 20;

/// Collects the records that the proxy has produced since the last call, and reports which routes
/// currently hide their paths.
pub type TakeFailures =
    Arc<dyn Fn() -> BoxFuture<'static, (Vec<FailedRequest>, HidingRoutes)> + Send + Sync>;

/// Stores the records and serves queries about them. Clones share the same state.
#[derive(Clone)]
pub struct FailureRecorder {
    source: TakeFailures,
    files: Arc<Mutex<Files>>,
}

impl FailureRecorder {
    /// Creates a recorder. Until [`Self::run`] is called, it collects records from the proxy only
    /// when it is queried.
    pub fn new(data_root: &Path, source: TakeFailures) -> Self {
        let dir = data_root.join(crate::DIRECTORY).join("failed-requests");
        Self { source, files: Arc::new(Mutex::new(Files::new(dir, BYTES_MAX))) }
    }

    /// Moves records from the proxy to the disk, until the future is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(REPORT_PERIOD).await;
                self.clone().collect().await;
            }
        })
    }

    /// Returns the matching records, including requests that have only just failed. Returns `None`
    /// if the daemon is stopping.
    pub fn query(&self, query: ReadFailedRequests) -> BoxFuture<'_, Option<Vec<FailedRequest>>> {
        Box::pin(async move {
            // Collection runs as a separate task, so that no record is lost if the proxy responds
            // late or the caller cancels.
            let collecting = shoal_spawn::spawn(self.clone().collect());
            let _collected = tokio::time::timeout(PROXY_TIMEOUT, collecting).await;
            let files = Arc::clone(&self.files).lock_owned().await;
            shoal_spawn::spawn_blocking(move || files.read(&query, SystemTime::now().into()))
                .await
                .ok()
        })
    }

    async fn collect(self) {
        let taking = (self.source)();
        let (taken, hiding) = taking.await;
        let mut files = self.files.lock_owned().await;
        let now = Timestamp::from(SystemTime::now());
        if !taken.is_empty() || files.has_work(now) || *files.hiding() != hiding {
            let write = move || {
                files.hide_paths(hiding);
                files.add(taken, now);
            };
            // The blocking task fails only while the daemon is stopping.
            drop(shoal_spawn::spawn_blocking(write).await);
        }
    }
}
