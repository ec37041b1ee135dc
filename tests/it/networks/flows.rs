//! Long-lived flows and many short connections must survive every kind of change in a cluster.

use crate::harness::flow::{self, Flow, PORT, connections, netd_pid};
use crate::harness::netcheck;
use crate::harness::{TestCluster, eventually};
use crate::networks::overlay::{container_on, virtual_address};
use serde_json::Value;
use shoal_playground::Host;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

/// The host number in the address of a client outside of the cluster.
const CLIENT_NUMBER: u8 = 200;
/// The number of connections whose distribution over replicas is measured.
const CONNECTIONS: u32 = 3_000;
/// The number of replicas that the connections are distributed over.
const REPLICAS: u32 = 3;
/// How far a replica's share may be from the mean, in standard deviations.
const DEVIATIONS_MAX: f64 = 5.0;
/// Longest pause that a flow may make while a machine with two CPUs restarts daemons.
const SILENCE_MS_MAX: u64 = 2_000;

fn on(node: &str) -> String {
    format!("node.hostname=={node}")
}

/// Creates a service with one idle container. Clients run in that container's network namespace.
async fn source(test: &TestCluster, node: &str, network: &str) -> String {
    let line = format!(
        "svc create -d --name source --network {network} --constraint {} --stop-signal SIGKILL busybox sleep 100000",
        on(node)
    );
    test.shoal("manager1", &line).await;
    test.wait_running("manager1", "source", 1).await;
    container_on(test, node, "source").await
}

/// Servers on a network and behind a published port, a container on worker 2 that connects to their
/// virtual IP, and a client outside of the cluster that connects through a node.
pub(crate) struct Stage {
    source: String,
    vip: Ipv4Addr,
    door: Ipv4Addr,
}

impl Stage {
    pub(crate) async fn set(
        test: &mut TestCluster,
        replicas: usize,
        door: &str,
        words: &[&str],
    ) -> Self {
        test.cluster_mut().add_host("client", CLIENT_NUMBER).await.unwrap();
        flow::import(test).await;
        test.shoal("manager1", "network create -d overlay backend").await;
        let publish = format!("{PORT}:{PORT}");
        let both = ["--network", "backend", "--publish", &publish];
        flow::serve(test, "echo", replicas, &[&both, words].concat()).await;
        let stage = Self {
            source: source(test, "worker2", "backend").await,
            vip: virtual_address(test, "echo").await,
            door: test.cluster().host(door).unwrap().address,
        };
        for (host, container, to) in stage.ways(test) {
            flow::answers(host, container, to).await;
        }
        stage
    }

    /// Returns the two paths to the servers, from inside and from outside the cluster: the client's
    /// host, its container if any, and the target address.
    fn ways<'a>(&'a self, test: &'a TestCluster) -> [(&'a Host, Option<&'a str>, Ipv4Addr); 2] {
        let host = |name| test.cluster().host(name).unwrap();
        [(host("worker2"), Some(&self.source), self.vip), (host("client"), None, self.door)]
    }

    /// Starts a client on each of the two paths. Each client connects repeatedly, with two
    /// connections at a time.
    pub(crate) async fn connect(&self, test: &TestCluster) -> Vec<Flow> {
        let mut running = Vec::new();
        for (host, container, to) in self.ways(test) {
            let words = ["connect", &to.to_string(), &PORT.to_string(), "0", "2"];
            running.push(Flow::start(host, container, &words).await);
        }
        running
    }
}

/// Flows of both protocols, by the virtual IP and by a published port.
pub(crate) struct Flows {
    tcp: Vec<Flow>,
    udp: Vec<Flow>,
}

impl Flows {
    pub(crate) async fn start(test: &TestCluster, stage: &Stage) -> Self {
        let port = PORT.to_string();
        let mut flows = Self { tcp: Vec::new(), udp: Vec::new() };
        for (host, container, to) in stage.ways(test) {
            let to = to.to_string();
            flows.tcp.push(Flow::start(host, container, &["tcp", &to, &port]).await);
            flows.udp.push(Flow::start(host, container, &["udp", &to, &port]).await);
        }
        flows
    }

