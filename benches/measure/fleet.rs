//! Simulated nodes that run the real agent, but no container engine.

use crate::memory::{Memory, cpu_time};
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::Mutex;
use shoal_agent::agent::SessionState;
use shoal_agent::disk::DiskError;
use shoal_agent::runtime::{ContainerChange, Exit, Found, Health, Running};
use shoal_agent::{
    Agent, AgentClock, AgentDisk, AgentHandle, AgentOptions, RuntimeError, TaskRuntime,
};
use shoal_model::network::{WireGuardBackend, WireGuardDescription};
use shoal_model::task::priority::MemoryKill;
use shoal_model::{Availability, ContainerId, NodeDescription, Resources, Task, Timestamp};
use shoal_transport::{Endpoint, EndpointOptions, IdentityHandle, JoinToken, NodeKey, join};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;

/// The maximum number of nodes that join concurrently.
const JOINS_MAX: usize = 8;
/// Longest time for the answer to one join.
const JOIN_MAX: Duration = Duration::from_secs(20);
const JOIN_ATTEMPTS: usize = 5;

/// The containers that all agents have made.
static CONTAINERS: AtomicU64 = AtomicU64::new(0);
static LAG_MS: AtomicU64 = AtomicU64::new(0);

fn watch_lag(runtime: &tokio::runtime::Handle) {
    loop {
        let queued = Instant::now();
        shoal_spawn::spawn_on(runtime, async move {
            LAG_MS.fetch_max(queued.elapsed().as_millis() as u64, Ordering::Relaxed);
        });
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Reads commands from the input, one per line, and replies with one line each. Returns at the end
/// of the input.
///
/// * `grow COUNT` starts agents until there are that many, and waits for their sessions.
/// * `leave ADDRESS` waits until all have a session with another manager, and tells when 10, 50, 90
///   and 99 % had one.
/// * `count containers` tells how many were made so far.
/// * `count milliseconds` tells the CPU time of all agents so far.
/// * `tell lag` tells the longest time for which a task of this process has waited to run.
pub(crate) async fn serve(args: &[String]) -> Result<()> {
    let [addr, token] = args else {
        anyhow::bail!("usage: fleet ADDR TOKEN");
    };
    let addr = addr.parse()?;
    let token = token.parse()?;
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let mut agents = Vec::new();
    let own = i32::try_from(std::process::id())?;
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || watch_lag(&runtime));
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let mut dead = None;
        match line.split_once(' ') {
            Some(("grow", count)) => {
                let new = futures_util::stream::iter(agents.len()..count.parse()?)
                    .map(|number| start(number, addr, &token))
                    .buffer_unordered(JOINS_MAX);
                agents.extend(new.try_collect::<Vec<_>>().await?);
            }
            Some(("leave", address)) => dead = Some(address.parse::<IpAddr>()?),
            Some(("tell", "lag")) => {
                println!("{} ms", LAG_MS.load(Ordering::Relaxed));
                continue;
            }
            Some(("count", "milliseconds")) => {
                println!("{}", cpu_time(own)?.as_millis());
                continue;
            }
            _ => {
                println!("{}", CONTAINERS.load(Ordering::Relaxed));
                continue;
            }
        }
        let is_served = |state: &SessionState| matches!(state, SessionState::Open { addr, .. } if Some(addr.ip()) != dead);
        let start = Instant::now();
        let waits = agents.iter().map(async |agent: &AgentHandle| {
            agent.session_state().wait_for(is_served).await.map(|_| start.elapsed())
        });
        let waits: Vec<_> = waits.collect::<FuturesUnordered<_>>().try_collect().await?;
        let after = |percent: usize| waits.get(waits.len() * percent / 100).copied();
        match (dead, [10, 50, 90, 99].map(after)) {
            (Some(_), [Some(p10), Some(p50), Some(p90), Some(p99)]) => {
                println!("{p10:.1?}, {p50:.1?}, {p90:.1?}, {p99:.1?}");
            }
            _ => println!("all agents together: {}", Memory::of(own)?),
        }
    }
    Ok(())
}

