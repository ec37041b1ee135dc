//! Measures the time from a source change until clients get the new response, on one server.
//! Compares `shoal deploy` with Docker's `build` and `service update`.
//!
//! Neither side gets a setting beyond an entry point for clients, which is a route or a published
//! port. One client sends requests continuously, over plain HTTP, because Swarm has no proxy.

use super::place::Netns;
use crate::api::until;
use crate::docker;
use crate::figures::record_time;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use crate::series::Series;
use anyhow::{Context as _, Result, anyhow, ensure};
use shoal_playground::Host;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Medians are of this many releases after one that is not counted.
const TIMES: usize = 5;
/// The pause between two requests of the client.
const PAUSE: Duration = Duration::from_millis(20);
/// The request timeout. A slower request counts as failed.
const REQUEST_MAX: Duration = Duration::from_secs(1);

/// The server ends at its stop signal, so that nobody waits for a grace period.
const DOCKERFILE: &str = r#"FROM busybox:latest
RUN mkdir /www && seq 1000 >/www/dependencies
COPY page .
RUN cat page >/www/index.html
CMD ["sh", "-c", "trap exit TERM; httpd -f -p 80 -h /www & wait"]
"#;
const COMPOSE_FILE: &str = r#"services:
  web:
    build: .
    x-routes: ["shop.localhost:80,tls=off"]
"#;
/// The script that releases a version on Swarm. Its arguments are the directory, the release number
/// and the client's command line. It publishes the port in host mode, because Swarm's routing mesh
/// needs IPVS in the kernel.
const SWARM_RELEASE: &str = include_str!("swarm_release.sh");

/// The client's results during one release.
#[derive(Default)]
struct Visits {
    first_new_answer: Option<Instant>,
    sent: usize,
    failed: usize,
}

/// Runs the benchmark. `part` is `shoal` or `swarm`, and defaults to both. Swarm is measured only
/// if `dockerd` is on the `PATH`.
pub(crate) async fn measure(part: Option<&str>, times: Option<usize>) -> Result<()> {
    println!("min / median / max; one node; a request every {PAUSE:?}");
    for who in Orchestrator::chosen(part)? {
        let work = async |hosts: &Hosts| on_server(hosts, who, times.unwrap_or(TIMES)).await;
        who.with_cluster(1, 0, work).await?;
    }
    Ok(())
}

async fn on_server(hosts: &Hosts, who: Orchestrator, times: usize) -> Result<()> {
    let (host, name) = (hosts.host("manager1")?, who.name());
    let directory = host.dir.join("shop");
    std::fs::create_dir(&directory)?;
    std::fs::write(directory.join("Dockerfile"), DOCKERFILE)?;
    std::fs::write(directory.join("compose.yaml"), COMPOSE_FILE)?;
    if who == Orchestrator::Shoal {
        let file = directory.join("compose.yaml").display().to_string();
        let deploy =
            async |_: usize| anyhow::Ok(host.shoal(["deploy", "-c", &file]).await.map(drop)?);
        return repeat(host, &directory, name, times, deploy).await;
    }
    let (context, client) = (directory.display().to_string(), docker::client(host));
    let update = async |number: usize| {
        let script = ["sh", "-ec", SWARM_RELEASE, &context, &number.to_string()].map(str::to_owned);
        anyhow::Ok(host.run(script.iter().chain(&client)).await.map(drop)?)
    };
    repeat(host, &directory, name, times, update).await
}

/// Times a series of releases. `release` receives the release number, starting at 0, and returns
/// when its commands have ended.
async fn repeat(
    host: &Host,
    directory: &Path,
    name: &str,
    times: usize,
    release: impl AsyncFn(usize) -> Result<()>,
) -> Result<()> {
    let place = Netns::of_process(host.init_pid.context("the host is off")?);
    let address = host.address;
    let mut answered = Series::new();
    let mut ended = Series::new();
    let mut sent = 0;
    let mut failed = 0;
    for number in 0..=times {
        let page = format!("release {number}\n");
        let is_over = Arc::new(AtomicBool::new(false));
        let start = Instant::now();
        std::fs::write(directory.join("page"), &page)?;
        let flag = Arc::clone(&is_over);
        let client = place.thread(async move || visit(address, &page, &flag).await);
        let released = release(number).await;
        let took = start.elapsed();
        is_over.store(true, Ordering::Relaxed);
        released?;
        let visits = client.join().map_err(|_| anyhow!("the client died"))??;
        if number > 0 {
            answered.push(visits.first_new_answer.context("no new answer")?.duration_since(start));
            ended.push(took);
            sent += visits.sent;
            failed += visits.failed;
        }
    }
    println!("{name}: the new answer      {answered}");
    println!("{name}: the command's end   {ended}");
    println!("{name}: {failed} of {sent} requests failed");
    record_time("changed line to new answer", name, answered.median())
}

/// Sends requests until `is_over` is set. Counts the failures, and records when a response first
/// contains `page`.
async fn visit(address: Ipv4Addr, page: &str, is_over: &AtomicBool) -> Result<Visits> {
    let mut visits = Visits::default();
    while !is_over.load(Ordering::Relaxed) {
        let answer = request(address).await;
        visits.sent += 1;
        visits.failed += usize::from(answer.is_err());
        if answer.is_ok_and(|text| text.contains(page)) {
            visits.first_new_answer.get_or_insert_with(Instant::now);
        }
        tokio::time::sleep(PAUSE).await;
    }
    if visits.first_new_answer.is_none() {
        let is_new = async || anyhow::Ok(request(address).await?.contains(page).then(Instant::now));
        visits.first_new_answer = Some(until("the new version answers", is_new).await?);
    }
    Ok(visits)
}

/// The whole answer, if its status is 200.
async fn request(address: Ipv4Addr) -> Result<String> {
    let exchange = async {
        let mut stream = TcpStream::connect((address, 80)).await?;
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: shop.localhost\r\nConnection: close\r\n\r\n")
            .await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        anyhow::Ok(answer)
    };
    let answer = tokio::time::timeout(REQUEST_MAX, exchange).await??;
    ensure!(answer.split(' ').nth(1) == Some("200"), "the answer is {answer:?}");
    Ok(answer)
}
