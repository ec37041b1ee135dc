//! A cluster whose machines have no IPv4 address.

use crate::harness::{TestCluster, eventually, script, with_hosts};

const HOSTS: [&str; 3] = ["manager1", "manager2", "worker1"];

/// Leaves a host with `fd99::NUMBER` as its only address, and restarts its daemon without a
/// configured address.
async fn renumber(test: &mut TestCluster, name: &str, number: usize) {
    let host = test.cluster_mut().host_mut(name).unwrap();
    host.stop_daemon().await.unwrap();
    let script = format!(
        "ip -4 addr flush dev eth0; ip -4 route flush dev eth0; \
         ip addr add fd99::{number}/64 dev eth0 nodad"
    );
    host.run(["sh", "-ec", &script]).await.unwrap();
    host.address = std::net::Ipv4Addr::UNSPECIFIED;
    test.cluster_mut().restart_daemon(name).await.unwrap();
}

#[test]
fn root_a_cluster_on_ipv6_alone_forms_with_the_plain_commands_and_carries_an_overlay() {
    with_hosts(2, 1, &[], async |test| {
        for (name, number) in HOSTS.into_iter().zip(1..) {
            renumber(test, name, number).await;
        }
        let output =
            test.docker("manager1", &["swarm", "init", "--advertise-addr", "fd99::1"]).await;
        let (_, printed) = output.split_once("docker swarm join ").unwrap();
        let join = ["swarm", "join"].into_iter().chain(printed.split_whitespace().take(3));
        test.docker("worker1", &join.collect::<Vec<_>>()).await;
        let token = test.shoal("manager1", "join-token -q manager").await;
        test.shoal("manager2", &format!("join --token {token} fd99::1")).await;
        test.wait_ready(3).await;
        let shown = test.shoal("manager2", "node inspect -f {{.ManagerStatus.Addr}} self").await;
        assert_eq!(shown.trim(), "[fd99::2]:2377");

        let script = script!("ipv6.sh", "traffic_over_ipv6");
        test.shoal_script(script).await;
        let curl = ["curl", "-fsS", "--noproxy", "*", "-m", "5", "http://[fd99::1]/"];
        eventually("the published port answers on another node", async || {
            let host = test.cluster().host("manager2").unwrap();
            host.run(curl).await.map_err(|err| err.to_string())
        })
        .await;
    });
}
