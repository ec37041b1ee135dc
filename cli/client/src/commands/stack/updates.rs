//! Progress updates of a deployment. The daemon sends them in one stream, so that waiting costs no
//! round trips.

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::wait::retry;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use shoal_wire::v1::stack::{STATUS, StackUpdate, WATCH_STACK};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The daemon sends a line every second. After this long without one, the stream is reopened, which
/// reveals the cause.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How often a daemon of 0.1.0, which has no such stream, is asked for the status.
const POLL_PERIOD: Duration = Duration::from_millis(200);

type Lines = BoxStream<'static, Result<StackUpdate>>;

pub(super) struct Updates<'a> {
    client: &'a Client,
    stack: &'a str,
    lines: Option<Lines>,
    is_polling: bool,
}

impl<'a> Updates<'a> {
    /// Creates the update stream. No request is sent until the first update is awaited.
    pub(super) const fn new(client: &'a Client, stack: &'a str) -> Self {
        Self { client, stack, lines: None, is_polling: false }
    }

    /// Waits for an update, and returns the newest one that has arrived. Updates from a 0.1.0
    /// daemon have no notes.
    ///
    /// A broken stream is reopened. Fails only when [`retry`] gives up on a request.
    pub(super) async fn next(&mut self) -> Result<StackUpdate> {
        if let Some(update) = self.read().await {
            return Ok(update);
        }
        let client = self.client;
        let stack = self.stack;
        if self.is_polling {
            sleep(POLL_PERIOD).await;
        } else {
            match retry(client, || open(client, stack)).await {
                Ok((first, lines)) => {
                    self.lines = Some(lines);
                    return Ok(first);
                }
                // Either the daemon lacks the streaming route, or the stack is missing. Fall back
                // to polling the status, which tells the two apart.
                Err(error) if error.is_not_found() => self.is_polling = true,
                Err(error) => return Err(error),
            }
        }
        let status = retry(client, || client.v1(&STATUS, &[stack]).send()).await?;
        Ok(StackUpdate { status, ..StackUpdate::default() })
    }

    /// Reads the next update from the stream. Returns `None` if no stream is open, or if it has
    /// ended.
    async fn read(&mut self) -> Option<StackUpdate> {
        let mut lines = self.lines.take()?;
        let mut newest = timeout(SILENCE_MAX, lines.next()).await.ok()??.ok()?;
        while let Some(line) = lines.next().now_or_never() {
            let Some(Ok(newer)) = line else { return Some(newest) };
            newest = newer;
        }
        self.lines = Some(lines);
        Some(newest)
    }
}

/// Opens the stream. Returns the first update, and the stream of the following updates.
async fn open(client: &Client, stack: &str) -> Result<(StackUpdate, Lines)> {
    let mut lines: Lines = client.v1(&WATCH_STACK, &[stack]).raw().json_lines().await?;
    let first = lines.next().await;
    let first = first
        .ok_or_else(|| CliError::Protocol("the status stream ended immediately".to_owned()))?;
    Ok((first?, lines))
}
