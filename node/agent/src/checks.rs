//! Runs a single probe against a container. Connections are opened from inside the container's
//! network namespace, and only to the container itself.
//!
//! The container's responses are untrusted: their size is limited, and redirects are never
//! followed.

mod http1;

use crate::runtime::Finding;
use bytes::Bytes;
use shoal_engine::EngineHandle;
use shoal_model::primitives::error::{chain, printable};
use shoal_model::spec::probe::{Check, ProbeKind};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The maximum size in bytes of a gRPC response's headers. It also limits how much is read before a
/// connection is closed.
const ANSWER_BYTES_MAX: u32 = 16 << 10;
/// The most characters of a container's output that are quoted in a reason.
const QUOTE_CHARS_MAX: usize = 200;
/// How long a server gets to close its side of a connection. The result of the probe does not wait
/// for that.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
const USER_AGENT: &str = "shoal-probe";
/// The statuses with which servers reject an unknown host name. Django uses 400, Rails uses 403,
/// and RFC 9110 defines 421 for this case.
const UNKNOWN_NAME_STATUSES: [u16; 3] = [400, 403, 421];

/// Runs one probe. If it fails while the container is frozen for a backup, the failure is not
/// counted, because it says nothing about the program.
pub(crate) async fn run(
    engine: &EngineHandle,
    container: &str,
    kind: ProbeKind,
    check: &Check,
    limit: Duration,
) -> Finding {
    let start = Instant::now();
    match attempt(engine, container, kind, check, limit).await {
        Finding::Failed(_) | Finding::Refused(_)
            if engine.was_frozen_since(container, start).await =>
        {
            Finding::Unknown("the container was frozen for a backup".to_owned())
        }
        finding => finding,
    }
}

async fn attempt(
    engine: &EngineHandle,
    container: &str,
    kind: ProbeKind,
    check: &Check,
    limit: Duration,
) -> Finding {
    let port = match check {
        Check::Command(cmd) => {
            return match engine.probe(container, cmd.clone(), limit).await {
                Ok(done) => of_command(done.exit_code, &done.output),
                Err(err) => Finding::Unknown(chain(&err)),
            };
        }
        Check::Http { port, .. } | Check::Tcp { port } | Check::Grpc { port, .. } => *port,
    };
    let late = || Finding::Failed(format!("no answer in {limit:?}"));
    let as_client = kind == ProbeKind::Readiness;
    let mut left = limit;
    let mut stream = match engine.connect_within(container, port, as_client, &mut left).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(err)) if err.kind() == std::io::ErrorKind::TimedOut => return late(),
        Ok(Err(err)) => return Finding::Failed(err.kind().to_string()),
        Err(err) => return Finding::Unknown(chain(&err)),
    };
    let outcome = match check {
        Check::Http { path, host, .. } => {
            let site = match host {
                // Without `X-Forwarded-Proto`, a program may just redirect to HTTPS, and the probe
                // would check nothing.
                Some(host) => format!("Host: {host}\r\nX-Forwarded-Proto: https"),
                None => format!("Host: localhost:{port}"),
            };
            let request = format!(
                "GET {path} HTTP/1.1\r\n{site}\r\nUser-Agent: {USER_AGENT}\r\n\
                 Accept: */*\r\nConnection: close\r\n\r\n"
            );
            let asked = http1::ask(&mut stream, &request, left).await;
            asked.map(|outcome| outcome.map_err(|failure| of_http(&failure)))
        }
        Check::Grpc { service, .. } => {
            let asked = timeout(left, grpc(&mut stream, port, service)).await.ok();
            asked.map(|outcome| outcome.map_err(|failure| Finding::Failed(failure.to_string())))
        }
        Check::Command(_) | Check::Tcp { .. } => Some(Ok(())),
    };
    shoal_spawn::spawn(timeout(CLOSE_TIME_MAX, close(stream)));
    outcome.map_or_else(late, |outcome| outcome.err().unwrap_or(Finding::Passed))
}

