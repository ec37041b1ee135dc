//! Searches log lines.

use futures_util::stream::{self, BoxStream, StreamExt as _};
use regex::bytes::{Regex, RegexBuilder};
use shoal_model::control::LogLine;
use shoal_model::rpc::{ErrorCode, RpcError};
use std::sync::Arc;
use tokio::sync::Semaphore;

const PATTERN_BYTES_MAX: usize = 1_024;
/// Size limit of the compiled pattern. For any pattern and text, search time is proportional to
/// this size times the length of the text.
const PROGRAM_BYTES_MAX: usize = 1 << 20;
const BATCH_LINES_MAX: usize = 256;

/// Keeps any number of searches from taking more than one CPU from the node's containers.
static SEARCHING: Semaphore = Semaphore::const_new(1);

/// A stream of log lines.
pub type Lines = BoxStream<'static, Result<LogLine, RpcError>>;

/// A regular expression.
#[derive(Debug, Clone)]
pub struct Grep(Arc<Regex>);

impl Grep {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// The pattern is invalid or too large.
    pub fn new(pattern: &str) -> Result<Self, RpcError> {
        let invalid = |why: &str| {
            RpcError::new(ErrorCode::InvalidArgument, format!("invalid pattern for `grep`: {why}"))
        };
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(invalid(&format!("it has more than {PATTERN_BYTES_MAX} bytes")));
        }
        let regex = RegexBuilder::new(pattern).size_limit(PROGRAM_BYTES_MAX).build();
        regex.map(|regex| Self(Arc::new(regex))).map_err(|err| invalid(&err.to_string()))
    }

    /// Keeps the lines that match, and passes all errors through. The search runs on a blocking
    /// thread, so that it delays no heartbeat.
    pub fn filter(&self, lines: Lines) -> Lines {
        let grep = self.clone();
        let search = move |mut batch: Vec<Result<LogLine, RpcError>>| {
            let grep = grep.clone();
            async move {
                let turn = SEARCHING.acquire().await;
                let search = move || {
                    batch
                        .retain(|line| line.as_ref().map_or(true, |line| grep.matches(&line.data)));
                    drop(turn);
                    batch
                };
                shoal_spawn::spawn_blocking(search).await
            }
        };
        let found = lines.ready_chunks(BATCH_LINES_MAX).then(search);
        // A search fails only while the daemon shuts down, and its lines are then dropped.
        found.flat_map(|batch| stream::iter(batch.unwrap_or_default())).boxed()
    }

    /// Whether the line matches. A final `\n`, or a terminal's `\r\n`, is stripped first, so that
    /// `$` matches before it.
    fn matches(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        self.0.is_match(line.strip_suffix(b"\r").unwrap_or(line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_regular_expressions_of_a_bounded_size() {
        for (pattern, line, expected) in [
            (r"^GET .* 5\d\d$", &b"GET / 503\r\n"[..], true),
            ("error", b"ERROR\n", false),
            ("(?i)error|warn", b"\xff ERROR\n", true),
        ] {
            assert_eq!(Grep::new(pattern).unwrap().matches(line), expected, "{pattern}");
        }
        for pattern in ["(", "(a{1000}){1000}", &"a".repeat(PATTERN_BYTES_MAX + 1)] {
            assert_eq!(Grep::new(pattern).unwrap_err().code, ErrorCode::InvalidArgument);
        }
    }
}
