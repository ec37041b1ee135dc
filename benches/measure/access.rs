//! What the check of a caller's rights adds to a request.
//!
//! One curl sends all requests, each caller's on a connection of its own. The callers take turns in a random order, so that a drift in the
//! machine's speed affects all of them.

use crate::api::Api;
use crate::hosts::{Hosts, IMAGE};
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use hyper::Method;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};
use shoal_model::access::port::DEFAULT_PORT;
use std::fmt::Write as _;
use std::time::Duration;

const ROUNDS: usize = 500;
const WARM_UP_ROUNDS: usize = 10;
/// The identities of the cluster, each with one grant.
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

/// The requests that a caller makes in one turn, by their places in [`REQUESTS`].
const PHASES: [&[usize]; 3] = [&[0], &[1], &[2, 3]];

/// A caller, and the one that it is compared with.
struct Caller {
    name: &'static str,
    baseline: usize,
    origin: String,
    /// A line of curl's configuration.
    login: String,
}

pub(crate) async fn measure(rounds: Option<usize>) -> Result<()> {
    let hosts = Hosts::start(2, 0).await?;
    let outcome = compare(&hosts, rounds.unwrap_or(ROUNDS)).await;
    hosts.finish(outcome).await
}

/// Each manager is a cluster of its own, and only the first has users.
async fn compare(hosts: &Hosts, rounds: usize) -> Result<()> {
    for name in ["manager1", "manager2"] {
        hosts.host(name)?.shoal(["init"]).await?;
        let network =
            json!({ "Name": NETWORK, "Driver": "overlay", "Labels": { STACK_LABEL: "shop" } });
        hosts.api(name)?.call(Method::POST, "/networks/create", &network).await?;
        for number in 0..SERVICES {
            hosts.api(name)?.declare(&service(&format!("shop_{number}"))).await?;
        }
    }
    let callers = callers(hosts).await?;
    // A write leaves work behind, which would slow a read after it. So each phase has only one kind of request.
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
    let times = send(hosts, &callers, &turns).await?;
    let mut series: Vec<[Series; REQUESTS.len()]> =
        callers.iter().map(|_| Default::default()).collect();
    let mut counts = vec![[0; REQUESTS.len()]; callers.len()];
    for ((caller, request), time) in turns.into_iter().zip(times) {
        counts[caller][request] += 1;
        if counts[caller][request] > WARM_UP_ROUNDS {
            series[caller][request].push(time);
        }
    }
    println!("median of {rounds}, and its ratio to that of the first caller on the same way");
    for (request, (title, ..)) in REQUESTS.iter().enumerate() {
        for (caller, own) in callers.iter().zip(&series) {
            let median = own[request].median();
            let ratio = median.div_duration_f64(series[caller.baseline][request].median());
            println!("{title:<18} {:<34} {:>7} µs  {ratio:.2}", caller.name, median.as_micros());
        }
    }
    Ok(())
}

async fn callers(hosts: &Hosts) -> Result<Vec<Caller>> {
    let (host, api) = (hosts.host("manager1")?, hosts.api("manager1")?);
    host.shoal(["access", "open"]).await?;
    host.shoal(["stack", "allow", "shop", "--image", "busybox"]).await?;
    let deployer = |stacks: Vec<String>| json!({ "Role": "deployer", "Stacks": stacks });
    for number in 0..IDENTITIES {
        let name = format!("team{number}");
        token(&api, &name, vec![deployer(vec![name.clone()])]).await?;
    }
    // The stack that is asked for comes last, so that a search through the grants takes longest.
    let last = GRANTS * STACKS_PER_GRANT - 1;
    let stack = |number| if number == last { "shop".to_owned() } else { format!("team{number}") };
    let grant =
        |at| deployer((at * STACKS_PER_GRANT..(at + 1) * STACKS_PER_GRANT).map(stack).collect());
    let logins = [
        ("port: admin", vec![json!({ "Role": "admin" })]),
        ("port: deployer of one stack", vec![deployer(vec!["shop".to_owned()])]),
        ("port: deployer of 1,000 stacks", (0..GRANTS).map(grant).collect()),
    ];
    let mut callers = Vec::new();
    for (number, (name, grants)) in logins.into_iter().enumerate() {
        let token = token(&api, &format!("caller{number}"), grants).await?;
        // Another address makes curl keep another connection.
        let origin = format!("https://127.0.0.{}:{DEFAULT_PORT}", number + 1);
        let login = format!("insecure\nheader = \"Authorization: Bearer {token}\"");
        callers.push(Caller { name, baseline: 0, origin, login });
    }
    let baseline = callers.len();
    for (name, host) in
        [("socket: no users", "manager2"), ("socket: 1,000 users, audit", "manager1")]
    {
        let login = format!("unix-socket = {:?}", hosts.host(host)?.socket());
        callers.push(Caller { name, baseline, origin: format!("http://{host}"), login });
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

/// Sends each request as its caller, and returns the times that they took.
async fn send(
    hosts: &Hosts,
    callers: &[Caller],
    turns: &[(usize, usize)],
) -> Result<Vec<Duration>> {
    let body = service("shop_new").to_string();
    let mut calls = Vec::new();
    for (caller, request) in turns {
        let (Caller { origin, login, .. }, (_, method, path)) =
            (&callers[*caller], REQUESTS[*request]);
        let mut call =
            format!("url = \"{origin}{path}\"\nrequest = {method}\n{login}\nnoproxy = \"*\"\n");
        call += "output = /dev/null\nwrite-out = \"%{http_code} %{time_total}\\n\"\n";
        if method == "POST" {
            writeln!(call, "header = \"Content-Type: application/json\"\ndata = {body:?}")?;
        }
        calls.push(call);
    }
    let host = hosts.host("manager1")?;
    let config = host.dir.join("requests.curl");
    std::fs::write(&config, calls.join("next\n"))?;
    let output = host.run(["curl", "-sS", "--config", &config.display().to_string()]).await?;
    let time = |line: &str| {
        let (status, seconds) = line.split_once(' ').context("curl has printed no time")?;
        ensure!(status.starts_with('2'), "a request has the status {status}");
        Ok(Duration::from_secs_f64(seconds.parse()?))
    };
    output.lines().map(time).collect()
}
