//! One day of request counts from this node's proxy, by route and version. See
//! docs/reference/usage.md.

mod series;

pub use series::{Query, Share, merge};

use crate::day::{self, Rows, Writer, next_tick};
use crate::usage::READS_AT_ONCE_MAX;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use series::{Fold, checked_subject};
use shoal_model::route::request_counts::{RequestCounts, RequestSubject};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Total size limit of the files. It fits one day of about 200 constantly busy routes. With more
/// routes, the oldest hours are deleted early.
const REQUESTS_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of routes and versions in one sample. The proxy faces the internet, so its
/// response is limited here.
const ROWS_PER_SAMPLE_MAX: usize = 4_096;

/// The requests that the proxy has counted since it was last polled.
pub type Taken = Vec<(RequestSubject, RequestCounts)>;

/// The stored counts of the requests that ended in the period before `at_s`. The last two fields
/// together form a [`Rows`].
#[derive(Serialize, Deserialize)]
pub(crate) struct RequestFrame {
    at_s: u64,
    new_subjects: Vec<Arc<RequestSubject>>,
    counts: Vec<(usize, RequestCounts)>,
}

/// Stores the request counts and serves queries about them. Clones share the same state.
#[derive(Clone)]
pub struct RequestRecorder {
    dir: PathBuf,
    reads: Arc<Semaphore>,
}

impl RequestRecorder {
    /// Creates a recorder, which records nothing new until [`Self::run`] is called.
    pub fn new(data_root: &Path) -> Self {
        let dir = data_root.join(crate::DIRECTORY).join("requests");
        Self { dir, reads: Arc::new(Semaphore::new(READS_AT_ONCE_MAX)) }
    }

    /// Calls `take` every `period`, until the future is dropped. A period without requests writes
    /// nothing.
    pub fn run(
        &self,
        take: impl Fn() -> BoxFuture<'static, Taken> + Send + 'static,
        period: Duration,
    ) -> BoxFuture<'static, ()> {
        let mut writer = Writer::new(self.dir.clone(), REQUESTS_BYTES_MAX);
        Box::pin(async move {
            let mut is_failing = false;
            loop {
                let at_s = next_tick(period.as_secs().max(1)).await;
                let taking = take();
                let taken = taking.await;
                if taken.is_empty() {
                    continue;
                }
                let round =
                    shoal_spawn::spawn_blocking(move || (append(&mut writer, at_s, taken), writer));
                let Ok((written, returned)) = round.await else { return };
                if let (Err(err), false) = (&written, is_failing) {
                    tracing::warn!(%err, "failed to write the history of requests; it will have a gap");
                }
                is_failing = written.is_err();
                writer = returned;
            }
        })
    }

    /// Returns this node's partial result, for [`merge`]. Returns `None` if the daemon is stopping.
    pub fn query(&self, query: Query) -> BoxFuture<'_, Option<Share>> {
        Box::pin(async move {
            let turn = Arc::clone(&self.reads).acquire_owned().await;
            let dir = self.dir.clone();
            let reading = shoal_spawn::spawn_blocking(move || {
                let share = read(&dir, &query);
                drop(turn);
                share
            });
            reading.await.ok()
        })
    }
}

fn append(writer: &mut Writer<RequestSubject>, at_s: u64, taken: Taken) -> std::io::Result<()> {
    let rows = taken.into_iter().take(ROWS_PER_SAMPLE_MAX);
    let rows =
        Vec::from_iter(rows.map(|(subject, counts)| (Arc::new(checked_subject(&subject)), counts)));
    writer.append(at_s, &rows, |Rows { new_subjects, values }| RequestFrame {
        at_s,
        new_subjects,
        counts: values,
    })
}

fn read(dir: &Path, query: &Query) -> Share {
    let mut fold = Fold::default();
    day::read(
        dir,
        query.span.bounds(),
        |frame: RequestFrame, known: &mut Vec<Arc<RequestSubject>>| {
            let rows =
                Rows { new_subjects: frame.new_subjects, values: frame.counts }.resolve(known);
            let Some(step) = query.span.step_of(frame.at_s) else { return };
            for (subject, counts) in rows.into_iter().filter(|(subject, _)| query.wants(subject)) {
                fold.count(subject, step, &counts);
            }
        },
    );
    fold.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage::Span;

    fn one(route: &str, version: u64, status: u16) -> (RequestSubject, RequestCounts) {
        let subject = RequestSubject {
            route: route.to_owned(),
            service: "web".to_owned(),
            version: Some(version),
        };
        (subject, RequestCounts::one(Some(status), Duration::from_millis(20)))
    }

    #[test]
    fn requests_are_kept_by_route_and_version_across_a_restart_and_nodes_add_up() {
        let dir = tempfile::tempdir().unwrap();
        let writer = || Writer::new(dir.path().to_owned(), REQUESTS_BYTES_MAX);
        let mut first = writer();
        append(&mut first, 100, vec![one("a.test", 1, 200)]).unwrap();
        append(&mut first, 110, vec![one("a.test", 1, 200), one("b.test", 1, 200)]).unwrap();
        append(&mut first, 120, vec![one("a.test/api", 1, 404), one("a.test", 1, 200)]).unwrap();
        append(&mut writer(), 130, vec![one("a.test", 2, 500)]).unwrap();
        let query = Query {
            route: Some("a.test".to_owned()),
            service: None,
            span: Span::including(131, 40, 2),
            visible: None,
        };
        let share = read(dir.path(), &query);
        let merged = merge(&query, vec![share.clone(), share]);
        assert_eq!(merged.times, [120, 140]);
        let rows = merged
            .series
            .iter()
            .map(|row| (row.route.as_str(), row.version, &row.requests[..], row.total.errors));
        assert_eq!(
            Vec::from_iter(rows),
            [
                ("a.test", Some(1), &[4, 0][..], 0),
                ("a.test", Some(2), &[0, 2][..], 2),
                ("a.test/api", Some(1), &[2, 0][..], 0)
            ]
        );
    }
}
