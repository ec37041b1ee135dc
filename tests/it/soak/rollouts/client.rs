//! A client that keeps sending requests to the published port of the service.
//!
//! Requests may legitimately fail during a fault, so failures are only recorded in the timeline.

use super::timeline::Timeline;
use crate::harness::inside;
use parking_lot::Mutex;
use shoal_playground::Host;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};

pub(super) const PUBLISHED_PORT: u16 = 7_000;
const PAUSE: Duration = Duration::from_millis(100);
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// A client on one host, which connects to that host's own address.
pub(super) struct Client {
    netns: PathBuf,
    address: SocketAddr,
    requests: Mutex<Requests>,
}

/// The requests so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Requests {
    pub(super) answered: u64,
    failed: u64,
}

impl Client {
    pub(super) fn new(host: &Host) -> Self {
        let address = (host.address, PUBLISHED_PORT).into();
        Self { netns: host.netns.clone(), address, requests: Mutex::default() }
    }

    pub(super) fn requests(&self) -> Requests {
        *self.requests.lock()
    }

    /// Sends one request after the other until it is dropped. The timeline gets the first of each
    /// series of equal results.
    pub(super) async fn run(&self, timeline: &Timeline) {
        let mut previous = String::new();
        loop {
            let (sent_at, answer) = (timeline.now(), timeout(ANSWER_MAX, self.ask()).await);
            let answer = answer.unwrap_or_else(|elapsed| Err(elapsed.into()));
            self.requests.lock().count(answer.is_ok());
            let result = answer.unwrap_or_else(|error| format!("FAILS: {error}"));
            if result != previous {
                timeline.note_at(sent_at, format!("client: {result} ({})", self.requests()));
            }
            previous = result;
            sleep(PAUSE).await;
        }
    }

    async fn ask(&self) -> std::io::Result<String> {
        let mut stream = inside(&self.netns, TcpSocket::new_v4)?.connect(self.address).await?;
        stream.write_all(b"w").await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        let state = answer.split_whitespace().nth(2).ok_or(std::io::ErrorKind::UnexpectedEof)?;
        Ok(format!("reaches a program that is {state}"))
    }
}

impl Requests {
    const fn count(&mut self, is_answered: bool) {
        if is_answered {
            self.answered += 1;
        } else {
            self.failed += 1;
        }
    }
}

impl fmt::Display for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} requests have failed", self.failed, self.failed + self.answered)
    }
}
