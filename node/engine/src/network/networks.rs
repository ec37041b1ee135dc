//! Creates, finds and removes local networks.
//!
//! A network exists as long as its record does. Its host interface is created before the record and
//! removed after it, and the next engine start removes interfaces that have no record.

use super::catalogue::Catalogue;
use super::definition::{NetworkCreate, define};
use super::ipam::PoolUsage;
use super::object::Network;
use super::subnets::{self, Subnets};
use crate::config::network_options::NetworkOptions;
use crate::disk::{self, Durability, blocking};
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::options::EngineOptions;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::ContainerId;
use shoal_overlay_net::local::firewall::{FirewallController, ListenPort};
use shoal_overlay_net::local::{HostPolicy, HostPorts, Turn};
use shoal_overlay_net::netd::{LocalFeed, NetdOptions};
use shoal_overlay_net::{InstanceTag, LocalNet, LocalNetError};
use std::collections::BTreeSet;
use std::net::{Ipv6Addr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;

/// The name of an empty marker file that exists while the cluster blocks the cloud's metadata
/// service.
pub(super) const METADATA_CLOSED: &str = "cloud-metadata-closed";

/// The local networks, shared by all actors. Except for `changing`, no lock is held for longer than
/// a lookup or a socket bind.
pub(crate) struct Networks {
    pub(super) local: LocalNet,
    pub(super) netd: Arc<LocalFeed>,
    pub(super) options: NetworkOptions,
    pub(super) tag: InstanceTag,
    pub(super) dir: PathBuf,
    pub(super) netns_dir: PathBuf,
    pub(super) resolv_conf: PathBuf,
    pub(super) host_has_ipv6: bool,
    /// The lock that is held while a network is created or removed. It also owns the task that
    /// checks the packet filter.
    pub(super) changing: tokio::sync::Mutex<tokio::task::JoinSet<()>>,
    catalogue: Mutex<Catalogue>,
    ports: Mutex<HostPorts>,
}

impl Networks {
    /// Creates the set of local networks, which is empty until `restore` has been called. This must
    /// be called within a tokio runtime.
    pub(crate) fn open(options: &EngineOptions) -> Result<Self> {
        let own = &options.network;
        let policy = HostPolicy {
            home: options.data_root.clone(),
            leave_forwarding: !own.ip_forward,
            unfiltered_ipv4: !own.iptables,
            unfiltered_ipv6: !own.ip6tables,
            direct_routing: own.allow_direct_routing,
            accept_mark: own.bridge_accept_fwmark,
            manage_firewall: own.manage_firewall && own.iptables,
            open_published_ports: own.open_published_ports,
        };
        let dir = options.data_root.join("networks");
        let netns_dir = options.run_root.join("netns");
        disk::create_dir_all(&dir, 0o700)?;
        disk::create_dir_all(&netns_dir, 0o700)?;
        Ok(Self {
            local: LocalNet::with_policy(options.instance.clone(), policy)
                .map_err(failed("open the local networks"))?,
            netd: LocalFeed::new(NetdOptions {
                exe: options.exe.clone(),
                run_root: options.run_root.clone(),
                log: "info".to_owned(),
            }),
            options: own.clone(),
            tag: options.instance.clone(),
            dir,
            netns_dir,
            resolv_conf: options.resolv_conf.clone(),
            host_has_ipv6: UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok(),
            changing: Default::default(),
            catalogue: Mutex::default(),
            ports: Mutex::default(),
        })
    }

    pub(crate) fn find(&self, text: &str) -> Result<Arc<Network>> {
        self.catalogue().find(text)
    }

    pub(crate) fn all(&self) -> Vec<Arc<Network>> {
        self.catalogue().networks.values().cloned().collect()
    }

    pub(crate) fn usage(&self, network: &Network) -> Vec<PoolUsage> {
        network.pools.iter().map(|pool| self.catalogue().ipam.usage(pool)).collect()
    }

    /// The running containers that have a `--link` to this one.
    pub(crate) fn linked_to(&self, id: ContainerId) -> Vec<ContainerId> {
        let [first, last] = [0, 0xff].map(|byte| (id, ContainerId::from_bytes([byte; 32])));
        self.catalogue().linked.range(first..=last).map(|(_, parent)| *parent).collect()
    }

    /// Creates a network. Returns the network, and a warning for the user.
    pub(crate) async fn create(&self, request: NetworkCreate) -> Result<(Arc<Network>, String)> {
        let _changing = self.changing.lock().await;
        let turn = Turn::take().await;
        let free = self.free_subnets(&turn).await?;
        let (network, warning) = define(request, &self.options, &self.catalogue(), free)?;
        let network = Arc::new(network);
        let path = self.record_path(&network);
        let record = Arc::clone(&network);
        let made = async {
            self.ensure_link(&network).await?;
            drop(turn);
            blocking("network record", move || {
                disk::write_record_and_spare(&path, &*record, Durability::Synced)
            })
            .await
        };
        if let Err(err) = made.await {
            self.remove_link(&network).await;
            return Err(err);
        }
        self.catalogue().insert(Arc::clone(&network));
        Ok((network, warning))
    }

    pub(crate) async fn remove(&self, text: &str) -> Result<Arc<Network>> {
        let _changing = self.changing.lock().await;
        let network = self.withdraw(text)?;
        let path = self.record_path(&network);
        let dir = self.dir.clone();
        let removed = blocking("network record", move || {
            disk::remove_spare(&path)?;
            std::fs::remove_file(&path).map_err(EngineError::disk("remove", &path))?;
            disk::sync_dir(&dir)
        });
        if let Err(err) = removed.await {
            self.catalogue().insert(network);
            return Err(err);
        }
        self.remove_link(&network).await;
        Ok(network)
    }

    /// Blocks or unblocks the cloud's metadata service for tasks. The setting is persisted in a
    /// file, because the next engine writes its packet filter rules before any manager can send it
    /// the setting.
    pub(crate) async fn close_cloud_metadata(&self, closed: bool) -> Result<()> {
        let applied = self.local.close_metadata(closed).await;
        let dir = self.dir.clone();
        let path = self.dir.join(METADATA_CLOSED);
        let noted = blocking("cloud metadata", move || match (closed, path.exists()) {
            (true, false) => disk::write_file(&path, &[], 0o600, Durability::Synced),
            (false, true) => {
                std::fs::remove_file(&path).map_err(EngineError::disk("remove", &path))?;
                disk::sync_dir(&dir)
            }
            (true, true) | (false, false) => Ok(()),
        });
        noted.await.and(applied.map_err(failed("change the packet filter")))
    }

    /// Returns warnings about the host's firewall: chains that block containers' traffic, ports
    /// that it keeps closed, and rules that don't protect the `published` ports. `served` are the
    /// ports on which host programs listen.
    pub(crate) async fn firewall_warnings(
        &self,
        published: Vec<ListenPort>,
        served: Vec<ListenPort>,
    ) -> Vec<String> {
        let firewall = self.firewall();
        let warnings = move || firewall.warnings(&published, &served);
        shoal_spawn::spawn_blocking(warnings).await.unwrap_or_default()
    }

    pub(crate) fn firewall(&self) -> FirewallController {
        self.local.firewall()
    }

    /// The host ports of the running containers.
    pub(crate) fn published_ports(&self) -> Vec<ListenPort> {
        self.host_ports().all().collect()
    }

    /// Removes an unused network from the catalogue, so that no container can join it any more.
    fn withdraw(&self, text: &str) -> Result<Arc<Network>> {
        let mut catalogue = self.catalogue();
        let network = catalogue.find(text)?;
        let name = &network.name;
        let members: Vec<_> = catalogue.members(&network).iter().map(ContainerId::short).collect();
        let refusal = if network.is_predefined() {
            format!("{name} is a pre-defined network and cannot be removed")
        } else if !members.is_empty() {
            format!(
                "error while removing network: network {name} has active endpoints: stop or disconnect {}",
                members.join(", ")
            )
        } else if let Some(user) =
            catalogue.networks.values().find(|other| other.config_from == *name)
        {
            format!("configuration network \"{name}\" is in use by network {}", user.name)
        } else {
            catalogue.remove(&network);
            return Ok(network);
        };
        Err(EngineError::refused(ErrorKind::Forbidden, refusal))
    }

    pub(super) async fn ensure_link(&self, network: &Network) -> Result<()> {
        let ensured = match (network.bridge(), network.link()) {
            (Some(bridge), _) => self.local.ensure_bridge(&bridge).await,
            (None, Some(parent)) => self.local.ensure_parent(&parent).await,
            (None, None) => Ok(()),
        };
        ensured.map_err(|err| match err {
            LocalNetError::NoLink { .. } | LocalNetError::NoBridge { .. } => EngineError::invalid(
                format!("interface of network `{}`", network.name),
                err.to_string(),
            ),
            other => failed("set up the network")(other),
        })
    }

    /// Removes the host interface of a network that is no longer in the catalogue, unless another
    /// network shares that interface.
    pub(super) async fn remove_link(&self, network: &Network) {
        if let Some(link) = network.link()
            && !self.all().iter().any(|other| other.link().as_ref() == Some(&link))
            && let Err(err) = self.local.remove_link(&link).await
        {
            tracing::warn!(
                network_id = network.id,
                err = chain(&err),
                "failed to remove a network interface; it remains until the daemon restarts"
            );
        }
    }

    pub(super) async fn free_subnets(&self, turn: &Turn) -> Result<Subnets> {
        if let Err(err) = self.local.sweep_abandoned(turn).await {
            tracing::warn!(
                err = chain(&err),
                "failed to remove a bridge left behind by another daemon"
            );
        }
        let routed = self
            .local
            .routed_networks(&BTreeSet::new())
            .await
            .map_err(failed("list the host's routes"))?;
        let mut used: Vec<_> = subnets::host_addresses()?.into_iter().map(|(_, net)| net).collect();
        let servers = crate::network::etc_files::read_host_resolv_conf(&self.resolv_conf);
        used.extend(
            crate::network::etc_files::nameservers(&servers).into_iter().map(ipnet::IpNet::from),
        );
        used.extend(self.catalogue().pools().map(|pool| pool.subnet));
        // The id of the network `host` serves as the seed, because it is random and never changes.
        Ok(Subnets {
            pools: subnets::pools(&self.options.address_pools, &self.find("host")?.id),
            used,
            routed,
        })
    }

    fn record_path(&self, network: &Network) -> PathBuf {
        self.dir.join(format!("{}.network.json", network.id))
    }

    pub(super) fn catalogue(&self) -> MutexGuard<'_, Catalogue> {
        self.catalogue.lock()
    }

    pub(super) fn host_ports(&self) -> MutexGuard<'_, HostPorts> {
        self.ports.lock()
    }
}

pub(super) fn failed(action: &'static str) -> impl Fn(LocalNetError) -> EngineError {
    move |err| EngineError::Network { action, reason: chain(&err) }
}
