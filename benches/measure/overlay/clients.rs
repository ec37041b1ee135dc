//! HTTP clients that put load on a web server and count failed requests.

use super::place::Netns;
use super::polite;
use anyhow::{Context as _, Result, anyhow};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// The number of concurrent clients of each kind.
const CLIENTS: usize = 8;
/// How long each client waits between two requests.
const PAUSE: Duration = Duration::from_millis(5);
/// The request timeout. A slower request counts as failed.
const REQUEST_MAX: Duration = Duration::from_secs(3);
/// A request that takes longer than this is assumed to have lost a packet.
pub(crate) const SLOW: Duration = Duration::from_millis(500);
/// Maximum number of failures and slow requests reported in detail.
const TOLD_MAX: usize = 5;

/// How a client uses connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Habit {
    PerRequest,
    KeepAlive,
}

impl fmt::Display for Habit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PerRequest => "a connection per request",
            Self::KeepAlive => "keep-alive",
        })
    }
}

/// The results that clients saw.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    pub(crate) requests: u64,
    pub(crate) connections: u64,
    pub(crate) failed: u64,
    pub(crate) slow: u64,
    /// The first few failed or slow requests, each with the time at which it happened.
    pub(crate) told: Vec<(Duration, String)>,
    pub(crate) slowest: Duration,
}

impl Tally {
    pub(crate) fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.connections += other.connections;
        self.failed += other.failed;
        self.slow += other.slow;
        self.told.extend(other.told);
        self.told.truncate(TOLD_MAX);
        self.slowest = self.slowest.max(other.slowest);
    }
}

/// A server, and optionally the source address to connect from.
pub(crate) type EntryPoint = (SocketAddr, Option<Ipv4Addr>);

/// A group of running clients.
pub(crate) struct Clients {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<Tally>>,
}

impl Clients {
    /// Starts clients in the network namespace `place`, which send requests to the `servers` in
    /// turn.
    pub(crate) fn start(place: &Netns, servers: Vec<EntryPoint>, habit: Habit) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&stop);
        let thread = place.thread(async move || {
            let begin = Instant::now();
            let mut clients = JoinSet::new();
            for number in 0..CLIENTS {
                let servers = servers.clone();
                let stop = Arc::clone(&told);
                clients.spawn(async move {
                    let mut client = Client {
                        servers,
                        next: number,
                        habit,
                        open: None,
                        tally: Tally::default(),
                        begin,
                    };
                    while !stop.load(Ordering::Relaxed) {
                        client.visit().await;
                        tokio::time::sleep(PAUSE).await;
                    }
                    client.tally
                });
            }
            let mut sum = Tally::default();
            for tally in clients.join_all().await {
                sum.add(tally);
            }
            Ok(sum)
        });
        Self { stop, thread }
    }

    /// Stops the clients after their current requests, and returns their results.
    pub(crate) fn finish(self) -> Result<Tally> {
        self.stop.store(true, Ordering::Relaxed);
        let ended = self.thread.join();
        ended.map_err(|_| anyhow!("a client's thread died"))?
    }
}

struct Client {
    servers: Vec<EntryPoint>,
    next: usize,
    habit: Habit,
    open: Option<TcpStream>,
    tally: Tally,
    begin: Instant,
}

impl Client {
    async fn visit(&mut self) {
        let begin = Instant::now();
        let asked = tokio::time::timeout(REQUEST_MAX, self.request()).await;
        let asked = asked.unwrap_or_else(|_| Err(anyhow!("no answer within {REQUEST_MAX:?}")));
        let took = begin.elapsed();
        self.tally.requests += 1;
        self.tally.slowest = self.tally.slowest.max(took);
        match asked {
            Ok(_) if took < SLOW => {}
            Ok(way) => {
                self.tally.slow += 1;
                self.tell(format!("{took:.2?}, {way}"));
            }
            Err(error) => {
                self.open = None;
                self.tally.failed += 1;
                self.tell(format!("{error:#}"));
            }
        }
    }

    fn tell(&mut self, what: String) {
        if self.tally.told.len() < TOLD_MAX {
            self.tally.told.push((self.begin.elapsed(), what));
        }
    }

    /// Sends one request, and returns a description of the connection that it used.
    async fn request(&mut self) -> Result<String> {
        let (mut stream, fresh) = match self.open.take() {
            Some(stream) => (stream, "kept"),
            None => {
                let (server, source) = self.servers[self.next % self.servers.len()];
                self.next += 1;
                self.tally.connections += 1;
                let socket = TcpSocket::new_v4()?;
                if let Some(source) = source {
                    socket.bind((source, 0).into())?;
                }
                let connected = socket.connect(server).await;
                let stream = connected.with_context(|| format!("connect to {server}"))?;
                stream.set_nodelay(true)?;
                (stream, "new")
            }
        };
        let last = self.habit == Habit::PerRequest;
        let asked = polite::ask(&mut stream, last).await;
        let way = || {
            let ends = (stream.local_addr(), stream.peer_addr());
            format!("by a {fresh} connection {ends:?}")
        };
        let closes = asked.with_context(way)?;
        let way = way();
        if !closes {
            self.open = Some(stream);
        }
        Ok(way)
    }
}
