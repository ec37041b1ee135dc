//! The web server that the update benchmarks use. It shuts down gracefully: on its stop signal it
//! accepts the queued connections and then no more, answers the next request on each open
//! connection with `connection: close`, and exits when all are closed.

use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The port of the server.
pub(crate) const PORT: u16 = 8080;
/// The variable that says how many seconds the server waits before it listens. The default is 0.
pub(crate) const START_SECONDS_VARIABLE: &str = "START_SECONDS";
/// Longest request or answer.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// The last bytes of a request. Requests have no body.
const REQUEST_END: &str = "\r\n\r\n";
/// How every answer ends.
const ANSWER_END: &str = "\r\n\r\nok\n";
/// The accept queue counts as empty when no connection has arrived for this long.
const QUEUE_REST: Duration = Duration::from_millis(20);
/// How long an idle connection is kept open after the stop signal.
const LINGER: Duration = Duration::from_secs(2);

/// Serves until signalled to stop, then shuts down gracefully.
pub(crate) async fn serve() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    if let Ok(seconds) = std::env::var(START_SECONDS_VARIABLE) {
        tokio::time::sleep(Duration::from_secs(seconds.parse()?)).await;
    }
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let (stop, stopping) = watch::channel(false);
    let mut visits = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, _) = accepted?;
                visits.spawn(visit(stream, stopping.clone()));
            }
            Some(_) = visits.join_next() => {}
            _ = terminate.recv() => break,
        }
    }
    stop.send_replace(true);
    while let Ok(accepted) = tokio::time::timeout(QUEUE_REST, listener.accept()).await {
        let (stream, _) = accepted?;
        visits.spawn(visit(stream, stopping.clone()));
    }
    drop(listener);
    while visits.join_next().await.is_some() {}
    Ok(())
}

/// The container's health check: sends one request to its own server.
pub(crate) async fn check_health() -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", PORT)).await?;
    ask(&mut stream, true).await.map(drop)
}

/// Serves one connection. Errors are only printed, because the client classifies and counts them.
async fn visit(mut stream: TcpStream, mut stopping: watch::Receiver<bool>) {
    if let Err(error) = converse(&mut stream, &mut stopping).await {
        eprintln!("a connection was broken off: {error:#}");
    }
}

async fn converse(stream: &mut TcpStream, stopping: &mut watch::Receiver<bool>) -> Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let mut waits = stopping.clone();
        let request = tokio::select! {
            request = read_to(stream, REQUEST_END) => request?,
            () = lingered(&mut waits) => return Ok(()),
        };
        let Some(request) = request else {
            return Ok(());
        };
        let last = *stopping.borrow() || request.contains("connection: close");
        let kind = if last { "close" } else { "keep-alive" };
        let answer =
            format!("HTTP/1.1 200 OK\r\nconnection: {kind}\r\ncontent-length: 3{ANSWER_END}");
        stream.write_all(answer.as_bytes()).await?;
        if last {
            stream.shutdown().await?;
            // Keep reading until the client has closed its side too. Closing earlier could make the
            // client lose the response.
            let mut rest = [0; 64];
            while stream.read(&mut rest).await? > 0 {}
            return Ok(());
        }
    }
}

async fn lingered(stopping: &mut watch::Receiver<bool>) {
    // The channel is never closed during this wait, because the sender lives as long as the server.
    if stopping.wait_for(|stop| *stop).await.is_ok() {
        tokio::time::sleep(LINGER).await;
    }
}

/// Reads a message up to the terminator `end`. Returns `None` if the connection is closed.
async fn read_to(stream: &mut TcpStream, end: &str) -> Result<Option<String>> {
    let mut message = Vec::new();
    while !message.ends_with(end.as_bytes()) {
        let mut piece = [0; 512];
        let count = stream.read(&mut piece).await?;
        if count == 0 {
            ensure!(message.is_empty(), "closed within a message");
            return Ok(None);
        }
        message.extend_from_slice(&piece[..count]);
        ensure!(message.len() <= MESSAGE_BYTES_MAX, "a message without end");
    }
    Ok(Some(String::from_utf8(message)?))
}

/// Sends one request, and returns whether the response has `connection: close`.
pub(crate) async fn ask(stream: &mut TcpStream, last: bool) -> Result<bool> {
    let kind = if last { "close" } else { "keep-alive" };
    let request = format!("GET / HTTP/1.1\r\nhost: polite\r\nconnection: {kind}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let answer = read_to(stream, ANSWER_END).await?;
    let answer = answer.context("closed without an answer")?;
    ensure!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    Ok(answer.contains("connection: close"))
}
