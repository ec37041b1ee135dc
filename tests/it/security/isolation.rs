//! In either family, a container can't reach other networks, the mesh or the daemons, and can't
//! spoof its source.

use crate::harness::spaces::{Both, Space, add_ipv6, drops, ends, mesh, vips, wire};
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::networks::overlay::{CLIENT_NUMBER, WHO, container_on, create, exec};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Where the containers serve.
const SERVED: u16 = 8080;
/// Where the test itself listens on every host.
const OPEN_ON_HOSTS: u16 = 7777;
/// Control, bulk and WireGuard ports of a daemon.
const DAEMON_PORTS: [u16; 3] = [2377, 2378, 4789];
/// Datagrams of one probe.
const PROBES: usize = 5;

const NODES: [&str; 2] = ["manager1", "worker1"];

/// A container and what is known of it.
struct KnownContainer {
    space: Space,
    addresses: Both,
    id: String,
}

async fn place(test: &TestCluster, node: &str, name: &str) -> KnownContainer {
    let id = container_on(test, node, name).await;
    KnownContainer {
        space: Space::of_container(test, node, &id),
        addresses: ends(test, node, &id, name).await,
        id,
    }
}

/// The networks `a`, `b` and (without outbound access) `c` with a service of the same name in each,
/// on every node; `b` is published at 8090.
async fn set_up(test: &mut TestCluster) {
    let cluster = test.cluster_mut();
    cluster.add_host("client", CLIENT_NUMBER).await.unwrap();
    add_ipv6(test).await;
    for (name, flag) in [("a", ""), ("b", ""), ("c", "--internal")] {
        let line = format!("network create -d overlay --ipv6 {flag} {name}");
        test.shoal("manager1", &line).await;
        let mut words = vec!["--mode", "global", "--network", name];
        if name == "b" {
            words.extend(["--publish", "8090:8080"]);
        }
        create(test, name, NODES.len(), &words, WHO).await;
    }
}

/// Waits until `space` reaches all `places`. `what` describes the check if it fails.
async fn reaches(what: &str, space: &Space, places: &[SocketAddr]) {
    eventually(what, async || {
        let reached = space.reached(places);
        if reached == places { Ok(()) } else { Err(format!("{reached:?} of {places:?}")) }
    })
    .await;
}

/// How many packets a host dropped for each reason meanwhile.
struct Growth {
    before: BTreeMap<String, u64>,
    after: BTreeMap<String, u64>,
}

impl Growth {
    fn of(&self, reason: &str) -> u64 {
        let count = |all: &BTreeMap<String, u64>| all.get(reason).copied().unwrap_or(0);
        count(&self.after) - count(&self.before)
    }
}

/// Counts what a host drops while `work` is done.
async fn grown(test: &TestCluster, host: &str, work: impl FnOnce()) -> Growth {
    let before = drops(test, host).await;
    work();
    let after = drops(test, host).await;
    Growth { before, after }
}

#[test]
fn root_daemons_of_nodes_that_are_no_peers_are_out_of_reach() {
    // Nodes that share no network and publish no port are not mesh peers of each other.
    with_cluster(1, 2, async |test| {
        let id = test.shoal("worker1", "run -d busybox sleep 100000").await;
        let container = Space::of_container(test, "worker1", id.trim());
        for node in ["manager1", "worker2"] {
            eventually(&format!("all datagrams to {node} are dropped"), async || {
                let grew = grown(test, "worker1", || {
                    for port in DAEMON_PORTS {
                        let to = SocketAddr::from((wire(test, node).v4, port));
                        container.send(Ipv4Addr::UNSPECIFIED.into(), to, PROBES);
                    }
                });
                let dropped = grew.await.of("daemon_port");
                let sent = PROBES * DAEMON_PORTS.len();
                if dropped >= sent as u64 { Ok(()) } else { Err(format!("{dropped} of {sent}")) }
            })
            .await;
        }
    });
}

