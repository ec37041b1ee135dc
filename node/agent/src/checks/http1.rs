//! One HTTP/1.1 exchange of a probe, read to the end of the response.
//!
//! This does not use hyper's client, which fails if a server responds before it has read the
//! request, as small scripts do.

use std::io;
use std::time::Duration;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite,
    AsyncWriteExt as _, BufReader,
};
use tokio::time::{Instant, timeout_at};

/// The maximum size in bytes of a response head, including all interim responses before it.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// The maximum size in bytes of a response body. The body is only counted, never stored.
const BODY_BYTES_MAX: u64 = 16 << 20;
/// Most bytes of one line.
const LINE_BYTES_MAX: u64 = HEAD_BYTES_MAX;

/// Why a probe did not pass.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{}", .0.kind())]
    Connection(#[from] io::Error),
    #[error("no HTTP response")]
    NoResponse,
    #[error("the response is not HTTP")]
    NotHttp,
    #[error("HTTP status {0}")]
    Status(u16),
    #[error("the HTTP response is incomplete")]
    Incomplete,
    #[error("the HTTP response did not end in time")]
    Unfinished,
    #[error("the HTTP response has more than {} MiB", BODY_BYTES_MAX >> 20)]
    TooLarge,
}

/// How the end of a body is found (RFC 9112, section 6.3).
#[derive(Clone, Copy)]
enum Framing {
    Length(u64),
    Chunked,
    UntilClosed,
}

/// Sends `request`. Succeeds if a complete response with a status from 200 to 399 arrives. Returns
/// `None` if no response head arrived within `limit`.
pub(super) async fn ask(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    limit: Duration,
) -> Option<Result<(), Failure>> {
    let deadline = Instant::now() + limit;
    let mut answer = BufReader::new(stream).take(HEAD_BYTES_MAX);
    let head = async {
        answer.get_mut().write_all(request.as_bytes()).await?;
        read_head(&mut answer).await
    };
    let (status, framing) = match timeout_at(deadline, head).await.ok()? {
        Ok(head) => head,
        Err(failure) => return Some(Err(failure)),
    };
    answer.set_limit(BODY_BYTES_MAX + 1);
    let body = timeout_at(deadline, skip_body(&mut answer, framing)).await;
    Some(match body {
        _ if !(200..400).contains(&status) => Err(Failure::Status(status)),
        _ if answer.limit() == 0 => Err(Failure::TooLarge),
        Ok(outcome) => outcome,
        Err(_) => Err(Failure::Unfinished),
    })
}

async fn read_head(answer: &mut (impl AsyncBufRead + Unpin)) -> Result<(u16, Framing), Failure> {
    loop {
        let first = read_line(answer).await?.ok_or(Failure::NoResponse)?;
        let digits = first.strip_prefix("http/1.").and_then(|rest| rest.get(2..5));
        let status = digits.and_then(|digits| digits.parse().ok()).ok_or(Failure::NotHttp)?;
        let mut length = None;
        let mut is_chunked = false;
        loop {
            let line = read_line(answer).await?;
            let missing = if status < 200 { Failure::NoResponse } else { Failure::Incomplete };
            let line = line.ok_or(missing)?;
            match line.split_once(':') {
                Some(("content-length", value)) => length = value.trim().parse().ok(),
                Some(("transfer-encoding", value)) => is_chunked = value.ends_with("chunked"),
                None if line.is_empty() => break,
                _ => {}
            }
        }
        let framing = match status {
            100..200 => continue,
            204 | 304 => Framing::Length(0),
            _ if is_chunked => Framing::Chunked,
            _ => length.map_or(Framing::UntilClosed, Framing::Length),
        };
        return Ok((status, framing));
    }
}

async fn skip_body(
    answer: &mut (impl AsyncBufRead + Unpin),
    framing: Framing,
) -> Result<(), Failure> {
    match framing {
        Framing::Length(bytes) => skip(answer, bytes).await,
        Framing::UntilClosed => match tokio::io::copy_buf(answer, &mut tokio::io::sink()).await {
            // A server that closes without reading the request sends a reset, so a reset counts as
            // the end of the body.
            Err(err) if err.kind() != io::ErrorKind::ConnectionReset => Err(err.into()),
            _ => Ok(()),
        },
        Framing::Chunked => loop {
            let line = read_line(answer).await?.ok_or(Failure::Incomplete)?;
            let digits = line.split(';').next().unwrap_or_default().trim();
            match u64::from_str_radix(digits, 16).map_err(|_| Failure::NotHttp)? {
                0 => return Ok(()),
                bytes => skip(answer, bytes).await?,
            }
            read_line(answer).await?;
        },
    }
}

async fn skip(answer: &mut (impl AsyncBufRead + Unpin), bytes: u64) -> Result<(), Failure> {
    let skipped = tokio::io::copy_buf(&mut answer.take(bytes), &mut tokio::io::sink()).await?;
    if skipped == bytes { Ok(()) } else { Err(Failure::Incomplete) }
}

/// Reads the next line, in lower case and without its line ending. Returns `None` if no complete
/// line is left.
async fn read_line(answer: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    answer.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
    let text = String::from_utf8_lossy(line.trim_ascii_end()).to_ascii_lowercase();
    Ok(line.ends_with(b"\n").then_some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the probe's result for a server that sends `answer` immediately. A trailing `$` in
    /// `answer` makes the server close the connection afterwards.
    async fn result_of(answer: &str) -> String {
        let (client, mut server) = tokio::io::duplex(answer.len() + 100);
        server.write_all(answer.trim_end_matches('$').as_bytes()).await.unwrap();
        if answer.ends_with('$') {
            server.shutdown().await.unwrap();
        }
        match ask(client, "GET / HTTP/1.1\r\n\r\n", Duration::from_secs(2)).await {
            None => "late".to_owned(),
            Some(outcome) => outcome.map_or_else(|it| it.to_string(), |()| "passed".to_owned()),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_whole_response_passes() {
        let unfinished = Failure::Unfinished;
        let incomplete = Failure::Incomplete;
        let unfinished = &*unfinished.to_string();
        let incomplete = &*incomplete.to_string();
        let huge = format!("200 OK\n\n{}", "x".repeat(17 << 20));
        for (answer, expected) in [
            ("200 OK\r\nContent-Length: 2\r\n\r\nok", "passed"),
            ("200 OK\r\nContent-Length: 3\r\n\r\nok", unfinished),
            ("200 OK\r\nContent-Length: 3\r\n\r\nok$", incomplete),
            ("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a\r\nok\r\n0\r\n\r\n", "passed"),
            ("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n", unfinished),
            ("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n$", incomplete),
            ("200 OK\n\nok$", "passed"),
            ("200 OK\n\nok", unfinished),
            ("200 OK\r\n", "late"),
            ("200 OK\r\n$", incomplete),
            ("100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n", "passed"),
            ("503 Busy\r\n\r\n", "HTTP status 503"),
            (&huge, "the HTTP response has more than 16 MiB"),
        ] {
            assert_eq!(result_of(&format!("HTTP/1.1 {answer}")).await, expected, "{answer:.80}");
        }
    }
}
