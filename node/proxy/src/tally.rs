//! Counts the requests of a route by the version that got them, for the node's history.

use crate::course::Course;
use parking_lot::Mutex;
use shoal_model::route::request_counts::RequestCounts;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The request counts of one route since they were last collected, by version. The key is `None` if
/// no task was chosen.
#[derive(Default)]
pub(crate) struct Tallies(Mutex<BTreeMap<Option<u64>, RequestCounts>>);

/// Counts one request when it is dropped, so the request is counted even if its client disconnects
/// before the response.
pub(crate) struct Tally<'a> {
    pub(crate) course: &'a Course,
    tallies: &'a Tallies,
    started: Instant,
    version: Mutex<Option<u64>>,
    /// The response status, and the time from the start of the request until it arrived.
    answer: Option<(u16, Duration)>,
}

impl Tallies {
    pub(crate) fn begin<'a>(&'a self, started: Instant, course: &'a Course) -> Tally<'a> {
        Tally { course, tallies: self, started, version: Mutex::new(None), answer: None }
    }

    pub(crate) fn take(&self) -> BTreeMap<Option<u64>, RequestCounts> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Tally<'_> {
    /// Records that the request goes to a task of this version. After a retry, the last version
    /// counts.
    pub(crate) fn goes_to(&self, version: u64) {
        *self.version.lock() = Some(version);
    }

    pub(crate) fn answered(mut self, status: u16, time: Duration) {
        self.answer = Some((status, time));
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        let (status, time) = self.answer.unzip();
        let one = RequestCounts::one(status, time.unwrap_or_else(|| self.started.elapsed()));
        self.tallies.0.lock().entry(*self.version.get_mut()).or_default().include(&one);
    }
}
