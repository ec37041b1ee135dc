//! The resolver of this node's containers.

use super::answer::{Core, DnsContainer, DnsCounters, Served, Sources, View};
use super::local::LocalNames;
use super::sockets;
use super::table::{DnsServiceUpdate, DnsUpdate};
use super::upstream::{HostResolvers, Upstreams};
use super::zone::Zone;
use super::{tcp, udp};
use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::JoinSet;

/// A server's host-specific settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsServerOptions {
    /// The host's resolver settings: /etc/resolv.conf. Read again when it changes.
    pub host_resolv_conf: PathBuf,
}

/// Why a container has no resolver.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// The container's namespace can't be entered, or the sockets can't be opened in it.
    #[error(
        "failed to open the resolver of container `{container}` in network namespace `{netns}`"
    )]
    Open {
        container: ContainerId,
        netns: PathBuf,
        #[source]
        err: io::Error,
    },
}

/// A container's running resolver. Dropping this value stops the resolver.
#[derive(Debug)]
struct Running {
    served: Arc<Served>,
    /// Identifies the network namespace that the resolver's sockets are in.
    namespace: (u64, u64),
    /// The tasks that serve the resolver's UDP and TCP sockets. Dropping the set ends them.
    _loops: JoinSet<()>,
}

/// The resolver of one container, behind a lock that serialises changes to it.
type Slot = Arc<tokio::sync::Mutex<Option<Running>>>;

/// A running server. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DnsServer {
    core: Arc<Core>,
    slots: Arc<Mutex<BTreeMap<ContainerId, Slot>>>,
}

impl DnsServer {
    /// A server without names and containers. Must be called within a tokio runtime.
    pub fn start(options: DnsServerOptions) -> Self {
        let core = Core::new(options.host_resolv_conf);
        Self { core: Arc::new(core), slots: Arc::default() }
    }

    /// Updates the table, immediately and atomically.
    pub fn set_table(&self, update: DnsUpdate) {
        self.zone_mut().apply(update);
    }

    /// Updates the stacks and host names of services, immediately and atomically.
    pub fn set_services(&self, update: DnsServiceUpdate) {
        self.zone_mut().apply_services(update);
    }

    /// Makes a container's lookups prefer the names in `stack`, until the container's resolver is
    /// closed.
    pub fn set_stack(&self, id: ContainerId, stack: String) {
        self.zone_mut().stacks.insert(id, stack);
    }

    fn zone_mut(&self) -> parking_lot::RwLockWriteGuard<'_, Zone> {
        self.core.zone.write()
    }

    /// Starts a resolver for a container, or updates the networks and settings of its existing
    /// resolver.
    ///
    /// # Errors
    /// Fails if the resolver can't be set up in the container's namespace. The container then has
    /// no resolver.
    pub async fn open_container(&self, container: DnsContainer) -> Result<(), DnsError> {
        self.change(container.id, &|sources| sources.cluster = Some(container.clone())).await
    }

    /// Sets or removes a container's names in local networks, and its resolver for them.
    ///
    /// # Errors
    /// Fails if the resolver can't be set up in the container's namespace.
    pub async fn set_local(
        &self,
        id: ContainerId,
        names: Option<LocalNames>,
    ) -> Result<(), DnsError> {
        self.zone_mut().local.set(id, names.as_ref());
        self.change(id, &|sources| sources.local.clone_from(&names)).await
    }

    async fn change(
        &self,
        id: ContainerId,
        edit: &(dyn Fn(&mut Sources) + Sync),
    ) -> Result<(), DnsError> {
        let shared = Arc::clone(self.slots().entry(id).or_default());
        let mut slot = shared.lock().await;
        let before = slot.as_ref().map(|running| running.served.view().sources.clone());
        let mut sources = before.unwrap_or_default();
        edit(&mut sources);
        let local = sources.local.as_ref().map(|local| (&local.netns, &local.nameservers));
        let cluster = sources.cluster.as_ref().map(|one| (&one.netns, &one.options.nameservers));
        let Some((netns, nameservers)) = local.or(cluster) else {
            *slot = None;
            let mut slots = self.slots();
            // Remove the container's entry from the map, unless another change is waiting for its
            // lock.
            if Arc::strong_count(&shared) == 2 {
                slots.remove(&id);
            }
            return Ok(());
        };
        let upstreams = Upstreams::of_container(nameservers, netns);
        let netns = netns.clone();
        let file = sources.local.as_ref().map(|local| local.host_resolv_conf.clone());
        let host = file.filter(|file| *file != self.core.host.path).map(HostResolvers::new);
        let opened =
            self.open(&mut slot, id, &netns, Arc::new(View { sources, upstreams, host })).await;
        opened.map_err(|err| {
            *slot = None;
            DnsError::Open { container: id, netns, err }
        })
    }

    async fn open(
        &self,
        slot: &mut Option<Running>,
        id: ContainerId,
        netns: &Path,
        new: Arc<View>,
    ) -> io::Result<()> {
        let namespace = sockets::identity(netns)?;
        if let Some(running) = slot
            && running.namespace == namespace
        {
            let mut view = running.served.view.write();
            if view.sources != new.sources {
                *view = new;
            }
            return Ok(());
        }
        let (udp, tcp) = sockets::listen(netns.to_owned()).await?;
        let served = Arc::new(Served::new(id, new));
        let mut loops = JoinSet::new();
        loops.spawn(udp::serve(Arc::clone(&self.core), Arc::clone(&served), udp).boxed());
        loops.spawn(tcp::serve(Arc::clone(&self.core), Arc::clone(&served), tcp).boxed());
        *slot = Some(Running { served, namespace, _loops: loops });
        Ok(())
    }

    /// Stops a container's resolver. Does nothing if it has none. The redirect rules stay in the
    /// container's namespace, and disappear with the namespace.
    pub async fn close_container(&self, id: ContainerId) {
        if let Err(err) = self.change(id, &|sources| sources.cluster = None).await {
            tracing::debug!(container_id = %id, %err, "a container's namespace is gone");
        }
        self.zone_mut().stacks.remove(&id);
    }

    /// The containers that have a resolver for networks of the cluster.
    pub async fn containers(&self) -> Vec<DnsContainer> {
        let slots: Vec<_> = self.slots().values().map(Arc::clone).collect();
        let mut containers = Vec::with_capacity(slots.len());
        for slot in slots {
            if let Some(running) = &*slot.lock().await {
                containers.extend(running.served.view().sources.cluster.clone());
            }
        }
        containers
    }

    /// The outcomes of the queries so far.
    pub fn counters(&self) -> DnsCounters {
        self.core.counters()
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Slot>> {
        self.slots.lock()
    }
}
