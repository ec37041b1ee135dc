//! Answers one query of one container, whether it came by UDP or by TCP.

use super::local::LocalNames;
use super::message::{self, Outcome, Querier, Reply, Transport};
use super::options::DnsOptions;
use super::upstream::{HostResolvers, Upstreams};
use super::zone::Zone;
use parking_lot::RwLock;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use shoal_model::{ContainerId, NetworkId};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;

/// A container that gets a resolver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsContainer {
    pub id: ContainerId,
    /// The path at which the container's network namespace is pinned.
    pub netns: PathBuf,
    /// The container's networks, in the order in which names are looked up.
    pub networks: Vec<NetworkId>,
    /// The container's resolver settings.
    pub options: DnsOptions,
}

/// Queries by outcome, since the server started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsCounters {
    /// Answered with addresses or a name.
    pub answered: u64,
    /// The name exists, but has no address of the wanted family.
    pub empty: u64,
    /// Reverse lookups of an unassigned address in one of our networks.
    pub unknown: u64,
    /// Forwarded and answered upstream.
    pub forwarded: u64,
    /// No upstream server answered, or too many queries were pending.
    pub failed: u64,
    /// Refused, because the container is only in internal networks or this kind of query is not
    /// answered.
    pub refused: u64,
    /// Queries that could not be parsed, and got no response.
    pub malformed: u64,
}

/// The maximum number of pending upstream queries for one container.
const FORWARDS_PER_CONTAINER_MAX: usize = 100;
/// The maximum number of pending upstream queries for all containers together. Each query uses a
/// socket.
const FORWARDS_MAX: usize = 2_000;

/// State shared by all containers' resolvers.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) zone: RwLock<Zone>,
    pub(super) host: HostResolvers,
    forwards: Semaphore,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    answered: AtomicU64,
    empty: AtomicU64,
    unknown: AtomicU64,
    forwarded: AtomicU64,
    failed: AtomicU64,
    refused: AtomicU64,
    malformed: AtomicU64,
}

/// A container whose DNS queries this server answers.
#[derive(Debug)]
pub(super) struct Served {
    pub(super) id: ContainerId,
    pub(super) view: RwLock<Arc<View>>,
    forwards: Semaphore,
}

/// State that may change while a container is served.
#[derive(Debug)]
pub(super) struct View {
    pub(super) sources: Sources,
    /// The container's own upstream servers. `None` means that the host's are used.
    pub(super) upstreams: Option<Upstreams>,
    /// The host's resolvers for this container, if the daemon's settings specify a different
    /// `resolv.conf` than the DNS server uses.
    pub(super) host: Option<HostResolvers>,
}

/// The two sources that can request a resolver for a container: cluster networks and local
/// networks. The container keeps its resolver as long as either requests it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Sources {
    pub(super) cluster: Option<DnsContainer>,
    pub(super) local: Option<LocalNames>,
}

impl Served {
    pub(super) fn new(id: ContainerId, view: Arc<View>) -> Self {
        Self { id, view: RwLock::new(view), forwards: Semaphore::new(FORWARDS_PER_CONTAINER_MAX) }
    }

    pub(super) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read())
    }
}

impl Core {
    pub(super) fn new(host_resolv_conf: PathBuf) -> Self {
        Self {
            zone: RwLock::default(),
            host: HostResolvers::new(host_resolv_conf),
            forwards: Semaphore::new(FORWARDS_MAX),
            counts: Counts::default(),
        }
    }

    pub(super) fn counters(&self) -> DnsCounters {
        let counts = &self.counts;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        DnsCounters {
            answered: read(&counts.answered),
            empty: read(&counts.empty),
            unknown: read(&counts.unknown),
            forwarded: read(&counts.forwarded),
            failed: read(&counts.failed),
            refused: read(&counts.refused),
            malformed: read(&counts.malformed),
        }
    }

    /// Decides how to respond to a packet, and updates the counters.
    pub(super) fn reply_to(&self, served: &Served, packet: &[u8], transport: Transport) -> Reply {
        let view = served.view();
        let zone = self.zone.read();
        let Sources { cluster, local } = &view.sources;
        let networks = cluster.as_ref().map_or(&[][..], |container| &container.networks);
        let stack = zone.stacks.get(&served.id).map(String::as_str);
        let querier = Querier { networks, local: local.as_ref(), stack };
        let reply = message::reply_to(&zone, querier, packet, transport, &mut |addresses| {
            addresses.shuffle(&mut rand::rng());
        });
        let counter = match &reply {
            Reply::Answer(_, Outcome::Answered) => &self.counts.answered,
            Reply::Answer(_, Outcome::Empty) => &self.counts.empty,
            Reply::Answer(_, Outcome::Unknown) => &self.counts.unknown,
            Reply::Answer(_, Outcome::Refused) => &self.counts.refused,
            Reply::Nothing => &self.counts.malformed,
            Reply::Forward { .. } => return reply,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        reply
    }

    /// Forwards a query upstream. Returns `failure` if no server responds or too many queries are
    /// pending. The limit on pending queries also breaks forwarding loops between servers.
    pub(super) async fn ask_outside(
        &self,
        served: &Served,
        question: &[u8],
        transport: Transport,
        failure: Vec<u8>,
    ) -> Vec<u8> {
        let permits = (served.forwards.try_acquire(), self.forwards.try_acquire());
        let answer = match permits {
            (Ok(_own), Ok(_all)) => {
                let view = served.view();
                match &view.upstreams {
                    Some(upstreams) => upstreams.ask(question, transport).await,
                    None => {
                        view.host
                            .as_ref()
                            .unwrap_or(&self.host)
                            .current()
                            .ask(question, transport)
                            .await
                    }
                }
            }
            _ => None,
        };
        let counter = match answer {
            Some(_) => &self.counts.forwarded,
            None => &self.counts.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        answer.unwrap_or(failure)
    }
}
