//! Benchmarks the Raft writes per second of three managers against three etcd members, with the
//! same load generator and the same disk.
//!
//! ```text
//! cargo xtask bench raft writes [SECONDS [ROUNDS]]  ours and etcd in turn, at 1, 64 and
//!                                                                           1,000 clients
//! cargo xtask bench raft reads [SECONDS]       the same with linearizable reads
//! cargo xtask bench raft failover [TIMES]      leader killed to next acknowledged write
//! cargo xtask bench raft cut [TIMES]           leader cut off, under `unshare --net`
//! cargo xtask bench raft busy [SECONDS]        leader changes under 8 spinning threads
//! ```
//! Data goes to `SHOAL_BENCH_DIR`, or to a temporary directory.

mod etcd;
mod load;
mod managers;
#[path = "../../../../node/daemon/src/linux/priority.rs"]
mod priority;

use anyhow::{Context as _, bail};
use managers::Managers;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The same allocator as in the product.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of concurrent clients in each run.
const CLIENTS: [u32; 3] = [1, 64, 1_000];
/// Threads that keep the cores busy.
const SPINNERS: usize = 8;

fn main() -> anyhow::Result<()> {
    let mut args = std::env::args().skip(1).filter(|arg| !arg.starts_with("--"));
    let mode = args.next().unwrap_or_else(|| "writes".to_owned());
    let number = args.next();
    if mode == "serve" {
        let id = number.context("an id is missing")?.parse()?;
        let directory = args.next().context("a directory is missing")?.into();
        return tokio::runtime::Runtime::new()?.block_on(managers::serve(id, directory));
    }
    // The load comes from one thread, so that it leaves the CPUs to the members.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let numbers = number.into_iter().chain(args);
    let numbers: Vec<u64> = numbers.map(|number| number.parse()).collect::<Result<_, _>>()?;
    runtime.block_on(generate(&mode, numbers.first().copied(), numbers.get(1).copied()))
}

async fn generate(mode: &str, number: Option<u64>, rounds: Option<u64>) -> anyhow::Result<()> {
    let parent = std::env::var_os("SHOAL_BENCH_DIR").unwrap_or_else(|| std::env::temp_dir().into());
    let directory = tempfile::tempdir_in(parent)?;
    match mode {
        "writes" => {
            let time = Duration::from_secs(number.unwrap_or(4));
            writes(directory.path(), time, rounds.unwrap_or(5)).await
        }
        "reads" => reads(directory.path(), Duration::from_secs(number.unwrap_or(5))).await,
        "failover" => failover(directory.path(), number.unwrap_or(50), Fault::Kill).await,
        "cut" => failover(directory.path(), number.unwrap_or(50), Fault::Cut).await,
        "busy" => busy(directory.path(), Duration::from_secs(number.unwrap_or(600))).await,
        other => bail!("`{other}` is not one of writes, reads, failover, cut, busy"),
    }
}

/// Measures the writes of Shoal and of etcd, each on fresh data. They take turns, because the
/// machine's speed may change during the run.
async fn writes(directory: &Path, time: Duration, rounds: u64) -> anyhow::Result<()> {
    let mut summary = Vec::new();
    for clients in CLIENTS {
        let mut ratios = Vec::new();
        for round in 0..rounds {
            let directory = directory.join(format!("{clients}-{round}"));
            std::fs::create_dir(&directory)?;
            let ours = write_to_ours(&directory, clients, time).await?;
            let theirs = write_to_etcd(&directory, clients, time).await?;
            ratios.push(ours / theirs);
            std::fs::remove_dir_all(&directory)?;
        }
        ratios.sort_by(f64::total_cmp);
        let least = ratios[0];
        let most = ratios[ratios.len() - 1];
        let median = ratios[ratios.len() / 2];
        summary.push(format!(
            "{clients:>5} clients  shoal is {median:.2} x etcd, median of {rounds}: {least:.2} to {most:.2}"
        ));
    }
    summary.iter().for_each(|line| println!("{line}"));
    Ok(())
}

