//! The network of a container that starts: its namespace, its addresses, its links, its published ports.

use super::record::ContainerRecord;
use super::start::{Made, running_pid};
use crate::config::{ContainerConfig, NetworkMode};
use crate::env::Env;
use crate::error::{EngineError, Result};
use crate::etc_files;
use crate::info::{Endpoint as ShownEndpoint, NetworkSettings};
use crate::network::overlay::{self, Joined};
use crate::network::{Allocate, Lease, OverlayLease, PortWish};
use crate::oci::NetworkNamespace;
use shoal_model::ContainerId;
use shoal_model::network::Endpoint;
use shoal_overlay_net::OverlayAttach;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

/// The network as far as it is made.
pub(crate) struct Network {
    pub(crate) namespace: NetworkNamespace,
    pub(crate) lease: Lease,
    place: Place,
}

/// Where the namespace is to be connected; maybe nowhere.
#[derive(Default)]
struct Place {
    /// On the default bridge, with that address.
    bridge: Option<Ipv4Addr>,
    /// In networks of the cluster.
    overlay: Option<Box<(Joined, OverlayAttach)>>,
}

impl Network {
    /// The container's own addresses.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let ends = self.place.overlay.iter().flat_map(|it| &it.1.endpoints);
        let bridge = self.place.bridge.map(IpAddr::V4);
        bridge.into_iter().chain(ends.flat_map(addresses_of)).collect()
    }

    /// Content of /etc/resolv.conf, when names are answered by the overlay.
    pub(crate) fn resolv_conf(&self) -> Option<String> {
        let overlay = self.place.overlay.as_ref()?;
        Some(shoal_overlay_net::dns::resolv_conf(&overlay.1.dns))
    }

    /// Plans its places in networks of the cluster; with a bridge, its way out is there.
    fn join(&mut self, env: &Env, record: &ContainerRecord, joined: Joined, ends: Ends) {
        let Ends { endpoints, asked } = ends;
        let Some(netns) = self.lease.netns.clone() else {
            return;
        };
        let first = u16::from(self.place.bridge.is_some());
        let interfaces: Vec<u16> = (first..).take(endpoints.len()).collect();
        let host_resolv = etc_files::read_host_resolv_conf(&env.options.resolv_conf);
        let attach = OverlayAttach {
            container: record.id,
            name: record.name.clone(),
            netns,
            endpoints: endpoints.clone(),
            interfaces: interfaces.clone(),
            way_out: self.place.bridge.is_none(),
            dns: etc_files::overlay_dns(&record.config, &host_resolv),
            mtu: None,
        };
        self.place.overlay = Some(Box::new((joined, attach)));
        self.lease.overlay = Some(OverlayLease { endpoints, shown: Vec::new(), asked, interfaces });
    }
}

/// The addresses of a place in a network of the cluster.
pub(crate) fn addresses_of(end: &Endpoint) -> impl Iterator<Item = IpAddr> + use<> {
    let ipv6 = end.ipv6.map(IpAddr::V6);
    std::iter::once(IpAddr::V4(end.ipv4)).chain(ipv6)
}

/// Addresses in networks of the cluster.
struct Ends {
    endpoints: Vec<Endpoint>,
    /// This node asked for them.
    asked: bool,
}

/// Makes the namespace and gets the addresses; connects nothing yet.
pub(crate) async fn make_network(
    env: &Arc<Env>,
    record: &ContainerRecord,
    made: &mut Vec<Made>,
) -> Result<Network> {
    let mode =
        if record.config.network_disabled { &NetworkMode::None } else { &record.network_mode };
    let joined =
        |namespace| Network { namespace, lease: Lease::default(), place: Place::default() };
    let config = &record.config;
    match mode {
        NetworkMode::Host => Ok(joined(NetworkNamespace::Host)),
        NetworkMode::Container(name) => {
            let pid = running_pid(env, name, "join the network namespace of").await?;
            let path = format!("/proc/{pid}/ns/net").into();
            Ok(joined(NetworkNamespace::Path(path)))
        }
        NetworkMode::None => {
            let path = own_namespace(env, record, made).await?;
            Ok(of_its_own(path))
        }
        NetworkMode::Bridge if config.endpoints.is_empty() => {
            let mut network = on_bridge(env, record, made).await?;
            if !config.networks.is_empty() {
                let joined = env.overlay.ready().await?;
                made.push(Made::Asked);
                let ends = ask(env, record, &joined).await?;
                network.join(env, record, joined, ends);
            }
            Ok(network)
        }
        // It was taken out of all its networks.
        NetworkMode::Named(_) if config.endpoints.is_empty() && config.networks.is_empty() => {
            let path = own_namespace(env, record, made).await?;
            Ok(of_its_own(path))
        }
        NetworkMode::Bridge | NetworkMode::Named(_) => in_cluster(env, record, made).await,
    }
}

async fn own_namespace(
    env: &Env,
    record: &ContainerRecord,
    made: &mut Vec<Made>,
) -> Result<PathBuf> {
    let path = env.networks.netns_path(&record.id);
    env.networks.create_netns(&path).await?;
    made.push(Made::Namespace(path.clone()));
    crate::userns::own_network(&record.config.host, &path).await?;
    Ok(path)
}

fn of_its_own(path: PathBuf) -> Network {
    Network {
        lease: Lease { netns: Some(path.clone()), ..Lease::default() },
        namespace: NetworkNamespace::Path(path),
        place: Place::default(),
    }
}

