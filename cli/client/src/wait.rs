//! The client's shared polling loop, and its rule for which errors are retried.

use crate::client::{Chunks, Client};
use crate::error::{CliError, Result};
use futures_util::StreamExt as _;
use shoal_backoff::Backoff;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::watch::{WATCH, WatchQuery};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// Minimum time between two polls, so that a burst of changes causes only one poll.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Fallback polling interval. A watch does not report everything that a command waits for.
const WATCH_PERIOD: Duration = Duration::from_millis(500);
/// The first pause before a request is retried. Later pauses grow, so that struggling managers are
/// not flooded.
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// How long a request is retried. This is long enough for a leader election.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Maximum consecutive breaks of a stream, each before it is [`STREAM_AGE_MIN`] old. A stream that
/// breaks this often has a problem other than a lost manager.
const BREAKS_MAX: usize = 5;
const STREAM_AGE_MIN: Duration = Duration::from_secs(10);

/// The result of one poll of the condition that a command waits for.
pub(crate) enum Look<T> {
    Done(T),
    /// Poll again after the next change.
    Pending,
    /// Completion is near, and the watch will not report it, so poll again without waiting for a
    /// change.
    Soon,
}

/// Decides when to poll again.
pub(crate) struct Changes {
    /// The daemon's watch. `None` if there is none, or if it has ended.
    watch: Option<Chunks>,
    /// Maximum time between two polls.
    period: Duration,
}

impl Changes {
    /// Watches objects of the given `kinds`, such as `service,task`. If `service` is set, only
    /// changes to that service and its tasks are reported.
    pub(crate) async fn watch(client: &Client, kinds: &str, service: Option<&str>) -> Self {
        let query = WatchQuery {
            kinds: Some(kinds.to_owned()),
            service: service.map(str::to_owned),
            since: None,
            changes_only: true,
        };
        let watch = client.v1(&WATCH, &[]).query(&query).raw().chunks().await.ok();
        Self { watch, period: WATCH_PERIOD }
    }

    /// Polls on a timer only, for state that the watch does not report.
    pub(crate) const fn every(period: Duration) -> Self {
        Self { watch: None, period }
    }

    /// Sets the maximum time between two polls.
    pub(crate) fn or_every(self, period: Duration) -> Self {
        Self { period, ..self }
    }

    /// Returns whether a change was announced before `end`.
    async fn next_before(&mut self, end: Instant) -> bool {
        if let Some(watch) = &mut self.watch {
            match timeout_at(end, watch.next()).await {
                Ok(Some(Ok(_))) => return true,
                Ok(Some(Err(_)) | None) => self.watch = None,
                Err(_) => return false,
            }
        }
        sleep_until(end).await;
        false
    }
}

/// Calls `look` immediately, and again after each change, until it reports completion or fails.
pub(crate) async fn wait_until<T>(
    mut changes: Changes,
    mut look: impl AsyncFnMut() -> Result<Look<T>>,
) -> Result<T> {
    loop {
        let longest = match look().await? {
            Look::Done(found) => return Ok(found),
            Look::Pending => changes.period,
            Look::Soon => PAUSE_MIN,
        };
        let began = Instant::now();
        changes.next_before(began + longest).await;
        while Instant::now() < began + PAUSE_MIN {
            changes.next_before(began + PAUSE_MIN).await;
        }
    }
}

/// Repeats a request while its error [`is_retryable`], for up to 30 s. The request must be safe to
/// repeat.
pub(crate) async fn retry<T>(
    client: &Client,
    request: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    retry_for(client, RETRY_MAX, request).await
}

/// Works like [`retry`], but returns the last error after `limit`.
pub(crate) async fn retry_for<T>(
    client: &Client,
    limit: Duration,
    mut request: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let end = Instant::now() + limit;
    let mut backoff = Backoff::new(RETRY_PAUSE_FIRST, RETRY_PAUSE_MAX);
    loop {
        match request().await {
            Err(error) if is_retryable(&error, client.has_had_answer()) && Instant::now() < end => {
                sleep_until(end.min(Instant::now() + backoff.next_pause())).await;
            }
            outcome => return outcome,
        }
    }
}

/// Calls `follow`, which reads a stream to its end, and again each time the stream ends because its
/// manager is lost. It gives up if no manager answers for 30 s.
pub(crate) async fn resuming(
    client: &Client,
    mut follow: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let mut breaks = 0;
    loop {
        let began = Instant::now();
        let outcome = follow().await;
        breaks = if began.elapsed() < STREAM_AGE_MIN { breaks + 1 } else { 0 };
        let is_lost = match &outcome {
            _ if breaks == BREAKS_MAX || !client.has_other_managers() => false,
            // A daemon that is shutting down ends its streams cleanly, so a clean end may also mean
            // a lost manager.
            Ok(()) => client.of_one_manager().await?.is_replaced().await,
            Err(error) => is_retryable(error, client.has_had_answer()),
        };
        if !is_lost {
            return outcome;
        }
        retry(client, || client.get(&["nodes"]).send()).await?;
    }
}

