//! Validates alert receivers, audit receivers and silences. No error message includes a URL.

use super::{Invalid, ensure};
use shoal_model::cluster::audit::{AuditReceiver, Destination};
use shoal_model::monitoring::alert::{Form, ReceiverSpec, SilenceSpec};
use shoal_model::monitoring::condition::NAME_CHARS_MAX;
use std::time::Duration;

const WORD_CHARS_MAX: usize = 63;
const URL_BYTES_MAX: usize = 2_048;
const PERIOD_SECONDS_MAX: u64 = 3_600;
const SILENCE_SECONDS_MAX: u64 = 366 * 24 * 3_600;

/// Checks a receiver of alerts.
pub fn receiver(spec: &ReceiverSpec) -> Result<(), Invalid> {
    word("Name", &spec.name)?;
    spec.cluster.iter().try_for_each(|name| word("Cluster", name))?;
    http_url(&spec.url.0)?;
    let (field, least) =
        if spec.form == Form::Heartbeat { ("IntervalSeconds", 1) } else { ("WaitSeconds", 0) };
    let seconds = spec.period.as_secs();
    ensure((least..=PERIOD_SECONDS_MAX).contains(&seconds), field, || {
        format!("{seconds} s is out of range: use {least} s to an hour")
    })
}

/// Checks a receiver of the audit log.
pub(crate) fn audit_receiver(receiver: &AuditReceiver) -> Result<(), Invalid> {
    word("Name", &receiver.name)?;
    match &receiver.destination {
        Destination::Http { url, .. } => http_url(&url.0),
        Destination::Syslog { address } => line("URL", address),
    }
}

/// Checks a silence and its length.
pub fn silence(spec: &SilenceSpec, duration: Duration) -> Result<(), Invalid> {
    let seconds = duration.as_secs();
    ensure((1..=SILENCE_SECONDS_MAX).contains(&seconds), "Seconds", || {
        format!("{seconds} s is out of range: use a second to 366 days")
    })?;
    if let Some(subject) = &spec.subject {
        line("Subject", subject)?;
        ensure(!subject.is_empty(), "Subject", || "must not be empty: specify a name".to_owned())?;
    }
    line("Comment", &spec.comment)
}

fn http_url(url: &str) -> Result<(), Invalid> {
    ensure(url.len() <= URL_BYTES_MAX && shoal_http::parse_url(url).is_ok(), "URL", || {
        format!("expected a URL with https:// or http://, of at most {URL_BYTES_MAX} bytes")
    })
}

/// Checks that `text` is a short, plain word, because it is used in headers, and in chat messages
/// outside code blocks.
fn word(field: &str, text: &str) -> Result<(), Invalid> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = text.len() <= WORD_CHARS_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_allowed);
    ensure(is_valid, field, || {
        format!(
            "use at most {WORD_CHARS_MAX} letters, digits, `-`, `_` and `.`, beginning with a letter or digit"
        )
    })
}

fn line(field: &str, text: &str) -> Result<(), Invalid> {
    ensure(
        text.chars().count() <= NAME_CHARS_MAX && !text.contains(char::is_control),
        field,
        || format!("use one line of at most {NAME_CHARS_MAX} characters"),
    )
}
