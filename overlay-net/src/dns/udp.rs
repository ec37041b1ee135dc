//! DNS over UDP.

use super::answer::{Core, Served};
use super::message::{self, Reply, Transport, UDP_BYTES_MAX};
use futures_util::FutureExt as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// Serves queries on `socket` until the future is cancelled, which also cancels the pending
/// upstream queries.
pub(super) async fn serve(core: Arc<Core>, served: Arc<Served>, socket: UdpSocket) {
    let socket = Arc::new(socket);
    let mut waiting = JoinSet::new();
    loop {
        tokio::select! {
            readable = socket.readable() => {
                if let Err(err) = readable {
                    tracing::warn!(container = %served.id, %err, "the resolver's socket failed");
                    return;
                }
            }
            Some(_) = waiting.join_next() => continue,
        }
        if let Some((question, client, failure)) = take(&core, &served, &socket) {
            let core = Arc::clone(&core);
            let served = Arc::clone(&served);
            let socket = Arc::clone(&socket);
            waiting.spawn(
                async move {
                    let answer =
                        core.ask_outside(&served, &question, Transport::Udp, failure).await;
                    send(&socket, &message::fit_for_udp(&question, answer), client);
                }
                .boxed(),
            );
        }
    }
}

/// Receives one query, and answers it at once if possible. Otherwise it is returned, to be
/// forwarded.
fn take(
    core: &Core,
    served: &Served,
    socket: &UdpSocket,
) -> Option<(Vec<u8>, SocketAddr, Vec<u8>)> {
    let mut buffer = [0; UDP_BYTES_MAX];
    let (length, client) = match socket.try_recv_from(&mut buffer) {
        Ok(received) => received,
        Err(err) => {
            // A receive error can be the ICMP error for an earlier response, whose client did not
            // wait for it.
            if err.kind() != io::ErrorKind::WouldBlock {
                tracing::debug!(
                    container = %served.id,
                    %err,
                    "a DNS response could not be delivered"
                );
            }
            return None;
        }
    };
    let question = &buffer[..length];
    match core.reply_to(served, question, Transport::Udp) {
        Reply::Answer(answer, _) => {
            send(socket, &answer, client);
            None
        }
        Reply::Forward { failure } => Some((question.to_vec(), client, failure)),
        Reply::Nothing => None,
    }
}

/// Sends a response. If the socket's buffer is full, the response is dropped, and the client
/// retries.
fn send(socket: &UdpSocket, answer: &[u8], client: SocketAddr) {
    if answer.is_empty() {
        return;
    }
    if let Err(err) = socket.try_send_to(answer, client) {
        tracing::debug!(%err, "a DNS response could not be sent");
    }
}
