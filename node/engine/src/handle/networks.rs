//! The engine's interface for networks.

use crate::config::network_request::NetworkRequest;
use crate::container::networks::ChangeNetworks;
use crate::container::supervisor::All;
use crate::error::{EngineError, Result};
use crate::event::{Event, EventType};
use crate::handle::EngineHandle;
use crate::info::Endpoint;
use crate::network::{Network, NetworkCreate, NetworkInfo, request};
use shoal_model::ContainerId;
use shoal_model::route::proxy::PROXY_PORTS;
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_overlay_net::Transport;
use shoal_overlay_net::local::firewall::{FirewallController, ListenPort};
use std::collections::BTreeMap;
use std::sync::Arc;

type Member = (ContainerId, String, Endpoint);

fn proxy_ports(is_used: bool) -> Vec<ListenPort> {
    let ports = PROXY_PORTS.into_iter().filter(move |_| is_used);
    ports.map(|port| ListenPort::new(Transport::Tcp, port)).collect()
}

impl EngineHandle {
    /// Returns the controller through which this daemon manages the host's firewall.
    pub fn firewall(&self) -> FirewallController {
        self.engine.env.networks.firewall()
    }

    /// Blocks or unblocks the cloud's metadata service for the containers of tasks that have not
    /// requested access to it. The setting also applies to running containers, and persists across
    /// engine restarts.
    ///
    /// # Errors
    /// Fails if the packet filter or the disk can't be written. The filter is rewritten within
    /// seconds.
    pub async fn close_cloud_metadata(&self, closed: bool) -> Result<()> {
        self.engine.env.networks.close_cloud_metadata(closed).await
    }

    /// Returns warnings about what the host's firewall blocks: containers' traffic, and the ports
    /// that running containers and the cluster's services publish on this node. Each warning about
    /// ports includes the command that opens them.
    pub async fn firewall_warnings(&self) -> Vec<String> {
        let mut published = self.engine.env.networks.published_ports();
        let mut is_routed = false;
        if let Some(joined) = self.engine.env.overlay.now() {
            let state = joined.handle.state();
            let ports = state.services.values().flat_map(|service| &service.ports);
            let ports =
                ports.filter(|port| port.mode == PublishMode::Ingress && port.published != 0);
            published.extend(ports.flat_map(ListenPort::of_service));
            is_routed = !state.proxy.routes.is_empty();
        }
        self.engine.env.networks.firewall_warnings(published, proxy_ports(is_routed)).await
    }

    /// Warnings about the ports of one service that the host's firewall blocks, whether the service
    /// exists yet or not. With `is_routed`, the proxy's ports are checked too.
    pub async fn port_warnings(&self, ports: &[&PortConfig], is_routed: bool) -> Vec<String> {
        let published = ports.iter().copied().flat_map(ListenPort::of_service).collect();
        self.engine.env.networks.firewall_warnings(published, proxy_ports(is_routed)).await
    }

    /// Creates a local network. Returns its id, and a warning that may be empty.
    ///
    /// # Errors
    /// Fails if the name, a subnet or an interface is already in use, or if an option is invalid.
    pub async fn network_create(&self, request: NetworkCreate) -> Result<(String, String)> {
        let env = Arc::clone(&self.engine.env);
        let author = self.author.clone();
        // The creation runs in a spawned task, so that a client disconnect does not interrupt it.
        let work = shoal_spawn::spawn_on(&self.engine.env.runtime, async move {
            let (network, warning) = env.networks.create(request).await?;
            env.publish(event("create", &network).by(author)).await;
            Ok((network.id.clone(), warning))
        });
        work.await.map_err(|_| EngineError::WorkLost { what: "network creation" })?
    }

    /// Removes a local network.
    ///
    /// # Errors
    /// The network is predefined, or a container runs in it.
    pub async fn network_remove(&self, name: &str) -> Result<()> {
        let env = Arc::clone(&self.engine.env);
        let name = name.to_owned();
        let author = self.author.clone();
        let work = shoal_spawn::spawn_on(&self.engine.env.runtime, async move {
            let network = env.networks.remove(&name).await?;
            env.publish(event("destroy", &network).by(author)).await;
            Ok(())
        });
        work.await.map_err(|_| EngineError::WorkLost { what: "network removal" })?
    }

    /// Publishes the event that unused networks were pruned.
    pub async fn networks_pruned(&self) {
        self.announce(
            Event::new(EventType::Network, "prune", "", crate::clock::now()).with("reclaimed", "0"),
        )
        .await;
    }

