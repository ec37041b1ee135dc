//! Answers other nodes' probes.

use super::packet::{self, PACKET_BYTES_MAX, PROBE_PORT};
use super::prober::bound;
use futures_util::FutureExt as _;
use std::io;
use std::net::Ipv4Addr;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// The error returned when the responder can't open its port.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to open the probe port {PROBE_PORT} at the mesh address `{address}` (run `ss -lunp \
     sport = :{PROBE_PORT}` to see whether another program is using it)"
)]
pub struct ResponderError {
    address: Ipv4Addr,
    #[source]
    err: io::Error,
}

/// A running responder; it ends when it is dropped.
#[derive(Debug)]
pub struct Responder {
    address: Ipv4Addr,
    /// The task that runs the responder's loop. Dropping the set aborts it.
    _loop: JoinSet<()>,
}

impl Responder {
    /// Starts responding at the node's mesh address, which need not be assigned yet. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// When the port is in use.
    pub fn start(address: Ipv4Addr) -> Result<Self, ResponderError> {
        let failed = |err| ResponderError { address, err };
        let socket = bound(address, PROBE_PORT).map_err(failed)?;
        let socket = UdpSocket::from_std(socket).map_err(failed)?;
        let mut task = JoinSet::new();
        task.spawn(answer(socket).boxed());
        Ok(Self { address, _loop: task })
    }

    /// The address at which the responder answers.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }
}

async fn answer(socket: UdpSocket) {
    let mut buffer = [0; PACKET_BYTES_MAX + 1];
    loop {
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(err) => {
                // This is an ICMP error for an earlier reply, whose peer is gone.
                tracing::trace!(%err, "a response to a probe was refused");
                continue;
            }
        };
        let packet = &mut buffer[..length];
        if packet::answer(packet)
            && let Err(err) = socket.try_send_to(packet, from)
        {
            tracing::trace!(%err, "a probe could not be answered");
        }
    }
}
