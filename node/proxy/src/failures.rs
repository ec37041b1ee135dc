//! Buffers the records of failed requests in bounded memory, until the daemon collects them.

use parking_lot::Mutex;
use shoal_model::route::failed_requests::{FailedRequest, thin};

/// When the number of records reaches this limit, they are downsampled to half.
const RECORDS_MAX: usize = 2_048;

/// The records of all routes, also of those that have been removed meanwhile.
#[derive(Default)]
pub(crate) struct Failures(Mutex<Vec<FailedRequest>>);

impl Failures {
    pub(crate) fn add(&self, record: FailedRequest) {
        let mut records = self.0.lock();
        records.push(record);
        if records.len() >= RECORDS_MAX {
            *records = thin(std::mem::take(&mut *records), RECORDS_MAX / 2);
        }
    }

    pub(crate) fn take(&self) -> Vec<FailedRequest> {
        std::mem::take(&mut *self.0.lock())
    }
}
