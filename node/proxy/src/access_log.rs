//! One line of JSON for each request, written when its response has ended.

use serde::Serialize;
use shoal_model::TaskId;
use shoal_model::route::failed_requests::RequestId;
use std::net::IpAddr;
use std::sync::mpsc::SyncSender;
use std::time::{Instant, SystemTime};

const TEXT_BYTES_MAX: usize = 1024;

#[derive(Serialize)]
pub(crate) struct Line {
    time_ms: u64,
    pub(crate) client: IpAddr,
    method: String,
    host: String,
    /// The request path without the query, which often contains tokens. Empty if the route hides
    /// its paths.
    pub(crate) path: String,
    protocol: String,
    /// 499, as in nginx, if the client left before the answer.
    pub(crate) status: u16,
    pub(crate) bytes: u64,
    duration_ms: u64,
    pub(crate) service: Option<String>,
    pub(crate) task: Option<TaskId>,
    pub(crate) user: Option<String>,
    pub(crate) request_id: Option<RequestId>,
}

/// An access log entry, which is written on drop. A request never waits for the log: if the log's
/// queue is full, the line is dropped.
pub(crate) struct Entry {
    pub(crate) line: Line,
    started: Instant,
    log: SyncSender<String>,
}

impl Entry {
    pub(crate) fn new<B>(
        request: &hyper::Request<B>,
        client: IpAddr,
        log: &SyncSender<String>,
    ) -> Box<Self> {
        let clipped = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        let host = || request.headers().get(hyper::header::HOST)?.to_str().ok();
        let line = Line {
            time_ms: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            client,
            method: clipped(request.method().as_str()),
            host: clipped(request.uri().host().or_else(host).unwrap_or_default()),
            path: clipped(request.uri().path()),
            protocol: format!("{:?}", request.version()),
            status: 499,
            bytes: 0,
            duration_ms: 0,
            service: None,
            task: None,
            user: None,
            request_id: None,
        };
        Box::new(Self { line, started: Instant::now(), log: log.clone() })
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.line.duration_ms = self.started.elapsed().as_millis() as u64;
        if let Ok(text) = serde_json::to_string(&self.line) {
            drop(self.log.try_send(text));
        }
    }
}
