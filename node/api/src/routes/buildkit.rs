//! Tells BuildKit's clients the way to the classic door.
//!
//! If `/grpc` fails as a request, buildx shows no error. It starts BuildKit in a privileged container instead, which
//! neither sees this node's images nor stores the result. So the upgrade succeeds, and each call gets the reason.
//! Older clients open `/session` first. It carries nothing, but lets them reach `/build` and its refusal.

use crate::error::ApiError;
use crate::state::Api;
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::{StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

pub(super) const WAY_OUT: &str =
    "this daemon does not speak BuildKit's protocol: set DOCKER_BUILDKIT=0, or use `shoal build`";
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);

// HTTP/2, RFC 9113.
const PREFACE_BYTES: usize = 24;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const ACK: u8 = 1;
const END_OF_HEADERS_AND_STREAM: u8 = 5;

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/grpc", post(grpc)).route("/session", post(grpc))
}

async fn grpc(mut request: Request) -> Response {
    if request.headers().get(header::UPGRADE).is_none_or(|protocol| protocol != "h2c") {
        return ApiError::not_implemented(WAY_OUT).into_response();
    }
    // It ends with an error in any case: the client hangs up, or the time is over.
    tokio::spawn(tokio::time::timeout(
        CONNECTION_TIME_MAX,
        refuse_calls(hyper::upgrade::on(&mut request)),
    ));
    (StatusCode::SWITCHING_PROTOCOLS, [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "h2c")])
        .into_response()
}

async fn refuse_calls(upgrade: OnUpgrade) -> io::Result<()> {
    let mut client = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
    let mut refusal = Vec::new();
    // Literal fields of less than 127 bytes need no compression state (RFC 7541, 6.2.2). 9 is FAILED_PRECONDITION.
    const { assert!(WAY_OUT.len() < 127) };
    for (name, value) in [
        (":status", "200"),
        ("content-type", "application/grpc"),
        ("grpc-status", "9"),
        ("grpc-message", WAY_OUT),
    ] {
        refusal.extend(
            [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()]
                .concat(),
        );
    }
    client.read_exact(&mut [0; PREFACE_BYTES]).await?;
    let mut answer = frame(SETTINGS, 0, [0; 4], &[]);
    loop {
        client.write_all(&answer).await?;
        client.flush().await?;
        let mut head = [0; 9];
        client.read_exact(&mut head).await?;
        let [0, high, low, kind, flags, stream @ ..] = head else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        client.read_exact(&mut vec![0; u16::from_be_bytes([high, low]).into()]).await?;
        answer = match kind {
            HEADERS => frame(HEADERS, END_OF_HEADERS_AND_STREAM, stream, &refusal),
            SETTINGS if flags != ACK => frame(SETTINGS, ACK, stream, &[]),
            _ => Vec::new(),
        };
    }
}

fn frame(kind: u8, flags: u8, stream: [u8; 4], payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream, payload].concat()
}