    /// Stops the flows, and checks that none lost or duplicated data, or stalled for long.
    pub(crate) async fn end(self) {
        let mut seen: Vec<Value> = Vec::new();
        for flow in self.tcp {
            seen.push(flow.end_whole().await);
        }
        for flow in self.udp {
            seen.push(flow.end_complete().await);
        }
        for flow in &seen {
            let silence = flow["longest_silence_ms"].as_u64();
            assert!(silence < Some(SILENCE_MS_MAX), "{flow}");
        }
        println!("flows: {seen:?}");
    }
}

async fn rotate_everything(test: &TestCluster) {
    for host in ["manager1", "manager2"] {
        test.docker(host, &["swarm", "ca", "--rotate", "--quiet"]).await;
        test.docker(host, &["swarm", "unlock-key", "--rotate"]).await;
        change_keys(test).await;
    }
}

fn netds(test: &TestCluster) -> Vec<(String, i32)> {
    let hosts = test.cluster().state.hosts.iter();
    hosts
        .filter(|host| host.daemon_pid.is_some())
        .map(|host| (host.name.clone(), netd_pid(host)))
        .collect()
}

fn netds_of_workers(all: &[(String, i32)]) -> Vec<(String, i32)> {
    all.iter().filter(|(name, _)| name.starts_with("worker")).cloned().collect()
}

