//! Reports of progress and failure, and waiting for a condition.

use crate::error::{CliError, Result};
use crate::wait::{Changes, Look, wait_until, within};
use shoal_model::primitives::error::printable;
use std::time::Duration;
use tokio::time::Instant;

const LINE_CHARS_MAX: usize = 600;
const LINES_MAX: usize = 30;
const POLL_PERIOD: Duration = Duration::from_millis(250);
/// Timeout for one check of a condition.
pub(super) const LOOK_MAX: Duration = Duration::from_secs(40);

/// Prints what is happening to a machine.
pub(super) fn say(machine: &str, text: &str) {
    eprintln!("{}", cleaned(&format!("{machine}: {text}")));
}

/// Adds the machine's name to an error. The error may contain output from that machine.
pub(super) fn failure(machine: &str, error: &CliError) -> CliError {
    CliError::Refused(cleaned(&format!("{machine}: {}", describe(error))))
}

pub(super) fn describe(error: &CliError) -> String {
    match error {
        // A broken ssh connection shows up as an HTTP protocol error.
        CliError::Protocol(cause) => format!(
            "got no complete response from the daemon ({cause}): check the connection and the \
             daemon, and run the command again"
        ),
        _ => error.text().unwrap_or_default(),
    }
}

/// Truncates and sanitizes a text, so that it can't control the terminal. Continuation lines are
/// indented, so that none can be mistaken for a report about another machine.
fn cleaned(text: &str) -> String {
    let lines = text.lines().map(|line| printable(line, LINE_CHARS_MAX));
    lines.filter(|line| !line.is_empty()).take(LINES_MAX).collect::<Vec<_>>().join("\n  ")
}

/// Calls `look` until it succeeds. After `limit`, fails with an error that contains `what` and the
/// reason for the last failure.
pub(super) async fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let end = Instant::now() + limit;
    wait_until(Changes::every(POLL_PERIOD), async || match within(LOOK_MAX, look()).await {
        Ok(found) => Ok(Look::Done(found)),
        Err(last) if Instant::now() >= end => {
            let seconds = limit.as_secs();
            Err(CliError::Refused(format!("waited {seconds} s for {what}: {}", describe(&last))))
        }
        Err(_) => Ok(Look::Pending),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machines_words_are_bounded_and_only_displayed() {
        assert_eq!(cleaned("a: \x1b[2Jx\ry\u{9b}z\n\nb: joined\n"), "a:  [2Jx y z\n  b: joined");
        let flood = cleaned(&format!("{}\n", "x".repeat(10_000)).repeat(1_000));
        assert!(flood.len() < LINES_MAX * (LINE_CHARS_MAX + 3));
    }
}
