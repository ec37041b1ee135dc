//! Coordinates cluster members that share a network namespace. Each member picks an index,
//! discovers the others, and cleans up after dead members.
//!
//! The members share no file. Each is identified by the link alias of its mesh device and of its
//! tunnel.

use super::types::{OverlayError, OverlayOptions};
use crate::InstanceTag;
use crate::apply::{ApplyError, DataPlane, DataPlaneOptions};
use crate::local::is_down;
use crate::local::links::{self, Link};
use crate::netd::{self, Netd, NetdError, NetdOptions, NetdRequest};
use crate::nft::{self, Batch, FAMILY_INET};
use crate::plan::{LinkNames, MEMBERS_MAX, MemberIndex, link_group};
use crate::ports::PortClaims;
use rtnetlink::Handle;
use rtnetlink::packet_route::link::InfoKind;
use shoal_model::NodeId;
use shoal_model::messages::netstate::NetState;
use shoal_model::primitives::error::chain;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The longest root path, in bytes, that fits into a device alias together with the other fields.
const PATH_BYTES_MAX: usize = 105;

/// A Shoal instance that has an overlay in this network namespace.
#[derive(Debug, Clone)]
pub(super) struct Occupant {
    tag: InstanceTag,
    group: u32,
    member_index: MemberIndex,
    /// The member's node id. Like `data_root` and `run_root`, it is `None` while the member's
    /// tunnel has no alias yet.
    node_id: Option<NodeId>,
    data_root: Option<PathBuf>,
    run_root: Option<PathBuf>,
}

/// The alias of a member's devices.
fn alias(options: &OverlayOptions, member_index: MemberIndex) -> String {
    let [data_root, run_root] = [&options.data_root, &options.run_root].map(|path| {
        let fits = |text: &&str| text.len() <= PATH_BYTES_MAX && !text.contains('|');
        path.to_str().filter(|text| text.starts_with('/')).filter(fits).unwrap_or_default()
    });
    format!("shoal-seat|{}|{}|{data_root}|{run_root}", member_index.0, options.node_id)
}

impl Occupant {
    fn of(link: &Link, own_run_root: &Path) -> Option<Self> {
        let tag = InstanceTag::parse(link.name.strip_prefix('s')?.strip_suffix(['w', 'x'])?)?;
        let group = link.group;
        let member_index = MemberIndex::default();
        let unnamed =
            Self { tag, group, member_index, node_id: None, data_root: None, run_root: None };
        let words: Vec<_> = link.alias.split('|').collect();
        let ["shoal-seat", member_index, node_id, data_root, run_root] = words[..] else {
            let is_tunnel = link.kind == Some(InfoKind::Vxlan) && link.mac.starts_with(&[2, 0x53]);
            return is_tunnel.then_some(unnamed);
        };
        let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
        Some(Self {
            member_index: MemberIndex(
                member_index.parse().ok().filter(|member_index| *member_index < MEMBERS_MAX)?,
            ),
            node_id: node_id.parse().ok(),
            data_root: path(data_root),
            // A run root with the same path as ours is treated as unknown, because it must be
            // another directory, in another mount namespace.
            run_root: path(run_root).filter(|root| root != own_run_root),
            ..unnamed
        })
    }

    pub(super) fn is_down(&self) -> bool {
        is_down(&self.tag)
    }

    /// Whether this member's daemon is gone for good, so that its overlay may be removed.
    fn is_abandoned(&self, all: &[Link], is_sibling: bool) -> bool {
        if !self.is_down() {
            return false;
        }
        let names = LinkNames::of(&self.tag);
        let is_idle = !all.iter().any(|link| link.name.starts_with(&names.container_prefix));
        let missing = |root: &PathBuf| matches!(root.try_exists(), Ok(false));
        let lacks_data = self.data_root.as_ref().is_some_and(missing);
        if is_idle {
            return lacks_data || !is_sibling;
        }
        // A missing data root counts only if the member's run root is visible, because both appear
        // to be missing if the member is in another mount namespace.
        lacks_data && self.run_root.as_deref().is_some_and(Path::exists)
    }

    /// Makes a member whose daemon is down stop serving published ports, so that another member can
    /// serve them.
    pub(super) async fn release_ports(&self, exe: &Path) -> Result<(), OverlayError> {
        let table = LinkNames::of(&self.tag).table;
        let mut batch = Batch::new(FAMILY_INET, &table);
        batch.flush_set("published");
        let flushed = shoal_spawn::spawn_blocking(move || {
            if nft::table_exists(FAMILY_INET, &table)? {
                nft::commit(&table, batch)
            } else {
                Ok(())
            }
        });
        let flushed = flushed.await.map_err(|_| OverlayError::Stopped)?;
        flushed.map_err(|err| OverlayError::Kernel(ApplyError::Filter(err)))?;
        let released = self.send_to_netd(exe, [NetdRequest::Ports(PortClaims::new())]).await;
        released.map_err(OverlayError::Netd)
    }

