//! Checks that the kernel state of every live host exactly matches the managers' store.
//!
//! The store is read through the API, and the kernel state through `nft`, `ip`, `wg` and the device
//! report of `shoal netd`. Nothing here uses the code that plans or applies networks, because a
//! shared bug would go unnoticed.

mod host;
mod store;

use crate::harness::{TestCluster, within};
use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::time::Duration;
use store::Store;
pub(crate) use store::get;

/// Longest time for an undisturbed cluster to converge: a lost host must be declared down, its
/// tasks replaced, and its leases reassigned to the nodes that need them.
const REST_MAX: Duration = Duration::from_secs(20);

/// Like [`crate::harness::with_cluster`], and in the end every live host matches the store.
pub(crate) fn with_cluster<F>(managers: u8, workers: u8, body: F)
where
    F: AsyncFnOnce(&mut TestCluster),
{
    crate::harness::with_cluster(managers, workers, async |test| {
        body(test).await;
        check(test).await;
    });
}

/// Waits until every live host matches the store.
pub(crate) async fn check(test: &TestCluster) {
    within(REST_MAX, "every host is as the store says", async || {
        let found = violations(test).await?;
        if found.is_empty() { Ok(()) } else { Err(found.join("\n")) }
    })
    .await;
}

/// The IPv4 addresses of a service's tasks that take new connections, as the store says.
pub(crate) async fn rotation(
    test: &TestCluster,
    service: &str,
) -> Result<BTreeSet<IpAddr>, String> {
    addresses(test, service, None).await
}

/// Like [`rotation`], but only the tasks on `host`.
pub(crate) async fn addresses_on(
    test: &TestCluster,
    service: &str,
    host: &str,
) -> Result<BTreeSet<IpAddr>, String> {
    addresses(test, service, Some(host)).await
}

async fn addresses(
    test: &TestCluster,
    service: &str,
    host: Option<&str>,
) -> Result<BTreeSet<IpAddr>, String> {
    let manager = test.cluster().host("manager1").map_err(|error| error.to_string())?;
    let store = Store::read(manager).await?;
    let service = store.services.iter().find(|one| one.name == service);
    let id = &service.ok_or("there is no such service")?.id;
    let node = store.nodes.iter().find(|node| Some(node.name.as_str()) == host);
    let there = |end: &&store::End| host.is_none() || node.is_some_and(|node| node.id == end.node);
    let all = store.rotation(id).filter(there).flat_map(|end| end.addresses.values());
    Ok(all.flatten().copied().filter(IpAddr::is_ipv4).collect())
}

/// The current discrepancies on all hosts.
pub(crate) async fn violations(test: &TestCluster) -> Result<Vec<String>, String> {
    let live = test.cluster().state.hosts.iter();
    let live: Vec<_> = live.filter(|host| host.daemon_pid.is_some()).collect();
    let manager = live.iter().find(|host| host.name.starts_with("manager"));
    let manager = manager.ok_or("no manager is there to be asked")?;
    let before = Store::read(manager).await?;
    let mut differences = Differences::default();
    for host in &live {
        differences.host.clone_from(&host.name);
        host::compare(host, &before, &mut differences).await?;
    }
    // The comparison takes many separate reads, so it is valid only if the store did not change in
    // the meantime.
    if Store::read(manager).await? == before {
        Ok(differences.found)
    } else {
        Err("the store has changed meanwhile".to_owned())
    }
}

/// Collects the differences between the hosts and the store.
#[derive(Default)]
struct Differences {
    host: String,
    found: Vec<String>,
}

impl Differences {
    fn sets<T: Ord + Debug>(
        &mut self,
        what: impl Display,
        kernel: &BTreeSet<T>,
        store: &BTreeSet<T>,
    ) {
        let list = |verb: &str, items: BTreeSet<&T>| {
            if items.is_empty() { String::new() } else { format!(" {verb} {items:?}") }
        };
        if kernel != store {
            let more = list("too many:", kernel.difference(store).collect());
            let less = list("missing:", store.difference(kernel).collect());
            self.found.push(format!("{}: {what}:{more}{less}", self.host));
        }
    }
}
