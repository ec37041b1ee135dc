//! Measures the latency that authorization adds to a request.
//!
//! One curl sends the requests of all callers that are compared, each caller's on a connection of
//! its own. They take turns in a random order, so that a drift in the machine's speed affects all
//! of them. The second caller is like the first, so its ratio shows the noise.

use crate::api::Api;
use crate::hosts::{Hosts, IMAGE};
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use hyper::Method;
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use shoal_model::access::port::DEFAULT_PORT;
use shoal_playground::Host;
use std::fmt::Write as _;
use std::time::Duration;

const ROUNDS: usize = 1_000;
const WARM_UP_ROUNDS: usize = 10;
/// The number of identities in the cluster, each with one grant.
const IDENTITIES: usize = 1_000;
/// One identity may have 100 grants, so each of its grants names ten stacks.
const GRANTS: usize = 100;
const STACKS_PER_GRANT: usize = 10;
/// The services of the stack, which all callers see.
const SERVICES: usize = 20;
const NETWORK: &str = "shop_default";
const STACK_LABEL: &str = "com.docker.stack.namespace";

/// Each request's title, method and path.
const REQUESTS: [(&str, &str, &str); 4] = [
    ("read one service", "GET", "/services/shop_0"),
    ("list 20 services", "GET", "/services"),
    ("create a service", "POST", "/services/create"),
    ("remove it", "DELETE", "/services/shop_new"),
];

/// For each phase, the requests that a caller sends in one turn, as indices into [`REQUESTS`].
const PHASES: [&[usize]; 3] = [&[0], &[1], &[2, 3]];

/// Each manager is a cluster of its own, and only the last has users.
const CLUSTERS: [(&str, &str); 3] = [
    ("manager1", "socket: no users"),
    ("manager2", "socket: no users, again"),
    (WITH_USERS, "socket: 1,000 users, audit"),
];
const WITH_USERS: &str = "manager3";

struct Caller {
    name: &'static str,
    origin: String,
    /// The curl configuration that connects this caller to the API.
    login: String,
}

pub(crate) async fn measure(rounds: Option<usize>) -> Result<()> {
    // Pin this process to one core, which the daemons and curl inherit. With several cores, where
    // the kernel happens to schedule them affects the times more than any access check does.
    let mut core = CpuSet::new();
    core.set(sched_getcpu()?)?;
    sched_setaffinity(Pid::from_raw(0), &core)?;
    let hosts = Hosts::start(3, 1).await?;
    let outcome = compare_all(&hosts, rounds.unwrap_or(ROUNDS)).await;
    hosts.finish(outcome).await
}

async fn compare_all(hosts: &Hosts, rounds: usize) -> Result<()> {
    let mut on_sockets = Vec::new();
    for (name, title) in CLUSTERS {
        hosts.host(name)?.shoal(["init"]).await?;
        let network =
            json!({ "Name": NETWORK, "Driver": "overlay", "Labels": { STACK_LABEL: "shop" } });
        hosts.api(name)?.call(Method::POST, "/networks/create", &network).await?;
        for number in 0..SERVICES {
            hosts.api(name)?.declare(&service(&format!("shop_{number}"))).await?;
        }
        let login = format!("unix-socket = {:?}", hosts.host(name)?.socket());
        on_sockets.push(Caller { name: title, origin: format!("http://{name}"), login });
    }
    let at_port = add_users(hosts).await?;
    println!("median of {rounds}, its ratio to the first caller's, and the size of the answer");
    // The callers on the daemons' sockets are compared separately from those at the access port.
    // For the sockets, curl runs on a host that has none of those daemons, so that all of them have
    // the same load.
    compare(hosts.host("worker1")?, &on_sockets, rounds).await?;
    compare(hosts.host(WITH_USERS)?, &at_port, rounds).await
}

/// Prints a line for each request and caller. curl runs on `host`.
async fn compare(host: &Host, callers: &[Caller], rounds: usize) -> Result<()> {
    // A write leaves work behind, which would slow a read after it. So each phase has only one kind
    // of request.
    let mut turns = Vec::new();
    let mut order: Vec<_> = (0..callers.len()).collect();
    for phase in PHASES {
        for _ in 0..rounds + WARM_UP_ROUNDS {
            order.shuffle(&mut rand::rng());
            for caller in &order {
                turns.extend(phase.iter().map(|request| (*caller, *request)));
            }
        }
    }
    let answers = send(host, callers, &turns).await?;
    ensure!(answers.len() == turns.len(), "curl has not answered for every request");
    for (request, (title, ..)) in REQUESTS.iter().enumerate() {
        let mut baseline = None;
        for (number, caller) in callers.iter().enumerate() {
            let own = turns.iter().zip(&answers).filter(|(turn, _)| **turn == (number, request));
            let (mut series, mut bytes) = (Series::new(), 0_u64);
            for (_, (time, size)) in own.skip(WARM_UP_ROUNDS) {
                series.push(*time);
                bytes = bytes.max(*size);
            }
            let median = series.median();
            let ratio = median.div_duration_f64(*baseline.get_or_insert(median));
            let (name, micros) = (caller.name, median.as_micros());
            println!("{title:<18} {name:<32} {micros:>7} µs  {ratio:.2} {bytes:>7} bytes");
        }
    }
    Ok(())
}

