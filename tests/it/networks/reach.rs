//! How containers and clients reach services in both families: virtual IPs, published ports,
//! several networks.

use crate::harness::spaces::{Space, add_ipv6, default_routes, ends, vips, wire};
use crate::harness::{eventually, with_cluster};
use crate::networks::overlay::{Answer, CLIENT_NUMBER, container_on, create_who, exec};
use std::net::{IpAddr, SocketAddr};

const ON_MANAGER: [&str; 2] = ["--constraint", "node.hostname==manager1"];
const ON_WORKER: [&str; 2] = ["--constraint", "node.hostname==worker1"];

/// Waits until a request from `space` to `place` is answered.
async fn answered(what: &str, space: &Space, place: SocketAddr) -> Answer {
    let what = format!("{what} at {place}");
    eventually(&what, async || space.ask(place)).await
}

#[test]
fn root_dual_stack_service_answers_by_both_families_inside_and_outside() {
    with_cluster(1, 1, async |test| {
        let cluster = test.cluster_mut();
        cluster.add_host("client", CLIENT_NUMBER).await.unwrap();
        add_ipv6(test).await;
        test.shoal("manager1", "network create -d overlay --ipv6 dual").await;
        // This network has no IPv6, but the published ports of its service answer over IPv6 all the
        // same.
        test.shoal("manager1", "network create -d overlay four").await;
        let words = ["--network", "four", "--publish", "81:8080"];
        create_who(test, "plain", 1, &[&words[..], &ON_WORKER].concat()).await;
        let words = ["--network", "dual", "--publish", "80:8080"];
        create_who(test, "web", 1, &[&words[..], &ON_WORKER].concat()).await;
        create_who(test, "self", 1, &[&["--network", "dual"][..], &ON_MANAGER].concat()).await;
        let outside = Space::of_host(test, "client");
        // The task sees the client's real address, both through the node that runs the task and
        // through the other node.
        for node in ["manager1", "worker1"] {
            for port in [80, 81] {
                let addresses = wire(test, "client").all().into_iter();
                for (place, client) in wire(test, node).at(port).into_iter().zip(addresses) {
                    let answer = answered(node, &outside, place).await;
                    assert_eq!(answer.client, client.to_string(), "{place}");
                }
            }
        }
        let id = container_on(test, "manager1", "self").await;
        let inside = Space::of_container(test, "manager1", &id);
        let own = ends(test, "manager1", &id, "dual").await;
        for (place, client) in vips(test, "web").await.at(8080).into_iter().zip(own.all()) {
            let answer = answered("the virtual IP", &inside, place).await;
            assert_eq!(answer.client, client.to_string(), "{place}");
        }
        // A task that connects to itself through its virtual IP sees its router as the client.
        for place in vips(test, "self").await.at(8080) {
            let answer = answered("its own virtual IP", &inside, place).await;
            assert_eq!(answer.by, id[..12]);
            let router: IpAddr = answer.client.parse().unwrap();
            assert!(!own.all().contains(&router), "{router}");
        }
        for kind in ["-type=a", "-type=aaaa"] {
            let found = exec(test, "manager1", &id, &["nslookup", kind, "web"]).await;
            let vip = vips(test, "web").await;
            let expected = if kind == "-type=a" { vip.v4.to_string() } else { vip.v6.to_string() };
            assert!(found.as_ref().is_ok_and(|text| text.contains(&expected)), "{found:?}");
        }
    });
}

