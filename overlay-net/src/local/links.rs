//! Links, addresses and routes through rtnetlink.

use super::error::LocalNetError;
use crate::InstanceTag;
use futures_util::{Stream, TryStreamExt};
use ipnet::IpNet;
use rtnetlink::Handle;
use rtnetlink::packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage, State};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io};

/// Longest wait for a new link to carry packets.
const CARRIER_MAX: Duration = Duration::from_secs(1);
/// The polling interval for a link's state. Linux 6.8 and later update the state when it is
/// queried.
const CARRIER_PAUSE: Duration = Duration::from_millis(1);
/// How long a dump is repeated while concurrent changes keep interrupting it.
const DUMP_MAX: Duration = Duration::from_secs(60);
/// The pause before an interrupted dump is repeated.
const DUMP_PAUSE: Duration = Duration::from_millis(5);

/// Returns all entries of the dump that `start` requests.
///
/// The kernel interrupts a dump if its table changes meanwhile, as when another container starts.
/// It also refuses a dump with `EBUSY` until the socket's previous dump has been read. In both
/// cases the dump is repeated, for up to [`DUMP_MAX`].
pub(crate) async fn dump<T, S>(start: impl Fn() -> S) -> Result<Vec<T>, rtnetlink::Error>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    let deadline = Instant::now() + DUMP_MAX;
    let is_transient = |err: &rtnetlink::Error| {
        matches!(err, rtnetlink::Error::IncompleteDump) || errno(err) == libc::EBUSY
    };
    loop {
        match start().try_collect().await {
            Err(err) if is_transient(&err) && Instant::now() < deadline => {}
            outcome => return outcome,
        }
        tokio::time::sleep(DUMP_PAUSE).await;
    }
}

pub(crate) fn link_error(
    action: &'static str,
    name: &str,
) -> impl FnOnce(rtnetlink::Error) -> LocalNetError {
    let name = name.to_owned();
    move |err| LocalNetError::Link { action, name, err }
}

/// The errno of a refused request.
pub(crate) fn errno(err: &rtnetlink::Error) -> i32 {
    match err {
        rtnetlink::Error::NetlinkError(message) => -message.code,
        _ => 0,
    }
}

/// The properties of a link that we need.
#[derive(Debug, Default)]
pub(crate) struct Link {
    pub(crate) name: String,
    pub(crate) index: u32,
    pub(crate) kind: Option<InfoKind>,
    pub(crate) alias: String,
    pub(crate) controller: Option<u32>,
    pub(crate) group: u32,
    pub(crate) mac: Vec<u8>,
}

impl Link {
    fn of(message: LinkMessage) -> Self {
        let mut link = Self { index: message.header.index, ..Self::default() };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::IfAlias(alias) => link.alias = alias,
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::Address(mac) => link.mac = mac,
                LinkAttribute::Group(group) => link.group = group,
                LinkAttribute::LinkInfo(infos) => {
                    link.kind = infos.into_iter().find_map(|info| match info {
                        LinkInfo::Kind(kind) => Some(kind),
                        _ => None,
                    });
                }
                _ => {}
            }
        }
        link
    }

    /// Whether the instance with this tag created the link for a local network. The link group of a
    /// veth is ignored, because it contains an address rather than the instance's mark.
    pub(super) fn is_local(&self, tag: &InstanceTag) -> bool {
        tag.local_prefixes().iter().any(|prefix| self.name.starts_with(prefix))
            || (self.group == tag.link_group() && self.kind != Some(InfoKind::Veth))
    }

    pub(super) fn is_overlay(&self, tag: &InstanceTag) -> bool {
        self.name.starts_with(&tag.link_prefix()) && !self.is_local(tag)
    }
}

/// Returns a random hardware address for a bridge.
pub(super) fn random_mac() -> Vec<u8> {
    [&[0x02, 0x53][..], &rand::random::<[u8; 4]>()].concat()
}

/// Looks a link up by its name, or by one of its alternative names such as `enp0s3`.
pub(super) async fn find(netlink: &Handle, name: &str) -> Result<Option<Link>, LocalNetError> {
    match request_link(netlink, name).await {
        Ok(link) => Ok(link.map(Link::of)),
        Err(err) if errno(&err) == libc::ENODEV => Ok(None),
        Err(err) => Err(link_error("look up", name)(err)),
    }
}

/// rtnetlink's `match_name` is not used, because it discards a link that the kernel has found by an
/// alternative name.
async fn request_link(
    netlink: &Handle,
    name: &str,
) -> Result<Option<LinkMessage>, rtnetlink::Error> {
    let mut query = LinkMessage::default();
    query.attributes.push(LinkAttribute::IfName(name.to_owned()));
    let mut request = NetlinkMessage::from(RouteNetlinkMessage::GetLink(query));
    request.header.flags = NLM_F_REQUEST;
    let reply = netlink.request(request)?.try_next().await?;
    match reply.map(|reply| reply.payload) {
        Some(NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewLink(link))) => Ok(Some(link)),
        Some(NetlinkPayload::Error(err)) => Err(rtnetlink::Error::NetlinkError(err)),
        _ => Ok(None),
    }
}

