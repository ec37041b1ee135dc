//! Sends an error response in the API's format to a client that can't be served, without running
//! the API.

use crate::version::API_VERSION;
use http::StatusCode;
use shoal_spawn::JoinHandle;
use shoal_wire::docker::value::ErrorResponse;
use shoal_wire::v1::{self, ERROR_CODE_HEADER, ErrorCode};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// The most clients that are being refused at a time. Beyond that the oldest is dropped, so
/// unauthenticated clients can't use up descriptors.
const CLIENTS_MAX: usize = 64;
/// How long a client has to send its request and to read the answer.
const CLIENT_TIME_MAX: Duration = Duration::from_secs(10);

/// The refusals in progress on one socket.
#[derive(Default)]
pub(crate) struct Refusals(VecDeque<JoinHandle<()>>);

impl Refusals {
    /// Answers the client's first request with an error, in the background, and closes the
    /// connection.
    pub(crate) fn send(&mut self, client: UnixStream, status: StatusCode, message: &str) {
        self.0.retain(|task| !task.is_finished());
        let surplus = (self.0.len() + 1).saturating_sub(CLIENTS_MAX);
        self.0.drain(..surplus).for_each(|oldest| oldest.abort());
        let error = ErrorResponse { message: message.to_owned() };
        let body = serde_json::to_string(&error).unwrap_or_default() + "\n";
        self.0.push_back(shoal_spawn::spawn(async move {
            let answered = tokio::time::timeout(CLIENT_TIME_MAX, answer(client, status, body));
            if let Err(err) = answered.await.unwrap_or_else(|late| Err(late.into())) {
                tracing::debug!(%err, "failed to send the error response to a refused client");
            }
        }));
    }
}

async fn answer(mut client: UnixStream, status: StatusCode, body: String) -> io::Result<()> {
    // Wait for the start of the request, because clients discard a response that arrives before
    // they have sent their request.
    let mut method = [0; 4];
    client.read_exact(&mut method).await?;
    let code = v1::word(&ErrorCode::of_status(status.as_u16()));
    let response = format!(
        "HTTP/1.1 {status}\r\nApi-Version: {API_VERSION}\r\nContent-Type: application/json\r\n\
         {ERROR_CODE_HEADER}: {code}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{}",
        body.len(),
        if method == *b"HEAD" { "" } else { &body },
    );
    client.write_all(response.as_bytes()).await?;
    client.shutdown().await?;
    // Drain the request. Closing a socket with unread bytes resets the connection, and the client
    // would lose the response.
    tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop)
}