#[test]
fn root_container_in_several_networks_speaks_in_each_with_its_own_address() {
    with_cluster(1, 1, async |test| {
        let cluster = test.cluster_mut();
        cluster.add_host("client", CLIENT_NUMBER).await.unwrap();
        add_ipv6(test).await;
        for line in [
            "network create -d overlay --internal --ipv6 inner",
            "network create -d overlay --ipv6 front",
            "network create -d overlay back",
        ] {
            test.shoal("manager1", line).await;
        }
        for (network, port) in [("inner", "84:8080"), ("front", "85:8080")] {
            let words = ["--network", network, "--publish", port];
            create_who(test, network, 1, &[&words[..], &ON_WORKER].concat()).await;
        }
        let networks = [
            "--network",
            "inner",
            "--network",
            "front",
            "--network",
            "back",
            "--publish",
            "86:8080",
        ];
        create_who(test, "many", 1, &[&networks[..], &ON_MANAGER].concat()).await;
        let id = container_on(test, "manager1", "many").await;
        let many = Space::of_container(test, "manager1", &id);
        for network in ["inner", "front"] {
            let own = ends(test, "manager1", &id, network).await;
            for (place, client) in vips(test, network).await.at(8080).into_iter().zip(own.all()) {
                let answer = answered(network, &many, place).await;
                assert_eq!(answer.client, client.to_string(), "{place}");
            }
            for name in [network.to_owned(), format!("tasks.{network}.{network}")] {
                exec(test, "manager1", &id, &["nslookup", &name]).await.unwrap();
            }
        }
        // In both IP families, the default route comes from the first network that provides one. No
        // traffic leaves through the internal network.
        for family in ["-4", "-6"] {
            let routes = default_routes(test, "manager1", &id, family).await;
            assert!(routes.contains("dev eth1"), "{routes}");
            assert_eq!(routes.lines().count(), 1, "{routes}");
        }
        // A published port is the only way into an internal network, and its answers return through
        // the interface that received the request.
        let client = Space::of_host(test, "client");
        for port in [84, 85, 86] {
            let addresses = wire(test, "client").all().into_iter();
            for (place, own) in wire(test, "manager1").at(port).into_iter().zip(addresses) {
                let answer = answered("a published port", &client, place).await;
                assert_eq!(answer.client, own.to_string(), "{place}");
            }
        }
        let outside = SocketAddr::from((wire(test, "worker1").v4, 7777));
        let _open = Space::of_host(test, "worker1").listen(outside.port());
        assert_eq!(many.reached(&[outside]), [outside]);
    });
}

#[test]
fn root_ports_of_nodes_and_of_the_cluster_stand_side_by_side_with_their_limits() {
    with_cluster(1, 1, async |test| {
        let cluster = test.cluster_mut();
        cluster.add_host("client", CLIENT_NUMBER).await.unwrap();
        let manager = wire(test, "manager1").v4;
        let worker = wire(test, "worker1").v4;
        let on_manager = format!("published=83,target=8080,addr={manager}/32");
        let words = [
            "--publish",
            "80:8080",
            "--publish",
            "mode=host,published=81,target=8080",
            "--publish",
            "published=82,target=8080,allow=10.99.0.200/31",
            "--publish",
            &on_manager,
        ];
        create_who(test, "web", 1, &[&words[..], &ON_WORKER].concat()).await;
        let outside = Space::of_host(test, "client");
        let from_manager = Space::of_host(test, "manager1");
        let at = |address, port| SocketAddr::from((address, port));
        for place in [at(manager, 80), at(worker, 80), at(worker, 81), at(manager, 83)] {
            let answer = answered("the client", &outside, place).await;
            assert_eq!(answer.client, "10.99.0.200", "{place}");
        }
        for node in [manager, worker] {
            let answer = answered("an allowed client", &outside, at(node, 82)).await;
            assert_eq!(answer.client, "10.99.0.200");
        }
        // A node-local port is closed on other nodes, disallowed clients are dropped, and a port at
        // one address is closed at the others.
        assert_eq!(outside.reached(&[at(manager, 81), at(worker, 83)]), []);
        assert_eq!(from_manager.reached(&[at(worker, 82)]), []);
        let before = crate::harness::spaces::drops(test, "worker1").await;
        assert!(before["not_allowed"] > 0, "{before:?}");
    });
}