/// Returns the callers at the access port.
async fn add_users(hosts: &Hosts) -> Result<Vec<Caller>> {
    let (host, api) = (hosts.host(WITH_USERS)?, hosts.api(WITH_USERS)?);
    host.shoal(["access", "open"]).await?;
    host.shoal(["stack", "allow", "shop", "--image", "busybox"]).await?;
    let deployer = |stacks: Vec<String>| json!({ "Role": "deployer", "Stacks": stacks });
    for number in 0..IDENTITIES {
        let name = format!("team{number}");
        token(&api, &name, vec![deployer(vec![name.clone()])]).await?;
    }
    // Put the requested stack last, which is the worst case for a search through the grants.
    let last = GRANTS * STACKS_PER_GRANT - 1;
    let stack = |number| if number == last { "shop".to_owned() } else { format!("team{number}") };
    let grant =
        |at| deployer((at * STACKS_PER_GRANT..(at + 1) * STACKS_PER_GRANT).map(stack).collect());
    let logins = [
        ("port: admin", vec![json!({ "Role": "admin" })]),
        ("port: admin, again", vec![json!({ "Role": "admin" })]),
        ("port: deployer of one stack", vec![deployer(vec!["shop".to_owned()])]),
        ("port: deployer of 1,000 stacks", (0..GRANTS).map(grant).collect()),
    ];
    let mut callers = Vec::new();
    for (number, (name, grants)) in logins.into_iter().enumerate() {
        let token = token(&api, &format!("caller{number}"), grants).await?;
        // Give each caller a different address, so that curl keeps a separate connection for each.
        let origin = format!("https://127.0.0.{}:{DEFAULT_PORT}", number + 1);
        let login = format!("insecure\nheader = \"Authorization: Bearer {token}\"");
        callers.push(Caller { name, origin, login });
    }
    Ok(callers)
}

async fn token(api: &Api, name: &str, grants: Vec<Value>) -> Result<String> {
    let path = format!("/shoal/v1/access-tokens/{name}");
    let created = api.bytes(Method::POST, &path, &json!({ "Grants": grants })).await?;
    let created: Value = serde_json::from_slice(&created)?;
    Ok(created["Token"].as_str().context("the answer has no token")?.to_owned())
}

fn service(name: &str) -> Value {
    json!({
        "Name": name,
        "Labels": { STACK_LABEL: "shop" },
        "TaskTemplate": { "ContainerSpec": { "Image": IMAGE }, "Networks": [{ "Target": NETWORK }] },
        "Mode": { "Replicated": { "Replicas": 0 } },
    })
}

/// Sends each request as its caller, and returns the time and the bytes of each answer.
async fn send(
    host: &Host,
    callers: &[Caller],
    turns: &[(usize, usize)],
) -> Result<Vec<(Duration, u64)>> {
    let body = service("shop_new").to_string();
    let mut calls = Vec::new();
    for (caller, request) in turns {
        let (Caller { origin, login, .. }, (_, method, path)) =
            (&callers[*caller], REQUESTS[*request]);
        let mut call =
            format!("url = \"{origin}{path}\"\nrequest = {method}\n{login}\nnoproxy = \"*\"\n");
        call +=
            "output = /dev/null\nwrite-out = \"%{http_code} %{time_total} %{size_download}\\n\"\n";
        if method == "POST" {
            writeln!(call, "header = \"Content-Type: application/json\"\ndata = {body:?}")?;
        }
        calls.push(call);
    }
    let config = host.dir.join("requests.curl");
    std::fs::write(&config, calls.join("next\n"))?;
    let output = host.run(["curl", "-sS", "--config", &config.display().to_string()]).await?;
    let read = |line: &str| {
        let (status, rest) = line.split_once(' ').context("curl has printed no time")?;
        let (seconds, bytes) = rest.split_once(' ').context("curl has printed no size")?;
        ensure!(status.starts_with('2'), "a request has the status {status}");
        Ok((Duration::from_secs_f64(seconds.parse()?), bytes.parse()?))
    };
    output.lines().map(read).collect()
}