    /// Lists the local networks, sorted by name.
    ///
    /// # Errors
    /// When the engine stops.
    pub async fn network_list(&self) -> Result<Vec<NetworkInfo>> {
        let networks = &self.engine.env.networks;
        let mut members = self.members().await?;
        let mut all = networks.all();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        let info = |network: Arc<Network>| NetworkInfo {
            containers: members.remove(&network.id).unwrap_or_default(),
            usage: networks.usage(&network),
            network,
        };
        Ok(all.into_iter().map(info).collect())
    }

    /// Finds a local network by its id, its name, or a prefix of its id.
    ///
    /// # Errors
    /// An ambiguous prefix.
    pub fn network_find(&self, name: &str) -> Result<Option<Arc<Network>>> {
        match request::find_local(&self.engine.env.networks, &self.engine.env.overlay, name) {
            Err(EngineError::NoNetwork { .. }) => Ok(None),
            found => found,
        }
    }

    /// Describes a network together with its containers.
    ///
    /// # Errors
    /// An unknown network.
    pub async fn network_inspect(&self, name: &str) -> Result<NetworkInfo> {
        let network = self.engine.env.networks.find(name)?;
        Ok(NetworkInfo {
            containers: self.containers_in(&network.id).await?,
            usage: self.engine.env.networks.usage(&network),
            network,
        })
    }

    /// The running containers that are in the network with that id.
    ///
    /// # Errors
    /// When the engine stops.
    pub async fn containers_in(&self, network_id: &str) -> Result<Vec<Member>> {
        Ok(self.members().await?.remove(network_id).unwrap_or_default())
    }

    /// Connects a container to a network: immediately if the container is running, and otherwise at
    /// its next start.
    ///
    /// # Errors
    /// Fails if the container can't join that network, or gets no address in it.
    pub async fn network_connect(&self, name: &str, request: NetworkRequest) -> Result<()> {
        self.change_networks(name, "connect", ChangeNetworks::Connect(Box::new(request))).await
    }

    /// Disconnects a container from the network that has any of `names`. With `force`, this
    /// succeeds even if no manager can release the address now. The address then stays allocated to
    /// the container.
    ///
    /// # Errors
    /// Fails if the container is not in that network, or can't leave it.
    pub async fn network_disconnect(
        &self,
        name: &str,
        names: Vec<String>,
        force: bool,
    ) -> Result<()> {
        self.change_networks(name, "disconnect", ChangeNetworks::Disconnect { names, force }).await
    }

    /// Removes the link `CONTAINER/ALIAS`.
    ///
    /// # Errors
    /// When there is no such link.
    pub async fn link_remove(&self, link: &str) -> Result<()> {
        let Some((name, alias)) = link.trim_start_matches('/').split_once('/') else {
            return Err(EngineError::conflict(
                "Conflict, cannot remove the default link name of the container",
            ));
        };
        self.change_networks(name, "unlink", ChangeNetworks::Unlink(alias.to_owned())).await
    }

    /// Returns the id of each container that is the target of a `--link`, with the link's name
    /// `/CONTAINER/ALIAS`.
    ///
    /// # Errors
    /// When the engine stops.
    pub async fn link_names(&self) -> Result<Vec<(ContainerId, String)>> {
        let mut names = Vec::new();
        for entry in self.engine.supervisor.send(All).await? {
            let info = entry.info();
            names.extend(
                info.config
                    .host
                    .links
                    .iter()
                    .filter_map(|link| Some((link.id?, format!("/{}/{}", info.name, link.alias)))),
            );
        }
        Ok(names)
    }

    async fn change_networks(
        &self,
        name: &str,
        action: &'static str,
        change: ChangeNetworks,
    ) -> Result<()> {
        self.controllable(name, action).await?.address.send(change).await?
    }

    /// Returns the running containers, grouped by network id.
    async fn members(&self) -> Result<BTreeMap<String, Vec<Member>>> {
        let mut members: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in self.engine.supervisor.send(All).await? {
            let info = entry.info();
            for end in &info.network.endpoints {
                members.entry(end.network_id.clone()).or_default().push((
                    info.id,
                    info.name.clone(),
                    end.clone(),
                ));
            }
        }
        Ok(members)
    }
}

fn event(action: &str, network: &Network) -> Event {
    Event::new(EventType::Network, action, &network.id, crate::clock::now())
        .with("name", &network.name)
        .with("type", network.driver.as_str())
}