#[test]
fn root_daemons_and_the_mesh_are_out_of_reach_and_forgeries_are_counted() {
    with_cluster(1, 1, async |test| {
        set_up(test).await;
        let mesh = mesh(test).await;
        let a = place(test, "manager1", "a").await;
        let b = place(test, "manager1", "b").await;
        let far = place(test, "worker1", "a").await;
        reaches("the other host", &a.space, &far.addresses.at(SERVED)).await;
        let least = PROBES as u64;

        // The container sends to the control, bulk and WireGuard ports of every node, including its
        // own node.
        let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let grew = grown(test, "manager1", || {
            for node in NODES {
                for port in DAEMON_PORTS {
                    let to = SocketAddr::from((wire(test, node).v4, port));
                    a.space.send(any, to, PROBES);
                }
            }
        })
        .await;
        let sent = least * (NODES.len() * DAEMON_PORTS.len()) as u64;
        assert!(grew.of("daemon_port") >= sent, "{}", grew.of("daemon_port"));

        // The container sends to the mesh addresses, which cover the probes, the tunnel, and
        // anything else that listens there.
        for node in NODES {
            let grew = grown(test, "manager1", || {
                for address in mesh[node].all() {
                    let from = match address {
                        IpAddr::V4(_) => IpAddr::V4(a.addresses.v4),
                        IpAddr::V6(_) => IpAddr::V6(a.addresses.v6),
                    };
                    a.space.send(from, SocketAddr::new(address, 21_328), PROBES);
                }
            })
            .await;
            let seen = grew.of("mesh_address");
            assert!(seen >= 2 * least, "{node}: {seen}");
        }

        // The container spoofs the address of a container in the same network, and of one in
        // another network.
        let outside = wire(test, "client");
        for forged in [&far, &b] {
            for (forged, to) in forged.addresses.all().into_iter().zip(outside.all()) {
                add_address(test, "manager1", Some(&a.id), forged).await;
                let grew = grown(test, "manager1", || {
                    a.space.send(forged, SocketAddr::new(to, SERVED), PROBES);
                })
                .await;
                let seen = grew.of("spoofed");
                assert!(seen >= least, "{forged} to {to}: {seen}");
            }
        }
        from_outside(test, &a, &far, &mesh).await;
    });
}

/// Tests isolation from a machine outside of the cluster that has routes into it.
async fn from_outside(
    test: &TestCluster,
    a: &KnownContainer,
    far: &KnownContainer,
    mesh: &BTreeMap<String, Both>,
) {
    let least = PROBES as u64;
    let outside = Space::of_host(test, "client");
    let _open = Space::of_host(test, "manager1").listen(OPEN_ON_HOSTS);
    let by = wire(test, "manager1");
    let targets = [a.addresses.all(), mesh["manager1"].all()].concat();
    for to in &targets {
        let (family, by) = match to {
            IpAddr::V4(_) => ("-4", by.v4.to_string()),
            IpAddr::V6(_) => ("-6", by.v6.to_string()),
        };
        let to = to.to_string();
        let words = ["ip", family, "route", "add", &to, "via", &by];
        let host = test.cluster().host("client").unwrap();
        host.run(words).await.unwrap();
    }
    let grew = grown(test, "manager1", || {
        assert_eq!(outside.reached(&a.addresses.at(SERVED)), []);
    })
    .await;
    assert!(grew.of("unpublished") >= 2, "{}", grew.of("unpublished"));
    let grew = grown(test, "manager1", || {
        let places = mesh["manager1"].at(OPEN_ON_HOSTS);
        assert_eq!(outside.reached(&places), []);
    })
    .await;
    assert!(grew.of("mesh_address") >= 2, "{}", grew.of("mesh_address"));
    let forged = far.addresses.all().into_iter().zip(a.addresses.all());
    for (forged, to) in forged {
        add_address(test, "client", None, forged).await;
        let grew = grown(test, "manager1", || {
            outside.send(forged, SocketAddr::new(to, SERVED), PROBES);
        })
        .await;
        let seen = grew.of("foreign_source");
        assert!(seen >= least, "{forged} to {to}: {seen}");
    }
}