fn of_http(failure: &http1::Failure) -> Finding {
    match failure {
        http1::Failure::Status(status) if UNKNOWN_NAME_STATUSES.contains(status) => {
            Finding::Refused(failure.to_string())
        }
        _ => Finding::Failed(failure.to_string()),
    }
}

/// Closing a socket with unread bytes sends a TCP reset, which servers log as an error. So read
/// until the server has closed its side.
async fn close(mut stream: TcpStream) -> std::io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(ANSWER_BYTES_MAX.into()), &mut tokio::io::sink()).await
}

fn of_command(exit_code: i32, output: &str) -> Finding {
    match (exit_code, printable(output, QUOTE_CHARS_MAX)) {
        (0, _) => Finding::Passed,
        // A negative code means that the command did not start, or did not finish.
        (..0, reason) => Finding::Failed(reason),
        (code, output) if output.is_empty() => {
            Finding::Failed(format!("the probe's exit code is {code}"))
        }
        (code, output) => Finding::Failed(format!("the probe's exit code is {code}: {output}")),
    }
}

/// Why a gRPC probe has failed.
#[derive(Debug, thiserror::Error)]
enum GrpcError {
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("gRPC: {}", printable(&.0.to_string(), QUOTE_CHARS_MAX))]
    Broken(h2::Error),
    #[error("gRPC: not serving")]
    NotServing,
    #[error("gRPC: unknown service")]
    UnknownService,
    #[error("gRPC: no health service")]
    NoHealthService,
    #[error("gRPC status {status}")]
    Status { status: u32 },
    #[error("the response is not gRPC")]
    NotGrpc,
}

/// Passes if `grpc.health.v1.Health/Check` answers `SERVING`.
async fn grpc(stream: &mut TcpStream, port: u16, service: &str) -> Result<(), GrpcError> {
    let mut options = h2::client::Builder::new();
    options.max_header_list_size(ANSWER_BYTES_MAX).enable_push(false);
    let (mut client, connection) =
        options.handshake::<_, Bytes>(stream).await.map_err(GrpcError::Broken)?;
    let request =
        http::Request::post(format!("http://localhost:{port}/grpc.health.v1.Health/Check"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("user-agent", USER_AGENT)
            .body(())?;
    let call = async {
        std::future::poll_fn(|cx| client.poll_ready(cx)).await?;
        let (response, mut body) = client.send_request(request, false)?;
        // The bytes are the flag for no compression, the message's length, and field 1 with the
        // length of its text.
        let length = service.len() as u8;
        let message = [&[0, 0, 0, 0, length + 2, 0x0a, length], service.as_bytes()].concat();
        body.send_data(message.into(), true)?;
        let (head, mut body) = response.await?.into_parts();
        // The flow control window is never reopened, which bounds the size of the answer.
        let mut answer = Vec::new();
        while let Some(chunk) = body.data().await.transpose()? {
            answer.extend_from_slice(&chunk);
        }
        Ok(of_grpc(&body.trailers().await?.unwrap_or(head.headers), &answer))
    };
    // The gRPC call detects on its own when the connection ends, so this future only drives the
    // connection and never completes.
    let driven = async {
        drop(connection.await);
        std::future::pending().await
    };
    tokio::select! {
        outcome = call => outcome.map_err(GrpcError::Broken)?,
        never = driven => never,
    }
}

fn of_grpc(trailers: &http::HeaderMap, answer: &[u8]) -> Result<(), GrpcError> {
    let status = trailers.get("grpc-status").and_then(|status| status.to_str().ok()?.parse().ok());
    // After the 5-byte message prefix, field 1 is the serving status.
    match (status, answer.get(5..7)) {
        (Some(0_u32), Some([0x08, 1])) => Ok(()),
        (Some(0), _) => Err(GrpcError::NotServing),
        (Some(5), _) => Err(GrpcError::UnknownService),
        (Some(12), _) => Err(GrpcError::NoHealthService),
        (Some(status), _) => Err(GrpcError::Status { status }),
        (None, _) => Err(GrpcError::NotGrpc),
    }
}