/// Rotates the keys on every node, and waits until all new keys are in use.
async fn change_keys(test: &TestCluster) {
    let keys = async || -> Result<BTreeSet<String>, String> {
        let shown =
            netcheck::get(test.cluster().host("manager1").unwrap(), "/shoal/v1/net/check").await?;
        let nodes = shown["Nodes"].as_array().cloned().unwrap_or_default();
        Ok(nodes.iter().map(|node| node["WireGuard"]["PublicKey"].to_string()).collect())
    };
    let before = eventually("there are keys", keys).await;
    test.shoal("manager1", "net rotate-keys").await;
    eventually("every node has another key", async || {
        let now = keys().await?;
        if now.len() == before.len() && now.is_disjoint(&before) {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .await;
}

/// Checks that every connection was answered, and that the distribution over the servers is even,
/// within random variation.
fn assert_spread(seen: &Value) {
    println!("spread: {seen}");
    assert_eq!(seen["failed"], 0, "{seen}");
    assert_eq!(seen["answered"], CONNECTIONS, "{seen}");
    let servers = seen["servers"].as_object().unwrap();
    assert_eq!(servers.len(), REPLICAS as usize, "{seen}");
    let share = 1.0 / f64::from(REPLICAS);
    let mean = f64::from(CONNECTIONS) * share;
    let deviation = (mean * (1.0 - share)).sqrt();
    for count in servers.values() {
        let off = (count.as_f64().unwrap() - mean).abs();
        assert!(off < DEVIATIONS_MAX * deviation, "{seen}");
    }
}

/// The running servers: the address on `backend`, and whether the task should stop.
async fn echo_tasks(test: &TestCluster) -> Result<Vec<(IpAddr, bool)>, String> {
    let tasks = netcheck::get(test.cluster().host("manager1").unwrap(), "/tasks").await?;
    let running = tasks.as_array().into_iter().flatten().filter(|task| {
        let image = task["Spec"]["ContainerSpec"]["Image"].as_str().unwrap_or_default();
        task["Status"]["State"] == "running" && image.contains(flow::IMAGE)
    });
    let read = |task: &Value| {
        let attached = task["NetworksAttachments"].as_array()?;
        let named = |one: &&Value| one["Network"]["Spec"]["Name"] == "backend";
        let text = attached.iter().find(named)?["Addresses"][0].as_str()?;
        Some((text.split_once('/')?.0.parse().ok()?, task["DesiredState"] == "shutdown"))
    };
    Ok(running.filter_map(read).collect())
}

/// How many times other services are created, changed and removed.
const ROUNDS: usize = 4;

mod ci {
    use super::*;

    #[test]
    fn root_flows_outlive_daemons_managers_keys_and_updates_of_others() {
        netcheck::with_cluster(3, 2, async |test| {
            test.allow_slow_restarts().await;
            let udp = format!("{PORT}:{PORT}/udp");
            let words = ["--constraint", &on("worker1"), "--publish", &udp];
            let stage = Stage::set(test, 1, "worker2", &words).await;
            flow::serve(
                test,
                "other",
                2,
                &["--network", "backend", "--constraint", "node.role==worker"],
            )
            .await;
            let netds = netds(test);
            let flows = Flows::start(test, &stage).await;

            test.shoal("manager1", "svc update --env-add CHANGED=1 other").await;
            let leader = test.leader("manager1").await;
            test.cluster_mut().host_mut(&leader).unwrap().kill_daemon().await.unwrap();
            let survivor = if leader == "manager1" { "manager2" } else { "manager1" };
            eventually("another manager leads", async || match test.leader(survivor).await {
                same if same == leader => Err(same),
                other => Ok(other),
            })
            .await;
            test.cluster_mut().restart_daemon(&leader).await.unwrap();
            for (node, crash) in
                [("worker1", false), ("worker1", true), ("worker2", true), ("worker2", false)]
            {
                let host = test.cluster_mut().host_mut(node).unwrap();
                match crash {
                    true => host.kill_daemon().await.unwrap(),
                    false => host.stop_daemon().await.unwrap(),
                }
                test.cluster_mut().restart_daemon(node).await.unwrap();
            }
            let survivors = netds_of_workers(&netds);
            test.wait_ready(5).await;
            change_keys(test).await;
            flows.end().await;
            assert_eq!(
                netds_of_workers(&self::netds(test)),
                survivors,
                "netd was not to be restarted"
            );
            assert_eq!(container_on(test, "worker2", "source").await, stage.source);
        });
    }

    #[test]
    fn root_nothing_is_lost_while_ca_unlock_key_and_wireguard_keys_rotate() {
        netcheck::with_cluster(3, 2, async |test| {
            let udp = format!("{PORT}:{PORT}/udp");
            let words =
                ["--constraint", &on("worker1"), "--publish", &udp, "--on-partition", "stop"];
            let stage = Stage::set(test, 1, "worker2", &words).await;
            test.docker("manager1", &["swarm", "update", "--autolock"]).await;
            let flows = Flows::start(test, &stage).await;
            rotate_everything(test).await;
            flows.end().await;
        });
    }

    #[test]
    fn root_updated_tasks_finish_their_flows_and_get_no_new_connection_after_their_stop_signal() {
        netcheck::with_cluster(1, 2, async |test| {
            let stage = Stage::set(test, 3, "worker2", &["--stop-grace-period", "20s"]).await;
            let loops = stage.connect(test).await;
            let [(inside, source, vip), _] = stage.ways(test);
            let vip = vip.to_string();
            let port = PORT.to_string();
            let mut flows = Vec::new();
            for _ in 0..3 {
                flows.push(Flow::start(inside, source, &["tcp", &vip, &port]).await);
            }
            // Each task also gets a direct connection. The load balancing may leave a task without
            // any, and it would then end right after its stop signal.
            for (address, _) in echo_tasks(test).await.unwrap() {
                flows
                    .push(Flow::start(inside, source, &["tcp", &address.to_string(), &port]).await);
            }
            let datagrams = Flow::start(inside, source, &["udp", &vip, &port]).await;
            test.shoal("manager1", "svc update -d --force echo").await;
            let stopping = eventually("a task is told to stop", async || {
                let tasks = echo_tasks(test).await?;
                let stopping = tasks.iter().find(|(_, is_told_to_stop)| *is_told_to_stop);
                stopping.map(|(address, _)| *address).ok_or_else(|| format!("{tasks:?}"))
            })
            .await;
            eventually("it has its stop signal, and serves on", async || {
                let seen = connections(inside, source, stopping, 1, 1).await;
                if seen["stopping"] == 1 { Ok(()) } else { Err(seen.to_string()) }
            })
            .await;
            for flow in flows {
                flow.end_whole().await;
            }
            eventually("the update is complete", async || {
                let format = "{{.UpdateStatus.State}}";
                let host = test.cluster().host("manager1").unwrap();
                let shown = host.shoal(["svc", "inspect", "--format", format, "echo"]).await;
                match shown.map_err(|error| error.to_string())?.trim() {
                    "completed" => Ok(()),
                    other => Err(other.to_owned()),
                }
            })
            .await;
            for connects in loops {
                let seen = connects.end().await;
                println!("connections during the update: {seen}");
                assert_eq!(seen["failed"], 0, "{seen}");
                assert_eq!(seen["stopping"], 0, "sent to a task after its stop signal: {seen}");
                assert_eq!(seen["slow"], 0, "{seen}");
            }
            let seen = datagrams.end().await;
            println!("datagrams during the update: {seen}");
            assert!(seen["longest_silence_ms"].as_u64() < Some(SILENCE_MS_MAX), "{seen}");
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn root_no_new_connection_fails_while_ca_unlock_key_and_wireguard_keys_rotate() {
        netcheck::with_cluster(3, 2, async |test| {
            test.allow_slow_restarts().await;
            let stage = Stage::set(test, 1, "manager3", &["--constraint", &on("worker1")]).await;
            test.docker("manager1", &["swarm", "update", "--autolock"]).await;
            let clients = stage.connect(test).await;
            rotate_everything(test).await;
            for client in clients {
                let seen = client.end().await;
                assert!(seen["failed"] == 0 && seen["answered"].as_u64() > Some(0), "{seen}");
            }
        });
    }

    #[test]
    fn root_no_datagram_is_lost_when_both_ends_change_their_keys_at_once() {
        netcheck::with_cluster(1, 2, async |test| {
            let udp = format!("{PORT}:{PORT}/udp");
            let words = ["--constraint", &on("worker1"), "--publish", &udp];
            let stage = Stage::set(test, 1, "worker2", &words).await;
            let flows = Flows::start(test, &stage).await;
            for _ in 0..60 {
                change_keys(test).await;
            }
            flows.end().await;
        });
    }

    #[test]
    fn root_connections_are_spread_evenly_or_stick_to_a_task() {
        netcheck::with_cluster(1, 2, async |test| {
            test.cluster_mut().add_host("client", CLIENT_NUMBER).await.unwrap();
            flow::import(test).await;
            test.shoal("manager1", "network create -d overlay backend").await;
            let even = format!("{PORT}:{PORT}");
            let sticky = format!("9001:{PORT}");
            let replicas = REPLICAS as usize;
            let spread = ["--network", "backend", "--replicas-max-per-node", "1"];
            flow::serve(test, "even", replicas, &[&spread[..], &["--publish", &even]].concat())
                .await;
            let words = [&spread[..], &["--publish", &sticky, "--sticky", "60s"]].concat();
            flow::serve(test, "sticky", replicas, &words).await;
            let source = source(test, "worker2", "backend").await;
            let door = test.cluster().host("worker1").unwrap().address;
            let even = virtual_address(test, "even").await;
            let sticky = virtual_address(test, "sticky").await;
            let inside = test.cluster().host("worker2").unwrap();
            let outside = test.cluster().host("client").unwrap();
            for (host, container, to) in
                [(inside, Some(source.as_str()), even), (outside, None, door)]
            {
                flow::answers(host, container, to).await;
                let seen = connections(host, container, to.into(), CONNECTIONS, 8).await;
                assert_spread(&seen);
            }
            flow::answers(inside, Some(&source), sticky).await;
            let seen = connections(inside, Some(&source), sticky.into(), 200, 8).await;
            assert_eq!(seen["failed"], 0, "{seen}");
            assert_eq!(seen["servers"].as_object().unwrap().len(), 1, "{seen}");
        });
    }

    #[test]
    fn root_no_connection_loses_its_first_packet_while_other_services_change() {
        netcheck::with_cluster(1, 2, async |test| {
            let stage = Stage::set(test, 3, "worker1", &[]).await;
            let mut running = stage.connect(test).await;
            // The client connects through two nodes at once. Occasionally both nodes see the same
            // source port, and forward it to the same task.
            let client = test.cluster().host("client").unwrap();
            let other = test.cluster().host("manager1").unwrap().address;
            flow::answers(client, None, other).await;
            let words = ["connect", &other.to_string(), &PORT.to_string(), "0", "2"];
            running.push(Flow::start(client, None, &words).await);
            for _ in 0..ROUNDS {
                test.shoal("manager1", "network create -d overlay passing").await;
                let words =
                    ["--network", "passing", "--network", "backend", "--publish", "9100:9000"];
                flow::serve(test, "passing", 2, &words).await;
                test.shoal("manager1", "svc scale passing=4").await;
                test.shoal("manager1", "svc rm passing").await;
                eventually("the network can be removed", async || {
                    let removed = test.try_shoal("manager1", "network rm passing").await;
                    removed.map_err(|error| error.to_string())
                })
                .await;
            }
            for connects in running {
                let seen = connects.end().await;
                println!("connections while others change: {seen}");
                assert_eq!(seen["failed"], 0, "{seen}");
                assert_eq!(seen["slow"], 0, "{seen}");
            }
        });
    }
}
