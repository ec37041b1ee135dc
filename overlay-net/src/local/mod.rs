//! Local networks of one node: bridges, the namespaces of containers, NAT, published ports.

mod bridge;
mod docker0;
mod error;
mod filter;
pub mod firewall;
mod interface;
pub(crate) mod links;
mod machine;
mod metadata;
pub mod netns;
mod plan;
mod reserve;
mod ruleset;
pub(crate) mod settings;
mod siblings;
mod sources;

pub(crate) use netns::connect;
pub(crate) use siblings::is_down;

pub use docker0::{DOCKER0, docker_may_run};
pub use error::LocalNetError;
pub use interface::Inside;
pub use plan::{
    AttachSpec, BridgeSpec, BridgeSubnet, ContainerRules, GatewayMode, HostPolicy, LinkKind,
    PortPublish, Sender, mac_of,
};
pub use reserve::{HostPorts, PortRequest};
pub use settings::reserve_ports;
pub use siblings::{Presence, Turn};

use crate::InstanceTag;
use crate::nft::{FAMILY_IPV4, TableWatch};
use filter::Filter;
use firewall::FirewallController;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The local networks of one daemon. Cheap to clone.
#[derive(Clone)]
pub struct LocalNet {
    tag: InstanceTag,
    netlink: rtnetlink::Handle,
    policy: Arc<HostPolicy>,
    /// The packet filter's state. Only blocking threads take this lock.
    filter: Arc<Mutex<Filter>>,
    firewall: FirewallController,
    retired: Arc<Mutex<Vec<PathBuf>>>,
    /// A lock that is held while retired network namespaces are being unpinned.
    clearing: Arc<tokio::sync::Mutex<()>>,
    /// Whether the daemon has shut down. The names of its namespaces may then belong to the next
    /// daemon.
    is_closed: Arc<AtomicBool>,
    /// Whether `docker0` existed before this daemon started, and so is kept after it stops.
    adopted_docker0: Arc<AtomicBool>,
}

/// How long a retired network namespace may wait, so that it is unpinned in one batch with others.
pub const RETIREMENT: Duration = Duration::from_millis(400);

impl LocalNet {
    /// Opens the local networks of the network namespace that the calling thread is in.
    ///
    /// Must be called within a tokio runtime. Does not change the kernel yet.
    ///
    /// # Errors
    /// Fails if no netlink socket can be opened.
    pub fn open(tag: InstanceTag) -> Result<Self, LocalNetError> {
        Self::with_policy(tag, HostPolicy::default())
    }

    /// Like `open`, but with the daemon's settings.
    ///
    /// # Errors
    /// Fails if no netlink socket can be opened.
    pub fn with_policy(tag: InstanceTag, policy: HostPolicy) -> Result<Self, LocalNetError> {
        let netlink = netns::connect().map_err(|err| LocalNetError::Namespace {
            action: "open netlink in",
            path: PathBuf::from("/proc/self/ns/net"),
            err,
        })?;
        let firewall = FirewallController::new(tag.clone(), &policy);
        Ok(Self {
            filter: Arc::new(Mutex::new(Filter::new(
                tag.clone(),
                policy.clone(),
                firewall.clone(),
            ))),
            firewall,
            policy: Arc::new(policy),
            tag,
            netlink,
            retired: Arc::default(),
            clearing: Arc::default(),
            is_closed: Arc::default(),
            adopted_docker0: Arc::default(),
        })
    }

    /// At start-up: writes the packet filter for these bridges and containers, and removes our
    /// links that are neither one of the bridges nor in `kept`.
    ///
    /// # Errors
    /// The first failure.
    pub async fn reconcile(
        &self,
        bridges: Vec<BridgeSpec>,
        containers: BTreeMap<String, ContainerRules>,
        kept: &BTreeSet<String>,
    ) -> Result<(), LocalNetError> {
        for link in links::all(&self.netlink).await? {
            let wanted =
                kept.contains(&link.name) || bridges.iter().any(|bridge| bridge.name == link.name);
            if link.is_local(&self.tag) && !wanted {
                links::delete(&self.netlink, &link.name, link.index).await?;
            }
        }
        self.filter(move |filter| filter.start(bridges, containers)).await
    }

    /// Replaces a container's rules. The cost does not grow with the number of other containers'
    /// rules.
    ///
    /// # Errors
    /// Fails if the packet filter rejects the change.
    pub async fn set_rules(
        &self,
        container: String,
        rules: ContainerRules,
    ) -> Result<(), LocalNetError> {
        self.filter(move |filter| filter.set_container(container, rules)).await
    }

