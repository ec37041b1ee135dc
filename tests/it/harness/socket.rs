//! Bare HTTP on the socket of `manager1`, for requests that no client library would send.

use crate::harness::{SOON, TestCluster};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

pub(crate) fn connect(test: &TestCluster) -> UnixStream {
    connect_to(&test.cluster().host("manager1").unwrap().socket())
}

fn connect_to(socket: &Path) -> UnixStream {
    let stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.set_write_timeout(Some(SOON)).unwrap();
    stream
}

/// Sends `METHOD PATH`. Returns the status and the body.
pub(crate) fn request(test: &TestCluster, line: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    request_at(&test.cluster().host("manager1").unwrap().socket(), line, body)
}

/// Like [`request`], on any socket. A watch stream is read up to its first `synced` line.
pub(crate) fn request_at(socket: &Path, line: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    request_with(socket, line, "", body)
}

/// Like [`request_at`], with further header lines, each of which ends with CR LF.
pub(crate) fn request_with(
    socket: &Path,
    line: &str,
    headers: &str,
    body: impl AsRef<[u8]>,
) -> (u16, String) {
    let mut stream = connect_to(socket);
    stream.write_all(&message(line, headers, body.as_ref())).unwrap();
    let status = status(&mut stream);
    let mut body = Vec::new();
    let mut stream = BufReader::new(stream);
    loop {
        let start = body.len();
        if stream.read_until(b'\n', &mut body).unwrap() == 0
            || body[start..].starts_with(br#"{"Type":"synced""#)
            // Each line of the status stream is a whole answer, so one line is enough.
            || line.ends_with("/status/watch")
        {
            break;
        }
    }
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Sends `METHOD PATH` to a daemon that may be dead, or may not answer within `limit`. Returns the
/// JSON of a response with status 200. It starts no process, so it suits frequent polling.
pub(crate) async fn try_request(
    socket: &Path,
    line: &str,
    body: &str,
    limit: Duration,
) -> Result<Value, String> {
    let exchange = async {
        let mut stream = tokio::net::UnixStream::connect(socket).await?;
        stream.write_all(&message(line, "", body.as_bytes())).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map(|_| response)
    };
    let response = tokio::time::timeout(limit, exchange).await;
    let response = response.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let response = response.map_err(|error| format!("{line}: {error}"))?;
    let parts = response.split_once("\r\n\r\n");
    let parts = parts.filter(|(head, _)| head.split(' ').nth(1) == Some("200"));
    let json = parts.and_then(|(_, body)| serde_json::from_str(body).ok());
    json.ok_or_else(|| format!("{line}: {response}"))
}

fn message(line: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "{} HTTP/1.0\r\n{headers}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        line.replace('"', "%22"),
        body.len()
    );
    [head.as_bytes(), body].concat()
}

/// Reads the headers of a response and nothing after them.
pub(crate) fn status(stream: &mut UnixStream) -> u16 {
    let mut head = String::new();
    let mut byte = [0];
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0].into());
    }
    head.split(' ').nth(1).unwrap().parse().unwrap()
}
