//! Measures TCP and UDP throughput, and round-trip time, between two network namespaces.

use super::place::Netns;
use crate::figures::{first_if_brief, record};
use crate::pairs::compare;
use anyhow::{Context as _, Result, anyhow};
use serde_json::Value;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

/// Length of one stream.
const SECONDS: u32 = 5;
/// The duration of the warm-up stream, which is not counted.
const WARM_UP_SECONDS: u32 = 1;
const ROUND_TRIPS: usize = 5_000;
/// The timeout for an echo. A lost datagram ends the round-trip measurement.
const ECHO_MAX: Duration = Duration::from_secs(2);
/// The clock ticks per second in `/proc/stat`, on every architecture that Linux runs on today.
const TICKS_PER_SECOND: f64 = 100.0;
/// Columns of `/proc/stat` in which a CPU does no work: idle, and waiting for a disk.
const RESTING: [usize; 2] = [3, 4];

/// A network path to measure, from a client's network namespace to a server's.
pub(super) struct Way {
    pub(super) name: String,
    pub(super) client: Netns,
    pub(super) server: Netns,
    pub(super) address: Ipv4Addr,
}

/// The result of one stream, or of several streams together.
struct Outcome {
    bits_per_second: f64,
    retransmits: u64,
    lost_percent: f64,
    /// The CPU time of the whole machine, which includes client, server, kernel and tunnel.
    cpu_seconds: f64,
}

const KINDS: [(&str, &[&str]); 3] = [
    ("TCP, 1 stream", &[]),
    ("TCP, 4 streams", &["-P", "4"]),
    ("UDP of 1,300 bytes", &["-u", "-b", "0", "-l", "1300"]),
];

impl Way {
    /// Measures and reports everything.
    pub(super) async fn measure(&self) -> Result<()> {
        self.stream(&[], WARM_UP_SECONDS).await?;
        for (kind, options) in first_if_brief(&KINDS, 1) {
            let outcome = self.stream(options, SECONDS).await?;
            record(kind, &self.name, outcome.bits_per_second / 1e6)?;
            let gbit = outcome.bits_per_second * f64::from(SECONDS) / 1e9;
            println!(
                "{:<34} {kind:<19} {:>7.0} Mbit/s, {:>6} sent again, {:>4.1} % lost, {:.2} CPU s/Gbit",
                self.name,
                outcome.bits_per_second / 1e6,
                outcome.retransmits,
                outcome.lost_percent,
                outcome.cpu_seconds / gbit,
            );
        }
        let (p50, p99) = self.round_trips().await?;
        println!("{:<34} round trip p50 {p50:.1?}, p99 {p99:.1?}", self.name);
        Ok(())
    }

    /// Compares two network paths by the time to transfer a gigabit, using one-second streams.
    pub(super) async fn in_turn(both: [Self; 2], pairs: usize) -> Result<()> {
        for (kind, options) in KINDS {
            compare([format!("1 Gbit, {kind}")], pairs, async |side, _| {
                let outcome = both[side].stream(options, 1).await?;
                Ok([Duration::try_from_secs_f64(1e9 / outcome.bits_per_second)?])
            })
            .await?;
        }
        compare(["1,000 median round trips".to_owned()], pairs, async |side, _| {
            Ok([both[side].round_trips().await?.0 * 1_000])
        })
        .await
    }

    async fn stream(&self, options: &[&str], seconds: u32) -> Result<Outcome> {
        let address = self.address.to_string();
        let mut server = self.server.start(&["iperf3", "-s", "-1"])?;
        self.server.wait_listener("5201").await?;
        let seconds_word = seconds.to_string();
        let mut argv = vec!["iperf3", "-J", "-c", &address, "-t", &seconds_word];
        argv.extend(options);
        let before = busy_seconds()?;
        let text = self.client.run(&argv).await?;
        let cpu_seconds = busy_seconds()? - before;
        server.wait().await?;
        let said: Value = serde_json::from_str(&text)?;
        let end = &said["end"];
        let received = &end["sum_received"]["bits_per_second"];
        Ok(Outcome {
            bits_per_second: received.as_f64().context("iperf3 told no speed")?,
            retransmits: end["sum_sent"]["retransmits"].as_u64().unwrap_or(0),
            lost_percent: end["sum"]["lost_percent"].as_f64().unwrap_or(0.0),
            cpu_seconds,
        })
    }

    /// Returns the median and 99th percentile of the round-trip time of small datagrams.
    async fn round_trips(&self) -> Result<(Duration, Duration)> {
        let (ready, port) = std::sync::mpsc::channel();
        let server = self.server.thread(async move || {
            let socket = UdpSocket::bind(("0.0.0.0", 0))?;
            socket.set_read_timeout(Some(ECHO_MAX))?;
            ready.send(socket.local_addr()?.port())?;
            let mut buffer = [0; 64];
            for _ in 0..ROUND_TRIPS {
                let (bytes, from) = socket.recv_from(&mut buffer)?;
                socket.send_to(&buffer[..bytes], from)?;
            }
            Ok(())
        });
        let place = (self.address, port.recv()?);
        let client = self.client.thread(async move || {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(ECHO_MAX))?;
            socket.connect(place)?;
            let mut times = Vec::with_capacity(ROUND_TRIPS);
            for _ in 0..ROUND_TRIPS {
                let begin = Instant::now();
                socket.send(&[0; 32])?;
                socket.recv(&mut [0; 64])?;
                times.push(begin.elapsed());
            }
            times.sort_unstable();
            Ok((times[ROUND_TRIPS / 2], times[ROUND_TRIPS * 99 / 100]))
        });
        let ended = shoal_spawn::spawn_blocking(|| (client.join(), server.join())).await?;
        ended.1.map_err(|_| anyhow!("a thread died"))??;
        ended.0.map_err(|_| anyhow!("a thread died"))?
    }
}

/// Time for which the machine's CPUs have worked so far.
fn busy_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/stat")?;
    let line = text.lines().next().context("no line in /proc/stat")?;
    let columns = line.split_whitespace().skip(1).take(8).enumerate();
    let working = columns.filter(|(column, _)| !RESTING.contains(column));
    let ticks: f64 = working.filter_map(|(_, ticks)| ticks.parse::<f64>().ok()).sum();
    Ok(ticks / TICKS_PER_SECOND)
}
