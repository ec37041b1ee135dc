//! Response bodies that outlive the daemon: logs, output and waits.

use crate::stream::{frame, json_line};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shoal_engine::{
    EndWatch, EngineError, EngineHandle, Log, LogEntry, Output, StdStream, WaitCondition,
    WaitResult,
};
use shoal_model::ContainerId;
use shoal_wire::docker::container::{WaitError, WaitResponse};
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
pub(crate) enum Feed {
    Log {
        log: Box<Log>,
        tty: bool,
        timestamps: bool,
        details: bool,
    },
    Output {
        output: Box<Output>,
        tty: bool,
    },
    Wait(Box<Wait>),
    /// The remaining bytes of the body, if any.
    Last(Option<Bytes>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) container: ContainerId,
    pub(crate) condition: WaitCondition,
    #[serde(skip)]
    pub(crate) result: Option<BoxFuture<'static, WaitResult>>,
    /// A watch for the container's exit, which is used instead of `result` once the daemon stops.
    pub(crate) end: Option<EndWatch>,
}

impl Feed {
    /// Returns a response that carries this feed in an extension. The connection handler later
    /// turns the feed into the response body.
    pub(crate) fn respond(self, media_type: &'static str) -> Response {
        let mut response = [(http::header::CONTENT_TYPE, media_type)].into_response();
        response.extensions_mut().insert(Slot::new(self));
        response
    }

    /// Returns the next chunk of the body. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        match self {
            Self::Log { log, tty, timestamps, details } => {
                Some(log_bytes(*tty, *timestamps, *details, log.next().await?))
            }
            Self::Output { output, tty } => match output.next().await? {
                Ok(chunk) => Some(frame(*tty, chunk.stream, &[&chunk.bytes])),
                Err(err) => {
                    tracing::debug!(%err, "the output of a container ended with an error");
                    None
                }
            },
            Self::Wait(wait) => {
                let result = wait.result.as_mut()?.await;
                *self = Self::Last(None);
                Some(wait_line(result.exit_code, &result.error))
            }
            Self::Last(bytes) => bytes.take(),
        }
    }

    pub(crate) async fn suspend(&mut self, engine: &EngineHandle) {
        match self {
            Self::Log { log, .. } => engine.suspend_log(log).await,
            Self::Output { output, .. } => output.suspend().await,
            Self::Wait(wait) => {
                // The watch starts before the pending wait is polled for the last time, so that at
                // least one of them sees the container's exit.
                wait.end = engine.watch_end(wait.container).await;
                if let Some(line) = tokio::task::unconstrained(self.next()).now_or_never() {
                    *self = Self::Last(line);
                }
            }
            Self::Last(_) => {}
        }
    }
}

/// A shared slot for one value. It is needed because response extensions must be cloneable.
pub(crate) struct Slot<T>(Arc<Mutex<Option<T>>>);

impl<T> Slot<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(Some(value))))
    }

    pub(crate) fn take(&self) -> Option<T> {
        self.0.lock().take()
    }
}

impl<T> Clone for Slot<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

pub(crate) fn wait_line(code: i32, error: &str) -> Bytes {
    let error = (!error.is_empty()).then(|| WaitError { message: error.to_owned() });
    json_line(&WaitResponse { status_code: code.into(), error })
}

fn log_bytes(
    tty: bool,
    timestamps: bool,
    details: bool,
    entry: Result<LogEntry, EngineError>,
) -> Bytes {
    match entry {
        Ok(entry) => {
            let mut head = String::new();
            if timestamps && !entry.continued {
                head.push_str(&crate::time::rfc3339(entry.time));
                head.push(' ');
            }
            if details && !entry.continued {
                head.push_str(&crate::stream::log_details(&entry.attributes));
                head.push(' ');
            }
            frame(tty, entry.stream, &[head.as_bytes(), &entry.line])
        }
        Err(err) => {
            let text = format!("Error grabbing logs: {}\n", crate::error::chain(&err));
            frame(tty, StdStream::Stderr, &[text.as_bytes()])
        }
    }
}