async fn start(number: usize, manager: SocketAddr, token: &JoinToken) -> Result<AgentHandle> {
    let key = NodeKey::generate()?;
    let identity = IdentityHandle::new(None);
    let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let endpoint = Endpoint::bind(any, identity.clone(), EndpointOptions::outgoing())?;
    let ask = || join(&endpoint, manager, token, &key, Availability::Active, JOIN_MAX);
    let mut joined = ask().await;
    // Retry the join, because this process shares the CPUs with the managers and may be too slow
    // for a handshake.
    for _ in 1..JOIN_ATTEMPTS {
        if joined.is_err() {
            joined = ask().await;
        }
    }
    let (own, response) = joined.with_context(|| format!("agent {number} could not join"))?;
    identity.swap(Some(own));
    let options = AgentOptions {
        connector: Arc::new(endpoint),
        seeds: response.managers,
        disk: Arc::new(Memo::default()),
        runtime: Arc::new(NoContainers::default()),
        network: None,
        clock: Arc::new(Clock(Instant::now())),
        seed: number as u64,
        description: NodeDescription {
            hostname: format!("agent{number}"),
            os: "linux".to_owned(),
            architecture: "amd64".to_owned(),
            resources: Resources { nano_cpus: 8_000_000_000, memory_bytes: 16 << 30 },
            // Tasks in networks go to nodes that have an overlay; no device uses this key.
            wireguard: Some(WireGuardDescription {
                public_key: rand::random(),
                next_key: None,
                port: 51_820,
                backend: WireGuardBackend::Userspace,
            }),
            feature_level_max: shoal_model::cluster::level::FEATURE_LEVEL,
            ..NodeDescription::default()
        },
    };
    Ok(Agent::start(options).await?)
}

struct Clock(Instant);

impl AgentClock for Clock {
    fn now(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        Timestamp::from_unix(since.unwrap_or_default())
    }

    fn boottime_ns(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// An in-memory replacement for an agent's disk. With a thousand agents on one real disk, the
/// benchmark would measure that disk.
#[derive(Default)]
struct Memo(Mutex<Option<Vec<u8>>>);

#[async_trait]
impl AgentDisk for Memo {
    async fn load(&self) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.0.lock().clone())
    }

    async fn save(&self, bytes: Vec<u8>) -> Result<(), DiskError> {
        *self.0.lock() = Some(bytes);
        Ok(())
    }
}

/// A fake container runtime whose containers start instantly and run until they are stopped.
struct NoContainers {
    stopped: watch::Sender<BTreeSet<ContainerId>>,
}

impl Default for NoContainers {
    fn default() -> Self {
        Self { stopped: watch::Sender::new(BTreeSet::new()) }
    }
}

#[async_trait]
impl TaskRuntime for NoContainers {
    async fn prepare(
        &self,
        _task: &Task,
        _auth: Option<&shoal_model::cluster::Redacted<String>>,
    ) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn create(
        &self,
        _task: &Task,
        _attempt: u32,
        _deadline: Option<u64>,
    ) -> Result<ContainerId, RuntimeError> {
        let made = CONTAINERS.fetch_add(1, Ordering::Relaxed);
        let mut id = [0; 32];
        id[..8].copy_from_slice(&made.to_be_bytes());
        Ok(ContainerId::from_bytes(id))
    }

    async fn start(&self, _id: ContainerId) -> Result<Running, RuntimeError> {
        Ok(Running::unchecked(1))
    }

    async fn changed(
        &self,
        id: ContainerId,
        _known: Health,
        _: Option<MemoryKill>,
    ) -> Result<ContainerChange, RuntimeError> {
        let mut stopped = self.stopped.subscribe();
        if stopped.wait_for(|all| all.contains(&id)).await.is_err() {
            std::future::pending::<()>().await;
        }
        Ok(ContainerChange::Exited(Exit {
            exit_code: 137,
            oom_killed: false,
            memory_kill: None,
            interrupted: false,
            fenced: false,
            at: Timestamp::default(),
            reason: String::new(),
        }))
    }

    async fn stop(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.stopped.send_modify(|all| {
            all.insert(id);
        });
        Ok(())
    }

    async fn remove(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.stopped.send_modify(|all| {
            all.remove(&id);
        });
        Ok(())
    }

    async fn renew(&self, _id: ContainerId, _deadline: u64) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn unfence(&self, _: ContainerId) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn found(&self) -> Result<Vec<Found>, RuntimeError> {
        Ok(Vec::new())
    }

    async fn volumes(&self) -> Result<Vec<String>, RuntimeError> {
        Ok(Vec::new())
    }
}
