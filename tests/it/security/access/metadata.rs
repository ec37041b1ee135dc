//! A machine outside of the cluster simulates a cloud's metadata service.

use super::{OUTSIDER, on_host};
use crate::harness::spaces::{Space, add_ipv6, wire};
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::networks::overlay::{CLIENT_NUMBER, container_on, create};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const SERVERS: [&str; 4] = ["169.254.169.254", "169.254.42.42", "fd00:ec2::254", "fd00:42::42"];
const WORKER: &str = "worker1";

async fn task(test: &TestCluster, name: &str, flags: &str) -> Space {
    let words = ["--constraint", "node.role==worker"].into_iter().chain(flags.split_whitespace());
    create(test, name, 1, &words.collect::<Vec<_>>(), "exec sleep 100000").await;
    Space::of_container(test, WORKER, &container_on(test, WORKER, name).await)
}

fn places(port: u16, ipv6: bool) -> Vec<SocketAddr> {
    let all = SERVERS.into_iter().map(|server| SocketAddr::new(server.parse().unwrap(), port));
    all.filter(|place| ipv6 || place.is_ipv4()).collect()
}

async fn reaches(who: &str, space: &Space, places: &[SocketAddr]) {
    eventually(&format!("{who} reaches {places:?}"), async || {
        let reached = space.reached(places);
        if reached == places { Ok(()) } else { Err(format!("{reached:?}")) }
    })
    .await;
}

/// Checks that a connection to each of `places` is refused. Unlike a timeout, a refusal shows that
/// the packet has met the rule that blocks the metadata service.
fn is_refused(space: &Space, places: &[SocketAddr]) -> Result<(), String> {
    places.iter().try_for_each(|place| {
        match space.run(|| TcpStream::connect_timeout(place, Duration::from_secs(10))) {
            Err(err) if err.kind() == ErrorKind::ConnectionRefused => Ok(()),
            other => Err(format!("{place}: {other:?}")),
        }
    })
}

async fn add_cloud(test: &mut TestCluster) {
    test.cluster_mut().add_host(OUTSIDER, CLIENT_NUMBER).await.unwrap();
    add_ipv6(test).await;
    for server in SERVERS {
        let router = wire(test, OUTSIDER).all()[usize::from(server.contains(':'))];
        on_host(test, OUTSIDER, &format!("ip addr add {server} dev lo")).await;
        on_host(test, WORKER, &format!("ip route add {server} via {router}")).await;
    }
}

#[test]
fn root_the_clouds_metadata_is_closed_to_tasks_that_have_not_asked_for_it() {
    with_cluster(1, 1, async |test| {
        test.allow_slow_restarts().await;
        add_cloud(test).await;
        let cloud = Space::of_host(test, OUTSIDER);
        let _servers = [80, 53].map(|port| cloud.listen(port));
        test.shoal("manager1", "network create -d overlay --ipv6 net").await;
        test.shoal("manager1", "network create -d bridge --scope swarm local").await;
        let closed = [
            (task(test, "overlay", "--network net").await, true),
            (task(test, "published", "-p 8080:80").await, true),
            (task(test, "bridge", "").await, false),
            (task(test, "local", "--network local").await, false),
        ];
        let all_refused =
            || closed.iter().try_for_each(|(space, ipv6)| is_refused(space, &places(80, *ipv6)));
        for (space, ipv6) in &closed {
            reaches("a task", space, &places(53, *ipv6)).await;
        }
        all_refused().unwrap();
        let flagged = task(test, "flagged", "--network net --cloud-metadata").await;
        reaches("a task with the flag", &flagged, &places(80, true)).await;
        let labelled = task(test, "labelled", "--label shoal.cloud-metadata=true").await;
        reaches("a task with the label", &labelled, &places(80, false)).await;
        let id = test.shoal(WORKER, "run -d busybox sleep 100000").await;
        let plain = Space::of_container(test, WORKER, id.trim());
        reaches("a plain container", &plain, &places(80, false)).await;
        reaches("the machine", &Space::of_host(test, WORKER), &places(80, true)).await;

        // Changing the setting affects tasks that are already running.
        test.shoal("manager1", "swarm update --cloud-metadata open").await;
        for (space, ipv6) in &closed {
            reaches("a task of an open cluster", space, &places(80, *ipv6)).await;
        }
        test.shoal("manager1", "swarm update --cloud-metadata closed").await;
        eventually("running tasks are refused again", async || all_refused()).await;
        // Docker's client does not know this setting, and an update through it must not reset the
        // setting.
        test.docker("manager1", &["swarm", "update", "--task-history-limit", "3"]).await;
        let format = ["info", "--format", "{{json .Swarm.Cluster.Spec.Labels}}"];
        let labels = test.docker("manager1", &format).await;
        assert!(labels.contains(r#""shoal.cloud-metadata":"closed""#), "{labels}");

        // A daemon that starts without any manager keeps the metadata service closed.
        for node in ["manager1", WORKER] {
            test.cluster_mut().host_mut(node).unwrap().kill_daemon().await.unwrap();
        }
        all_refused().unwrap();
        test.cluster_mut().restart_daemon(WORKER).await.unwrap();
        all_refused().unwrap();
        reaches("a task with the flag", &flagged, &places(80, true)).await;
    });
}
