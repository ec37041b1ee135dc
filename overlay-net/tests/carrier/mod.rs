//! A helper that checks which links can send packets. Several test binaries share it.

use futures_util::TryStreamExt as _;
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage, State};

/// Returns the names of the links in this thread's network namespace that can send packets. All
/// links are listed in one dump, because a query for a single link would make the kernel update its
/// state first.
pub(crate) async fn links_that_carry() -> Vec<String> {
    let (connection, netlink, _) = rtnetlink::new_connection().unwrap();
    shoal_spawn::spawn(connection);
    let links: Vec<LinkMessage> = netlink.link().dump().execute().try_collect().await.unwrap();
    let up = |link: &LinkMessage| link.attributes.contains(&LinkAttribute::OperState(State::Up));
    let name = |link: LinkMessage| {
        link.attributes.into_iter().find_map(|attribute| match attribute {
            LinkAttribute::IfName(name) => Some(name),
            _ => None,
        })
    };
    links.into_iter().filter(up).filter_map(name).collect()
}