/// Adds another address to `eth0` of a host, or of a container on it.
async fn add_address(test: &TestCluster, host: &str, container: Option<&str>, address: IpAddr) {
    let host = test.cluster().host(host).unwrap();
    let netns = container.map(|id| format!("--net={}/run/netns/{id}", host.dir.display()));
    let mut words: Vec<&str> = Vec::new();
    if let Some(netns) = &netns {
        words.extend(["nsenter", netns]);
    }
    let bits = if address.is_ipv4() { 32 } else { 128 };
    let address = format!("{address}/{bits}");
    words.extend(["ip", "addr", "add", &address, "dev", "eth0"]);
    if bits == 128 {
        words.push("nodad");
    }
    host.run(words).await.unwrap();
}

mod ci {
    use super::*;

    #[test]
    fn root_a_network_reaches_nothing_of_others_that_is_not_published() {
        with_cluster(1, 1, async |test| {
            set_up(test).await;
            let mesh = mesh(test).await;
            let hosts = NODES.map(|node| Space::of_host(test, node));
            let _open = hosts.each_ref().map(|host| host.listen(OPEN_ON_HOSTS));
            let a = place(test, "manager1", "a").await;
            let c = place(test, "manager1", "c").await;
            let mut own: Vec<SocketAddr> = vips(test, "a").await.at(SERVED).into();
            let mut foreign: Vec<SocketAddr> = Vec::new();
            for node in NODES {
                own.extend(place(test, node, "a").await.addresses.at(SERVED));
                for other in ["b", "c"] {
                    foreign.extend(place(test, node, other).await.addresses.at(SERVED));
                }
                foreign.extend(mesh[node].at(OPEN_ON_HOSTS));
            }
            for other in ["b", "c"] {
                foreign.extend(vips(test, other).await.at(SERVED));
            }
            // The targets exist: a permitted client reaches each of them.
            reaches("its own network is reached", &a.space, &own).await;
            let published: Vec<_> =
                NODES.iter().flat_map(|node| wire(test, node).at(8090)).collect();
            reaches("a published port is reached", &a.space, &published).await;
            let of_host = wire(test, "manager1").at(OPEN_ON_HOSTS);
            reaches("its host is reached", &a.space, &of_host).await;
            let inner = vips(test, "c").await.at(SERVED);
            reaches("the inner network is reached", &c.space, &inner).await;
            let meshed = mesh["worker1"].at(OPEN_ON_HOSTS);
            reaches("hosts reach the mesh", &hosts[0], &meshed).await;

            assert_eq!(a.space.reached(&foreign), []);
            for name in ["b", "tasks.b", "1.b", "c"] {
                let found = exec(test, "manager1", &a.id, &["nslookup", name]).await;
                // `nslookup` exits with 1 if it has run, and the name is unknown.
                let unknown = found.unwrap_err();
                assert!(unknown.contains("exited with code 1:"), "{name}: {unknown}");
            }
            // A task without outbound access reaches nothing outside of its own network, not even
            // published ports.
            let beyond: Vec<_> = own
                .iter()
                .copied()
                .chain(published)
                .chain(of_host)
                .chain(NODES.iter().flat_map(|node| mesh[*node].at(OPEN_ON_HOSTS)))
                .collect();
            assert_eq!(c.space.reached(&beyond), []);

            // A container on the local bridge is in no network of the cluster either.
            let id = test.shoal("manager1", "run -d busybox sleep 100000").await;
            let local = Space::of_container(test, "manager1", id.trim());
            let v4 = |place: &SocketAddr| place.is_ipv4();
            let all: Vec<_> = foreign.iter().chain(&own).copied().filter(v4).collect();
            let of_host = [SocketAddr::from((wire(test, "manager1").v4, OPEN_ON_HOSTS))];
            reaches("the bridge reaches its host", &local, &of_host).await;
            assert_eq!(local.reached(&all), []);
        });
    }
}