async fn on_bridge(env: &Env, record: &ContainerRecord, made: &mut Vec<Made>) -> Result<Network> {
    let path = own_namespace(env, record, made).await?;
    let address = env.addresses.send(Allocate(record.id)).await??;
    made.push(Made::Address);
    let mut network = of_its_own(path);
    network.place.bridge = Some(address);
    network.lease.endpoint = Some(ShownEndpoint {
        network: "bridge".to_owned(),
        network_id: env.networks.record.id.clone(),
        address: Some(address),
        prefix_len: env.networks.bridge.prefix_len,
        gateway: Some(env.networks.bridge.gateway),
        ..ShownEndpoint::default()
    });
    Ok(network)
}

/// Asks the managers for the addresses that the container wishes for.
async fn ask(env: &Env, record: &ContainerRecord, joined: &Joined) -> Result<Ends> {
    let wishes = &record.config.networks;
    let asked = env.overlay.ask(joined, record.id, &record.name, wishes);
    Ok(Ends { endpoints: asked.await?, asked: true })
}

async fn in_cluster(env: &Env, record: &ContainerRecord, made: &mut Vec<Made>) -> Result<Network> {
    let given = &record.config.endpoints;
    let joined = env.overlay.ready().await?;
    let (path, ends) = if given.is_empty() {
        // Whatever comes of the question, the managers may have given addresses out.
        made.push(Made::Asked);
        tokio::join!(own_namespace(env, record, made), ask(env, record, &joined))
    } else {
        let ends = Ends { endpoints: given.clone(), asked: false };
        (own_namespace(env, record, made).await, Ok(ends))
    };
    let mut network = of_its_own(path?);
    network.join(env, record, joined, ends?);
    Ok(network)
}

/// A running container's attachments to cluster networks, for an overlay that has to rebuild its state.
pub(crate) fn overlay_attach(
    env: &Env,
    id: ContainerId,
    name: &str,
    config: &ContainerConfig,
    lease: &NetworkSettings,
) -> Option<OverlayAttach> {
    if lease.overlay.is_empty() {
        return None;
    }
    let host_resolv = etc_files::read_host_resolv_conf(&env.options.resolv_conf);
    Some(OverlayAttach {
        container: id,
        name: name.to_owned(),
        netns: lease.sandbox.clone()?,
        endpoints: lease.overlay.clone(),
        interfaces: lease.overlay_interfaces.clone(),
        // A place more than those of the cluster is the one on the bridge.
        way_out: lease.endpoints.len() <= lease.overlay.len(),
        dns: etc_files::overlay_dns(config, &host_resolv),
        mtu: None,
    })
}

/// Connects the namespace and publishes the ports.
pub(crate) async fn connect(
    env: &Env,
    record: &ContainerRecord,
    network: &mut Network,
    made: &mut Vec<Made>,
) -> Result<()> {
    let Network { lease, place, .. } = network;
    let overlay = place.overlay.as_ref();
    let first = || Some(overlay?.1.endpoints.first()?.ipv4);
    let Some(address) = place.bridge.or_else(first) else {
        return Ok(());
    };
    made.extend(place.bridge.map(|_| Made::Link));
    made.extend(overlay.map(|_| Made::Overlay));
    let wishes = port_wishes(&record.config);
    let (attached, published) = tokio::join!(link(env, record, place, lease), async {
        if wishes.is_empty() {
            Ok(Vec::new())
        } else {
            let published = env.networks.publish(&record.id, address, &wishes).await;
            name_holder(env, published).await
        }
    });
    if published.as_ref().is_ok_and(|ports| !ports.is_empty()) {
        made.push(Made::Ports);
    }
    attached?;
    lease.ports = published?;
    Ok(())
}

/// Makes the container's links.
async fn link(env: &Env, record: &ContainerRecord, place: &Place, lease: &mut Lease) -> Result<()> {
    if let (Some(address), Some(netns)) = (place.bridge, lease.netns.clone()) {
        let (host_link, mac) = env.networks.attach(&record.id, &netns, address).await?;
        lease.host_link = Some(host_link);
        if let Some(endpoint) = &mut lease.endpoint {
            endpoint.mac = mac;
        }
    }
    if let Some(overlay) = &place.overlay {
        let (joined, attach) = &**overlay;
        let interfaces = overlay::attach(joined, attach).await?;
        if let Some(lease) = &mut lease.overlay {
            let ends = lease.endpoints.iter().zip(&interfaces);
            lease.shown = ends.map(|(end, link)| overlay::shown(end, link)).collect();
        }
    }
    Ok(())
}

/// The network knows containers by id only; users want the name too.
async fn name_holder<T>(env: &Env, published: Result<T>) -> Result<T> {
    let Err(EngineError::PortTaken { address, port, holder }) = published else {
        return published;
    };
    let id = holder.trim_matches('`');
    let holder = match id.parse::<ContainerId>() {
        Ok(_) => match crate::supervisor::resolve(env, id).await {
            Ok(entry) => format!("container {} ({id})", entry.info().name),
            // It is being removed.
            Err(_) => holder,
        },
        Err(_) => holder,
    };
    Err(EngineError::PortTaken { address, port, holder })
}

pub(super) fn port_wishes(config: &ContainerConfig) -> Vec<PortWish> {
    let mut wishes = Vec::new();
    for (container, bindings) in &config.host.port_bindings {
        let default = [crate::config::PortBinding::default()];
        let bindings = if bindings.is_empty() { &default[..] } else { bindings };
        wishes.extend(bindings.iter().map(|binding| PortWish {
            container: *container,
            host_ip: binding.host_ip,
            host_ports: binding.host_ports,
        }));
    }
    if config.host.publish_all_ports {
        let unbound = config
            .exposed_ports
            .iter()
            .filter(|port| !config.host.port_bindings.contains_key(port));
        wishes.extend(unbound.map(|container| PortWish {
            container: *container,
            host_ip: crate::config::PortBinding::default().host_ip,
            host_ports: (0, 0),
        }));
    }
    wishes
}