/// Fails if `work` takes longer than `limit`.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Err(CliError::Refused(format!("no answer within {} s", limit.as_secs())));
    timeout(limit, work).await.unwrap_or_else(late)
}

/// Extends the error of a command that has permanently lost its daemon, to say that the change
/// continues anyway. `command` is suggested for checking the outcome.
pub(crate) fn goes_on(error: CliError, command: &str) -> CliError {
    if !is_retryable(&error, true) {
        return error;
    }
    CliError::Refused(format!(
        "{error}\nThe operation continues in the background: see `{command}`"
    ))
}

/// Whether the same request may succeed later: the leader is changing, or the daemon is restarting.
///
/// A connection failure is retryable only if the daemon `has_answered` before. Otherwise the
/// address or the login is probably wrong, and the user should be told immediately.
pub(crate) const fn is_retryable(error: &CliError, has_answered: bool) -> bool {
    match error {
        CliError::Connect { .. }
        | CliError::WrongServer { .. }
        | CliError::NoManager(_)
        | CliError::Protocol(_) => has_answered,
        _ => matches!(error.code(), Some(ErrorCode::Unavailable | ErrorCode::OutcomeUnknown)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::dial::{Dialer, Endpoint};
    use futures_util::stream;
    use hyper::StatusCode;
    use hyper::body::Bytes;

    /// A polling period so long that the test fails if a wait depends on it.
    const NEVER: Duration = Duration::from_secs(3_600);

    #[test]
    fn the_code_decides_about_another_attempt_and_not_the_status() {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let error = |code| CliError::Daemon { status, code, message: String::new() };
        assert!(is_retryable(&error(ErrorCode::Unavailable), false));
        assert!(is_retryable(&error(ErrorCode::OutcomeUnknown), false));
        assert!(!is_retryable(&error(ErrorCode::NotAManager), true));
    }

    #[test]
    fn a_broken_connection_is_tried_again_only_if_the_daemon_has_answered() {
        let refused = CliError::Connect { socket: String::new(), cause: String::new() };
        for error in [refused, CliError::Protocol(String::new())] {
            assert!(is_retryable(&error, true));
            assert!(!is_retryable(&error, false));
        }
    }

    #[test]
    fn a_lost_daemon_is_not_taken_for_a_failed_change() {
        let lost = goes_on(CliError::Protocol(String::new()), "shoal svc ps web");
        assert!(lost.to_string().ends_with("background: see `shoal svc ps web`"));
        let refused = goes_on(CliError::refused("no space"), "shoal svc ps web");
        assert!(!refused.to_string().contains("continues"));
    }

    #[tokio::test]
    async fn the_attempts_at_a_request_become_rarer() {
        let dialer = Dialer::new(&Endpoint::plain("unix:///unused".to_owned())).unwrap();
        let mut attempts = 0;
        let request = async || {
            attempts += 1;
            let (status, code) = (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable);
            Err::<(), _>(CliError::Daemon { status, code, message: String::new() })
        };
        let limit = RETRY_PAUSE_FIRST * 8;
        assert!(retry_for(&Client::untrusted(dialer), limit, request).await.is_err());
        assert!((2..=6).contains(&attempts), "{attempts}");
    }

    #[tokio::test]
    async fn a_change_leads_to_the_next_look() {
        let change = stream::iter([Ok(Bytes::new())]).chain(stream::pending());
        look_twice(Changes { watch: Some(change.boxed()), period: NEVER }, || Look::Pending).await;
    }

    #[tokio::test]
    async fn a_near_end_is_not_waited_for_on_the_watch() {
        let silence = stream::pending().boxed();
        look_twice(Changes { watch: Some(silence), period: NEVER }, || Look::Soon).await;
    }

    #[tokio::test]
    async fn a_wait_goes_on_by_time_when_its_watch_ends() {
        let ended = stream::empty().boxed();
        look_twice(Changes { watch: Some(ended), period: PAUSE_MIN }, || Look::Pending).await;
    }

    async fn look_twice(changes: Changes, first: fn() -> Look<()>) {
        let mut looks = [first(), Look::Done(())].into_iter();
        let wait = wait_until(changes, async || Ok(looks.next().unwrap()));
        tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap().unwrap();
        assert!(looks.next().is_none());
    }
}
