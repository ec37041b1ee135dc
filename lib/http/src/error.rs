//! Why a request failed.

use hyper::StatusCode;
use std::io;
use std::time::Duration;

/// Why one request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No connection was made, or it broke.
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("{status}: {message}")]
    Status { status: StatusCode, message: String, retry_after: Option<Duration> },
    /// The response breaks the protocol.
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the response is larger than {0} bytes")]
    TooLarge(u64),
}

impl RequestError {
    /// The status of the response, if the server refused the request.
    pub fn status(&self) -> Option<StatusCode> {
        if let Self::Status { status, .. } = self { Some(*status) } else { None }
    }

    /// The TLS library's error, if it is among the causes.
    pub fn tls(&self) -> Option<&rustls::Error> {
        let Self::Connection(err) = self else { return None };
        let mut cause: &(dyn std::error::Error + 'static) = err;
        while !cause.is::<rustls::Error>() {
            cause = match cause.downcast_ref::<io::Error>() {
                // The `source` of an `io::Error` skips the error that it wraps, so `get_ref` is
                // used instead.
                Some(wrapper) => wrapper.get_ref()?,
                None => cause.source()?,
            };
        }
        cause.downcast_ref()
    }
}
