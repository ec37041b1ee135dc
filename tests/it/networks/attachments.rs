//! Networks that come and go while a container runs, and a container that waits for its cluster.

use crate::harness::spaces::{Space, default_routes, ends, vips};
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::networks::overlay::{container_on, create_who, exec, look_up};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const ON_MANAGER: [&str; 2] = ["--constraint", "node.hostname==manager1"];
const BOX: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 50);

/// The names of a container's interfaces.
async fn interfaces(test: &TestCluster, node: &str, container: &str) -> BTreeSet<String> {
    let shown = exec(test, node, container, &["ip", "-o", "link"]).await;
    let shown = shown.unwrap();
    let names = shown.lines().filter_map(|line| line.split_whitespace().nth(1));
    names
        .filter_map(|name| name.split(['@', ':']).next())
        .filter(|name| name.starts_with("eth"))
        .map(str::to_owned)
        .collect()
}

/// Waits until a name resolves to exactly these addresses in a container.
async fn named(test: &TestCluster, node: &str, container: &str, name: &str, known: &[Ipv4Addr]) {
    let expected: BTreeSet<Ipv4Addr> = known.iter().copied().collect();
    eventually(&format!("{name} is {expected:?}"), async || {
        let found = look_up(test, node, container, name).await;
        let found = found.unwrap_or_default();
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

/// Returns the output devices of a container's IPv4 default routes.
async fn ways_out(test: &TestCluster, node: &str, container: &str) -> Vec<String> {
    let shown = default_routes(test, node, container, "-4").await;
    shown
        .lines()
        .filter_map(|line| line.split("dev ").nth(1)?.split_whitespace().next())
        .map(str::to_owned)
        .collect()
}

async fn reaches(what: &str, space: &Space, place: SocketAddr, client: IpAddr) {
    eventually(what, async || {
        let answer = space.ask(place)?;
        if answer.client == client.to_string() { Ok(()) } else { Err(format!("{answer:?}")) }
    })
    .await;
}

async fn set_up(test: &TestCluster) {
    for line in [
        "network create -d overlay --attachable --ipv6 one",
        "network create -d overlay --attachable --subnet 10.78.0.0/24 two",
        "network create -d overlay closed",
    ] {
        test.shoal("manager1", line).await;
    }
    for network in ["one", "two"] {
        let words = ["--network", network];
        let words = [&words[..], &ON_MANAGER].concat();
        create_who(test, &format!("in-{network}"), 1, &words).await;
    }
}

async fn vip4(test: &TestCluster, service: &str) -> Ipv4Addr {
    let format = "{{with index .Endpoint.VirtualIPs 0}}{{.Addr}}{{end}}";
    let host = test.cluster().host("manager1").unwrap();
    let text = host.shoal(["svc", "inspect", "--format", format, service]);
    let text = text.await.unwrap();
    text.trim().split('/').next().unwrap().parse().unwrap()
}

#[test]
fn root_docker_connects_and_disconnects_and_the_default_route_and_ports_follow() {
    with_cluster(1, 0, async |test| {
        set_up(test).await;
        test.shoal("manager1", "network create -d overlay --attachable --internal inner").await;
        let docker = async |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            test.docker("manager1", &words).await
        };
        let line = "run -d --name box --network one -p 8070:8080 busybox httpd -f -p 8080";
        let id = docker(line).await;
        let id = id.trim();
        let host = Space::of_host(test, "manager1");
        let door = SocketAddr::from((Ipv4Addr::LOCALHOST, 8070));
        let way_out = async |devices: &[&str]| {
            assert_eq!(ways_out(test, "manager1", id).await, devices);
        };
        let answers = async || {
            eventually("the port answers", async || {
                if host.reached(&[door]).is_empty() { Err("nothing".to_owned()) } else { Ok(()) }
            })
            .await;
        };
        answers().await;
        docker("network connect inner box").await;
        docker("network connect --alias db two box").await;
        way_out(&["eth0"]).await;
        // The default route and the published port were in the first network. Both move to a
        // remaining one.
        docker("network disconnect one box").await;
        way_out(&["eth2"]).await;
        answers().await;
        docker("network disconnect two box").await;
        way_out(&[]).await;
        docker("network disconnect -f inner box").await;
        assert_eq!(host.reached(&[door]), []);
        let none = interfaces(test, "manager1", id).await;
        assert_eq!(none, BTreeSet::new());
        docker("network connect two box").await;
        way_out(&["eth0"]).await;
        answers().await;
        docker("rm -f box").await;
    });
}

#[test]
fn root_container_waits_for_its_cluster_after_a_reboot() {
    with_cluster(1, 1, async |test| {
        test.shoal("manager1", "network create -d overlay --attachable open").await;
        for name in ["box", "gone"] {
            let line = format!(
                "run -d --restart always --network open --name {name} busybox sleep 100000"
            );
            test.shoal("worker1", &line).await;
        }
        for host in ["worker1", "manager1"] {
            let host = test.cluster_mut().host_mut(host).unwrap();
            host.kill().await.unwrap();
        }
        test.cluster_mut().reboot("worker1").await.unwrap();
        let status = async |test: &TestCluster, name: &str| {
            let line = format!("inspect --format {{{{.State.Status}}}} {name}");
            test.shoal("worker1", &line).await.trim().to_owned()
        };
        for name in ["box", "gone"] {
            eventually("it waits for a manager", async || {
                match status(test, name).await.as_str() {
                    "restarting" => Ok(()),
                    other => Err(other.to_owned()),
                }
            })
            .await;
        }
        // A user can stop a container that is waiting for its cluster.
        test.shoal("worker1", "stop -t 0 gone").await;
        test.cluster_mut().reboot("manager1").await.unwrap();
        eventually("it runs again", async || match status(test, "box").await.as_str() {
            "running" => Ok(()),
            other => Err(other.to_owned()),
        })
        .await;
        let format = "{{with index .NetworkSettings.Networks \"open\"}}{{.IPAddress}}{{end}}";
        let host = test.cluster().host("worker1").unwrap();
        let text = host.shoal(["inspect", "--format", format, "box"]).await;
        text.unwrap().trim().parse::<Ipv4Addr>().unwrap();
        assert_eq!(status(test, "gone").await, "exited");
    });
}

mod ci {
    use super::*;

    #[test]
    #[expect(clippy::too_many_lines, reason = "one scenario, step by step")]
    fn root_running_container_comes_into_networks_and_leaves_them() {
        with_cluster(1, 1, async |test| {
            set_up(test).await;
            let witness = container_on(test, "manager1", "in-two").await;
            let line = "run -d --name box -p 8070:8080 busybox sleep 100000";
            let id = test.shoal("worker1", line).await;
            let id = id.trim();
            let inside = Space::of_container(test, "worker1", id);

            // Connect a container on the local bridge to a cluster network, with a fixed address
            // and an alias.
            let line = format!("network connect --alias other --ip {BOX} two box");
            test.shoal("worker1", &line).await;
            let two = SocketAddr::from((vip4(test, "in-two").await, 8080));
            reaches("the second network", &inside, two, IpAddr::V4(BOX)).await;
            for name in ["box", "other", "box.two"] {
                named(test, "manager1", &witness, name, &[BOX]).await;
            }
            for (old, new) in [("box", "crate"), ("crate", "box")] {
                test.shoal("worker1", &format!("rename {old} {new}")).await;
                named(test, "manager1", &witness, new, &[BOX]).await;
                named(test, "manager1", &witness, old, &[]).await;
            }
            named(test, "worker1", id, "in-two", &[vip4(test, "in-two").await]).await;
            let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            let two_links: BTreeSet<String> = names(&["eth0", "eth1"]);
            assert_eq!(interfaces(test, "worker1", id).await, two_links);
            assert_eq!(ways_out(test, "worker1", id).await, ["eth0"]);
            let hosts = exec(test, "worker1", id, &["cat", "/etc/hosts"]).await.unwrap();
            assert!(hosts.contains(&BOX.to_string()), "{hosts}");

            // Invalid requests.
            for (node, line, reason) in [
                ("worker1", "network connect two box", "already exists in network"),
                ("worker1", "network connect closed box", "attachable"),
                ("worker1", "network connect nothing box", "nothing"),
                ("worker1", "network disconnect one box", "is not connected to network one"),
                ("manager1", &format!("network connect one {witness}"), "task of a service"),
                ("worker1", "network connect one nobody", "No such container"),
            ] {
                let refused = test.refused(node, line).await;
                assert!(refused.contains(reason), "{line}: {refused}");
            }
            assert_eq!(interfaces(test, "worker1", id).await, two_links);

            // The container joins `one`, and then leaves `two`. Its other interfaces stay as they
            // are, also across a restart of the daemon.
            test.shoal("worker1", "network connect one box").await;
            let own = ends(test, "worker1", id, "one").await;
            let places = vips(test, "in-one").await.at(8080);
            for (place, client) in places.into_iter().zip(own.all()) {
                reaches("the first network", &inside, place, client).await;
            }
            test.shoal("worker1", "network disconnect two box").await;
            assert_eq!(interfaces(test, "worker1", id).await, names(&["eth0", "eth2"]));
            assert_eq!(inside.reached(&[two]), []);
            named(test, "manager1", &witness, "box", &[]).await;
            let hosts = exec(test, "worker1", id, &["cat", "/etc/hosts"]).await.unwrap();
            assert!(!hosts.contains(&BOX.to_string()), "{hosts}");
            eventually("the address is free", async || {
                let line = format!("run --rm --network two --ip {BOX} busybox true");
                let free = test.try_shoal("manager1", &line).await;
                free.map_err(|error| error.to_string())
            })
            .await;
            let worker = test.cluster_mut().host_mut("worker1").unwrap();
            worker.kill_daemon().await.unwrap();
            test.cluster_mut().restart_daemon("worker1").await.unwrap();
            for (place, client) in places.into_iter().zip(own.all()) {
                reaches("the first network still", &inside, place, client).await;
            }

            // Change the container's networks while it is stopped.
            test.shoal("worker1", "stop -t 0 box").await;
            test.shoal("worker1", "network disconnect one box").await;
            eventually("it is to be in the second network again", async || {
                let line = format!("network connect --ip {BOX} two box");
                let connected = test.try_shoal("worker1", &line).await;
                connected.map_err(|error| error.to_string())
            })
            .await;
            test.shoal("worker1", "start box").await;
            let inside = Space::of_container(test, "worker1", id);
            reaches("the second network", &inside, two, IpAddr::V4(BOX)).await;
            assert_eq!(inside.reached(&places), []);
            test.shoal("worker1", "rm -f box").await;
            test.shoal("manager1", "svc rm in-one in-two").await;
            eventually("nothing is left in the networks", async || {
                let removed = test.try_shoal("manager1", "network rm -f one two").await;
                removed.map_err(|error| error.to_string())
            })
            .await;
        });
    }
}
