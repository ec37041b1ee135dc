//! A large cluster: three managers, and agents with keys and sockets of their own but without
//! containers or networks.

use crate::api::{Api, Sleepers, list, until};
use crate::hosts::{Hosts, IMAGE};
use crate::memory::{Memory, cpu_time};
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _};
use hyper::Method;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};

const MANAGERS: [&str; 3] = ["manager1", "manager2", "manager3"];
/// The default number of agents.
const AGENTS: usize = 5_000;
const SERVICES_PER_AGENT: usize = 2;
const TASKS_PER_SERVICE: usize = 15;
const CREATED_AT_A_TIME: usize = 8;
/// Writes and reads that are timed, and the pause after each pair. Together they last longer than
/// the 30 s between two full passes of the control loops.
const REQUESTS: usize = 300;
const REQUEST_PAUSE: Duration = Duration::from_millis(100);
/// How long to wait for CPU usage to settle, and also how long it is then measured.
const REST: Duration = Duration::from_secs(10);

pub(crate) async fn measure(agents: Option<usize>) -> Result<()> {
    // The fourth host only runs the simulated agents. Its own daemon is idle.
    let hosts = Hosts::start(3, 1).await?;
    let outcome = series(&hosts, agents.unwrap_or(AGENTS)).await;
    hosts.finish(outcome).await
}

async fn series(hosts: &Hosts, agents: usize) -> Result<()> {
    let first = hosts.host(MANAGERS[0])?;
    first.shoal(["init"]).await?;
    let addr = format!("{}:2377", first.address);
    let token = first.shoal(["join-token", "-q", "manager"]).await?;
    for name in &MANAGERS[1..] {
        hosts.host(name)?.shoal(["join", "--token", token.trim(), &addr]).await?;
    }
    let token = first.shoal(["join-token", "-q", "worker"]).await?;
    let mut fleet = Fleet::start(hosts, &addr, token.trim())?;
    fleet.grow(agents / 10).await?;
    let few = at_rest(hosts).await?;
    fleet.grow(agents).await?;
    let all = at_rest(hosts).await?;
    per_one("agent", few, all, agents - agents / 10);
    // Requests go through a follower, which is the longer way.
    let leader = hosts.leader().await?;
    let follower = MANAGERS.into_iter().find(|name| *name != leader).context("no follower")?;
    let api = hosts.api(follower)?;
    let before = (used(hosts, &MANAGERS)?, fleet.cpu_time().await?);
    let tasks = fill(&api, &mut fleet, agents * SERVICES_PER_AGENT).await?;
    print_cpu_since(before, hosts, &MANAGERS, &mut fleet).await?;
    println!("  the longest wait of an agent for a CPU: {}", fleet.ask("tell lag").await?);
    per_one("task", all, at_rest(hosts).await?, tasks);
    requests(&api).await?;
    lose_leader(hosts, &api, &mut fleet, tasks).await?;
    fleet.end().await
}

/// The CPU time of each of these managers so far.
fn used(hosts: &Hosts, managers: &[&str]) -> Result<Vec<Duration>> {
    let pid = |name: &str| hosts.host(name)?.daemon_pid.context("a host without a daemon");
    managers.iter().map(|name| cpu_time(pid(name)?)).collect()
}

async fn print_cpu_since(
    (of_managers, of_agents): (Vec<Duration>, Duration),
    hosts: &Hosts,
    managers: &[&str],
    fleet: &mut Fleet,
) -> Result<()> {
    let each: Vec<_> =
        used(hosts, managers)?.iter().zip(of_managers).map(|(now, then)| *now - then).collect();
    let agents = fleet.cpu_time().await? - of_agents;
    println!("  CPU time for that: managers {each:.1?}, agents {agents:.1?}");
    Ok(())
}

/// Prints each manager's idle CPU and memory usage, and returns the leader's memory usage.
async fn at_rest(hosts: &Hosts) -> Result<Memory> {
    let pid = |name: &str| hosts.host(name)?.daemon_pid.context("a host without a daemon");
    tokio::time::sleep(REST).await;
    let before = used(hosts, &MANAGERS)?;
    tokio::time::sleep(REST).await;
    for (name, before) in MANAGERS.into_iter().zip(before) {
        let percent = 100.0 * (cpu_time(pid(name)?)? - before).div_duration_f64(REST);
        println!("  {name} at rest: {percent:.1} % of a core, {}", Memory::of(pid(name)?)?);
    }
    Memory::of(pid(&hosts.leader().await?)?)
}

fn per_one(what: &str, before: Memory, after: Memory, count: usize) {
    let grown = after.rss_kib.saturating_sub(before.rss_kib) as f64;
    println!("  the leader needs {:.1} KiB per {what}", grown / count as f64);
}

