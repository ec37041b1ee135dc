//! Opens connections one after the other, and asks on each which server answers.

use crate::WHO;
use crate::report::Report;
use anyhow::Result;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Longest wait for a connection or an answer.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A connection that takes this long has lost a SYN, which the kernel retransmits after one second.
const SLOW: Duration = Duration::from_millis(900);

/// One thread's observations.
#[derive(Default)]
struct Seen {
    servers: BTreeMap<String, u64>,
    clients: BTreeMap<String, u64>,
    errors: BTreeMap<String, u64>,
    stopping: u64,
    slow: u64,
    slowest: Duration,
}

pub(crate) fn run(to: SocketAddr, count: u64, parallel: u64, ended: &AtomicBool) -> Result<()> {
    let made = AtomicU64::new(0);
    let start = Instant::now();
    println!("connected");
    let mut all = Seen::default();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..parallel)
            .map(|_| {
                scope.spawn(|| {
                    let mut seen = Seen::default();
                    while !ended.load(Ordering::Relaxed)
                        && (made.fetch_add(1, Ordering::Relaxed) < count || count == 0)
                    {
                        seen.note(ask(to));
                    }
                    seen
                })
            })
            .collect();
        for seen in threads.into_iter().filter_map(|thread| thread.join().ok()) {
            all.add(seen);
        }
    });
    let answered: u64 = all.servers.values().sum();
    Report::default()
        .number("answered", answered.into())
        .number("failed", all.errors.values().sum::<u64>().into())
        .number("stopping", all.stopping.into())
        .number("slow", all.slow.into())
        .number("slowest_ms", all.slowest.as_millis())
        .number("took_ms", start.elapsed().as_millis())
        .counts("servers", &all.servers)
        .counts("clients", &all.clients)
        .counts("errors", &all.errors)
        .print();
    Ok(())
}

/// The server's response, and the time taken to connect.
fn ask(to: SocketAddr) -> Result<(String, Duration), String> {
    let start = Instant::now();
    let said = |what: &str| {
        let what = what.to_owned();
        move |error: std::io::Error| format!("{what}: {error}")
    };
    let mut stream = TcpStream::connect_timeout(&to, WAIT_MAX).map_err(said("connect"))?;
    let took = start.elapsed();
    stream.set_read_timeout(Some(WAIT_MAX)).map_err(said("set"))?;
    stream.write_all(&[WHO]).map_err(said("ask"))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map_err(said("answer"))?;
    Ok((answer, took))
}

impl Seen {
    fn note(&mut self, outcome: Result<(String, Duration), String>) {
        let (answer, took) = match outcome {
            Ok(seen) => seen,
            Err(error) => {
                *self.errors.entry(error).or_default() += 1;
                return;
            }
        };
        self.slowest = self.slowest.max(took);
        self.slow += u64::from(took >= SLOW);
        let words: Vec<&str> = answer.split_whitespace().collect();
        let [server, client, state] = words.as_slice() else {
            *self.errors.entry(format!("answer: `{answer}`")).or_default() += 1;
            return;
        };
        *self.servers.entry((*server).to_owned()).or_default() += 1;
        *self.clients.entry((*client).to_owned()).or_default() += 1;
        self.stopping += u64::from(*state == "stopping");
    }

    fn add(&mut self, other: Self) {
        for (mine, others) in [
            (&mut self.servers, other.servers),
            (&mut self.clients, other.clients),
            (&mut self.errors, other.errors),
        ] {
            for (key, count) in others {
                *mine.entry(key).or_default() += count;
            }
        }
        self.stopping += other.stopping;
        self.slow += other.slow;
        self.slowest = self.slowest.max(other.slowest);
    }
}