pub(super) async fn get(netlink: &Handle, name: &str) -> Result<Link, LocalNetError> {
    find(netlink, name).await?.ok_or_else(|| LocalNetError::NoLink { name: name.to_owned() })
}

pub(crate) async fn index_of(netlink: &Handle, name: &str) -> Result<Option<u32>, LocalNetError> {
    Ok(find(netlink, name).await?.map(|link| link.index))
}

/// Waits until the host's end of a veth pair can carry packets. The end that was brought up first
/// is activated in the background by the kernel's link watch (net/core/link_watch.c), and drops all
/// packets until then.
pub(crate) async fn until_it_carries(netlink: &Handle, name: &str) -> Result<(), LocalNetError> {
    let deadline = Instant::now() + CARRIER_MAX;
    loop {
        let link = request_link(netlink, name).await.map_err(link_error("look up", name))?;
        let state = link.and_then(|link| {
            let mut attributes = link.attributes.into_iter();
            attributes.find_map(|attribute| match attribute {
                LinkAttribute::OperState(state) => Some(state),
                _ => None,
            })
        });
        if state == Some(State::Up) {
            return Ok(());
        }
        if Instant::now() > deadline {
            tracing::warn!(
                name,
                ?state,
                "the link has no carrier yet; its first packets may be lost"
            );
            return Ok(());
        }
        tokio::time::sleep(CARRIER_PAUSE).await;
    }
}

pub(crate) async fn all(netlink: &Handle) -> Result<Vec<Link>, LocalNetError> {
    let links = dump(|| netlink.link().dump().execute().map_ok(Link::of)).await;
    links.map_err(link_error("list", "links"))
}

pub(crate) async fn delete(netlink: &Handle, name: &str, index: u32) -> Result<(), LocalNetError> {
    match netlink.link().del_ifindex(index).execute().await {
        // The link is gone already, together with its veth peer or that peer's namespace.
        Err(err) if errno(&err) == libc::ENODEV => Ok(()),
        other => other.map_err(link_error("remove link", name)),
    }
}

/// Deletes the link with this name, if there is one.
pub(crate) async fn delete_named(netlink: &Handle, name: &str) -> Result<(), LocalNetError> {
    match index_of(netlink, name).await? {
        Some(index) => delete(netlink, name, index).await,
        None => Ok(()),
    }
}

/// Adds an address to a link, unless the link has it already.
pub(super) async fn add_address(
    netlink: &Handle,
    name: &str,
    index: u32,
    address: IpNet,
) -> Result<(), LocalNetError> {
    let mut add = netlink.address().add_ip(index, address.addr(), address.prefix_len());
    if address.addr().is_ipv6() {
        // Skip duplicate address detection: the address can't be a duplicate, and the check would
        // only delay its use.
        add.message_mut().attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
    }
    match add.execute().await {
        Err(err) if errno(&err) == libc::EEXIST => Ok(()),
        other => other.map_err(link_error("assign an address to", name)),
    }
}

pub(crate) fn write_setting(path: &str, value: &str) -> Result<(), LocalNetError> {
    let failed = |err| LocalNetError::Setting { path: PathBuf::from(path), err };
    if fs::read_to_string(path).map_err(failed)?.trim() == value {
        return Ok(());
    }
    fs::write(path, value).map_err(failed)
}

/// Sets an IPv6 option of a link, unless the kernel or the link has no IPv6.
pub(crate) fn write_ipv6_setting(
    link: &str,
    option: &str,
    value: &str,
) -> Result<(), LocalNetError> {
    match write_setting(&format!("/proc/sys/net/ipv6/conf/{link}/{option}"), value) {
        Err(LocalNetError::Setting { err, .. }) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sched::{CloneFlags, unshare};
    use std::process::{Child, Command};

    /// Runs `test` in a network namespace of its own.
    fn in_own_namespace(test: impl AsyncFnOnce(Handle) + Send + 'static) {
        let work = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("needs root");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async { test(crate::local::connect().unwrap()).await });
        };
        std::thread::spawn(work).join().unwrap();
    }

    fn shell(script: &str) -> Child {
        Command::new("sh").args(["-ec", script]).spawn().unwrap()
    }

    #[test]
    fn root_a_link_is_found_by_its_alternative_name() {
        in_own_namespace(async |netlink| {
            assert!(shell("ip link property add dev lo altname enp0s3").wait().unwrap().success());
            assert_eq!(get(&netlink, "enp0s3").await.unwrap().name, "lo");
            assert!(find(&netlink, "enp0s4").await.unwrap().is_none());
        });
    }

    #[test]
    fn root_a_list_of_links_is_complete_while_others_are_added() {
        let add = |prefix| {
            shell(&format!("for n in $(seq 50); do ip link add {prefix}$n type veth; done"))
        };
        in_own_namespace(async move |netlink| {
            assert!(add("old").wait().unwrap().success());
            let mut adding = add("new");
            while adding.try_wait().unwrap().is_none() {
                let links = all(&netlink).await.unwrap();
                assert_eq!(links.iter().filter(|link| link.name.starts_with("old")).count(), 50);
            }
            assert!(adding.wait().unwrap().success());
        });
    }
}