/// Creates the services, and returns the number of their tasks once all run.
async fn fill(api: &Api, fleet: &mut Fleet, services: usize) -> Result<usize> {
    let start = Instant::now();
    let tasks = services * TASKS_PER_SERVICE;
    futures_util::stream::iter(0..services)
        .map(async |number| {
            let name = format!("s{number}");
            let constraints = ["node.role==worker"];
            let service = Sleepers::new(&name, IMAGE, TASKS_PER_SERVICE);
            api.create_service(&Sleepers { constraints: &constraints, ..service }).await
        })
        .buffer_unordered(CREATED_AT_A_TIME)
        .try_collect::<()>()
        .await?;
    println!("{services} services created: {:.2?}", start.elapsed());
    until("all containers are made", async || {
        Ok((fleet.containers().await? >= tasks).then_some(()))
    })
    .await?;
    until("all tasks run", async || {
        let all = api.call(Method::GET, "/services?status=true", &Value::Null).await?;
        let running =
            list(&all).iter().filter_map(|it| it["ServiceStatus"]["RunningTasks"].as_u64());
        Ok((running.sum::<u64>() == tasks as u64).then_some(()))
    })
    .await?;
    println!("{tasks} tasks run: {:.2?}", start.elapsed());
    Ok(tasks)
}

async fn requests(api: &Api) -> Result<()> {
    let [mut writes, mut reads, mut lists] = [(); 3].map(|()| Series::new());
    for number in 0..REQUESTS {
        let name = format!("w{number}");
        let start = Instant::now();
        api.create_service(&Sleepers::new(&name, IMAGE, 0)).await?;
        writes.push(start.elapsed());
        let start = Instant::now();
        api.text(&format!("/services/{name}")).await?;
        reads.push(start.elapsed());
        tokio::time::sleep(REQUEST_PAUSE).await;
    }
    for _ in 0..5 {
        let start = Instant::now();
        api.text("/services?status=true").await?;
        lists.push(start.elapsed());
    }
    println!("through a follower, min / median / max");
    println!("  write: {writes}, p99 {:.1?}", writes.percentile(99));
    println!("  read: {reads}, p99 {:.1?}", reads.percentile(99));
    println!("  all services, with their counts of tasks: {lists}");
    Ok(())
}

async fn lose_leader(hosts: &Hosts, api: &Api, fleet: &mut Fleet, tasks: usize) -> Result<()> {
    let made = fleet.containers().await?;
    println!("tasks that were replaced so far: {}", made - tasks);
    let leader = hosts.leader().await?;
    let others: Vec<_> = MANAGERS.into_iter().filter(|name| *name != leader).collect();
    let before = (used(hosts, &others)?, fleet.cpu_time().await?);
    let leader = hosts.host(&leader)?;
    let start = Instant::now();
    leader.strike()?;
    println!("the leader is killed");
    let shares = fleet.ask(&format!("leave {}", leader.address)).await?;
    println!("  all sessions are back after {:.2?}", start.elapsed());
    println!("  10, 50, 90 and 99 % of them after {shares}");
    print_cpu_since(before, hosts, &others, fleet).await?;
    let down = until("the dead manager is down", async || {
        let nodes = api.get("/nodes", &json!({})).await?;
        let down = list(&nodes).iter().filter(|it| it["Status"]["State"] == "down").count();
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok((down > 0).then_some(down))
    })
    .await?;
    let replaced = fleet.containers().await? - made;
    println!("  other nodes that are down: {}; tasks that were replaced: {replaced}", down - 1);
    Ok(())
}

/// The upper half of the CPUs that this program may use, as a list for `taskset`.
fn half_of_the_cpus() -> Result<String> {
    let allowed = sched_getaffinity(Pid::this())?;
    let all = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true));
    let all: Vec<_> = all.map(|cpu| cpu.to_string()).collect();
    Ok(all[all.len() / 2..].join(","))
}

/// A child process of this same program, which runs the simulated agents inside one host.
pub(crate) struct Fleet {
    child: Child,
    stdin: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Fleet {
    pub(crate) fn start(hosts: &Hosts, addr: &str, token: &str) -> Result<Self> {
        let own = std::env::current_exe()?.display().to_string();
        // Run the agents at real-time priority, but on only half of the CPUs. Unlike real agents,
        // they share CPUs with the busy managers, and would miss heartbeats at normal priority. At
        // real-time priority on all CPUs, they would leave the managers no time to respond.
        let cpus = half_of_the_cpus()?;
        let argv =
            ["taskset", "--cpu-list", &cpus, "chrt", "--rr", "1", &own, "fleet", addr, token];
        let mut command = hosts.host("worker1")?.command(argv);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Self {
            stdin: child.stdin.take().context("no input")?,
            lines: BufReader::new(child.stdout.take().context("no output")?).lines(),
            child,
        })
    }

    async fn ask(&mut self, line: &str) -> Result<String> {
        self.stdin.write_all(format!("{line}\n").as_bytes()).await?;
        self.lines.next_line().await?.context("the agents have ended")
    }

    /// Waits until `count` agents have a session.
    pub(crate) async fn grow(&mut self, count: usize) -> Result<()> {
        let start = Instant::now();
        let line = self.ask(&format!("grow {count}")).await?;
        println!("{count} agents joined and have sessions: {:.2?}; {line}", start.elapsed());
        Ok(())
    }

    /// How many containers all agents have made so far.
    async fn containers(&mut self) -> Result<usize> {
        Ok(self.ask("count containers").await?.parse()?)
    }

    async fn cpu_time(&mut self) -> Result<Duration> {
        Ok(Duration::from_millis(self.ask("count milliseconds").await?.parse()?))
    }

    pub(crate) async fn end(mut self) -> Result<()> {
        drop(self.stdin);
        let status = self.child.wait().await?;
        ensure!(status.success(), "the agents ended with {status}");
        Ok(())
    }
}
