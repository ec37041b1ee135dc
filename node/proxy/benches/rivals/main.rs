//! Benchmarks the proxy against Caddy, Traefik and HAProxy: `cargo xtask bench proxy [ROUNDS
//! [SERVE]]`.
//!
//! All proxies use the same certificate and the same nginx backend, and are measured in turn. The
//! load generator shares the CPU cores with them, so the figure that matters is each proxy's own
//! CPU time.
//!
//! `SERVE` is the example `serve` as another commit has built it. With it, only the two builds are
//! compared, which shows the cost of a change.
#![expect(clippy::unwrap_used, reason = "a failed step is a failed measurement")]

mod contenders;
#[path = "../../tests/outside/process.rs"]
mod process;

use contenders::Contender;
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

const REQUESTS: u32 = 40_000;
/// The requests for each build in one round of [`compare_builds`].
const COMPARED_REQUESTS: u32 = 5_000;
const IDLE_CONNECTIONS: u32 = 10_000;
/// h2load's flags for 32 requests at a time.
const PROTOCOLS: [(&str, &str); 2] = [("HTTP/1.1", "--h1 -c 32"), ("HTTP/2", "-c 4 -m 8")];

fn main() {
    let rounds =
        std::env::args().nth(1).map_or(5, |word| word.parse().expect("a number of rounds"));
    let files = nix::sys::resource::Resource::RLIMIT_NOFILE;
    let most = nix::sys::resource::getrlimit(files).unwrap().1;
    nix::sys::resource::setrlimit(files, most, most).unwrap();
    let dir = tempfile::tempdir().unwrap();
    if let Some(other) = std::env::args().nth(2) {
        return compare_builds(dir.path(), Path::new(&other), rounds);
    }
    let backend = contenders::backend(dir.path());
    let all = contenders::all(dir.path(), &backend);
    print!("load before: {}", std::fs::read_to_string("/proc/loadavg").unwrap());
    for (protocol, flags) in PROTOCOLS {
        println!("\n{protocol:<20} CPU µs/request   requests/s       p99 ms");
        all.iter().for_each(|one| drop(load(one, flags, REQUESTS / 10, dir.path())));
        let round = |_| all.iter().map(|one| load(one, flags, REQUESTS, dir.path())).collect();
        let results: Vec<Vec<_>> = (0..rounds).map(round).collect();
        for (at, one) in all.iter().enumerate() {
            let median =
                |figure: usize| quartiles(results.iter().map(|round| round[at][figure]))[1];
            println!(
                "{:<20} {:>14.1} {:>12.0} {:>12.1}",
                one.name,
                median(0),
                median(1),
                median(2)
            );
        }
    }
    println!(
        "\n{:<20} CPU µs/handshake handshakes/s   MiB before   MiB after",
        "10,000 connections"
    );
    let config = client(dir.path());
    all.into_iter().for_each(|one| hold_connections(&one, &config));
    print!("\nload after: {}", std::fs::read_to_string("/proc/loadavg").unwrap());
}

/// Prints how much more CPU time this build needs for a request than the `other` one.
///
/// The speed of a shared machine's core changes from second to second, by more than most commits
/// cost. So both builds run at the same time on one core, where they take turns every few
/// milliseconds. That does not show what it costs when threads compete for a lock.
fn compare_builds(dir: &Path, other: &Path, rounds: usize) {
    let mut core = CpuSet::new();
    core.set(sched_getcpu().unwrap()).unwrap();
    sched_setaffinity(Pid::from_raw(0), &core).unwrap();
    let backend = contenders::backend(dir);
    println!("CPU µs/request   this build  other build   difference   middle half of the rounds");
    for (protocol, flags) in PROTOCOLS {
        let round = |_| {
            // Start new processes in each round, because a process may be faster by chance due to
            // its memory layout.
            let builds = contenders::builds(dir, other, &backend);
            builds.iter().for_each(|one| drop(load(one, flags, COMPARED_REQUESTS / 10, dir)));
            std::thread::scope(|scope| {
                let start = |one| scope.spawn(move || load(one, flags, COMPARED_REQUESTS, dir)[0]);
                builds.each_ref().map(start).map(|thread| thread.join().unwrap())
            })
        };
        let pairs: Vec<[f64; 2]> = (0..rounds).map(round).collect();
        let [own, other] = [0, 1].map(|at| quartiles(pairs.iter().map(|pair| pair[at]))[1]);
        let [low, median, high] =
            quartiles(pairs.iter().map(|[own, other]| (own / other - 1.0) * 100.0));
        println!(
            "{protocol:<14} {own:>12.1} {other:>12.1} {median:>+10.1} %   {low:+.1} to {high:+.1} %"
        );
    }
}

