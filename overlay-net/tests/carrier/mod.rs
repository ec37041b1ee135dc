//! Whether links send packets; for more than one program of tests.

use futures_util::TryStreamExt as _;
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage, State};

/// The links of this thread's namespace that send packets. A list, for the kernel brings the state
/// of a single link up to date before it answers.
pub(crate) async fn links_that_carry() -> Vec<String> {
    let (connection, netlink, _) = rtnetlink::new_connection().unwrap();
    shoal_spawn::spawn(connection);
    let links: Vec<LinkMessage> = netlink.link().get().execute().try_collect().await.unwrap();
    let up = |link: &LinkMessage| link.attributes.contains(&LinkAttribute::OperState(State::Up));
    let name = |link: LinkMessage| {
        link.attributes.into_iter().find_map(|attribute| match attribute {
            LinkAttribute::IfName(name) => Some(name),
            _ => None,
        })
    };
    links.into_iter().filter(up).filter_map(name).collect()
}
