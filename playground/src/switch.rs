//! The switch that joins the hosts.

use crate::error::PlaygroundError;
use futures_util::TryStreamExt;
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{
    Handle, LinkBridge, LinkMessageBuilder, LinkUnspec, LinkVeth, RouteMessageBuilder,
};
use shoal_overlay_net::netns;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// The prefix length of the playground's network, `10.99.0.0/24`, which is not reachable from
/// outside.
pub(crate) const PREFIX_LEN: u8 = 24;

/// Returns the address of the host with this number. Numbers start at 1.
pub(crate) fn host_address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, number)
}

/// A bridge in a network namespace of its own.
pub struct Switch {
    dir: PathBuf,
    netlink: Handle,
}

impl Switch {
    /// Creates the switch. Its namespaces are pinned below `dir`.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn create(dir: &Path) -> Result<Self, PlaygroundError> {
        let path = dir.join("netns/switch");
        netns::create(path).await.map_err(|err| network("create the switch", err))?;
        let switch = Self::open(dir).await?;
        let bridge = LinkBridge::new("br0").up().build();
        let made = switch.netlink.link().add(bridge).execute().await;
        made.map_err(|err| network("create the switch's bridge", err))?;
        Ok(switch)
    }

    /// Opens an existing switch.
    ///
    /// # Errors
    /// Fails if the switch does not exist.
    pub async fn open(dir: &Path) -> Result<Self, PlaygroundError> {
        let netlink = netns::connect_in(dir.join("netns/switch"))
            .await
            .map_err(|err| network("open the switch", err))?;
        Ok(Self { dir: dir.to_owned(), netlink })
    }

    /// Where the network namespace of a host is pinned.
    pub fn host_netns(&self, host: &str) -> PathBuf {
        self.dir.join("netns").join(host)
    }

    /// Creates a host's network namespace, and connects it to the switch.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn plug_in(&self, host: &str, address: Ipv4Addr) -> Result<(), PlaygroundError> {
        let path = self.host_netns(host);
        let action = format!("plug in host `{host}`");
        netns::create(path.clone()).await.map_err(|err| network(&action, err))?;
        let namespace = File::open(&path).map_err(|err| network(&action, err))?;
        let bridge = index_of(&self.netlink, "br0").await?;
        let peer = LinkMessageBuilder::<LinkUnspec>::new()
            .name("eth0".to_owned())
            .setns_by_fd(namespace.as_raw_fd())
            .build();
        let pair = LinkMessageBuilder::<LinkVeth>::new(port_name(host), "eth0")
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
            .controller(bridge)
            .up()
            .build();
        let added = self.netlink.link().add(pair).execute().await;
        added.map_err(|err| network(&action, err))?;
        let inside = netns::connect_in(path).await.map_err(|err| network(&action, err))?;
        let eth0 = index_of(&inside, "eth0").await?;
        let added = inside.address().add_ip(eth0, IpAddr::V4(address), PREFIX_LEN).execute().await;
        added.map_err(|err| network(&action, err))?;
        let up = LinkUnspec::new_with_ifindex(eth0).up().build();
        inside.link().set(up).execute().await.map_err(|err| network(&action, err))?;
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().output_interface(eth0).build();
        inside.route().add(route).execute().await.map_err(|err| network(&action, err))?;
        self.settle(host).await
    }

    /// Disconnects or reconnects a host's cable. While it is disconnected, packets in both
    /// directions are dropped silently.
    ///
    /// # Errors
    /// When there is no such port.
    pub async fn set_cable(&self, host: &str, connected: bool) -> Result<(), PlaygroundError> {
        let port = index_of(&self.netlink, &port_name(host)).await?;
        let link = LinkUnspec::new_with_ifindex(port);
        let link = if connected { link.up() } else { link.down() };
        let set = self.netlink.link().set(link.build()).execute().await;
        set.map_err(|err| {
            network(&format!("connect or disconnect the network link of host `{host}`"), err)
        })?;
        self.settle(host).await
    }

    /// Makes the switch learn a port's carrier state at once; otherwise it drops that port's frames
    /// for up to a second. The kernel refreshes a link's state when that link is queried.
    async fn settle(&self, host: &str) -> Result<(), PlaygroundError> {
        index_of(&self.netlink, &port_name(host)).await.map(drop)
    }

    /// Removes the namespaces of the hosts and of the switch.
    ///
    /// # Errors
    /// Returns the first failure. The other namespaces are still removed.
    pub async fn remove(dir: &Path) -> Result<(), PlaygroundError> {
        let pins = dir.join("netns");
        let entries = match std::fs::read_dir(&pins) {
            Ok(entries) => entries,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(err) => {
                return Err(PlaygroundError::File { action: "list", path: pins, err });
            }
        };
        let mut first = Ok(());
        for entry in entries.flatten() {
            let removed = netns::delete(entry.path()).await;
            if first.is_ok() {
                first = removed.map_err(|err| network("remove a network namespace", err));
            }
        }
        first
    }
}

/// Returns the name of the host's port on the switch, truncated to the 15 characters that a link
/// name may have.
fn port_name(host: &str) -> String {
    format!("p-{host}").chars().take(15).collect()
}

async fn index_of(netlink: &Handle, name: &str) -> Result<u32, PlaygroundError> {
    let mut found = netlink.link().dump().match_name(name.to_owned()).execute();
    let link = found.try_next().await.map_err(|err| network(&format!("find `{name}`"), err))?;
    link.map(|link| link.header.index)
        .ok_or_else(|| PlaygroundError::State(format!("link `{name}` does not exist")))
}

fn network(action: &str, err: impl std::error::Error + Send + Sync + 'static) -> PlaygroundError {
    PlaygroundError::Network { action: action.to_owned(), err: Box::new(err) }
}