/// Returns the three quartiles of `values`. The second is the median.
fn quartiles(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarters| values[values.len() * quarters / 4])
}

/// The CPU time of all threads of the process so far, in microseconds.
fn cpu(of: &Contender) -> f64 {
    let pid = Pid::from_raw(of.process.0.id().cast_signed());
    let time = nix::time::clock_getcpuclockid(pid).unwrap().now().unwrap();
    std::time::Duration::from(time).as_secs_f64() * 1e6
}

/// Returns the CPU time for a request, the requests a second, and the 99th percentile in
/// milliseconds.
fn load(one: &Contender, flags: &str, count: u32, dir: &Path) -> Vec<f64> {
    let log = dir.join(format!("{}.log", one.port));
    let port = one.port;
    std::fs::write(&log, "").unwrap();
    let words =
        format!("{flags} -n {count} --connect-to 127.0.0.1:{port} https://shop.test:{port}/");
    let before = cpu(one);
    let start = Instant::now();
    let output = Command::new("h2load").args(words.split(' ')).arg("--log-file").arg(&log).output();
    let used = cpu(one) - before;
    let seconds = start.elapsed().as_secs_f64();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(text.contains(&format!("status codes: {count} 2xx")), "{}: {text}", one.name);
    assert_eq!(text.contains("Application protocol: h2"), !flags.contains("--h1"), "{text}");
    let log = std::fs::read_to_string(log).unwrap();
    let microseconds = |line: &str| line.split('\t').nth(2).unwrap().parse().unwrap();
    let mut times: Vec<u32> = log.lines().map(microseconds).collect();
    times.sort_unstable();
    let count = f64::from(count);
    vec![used / count, count / seconds, f64::from(times[times.len() * 99 / 100]) / 1e3]
}

/// A client that makes a full handshake each time.
fn client(dir: &Path) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("site.crt")).unwrap()).unwrap();
    #[expect(deprecated, reason = "it is the only provider that we link")]
    let mut provider = rustls::crypto::ring::default_provider();
    // Use only X25519, which browsers offer. The provider prefers P-384, whose cost would dominate
    // the measurement.
    provider.kx_groups = vec![rustls::crypto::ring::kx_group::X25519];
    let builder = ClientConfig::builder_with_provider(provider.into());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.resumption = rustls::client::Resumption::disabled();
    Arc::new(config)
}

/// Opens connections from 200 addresses, four at a time, and leaves each idle after one request.
fn hold_connections(one: &Contender, config: &Arc<ClientConfig>) {
    let open = |number: u32| {
        let socket =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 1, (number % 200) as u8 + 1], 0)).into()).unwrap();
        socket.connect(&SocketAddr::from(([127, 0, 0, 1], one.port)).into()).unwrap();
        socket.set_tcp_nodelay(true).unwrap();
        let session = ClientConnection::new(config.clone(), "shop.test".try_into().unwrap());
        let mut stream = StreamOwned::new(session.unwrap(), TcpStream::from(socket));
        stream.write_all(b"GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        assert_eq!(&start, b"HTTP/1.1 200", "{}", one.name);
        stream.sock
    };
    let memory = one.process.mebibytes("VmRSS");
    let before = cpu(one);
    let start = Instant::now();
    let _held = std::thread::scope(|scope| {
        let open_all = || (0..IDLE_CONNECTIONS / 4).map(open).collect::<Vec<_>>();
        [(); 4].map(|()| scope.spawn(open_all)).map(|thread| thread.join().unwrap())
    });
    let count = f64::from(IDLE_CONNECTIONS);
    let each = (cpu(one) - before) / count;
    let rate = count / start.elapsed().as_secs_f64();
    let after = one.process.mebibytes("VmRSS");
    let files = std::fs::read_dir(format!("/proc/{}/fd", one.process.0.id())).unwrap().count();
    assert!(files > IDLE_CONNECTIONS as usize, "{} has closed connections", one.name);
    println!("{:<20} {each:>16.0} {rate:>12.0} {memory:>12.0} {after:>11.0}", one.name);
}