/// Runs the write load, and returns the writes per second.
async fn write_to_ours(directory: &Path, clients: u32, time: Duration) -> anyhow::Result<f64> {
    let mut managers = Managers::start(directory).await?;
    managers.client.find_leader().await?;
    let sessions = managers.client.sessions(clients).await?;
    let write = move |client, value| {
        let sessions = sessions.clone();
        async move { sessions.write(client, value).await }
    };
    let measured = load::run(clients, time, &managers.pids(), write).await?;
    println!("shoal  {measured}  memory {} KiB", most(managers.memory_kib()));
    Ok(measured.rate())
}

/// Runs the write load, and returns the writes per second.
async fn write_to_etcd(directory: &Path, clients: u32, time: Duration) -> anyhow::Result<f64> {
    let etcd = etcd::start(directory)?;
    let client = etcd::Client::connect(clients).await?;
    let write = move |number, value| {
        let client = client.clone();
        async move { client.put(number, value).await }
    };
    let measured = load::run(clients, time, &etcd.pids(), write).await?;
    println!("etcd   {measured}  memory {} KiB", most(etcd.memory_kib()));
    Ok(measured.rate())
}

/// Returns the highest memory usage among the members, in KiB.
fn most(memory_kib: Vec<u64>) -> u64 {
    memory_kib.into_iter().max().unwrap_or_default()
}

async fn reads(directory: &Path, time: Duration) -> anyhow::Result<()> {
    let mut ours = Vec::new();
    {
        let mut managers = Managers::start(directory).await?;
        managers.client.find_leader().await?;
        for clients in CLIENTS {
            let sessions = managers.client.sessions(clients).await?;
            let read = move |client, _| {
                let sessions = sessions.clone();
                async move { sessions.read(client).await }
            };
            let measured = load::run(clients, time, &managers.pids(), read).await?;
            println!("shoal reads  {measured}");
            ours.push(measured.rate());
        }
    }
    let etcd = etcd::start(directory)?;
    for (clients, ours) in CLIENTS.into_iter().zip(ours) {
        let client = etcd::Client::connect(clients).await?;
        for key in 0..load::KEYS {
            client.put(key, "x".repeat(load::VALUE_BYTES)).await?;
        }
        let read = move |number, _| {
            let client = client.clone();
            async move { client.get(number).await }
        };
        let measured = load::run(clients, time, &etcd.pids(), read).await?;
        println!("etcd  reads  {measured}  shoal is {:.1} x", ours / measured.rate());
    }
    Ok(())
}

/// The fault injected into the leader.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Cut,
}

async fn failover(directory: &Path, times: u64, fault: Fault) -> anyhow::Result<()> {
    let mut managers = Managers::start(directory).await?;
    let mut took = Vec::new();
    for _ in 0..times {
        took.push(match fault {
            Fault::Kill => managers.kill_leader().await?,
            Fault::Cut => managers.cut_leader().await?,
        });
    }
    took.sort_unstable();
    let median = took[took.len() / 2];
    println!(
        "{fault:?} of the leader to next acknowledged write, {times} times: best {:?}, median {median:?}, worst {:?}",
        took[0],
        took[took.len() - 1]
    );
    Ok(())
}

async fn busy(directory: &Path, time: Duration) -> anyhow::Result<()> {
    let mut managers = Managers::start(directory).await?;
    let (leader, term) = managers.client.find_leader().await?;
    let stop = Arc::new(AtomicBool::new(false));
    for _ in 0..SPINNERS {
        let stop = Arc::clone(&stop);
        std::thread::spawn(move || while !stop.load(Ordering::Relaxed) {});
    }
    let started = Instant::now();
    let mut changes = 0;
    let mut seen = (leader, term);
    while started.elapsed() < time {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = managers.client.find_leader().await?;
        if now != seen {
            changes += 1;
            println!("after {:?}: from {seen:?} to {now:?}", started.elapsed());
            seen = now;
        }
    }
    stop.store(true, Ordering::Relaxed);
    println!("{changes} leader changes in {time:?} under {SPINNERS} spinning threads");
    Ok(())
}
