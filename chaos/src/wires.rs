//! Streams between [hosts](crate::hosts), over links that can be cut in either direction.
//!
//! A cut link holds its packets until it is repaired, as if they were sent again.

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

/// The number of the host on which the simulated users run. Every other host has its node's number.
pub(crate) const USER: u64 = 0;

/// Milliseconds that a packet takes.
const LATENCY_MS: RangeInclusive<u64> = 1..=8;

/// One end of a stream.
pub(crate) type Halves =
    (Box<dyn AsyncRead + Send + Sync + Unpin>, Box<dyn AsyncWrite + Send + Sync + Unpin>);

/// The sending and the receiving host.
type Direction = (u64, u64);

pub(crate) fn ip(host: u64) -> IpAddr {
    Ipv4Addr::new(192, 168, 0, u8::try_from(host).unwrap_or(u8::MAX)).into()
}

/// The node with this address.
pub(crate) fn node_at(ip: IpAddr) -> Option<u64> {
    let IpAddr::V4(ip) = ip else { return None };
    Some(u64::from(ip.octets()[3])).filter(|host| *host != USER)
}

struct Packet {
    due: Duration,
    direction: Direction,
    arrive: Box<dyn FnOnce() + Send>,
}

struct Links {
    now: Duration,
    /// The packets in flight, in the order in which they were sent.
    packets: Vec<Packet>,
    listeners: BTreeMap<u64, UnboundedSender<(Halves, u64)>>,
    random: StdRng,
}

/// The links between all hosts. Clones share them.
#[derive(Clone)]
pub(crate) struct Wires(Arc<Mutex<Links>>);

impl Wires {
    pub(crate) fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let (packets, listeners) = Default::default();
        Self(Arc::new(Mutex::new(Links { now: Duration::ZERO, packets, listeners, random })))
    }

    /// Delivers the packets that are due, unless `is_cut` is true for their sender and receiver.
    pub(crate) fn deliver(&self, now: Duration, is_cut: impl Fn(u64, u64) -> bool) {
        let mut links = self.0.lock();
        links.now = now;
        let arrives = |Packet { due, direction: (from, to), .. }: &mut Packet| {
            *due <= now && (from == to || !is_cut(*from, *to))
        };
        let packets = Vec::from_iter(links.packets.extract_if(.., arrives));
        // Release the lock first, because delivering a packet may send another.
        drop(links);
        packets.into_iter().for_each(|packet| (packet.arrive)());
    }

    /// Returns the streams that are opened to `host` from now on, each with its caller.
    pub(crate) fn listen(&self, host: u64) -> UnboundedReceiver<(Halves, u64)> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().listeners.insert(host, sender);
        receiver
    }

    /// Opens a stream. It waits forever if nothing listens, as a handshake over UDP does.
    pub(crate) async fn connect(&self, from: u64, to: u64) -> Halves {
        let (answer, answered) = oneshot::channel();
        let wires = self.clone();
        self.send((from, to), Duration::ZERO, move || {
            let listener = wires.0.lock().listeners.get(&to).cloned();
            let Some(listener) = listener.filter(|it| !it.is_closed()) else { return };
            let (request_writer, request_reader) = wires.pipe((from, to));
            let (response_writer, response_reader) = wires.pipe((to, from));
            drop(listener.send(((Box::new(request_reader), Box::new(response_writer)), from)));
            let caller: Halves = (Box::new(response_reader), Box::new(request_writer));
            wires.send((to, from), Duration::ZERO, move || drop(answer.send(caller)));
        });
        match answered.await {
            Ok(halves) => halves,
            Err(_) => std::future::pending().await,
        }
    }

    /// Queues a packet, and returns its delivery time, which is not before `earliest`.
    fn send(
        &self,
        direction: Direction,
        earliest: Duration,
        arrive: impl FnOnce() + Send + 'static,
    ) -> Duration {
        let mut links = self.0.lock();
        let latency = Duration::from_millis(links.random.random_range(LATENCY_MS));
        let due = earliest.max(links.now + latency);
        links.packets.push(Packet { due, direction, arrive: Box::new(arrive) });
        due
    }

    fn pipe(&self, direction: Direction) -> (PipeWriter, PipeReader) {
        let (sender, chunks) = mpsc::unbounded_channel();
        let pipe = Pipe { wires: self.clone(), direction, is_reset: Arc::default() };
        let writer = PipeWriter { pipe: pipe.clone(), chunks: Some(sender), due: Duration::ZERO };
        (writer, PipeReader { pipe, chunks, chunk: Cursor::default() })
    }
}

/// One direction of a stream.
#[derive(Clone)]
struct Pipe {
    wires: Wires,
    direction: Direction,
    /// Whether the writer has been notified that the reader was dropped.
    is_reset: Arc<AtomicBool>,
}

struct PipeWriter {
    pipe: Pipe,
    /// `None` after the end of the stream.
    chunks: Option<UnboundedSender<Vec<u8>>>,
    /// When the last chunk arrives. No later one overtakes it.
    due: Duration,
}

impl PipeWriter {
    fn close(&mut self) {
        if let Some(chunks) = self.chunks.take() {
            self.pipe.wires.send(self.pipe.direction, self.due, move || drop(chunks));
        }
    }
}

impl AsyncWrite for PipeWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let is_open = !self.pipe.is_reset.load(Ordering::SeqCst);
        let chunks = self.chunks.clone().filter(|_| is_open).ok_or(io::ErrorKind::BrokenPipe)?;
        let chunk = bytes.to_vec();
        let arrive = move || drop(chunks.send(chunk));
        self.due = self.pipe.wires.send(self.pipe.direction, self.due, arrive);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        self.close();
    }
}

struct PipeReader {
    pipe: Pipe,
    chunks: UnboundedReceiver<Vec<u8>>,
    chunk: Cursor<Vec<u8>>,
}

impl AsyncRead for PipeReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let Some(chunk) = ready!(self.chunks.poll_recv(context)) else {
                return Poll::Ready(Ok(()));
            };
            self.chunk = Cursor::new(chunk);
        }
        Pin::new(&mut self.chunk).poll_read(context, buffer)
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        let Pipe { wires, direction: (from, to), is_reset } = self.pipe.clone();
        wires.send((to, from), Duration::ZERO, move || is_reset.store(true, Ordering::SeqCst));
    }
}
