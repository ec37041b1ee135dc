//! Decides whether a page was served successfully, once its body has arrived.
//!
//! A program may send its status immediately, and then hang on a lock or a database. The client
//! then has no page, so the request must not count as a success for the route or the version.

use crate::link::BUFFER_BYTES;
use crate::meter::Attempt;
use crate::visit::Visit;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::Frame;
use std::io;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// A task that is still sending data this long after its status is considered to be streaming the
/// page, and not hung.
const STREAMS_AFTER: Duration = Duration::from_millis(400);

/// A successful response whose body is still being received from the task.
pub(crate) struct Delivery {
    /// The visit and the attempt that are still to be counted, or `None` once they have been
    /// counted.
    uncounted: Option<(Visit, Attempt)>,
    status: StatusCode,
    status_at: Instant,
    bytes: usize,
    /// Whether the client is ready for more data, and is waiting for the task to send it.
    awaits_task: bool,
}

impl Delivery {
    pub(crate) fn new(mut visit: Visit, attempt: Attempt, status: StatusCode) -> Self {
        visit.set_waiting(false);
        Self {
            uncounted: Some((visit, attempt)),
            status,
            status_at: Instant::now(),
            bytes: 0,
            awaits_task: false,
        }
    }

    /// Records the result of polling the task's body. `is_whole` means that the body is complete.
    ///
    /// A large body is counted after its first part, because it is a download whose speed depends
    /// on the client. A streamed page is counted as soon as it is recognized as streamed, since the
    /// user is already reading it.
    pub(crate) fn note(&mut self, polled: &Poll<Option<io::Result<Frame<Bytes>>>>, is_whole: bool) {
        let Some((visit, _)) = &mut self.uncounted else { return };
        self.awaits_task = polled.is_pending();
        visit.set_waiting(self.awaits_task);
        match polled {
            Poll::Pending => {}
            Poll::Ready(None) => self.count(self.status),
            Poll::Ready(Some(Err(_))) => self.count(StatusCode::BAD_GATEWAY),
            Poll::Ready(Some(Ok(frame))) => {
                self.bytes += frame.data_ref().map_or(0, Bytes::len);
                if is_whole
                    || self.bytes >= BUFFER_BYTES
                    || self.status_at.elapsed() >= STREAMS_AFTER
                {
                    self.count(self.status);
                }
            }
        }
    }

    fn count(&mut self, status: StatusCode) {
        if let Some((visit, attempt)) = self.uncounted.take() {
            visit.answered(status, false);
            attempt.end(status.is_server_error());
        }
    }
}

impl Drop for Delivery {
    /// If the client disconnects while it is waiting for the task, the request stays unanswered.
    /// Any other disconnect is not the task's fault, so the response is counted.
    fn drop(&mut self) {
        if !self.awaits_task {
            self.count(self.status);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meter::{Meter, Origin};
    use crate::reception::Asked;
    use crate::table::Table;
    use std::sync::Arc;

    #[derive(Debug, Clone, Copy)]
    enum Step {
        Silence,
        LongSilence,
        Part(usize),
        LastPart,
        End,
        Break,
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_counts_when_it_is_whole_and_not_while_the_task_owes_the_rest() {
        use Step::{Break, End, LastPart, LongSilence, Part, Silence};
        let table = Table::with_one_route();
        let route = table.routes().next().unwrap();
        for (steps, served_and_failed) in [
            (&[Part(1), Silence][..], (0, 0)),
            (&[Part(1), Silence, Part(1), LongSilence], (0, 0)),
            (&[Part(1), LongSilence, Part(1), Silence], (1, 0)),
            (&[Part(1), Silence, LastPart], (1, 0)),
            (&[Silence, Part(1), End], (1, 0)),
            (&[Part(BUFFER_BYTES), Silence, Break], (1, 0)),
            (&[Part(1), Break], (0, 1)),
            (&[Part(1)], (1, 0)),
        ] {
            let [of_route, of_version] = [(); 2].map(|()| Arc::new(Meter::default()));
            route.meter.attach(&of_route);
            let origin = Origin::user([192, 0, 2, 1].into(), "/");
            let visit = Visit::begin(Arc::clone(route), origin, Asked::of("GET /"), None);
            let attempt = Arc::clone(&of_version).begin(origin);
            let mut delivery = Delivery::new(visit, attempt, StatusCode::OK);
            for step in steps {
                let data = |length| Poll::Ready(Some(Ok(Frame::data(vec![0; length].into()))));
                let polled = match *step {
                    Silence => Poll::Pending,
                    LongSilence => {
                        tokio::time::sleep(STREAMS_AFTER).await;
                        Poll::Pending
                    }
                    Part(length) => data(length),
                    LastPart => data(1),
                    End => Poll::Ready(None),
                    Break => Poll::Ready(Some(Err(io::ErrorKind::ConnectionReset.into()))),
                };
                delivery.note(&polled, matches!(step, LastPart));
            }
            drop(delivery);
            for counts in [of_route, of_version].map(|meter| meter.take().users()) {
                assert_eq!((counts.served, counts.failed), served_and_failed, "{steps:?}");
            }
        }
    }
}