    /// Sends requests to this member's netd. Does nothing if that is not running.
    async fn send_to_netd<const N: usize>(
        &self,
        exe: &Path,
        requests: [NetdRequest; N],
    ) -> Result<(), NetdError> {
        let Some(netd) = self.netd(exe).await? else { return Ok(()) };
        for request in requests {
            netd.call(request).await?;
        }
        Ok(())
    }

    /// Connects to this member's netd, if it is running.
    async fn netd(&self, exe: &Path) -> Result<Option<Netd>, NetdError> {
        let Some(run_root) = self.run_root.clone() else { return Ok(None) };
        if tokio::net::UnixStream::connect(run_root.join(netd::SOCKET)).await.is_err() {
            return Ok(None);
        }
        let options = NetdOptions { exe: exe.to_owned(), run_root, log: "info".to_owned() };
        Netd::start(options).await.map(Some)
    }

    /// Removes this member's overlay. If its daemon returns, it builds the overlay again, as after
    /// a reboot.
    async fn remove(&self, netlink: &Handle, own: &OverlayOptions) -> Result<(), ApplyError> {
        tracing::info!(data_root = ?self.data_root, "removing an overlay that another daemon left \
             behind");
        let requests = [
            NetdRequest::Ports(PortClaims::new()),
            NetdRequest::Responder(None),
            NetdRequest::RemoveDevice,
        ];
        if let Err(err) = self.send_to_netd(&own.exe, requests).await {
            tracing::warn!(err = %chain(&err), "the other daemon's netd may still be using ports");
        }
        self.remove_from_kernel(netlink).await
    }

    async fn remove_from_kernel(&self, netlink: &Handle) -> Result<(), ApplyError> {
        if let Some(run_root) = &self.run_root {
            crate::memory::remove(run_root).await;
        }
        // The node id, alias and ports are placeholders, because only the tag and the member index
        // select the objects to remove.
        let plane = DataPlane::open(DataPlaneOptions {
            instance: self.tag.clone(),
            node_id: NodeId::MIN,
            member_index: self.member_index,
            group: self.group,
            alias: String::new(),
            daemon_ports: BTreeSet::new(),
            mesh_mtu: crate::mesh::MESH_MTU,
        })?;
        let removed = plane.remove_everything().await;
        links::delete_named(netlink, &plane.names().mesh).await?;
        removed
    }
}

/// Removes the kernel objects of the overlay of `instance`, and stops its netd. Returns whether
/// there was anything to remove.
pub(super) async fn remove_own(
    netlink: &Handle,
    instance: &InstanceTag,
    run_root: &Path,
    exe: &Path,
) -> Result<bool, OverlayError> {
    let all = links::all(netlink).await.map_err(|err| OverlayError::Kernel(err.into()))?;
    let names = LinkNames::of(instance);
    let table = names.table.clone();
    let has_table = shoal_spawn::spawn_blocking(move || nft::table_exists(FAMILY_INET, &table));
    let has_table = matches!(has_table.await, Ok(Ok(true)));
    let is_own = |name: &String| [&names.mesh, &names.tunnel].contains(&name);
    if !has_table && !all.iter().any(|link| is_own(&link.name)) {
        return Ok(false);
    }
    let (own, others): (Vec<_>, Vec<_>) = all
        .iter()
        .filter_map(|link| Occupant::of(link, run_root))
        .partition(|it| it.tag == *instance);
    // Routing rules are found by member index. If no link reveals our index, a free index is used,
    // so that other members' rules are not removed.
    let free = (0..MEMBERS_MAX)
        .map(MemberIndex)
        .find(|member_index| others.iter().all(|it| it.member_index != *member_index));
    let member_index =
        own.iter().max_by_key(|it| it.node_id.is_some()).map(|it| it.member_index).or(free);
    let own = Occupant {
        tag: instance.clone(),
        group: 0,
        member_index: member_index.unwrap_or_default(),
        node_id: None,
        data_root: None,
        run_root: Some(run_root.to_owned()),
    };
    let removed = own.remove_from_kernel(netlink).await;
    let stopped = match own.netd(exe).await.map_err(OverlayError::Netd)? {
        Some(netd) => netd.stop().await,
        None => Ok(()),
    };
    removed.map_err(OverlayError::Kernel).and(stopped.map_err(OverlayError::Netd)).map(|()| true)
}

pub(super) fn plane_options(
    options: &OverlayOptions,
    member_index: MemberIndex,
) -> DataPlaneOptions {
    DataPlaneOptions {
        instance: options.instance.clone(),
        node_id: options.node_id,
        member_index,
        group: link_group(options.cluster_id),
        alias: alias(options, member_index),
        daemon_ports: options.daemon_ports.clone(),
        mesh_mtu: crate::mesh::MESH_MTU,
    }
}

