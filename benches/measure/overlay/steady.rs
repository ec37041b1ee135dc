//! A client in a stack that sends requests at a fixed rate, whether or not earlier ones were
//! answered. An outage therefore fails as many requests if they are refused as if they time out.

use super::place::Netns;
use crate::api::until;
use crate::hosts::Hosts;
use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The time between two requests.
pub(super) const PERIOD: Duration = Duration::from_millis(20);
/// The request timeout. A slower request counts as failed.
const REQUEST_MAX: Duration = Duration::from_secs(3);
/// How long the client runs before and after the operation that is measured.
const MARGIN: Duration = Duration::from_secs(1);

/// The result of a request, and when it was known.
pub(super) type Outcome = (Instant, Result<()>);

/// The Compose service `client`, whose container lends its network to the client.
pub(super) fn client_service(image: &str) -> Value {
    json!({
        "image": image,
        "command": "sleep 100000",
        "deploy": {
            "endpoint_mode": "dnsrr",
            "placement": { "constraints": ["node.role==manager"] },
        },
    })
}

/// Waits for the container of [`client_service`], and returns its network.
pub(super) async fn client_place(hosts: &Hosts, stack: &str) -> Result<Netns> {
    let api = hosts.api("manager1")?;
    let (service, network) = (format!("{stack}_client"), format!("{stack}_default"));
    until("the client's container runs", async || {
        Ok(Some(Netns::of_service(&api, &service, &network).await?.place))
    })
    .await
}

/// Sends requests from `place` while `operation` runs. `request` receives the request's number.
pub(super) async fn during<F: Future<Output = Result<()>> + Send + 'static>(
    place: &Netns,
    request: fn(usize) -> F,
    operation: impl Future<Output = Result<()>>,
) -> Result<Vec<Outcome>> {
    let (stop, mut stopped) = oneshot::channel::<()>();
    let client = place.thread(async move || {
        let mut ticks = tokio::time::interval(PERIOD);
        let mut requests = JoinSet::new();
        for number in 0.. {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = &mut stopped => break,
            }
            requests.spawn(async move {
                let result = tokio::time::timeout(REQUEST_MAX, request(number)).await;
                (Instant::now(), result.context("no answer").flatten())
            });
        }
        Ok(requests.join_all().await)
    });
    tokio::time::sleep(MARGIN).await;
    operation.await?;
    tokio::time::sleep(MARGIN).await;
    drop(stop);
    shoal_spawn::blocking(move || client.join().map_err(|_| anyhow!("the client panicked"))?).await
}

/// Waits until `request` succeeds from `place` with each of the numbers below `count`.
pub(super) async fn wait_for_answers<F: Future<Output = Result<()>> + 'static>(
    place: &Netns,
    request: fn(usize) -> F,
    count: usize,
) -> Result<()> {
    let wait = async move || {
        for number in 0..count {
            until("the service answers", async || {
                tokio::time::timeout(REQUEST_MAX, request(number)).await?.map(Some)
            })
            .await?;
        }
        Ok(())
    };
    place.run_async(wait).await
}

/// Resolves a service with the container's DNS server, and connects to the last address returned.
pub(super) async fn connect(service: &str, port: u16) -> Result<TcpStream> {
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    let header = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, service.len().try_into()?];
    let query = [&header, service.as_bytes(), &[0, 0, 1, 0, 1]].concat();
    socket.send_to(&query, "127.0.0.11:53").await?;
    let mut answer = [0; 4_096];
    let length = socket.recv(&mut answer).await?;
    let records = answer.get(query.len()..length).unwrap_or_default();
    let address = Ipv4Addr::from(*records.last_chunk().context("the name has no address")?);
    Ok(TcpStream::connect((address, port)).await?)
}