    /// Blocks or unblocks the cloud's metadata service for all addresses in
    /// [`ContainerRules::without_metadata`]. Before [`Self::reconcile`] has run, this only records
    /// the setting.
    ///
    /// # Errors
    /// Fails if the packet filter rejects the change. [`Self::check_and_repair`] then retries it.
    pub async fn close_metadata(&self, closed: bool) -> Result<(), LocalNetError> {
        self.filter(move |filter| filter.close_metadata(closed)).await
    }

    /// Compares the kernel's packet filter with the model, and rewrites it if they differ. Returns
    /// the differences.
    ///
    /// # Errors
    /// When the packet filter can't be read or written.
    pub async fn check_and_repair(&self) -> Result<Vec<String>, LocalNetError> {
        self.filter(Filter::check_and_repair).await
    }

    /// Returns a watch that detects when the packet filter's table is deleted. This is cheaper than
    /// calling [`Self::check_and_repair`].
    pub fn watch_filter(&self) -> TableWatch {
        TableWatch::new(FAMILY_IPV4, self.tag.table_name())
    }

    /// Returns the controller that keeps this daemon's rules in sync with the host's firewall.
    pub fn firewall(&self) -> FirewallController {
        self.firewall.clone()
    }

    /// Creates a network namespace with its loopback interface up, and pins it at `path`.
    ///
    /// # Errors
    /// Fails if the kernel rejects a request. Nothing is left behind in that case.
    pub async fn create_netns(&self, path: &Path) -> Result<(), LocalNetError> {
        if path.exists() {
            // Remove any old namespace first. If a container is restarted, its retired namespace
            // may still be pinned at this path.
            self.delete_netns(path).await?;
        }
        netns::create(path.to_owned()).await
    }

    /// Unpins the namespace at `path`. Its links disappear when its last process exits. Does
    /// nothing if there is no such namespace.
    ///
    /// # Errors
    /// When it can't be unmounted.
    pub async fn delete_netns(&self, path: &Path) -> Result<(), LocalNetError> {
        let _clearing = self.clearing.lock().await;
        self.retired.lock().retain(|other| other != path);
        netns::delete(path.to_owned()).await
    }

    /// Unpins the namespace at `path` within [`RETIREMENT`], together with others that end
    /// meanwhile.
    ///
    /// The kernel takes tens of milliseconds to tear down a namespace with links, and a container
    /// that starts during that time would have to wait. Until it is unpinned, the namespace is
    /// unused but its address still responds, so do not reassign the address.
    pub fn retire_netns(&self, path: &Path) {
        // Don't retire a path that does not exist. `create_netns` cancels a pending retirement only
        // if it finds the path.
        if !path.exists() {
            return;
        }
        let mut retired = self.retired.lock();
        if self.is_closed.load(Ordering::SeqCst) {
            return;
        }
        retired.push(path.to_owned());
        if retired.len() > 1 {
            // No new timer is needed, because the call that retired the first namespace of this
            // batch has started one.
            return;
        }
        drop(retired);
        let net = self.clone();
        shoal_spawn::spawn(async move {
            tokio::time::sleep(RETIREMENT).await;
            if let Err(err) = net.delete_retired().await {
                tracing::warn!(
                    err = &err as &dyn std::error::Error,
                    "a network namespace remains until the next start"
                );
            }
        });
    }

    /// Unpins every retired namespace before the daemon exits. A namespace that is retired after
    /// this call stays until the next start. Otherwise, a timer could unpin a namespace that the
    /// next engine has created under the same name.
    ///
    /// # Errors
    /// As [`Self::delete_retired`].
    pub async fn close(&self) -> Result<(), LocalNetError> {
        self.is_closed.store(true, Ordering::SeqCst);
        self.delete_retired().await
    }

    /// Unpins every retired namespace now.
    ///
    /// # Errors
    /// Returns the last failure. The other namespaces are still unpinned.
    pub async fn delete_retired(&self) -> Result<(), LocalNetError> {
        let _clearing = self.clearing.lock().await;
        let paths = std::mem::take(&mut *self.retired.lock());
        if paths.is_empty() { Ok(()) } else { netns::delete_all(paths).await }
    }

    /// Removes every link and rule of this instance.
    ///
    /// # Errors
    /// The first failure.
    pub async fn remove_everything(&self) -> Result<(), LocalNetError> {
        for link in links::all(&self.netlink).await? {
            if link.is_local(&self.tag) {
                links::delete(&self.netlink, &link.name, link.index).await?;
            }
        }
        self.filter(Filter::remove).await
    }

    async fn filter<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Filter) -> Result<T, crate::nft::NftError> + Send + 'static,
    ) -> Result<T, LocalNetError> {
        let filter = Arc::clone(&self.filter);
        let work = move || work(&mut filter.lock());
        Ok(shoal_spawn::spawn_blocking(work).await.map_err(|_| LocalNetError::Stopped)??)
    }
}