/// Returns this member's index from before its restart, or else the lowest free one. The caller
/// must hold the namespace's `Turn`.
pub(super) async fn take(
    netlink: &Handle,
    options: &OverlayOptions,
) -> Result<MemberIndex, OverlayError> {
    let all = links::all(netlink).await.map_err(|err| OverlayError::Kernel(err.into()))?;
    let mut occupants: Vec<_> =
        all.iter().filter_map(|link| Occupant::of(link, &options.run_root)).collect();
    // A tunnel that was just made has no alias yet. Entries with an alias are sorted last, so that
    // they win in the map below.
    occupants.sort_by_key(|occupant| occupant.node_id.is_some());
    let occupants: BTreeMap<_, _> = occupants
        .into_iter()
        .map(|occupant| (occupant.tag.as_str().to_owned(), occupant))
        .collect();
    if let Some(own) = occupants.get(options.instance.as_str()) {
        return Ok(own.member_index);
    }
    let mut taken = BTreeSet::new();
    for other in occupants.values() {
        let is_sibling = other.group == link_group(options.cluster_id);
        if other.is_abandoned(&all, is_sibling) {
            other.remove(netlink, options).await.map_err(OverlayError::Kernel)?;
        } else if is_sibling {
            taken.insert(other.member_index);
        } else {
            let whose = other.data_root.as_ref().map(|root| format!(" (`{}`)", root.display()));
            let reason = format!(
                "this network namespace is in use by a node of another cluster{} or by its \
                 containers: remove that node from its cluster, or stop its containers and its \
                 daemon; then restart this daemon",
                whose.unwrap_or_default()
            );
            return Err(OverlayError::Unavailable { reason });
        }
    }
    (0..MEMBERS_MAX).map(MemberIndex).find(|member_index| !taken.contains(member_index)).ok_or_else(
        || {
            let reason = format!(
                "this network namespace is already shared by {MEMBERS_MAX} nodes, which is the \
                 maximum"
            );
            OverlayError::Unavailable { reason }
        },
    )
}

/// Whether this member has index 0, and no mesh device is left over from its previous daemon.
pub(super) async fn starts_afresh(
    netlink: &Handle,
    options: &OverlayOptions,
    member_index: MemberIndex,
) -> bool {
    let mesh = LinkNames::of(&options.instance).mesh;
    member_index.0 == 0 && matches!(links::index_of(netlink, &mesh).await, Ok(None))
}

/// Whether another node advertises an address of this machine. Only then can there be siblings,
/// which are other members in this network namespace.
pub(super) fn may_have_siblings(state: &NetState, node_id: NodeId) -> bool {
    let Some(own) = state.nodes.get(&node_id) else { return false };
    let others = state.nodes.values().filter(|node| node.id != node_id);
    others
        .filter_map(|node| node.addrs.first())
        .any(|addr| addr.ip().is_loopback() || own.machine_addrs.contains(&addr.ip()))
}

/// Finds the other members in this network namespace from the kernel's links, never from what a
/// node reports.
pub(super) async fn siblings(
    netlink: &Handle,
    options: &OverlayOptions,
) -> Result<BTreeMap<NodeId, Occupant>, OverlayError> {
    let all = links::all(netlink).await.map_err(|err| OverlayError::Kernel(err.into()))?;
    let others = all
        .iter()
        .filter_map(|link| Occupant::of(link, &options.run_root))
        .filter(|it| it.tag != options.instance);
    let of_cluster = others.filter(|it| it.group == link_group(options.cluster_id));
    Ok(of_cluster.filter_map(|it| Some((it.node_id?, it))).collect())
}

#[cfg(test)]
mod tests {
    use super::{InstanceTag, Link, LinkNames, MemberIndex, NodeId, Occupant};

    #[test]
    fn an_overlay_is_cleared_away_only_when_its_daemon_is_surely_gone() {
        let tag = InstanceTag::derive("no daemon has this root");
        let names = LinkNames::of(&tag);
        let mesh = names.mesh.as_str();
        let container = format!("{}1", names.container_prefix);
        let here = "/";
        let gone = "/no/such/root";
        // Each case has the data root and run root (if the alias names them), a link, whether the
        // daemon is in our cluster, and the expected result.
        for (roots, link, is_sibling, expected) in [
            (None, container.as_str(), false, false),
            (None, "lo", false, true),
            (Some((here, here)), mesh, true, false),
            (Some((here, here)), mesh, false, true),
            (Some((gone, here)), mesh, true, true),
            (Some((here, here)), container.as_str(), false, false),
            (Some((gone, here)), container.as_str(), true, true),
            // Both roots seem to be missing, as they do from another mount namespace.
            (Some((gone, gone)), container.as_str(), false, false),
        ] {
            let occupant = Occupant {
                tag: tag.clone(),
                group: 0,
                member_index: MemberIndex::default(),
                node_id: roots.map(|_| NodeId::from_bits(1)),
                data_root: roots.map(|(data, _)| data.into()),
                run_root: roots.map(|(_, run)| run.into()),
            };
            let all = [Link { name: link.to_owned(), ..Link::default() }];
            assert_eq!(
                occupant.is_abandoned(&all, is_sibling),
                expected,
                "{roots:?} {link} {is_sibling}"
            );
        }
    }
}
