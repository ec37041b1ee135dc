//! Sends a single HTTP request on a connection that the caller has opened, such as a unix socket or
//! TLS with a client certificate.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, Version};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends `request` as HTTP/1.0, so that the server closes the connection after its answer. It adds
/// no header but `Content-Length`, follows no redirect and has no deadline.
///
/// The returned body is whatever arrived, up to `bytes_max` bytes. A truncated body is not an
/// error, because many servers close the connection without a TLS `close_notify`.
///
/// # Errors
/// Fails if the connection breaks before the response headers have arrived, or if the response is
/// not HTTP.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    bytes_max: usize,
) -> io::Result<Response<Vec<u8>>> {
    let mut request = request.map(Full::new);
    *request.version_mut() = Version::HTTP_10;
    let mut options = hyper::client::conn::http1::Builder::new();
    let handshake = options.title_case_headers(true).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    let answer = async {
        let (head, mut body) = sender.send_request(request).await?.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() < bytes_max
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes.extend(frame.into_data().unwrap_or_default());
        }
        bytes.truncate(bytes_max);
        hyper::Result::Ok(Response::from_parts(head, bytes))
    };
    // Drive the connection, but ignore its result, because the `answer` future also detects that
    // the connection has ended.
    let driven = async {
        drop(connection.await);
        std::future::pending().await
    };
    tokio::select! {
        answer = answer => answer.map_err(io::Error::other),
        never = driven => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    async fn ask(answer: &'static str, bytes_max: usize) -> io::Result<Response<Vec<u8>>> {
        let (client, mut server) = tokio::io::duplex(1024);
        let serve = async move {
            let expected = "POST /sign HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}";
            let mut request = vec![0; expected.len()];
            server.read_exact(&mut request).await.unwrap();
            assert_eq!(String::from_utf8_lossy(&request), expected);
            server.write_all(answer.as_bytes()).await.unwrap();
        };
        let request = Request::post("/sign").body("{}".into()).unwrap();
        tokio::join!(exchange(client, request, bytes_max), serve).0
    }

    #[tokio::test]
    async fn a_body_ends_with_the_connection_or_at_its_bound() {
        let answer = "HTTP/1.0 200 OK\r\n\r\nhello";
        assert_eq!(ask(answer, 100).await.unwrap().body(), b"hello");
        assert_eq!(ask(answer, 2).await.unwrap().body(), b"he");
        assert_eq!(ask("HTTP/1.0 200 OK\r\n\r\n", 100).await.unwrap().body(), b"");
    }

    #[tokio::test]
    async fn silence_and_other_protocols_are_errors() {
        ask("", 100).await.unwrap_err();
        ask("SSH-2.0\r\n\r\n", 100).await.unwrap_err();
    }
}
