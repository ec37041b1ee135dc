//! Local networks on the real kernel. Each test runs in a network and mount namespace of its own;
//! needs root.

#![expect(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod carrier;
mod scratch;

use nix::sched::{CloneFlags, setns, unshare};
use scratch::Scratch;
use shoal_overlay_net::local::{
    AttachSpec, BridgeSpec, BridgeSubnet, ContainerRules, GatewayMode, HostPorts, LinkKind,
    LocalNet, LocalNetError, PortPublish, PortRequest, mac_of,
};
use shoal_overlay_net::{InstanceTag, Transport};
use std::fs::File;
use std::future::Future;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 31, 7, 1);

struct Fixture {
    net: LocalNet,
    bridge: BridgeSpec,
    dir: Scratch,
}

impl Fixture {
    fn netns(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    async fn container(&self, name: &str, last: u8) -> Ipv4Addr {
        let address = Ipv4Addr::new(172, 31, 7, last);
        self.net.create_netns(&self.netns(name)).await.unwrap();
        let spec = AttachSpec {
            kind: LinkKind::Veth { checked: true },
            parent: self.bridge.name.clone(),
            host_link: InstanceTag::derive("test").veth_name(name, false),
            interface: "eth0".to_owned(),
            mac: Some(mac_of(address)),
            addresses: vec![ipnet::IpNet::new_assert(address.into(), 24)],
            mtu: None,
            sysctls: Vec::new(),
            announce: false,
        };
        let inside = self.net.attach(&self.netns(name), &spec).await.unwrap();
        inside.add_default_route(false, "eth0", Some(GATEWAY.into())).await.unwrap();
        let links = carrier::links_that_carry().await;
        assert!(links.contains(&spec.host_link), "it drops what it is given at first");
        address
    }

    /// Publishes the host's port 8000, leading to port 8080 at `to`.
    async fn publish(&self, transport: Transport, to: Ipv4Addr) {
        let ports = vec![PortPublish {
            transport,
            host: (Ipv4Addr::UNSPECIFIED, 8000).into(),
            target: (to, 8080).into(),
        }];
        self.net
            .set_rules("web".into(), ContainerRules { ports, ..ContainerRules::default() })
            .await
            .unwrap();
    }
}

/// Runs `body` in namespaces of its own. Threads that the runtime starts inherit them.
fn in_own_namespaces<F: Future<Output = ()>>(body: impl FnOnce(Fixture) -> F + Send + 'static) {
    std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("needs root");
        let private = nix::mount::MsFlags::MS_REC | nix::mount::MsFlags::MS_PRIVATE;
        nix::mount::mount(None::<&str>, "/", None::<&str>, private, None::<&str>).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let net = LocalNet::open(InstanceTag::derive("test")).unwrap();
            let subnets = vec![BridgeSubnet {
                net: "172.31.7.0/24".parse().unwrap(),
                address: Some(GATEWAY.into()),
                mode: GatewayMode::Nat,
                source: None,
            }];
            let bridge = BridgeSpec {
                name: InstanceTag::derive("test").default_bridge(),
                subnets,
                mtu: 1500,
                masquerade: true,
                ..BridgeSpec::default()
            };
            net.ensure_bridge(&bridge).await.unwrap();
            loopback_up();
            body(Fixture { net, bridge, dir: Scratch::new() }).await;
        });
    })
    .join()
    .unwrap();
}

fn loopback_up() {
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
}

/// Sends one byte string to each of `count` clients, from a server in the namespace. The thread
/// returns the clients' addresses.
fn serve(
    netns: &Path,
    address: SocketAddr,
    count: usize,
) -> std::thread::JoinHandle<Vec<SocketAddr>> {
    let namespace = File::open(netns).unwrap();
    let (ready, bound) = std::sync::mpsc::channel();
    let server = std::thread::spawn(move || {
        setns(&namespace, CloneFlags::CLONE_NEWNET).unwrap();
        let listener = TcpListener::bind(address).unwrap();
        ready.send(()).unwrap();
        let mut clients = Vec::new();
        for _ in 0..count {
            let (mut stream, client) = listener.accept().unwrap();
            stream.write_all(b"here").unwrap();
            clients.push(client);
        }
        clients
    });
    bound.recv().unwrap();
    server
}

fn ask(netns: Option<PathBuf>, address: SocketAddr) -> std::io::Result<String> {
    std::thread::spawn(move || {
        if let Some(path) = netns {
            setns(File::open(path).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
        }
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    })
    .join()
    .unwrap()
}

#[test]
fn root_published_port_answers_on_every_way_in() {
    in_own_namespaces(async |fixture| {
        let web = fixture.container("web", 2).await;
        fixture.container("other", 3).await;
        fixture.publish(Transport::Tcp, web).await;
        let server = serve(&fixture.netns("web"), (web, 8080).into(), 5);

        let ways = [
            ("directly", None, (web, 8080)),
            ("through the gateway", None, (GATEWAY, 8000)),
            ("through loopback", None, (Ipv4Addr::LOCALHOST, 8000)),
            ("from a neighbour", Some("other"), (GATEWAY, 8000)),
            ("from itself", Some("web"), (GATEWAY, 8000)),
        ];
        for (way, from, address) in ways {
            let answer = ask(from.map(|name| fixture.netns(name)), address.into());
            assert_eq!(answer.ok().as_deref(), Some("here"), "{way}");
        }
        assert_eq!(server.join().unwrap().len(), 5);

        fixture.net.set_rules("web".into(), ContainerRules::default()).await.unwrap();
        assert!(ask(None, (GATEWAY, 8000).into()).is_err());
    });
}

#[test]
fn root_datagrams_from_one_port_follow_a_published_port_to_its_next_container() {
    in_own_namespaces(|fixture| async move {
        let web = fixture.container("web", 2).await;
        let begin = |from: &str, backend: &str| {
            let client = "-p udp -s 10.9.9.9 -d 172.31.7.1 --dport 8000 --timeout 60";
            let reply = "--reply-dst 10.9.9.9 --reply-port-src 8000";
            let line = format!(
                "conntrack -I {client} --sport {from} --reply-src {backend} {reply} --reply-port-dst {from}"
            );
            listed(&line);
        };
        // Start a flow before the port is published, so that it goes to the host itself. Publishing
        // the port must delete its conntrack entry.
        begin("4000", "172.31.7.1");
        fixture.publish(Transport::Udp, web).await;
        assert!(!listed("conntrack -L").contains("sport=4000"));
        begin("4001", "172.31.7.2");
        fixture.net.set_rules("web".into(), ContainerRules::default()).await.unwrap();
        assert!(!listed("conntrack -L").contains("sport=4001"));
    });
}

#[test]
fn root_containers_cannot_reach_the_hosts_loopback() {
    in_own_namespaces(async |fixture| {
        fixture.container("evil", 2).await;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 9000)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let netns = fixture.netns("evil");
        // Route 127.0.0.1 through the gateway, as an attacker in the container would.
        let commands = [
            "ip link set lo down",
            "ip addr flush dev lo",
            "ip route add 127.0.0.1/32 via 172.31.7.1",
            "sysctl -qw net.ipv4.conf.all.route_localnet=1",
        ];
        for command in commands {
            let nsenter = format!("--net={}", netns.display());
            let status =
                Command::new("nsenter").arg(nsenter).args(["sh", "-c", command]).status().unwrap();
            assert!(status.success(), "{command}");
        }
        assert!(ask(Some(netns), (Ipv4Addr::LOCALHOST, 9000).into()).is_err());
        let refused = listener.accept().unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::WouldBlock);
    });
}

#[test]
fn root_a_taken_port_names_its_holder() {
    in_own_namespaces(async |_| {
        let mut ports = HostPorts::default();
        let addresses = &[IpAddr::V4(Ipv4Addr::UNSPECIFIED)];
        let mut take = |container, port| {
            ports.take(
                &PortRequest {
                    container,
                    container_port: 80,
                    transport: Transport::Tcp,
                    addresses,
                },
                (port, port),
            )
        };
        take("web", 8000).unwrap();
        let error = take("other", 8000).unwrap_err();
        assert_eq!(
            error.to_string(),
            "port 8000/tcp on 0.0.0.0 is already allocated: it is held by `web`"
        );
        let process = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8001)).unwrap();
        let error = take("other", 8001).unwrap_err();
        assert!(
            matches!(error, LocalNetError::PortTaken { holder, .. } if holder == "another process")
        );
        drop(process);
        let chosen = take("other", 0).unwrap();
        assert_ne!(chosen, 0);
    });
}

#[test]
fn root_reconcile_removes_what_is_ours_and_unwanted_and_nothing_else() {
    in_own_namespaces(async |fixture| {
        let web = fixture.container("web", 2).await;
        fixture.publish(Transport::Tcp, web).await;
        assert!(
            Command::new("ip")
                .args(["link", "add", "foreign", "type", "bridge"])
                .status()
                .unwrap()
                .success()
        );

        // Simulate a daemon restart on the same kernel. Reconciling must keep the bridge, and
        // remove the container's link.
        let again = LocalNet::open(InstanceTag::derive("test")).unwrap();
        let reconcile =
            async || again.reconcile(vec![fixture.bridge.clone()], [].into(), &[].into()).await;
        reconcile().await.unwrap();
        let links = listed("ip -o link");
        assert!(links.contains(&fixture.bridge.name) && links.contains("foreign"));
        assert_eq!(links.matches("veth").count(), 0, "{links}");
        let before = listed("nft list ruleset");
        reconcile().await.unwrap();
        assert_eq!(listed("nft list ruleset"), before);

        again.remove_everything().await.unwrap();
        assert_eq!(listed("nft list ruleset"), "");
        let links = listed("ip -o link");
        assert!(!links.contains(&fixture.bridge.name) && links.contains("foreign"));
    });
}

/// The output of a command with which the test inspects the kernel.
fn listed(command: &str) -> String {
    let output = Command::new("sh").args(["-c", command]).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn root_a_deleted_namespace_leaves_no_link_and_no_mount() {
    in_own_namespaces(async |fixture| {
        fixture.container("web", 2).await;
        fixture.net.delete_netns(&fixture.netns("web")).await.unwrap();
        fixture.net.delete_netns(&fixture.netns("web")).await.unwrap();
        assert!(
            !listed("cat /proc/self/mountinfo").contains(&fixture.dir.path().display().to_string())
        );
        assert!(!fixture.netns("web").exists());
    });
}

#[test]
fn root_retiring_a_namespace_spares_the_next_one_of_its_name() {
    in_own_namespaces(async |fixture| {
        let path = fixture.netns("web");
        for (earlier, is_swept) in [("never made", false), ("there", false), ("swept", true)] {
            fixture.net.retire_netns(&path);
            if is_swept {
                fixture.net.delete_netns(&path).await.unwrap();
            }
            fixture.net.create_netns(&path).await.unwrap();
            fixture.net.delete_retired().await.unwrap();
            assert!(path.exists(), "the earlier namespace was {earlier}");
        }
        fixture.net.retire_netns(&path);
        fixture.net.delete_retired().await.unwrap();
        assert!(!path.exists());
    });
}

#[test]
fn root_a_closed_instance_spares_the_namespaces_of_its_successor() {
    in_own_namespaces(async |fixture| {
        let path = fixture.netns("web");
        let earlier = LocalNet::open(InstanceTag::derive("test")).unwrap();
        earlier.create_netns(&path).await.unwrap();
        earlier.close().await.unwrap();
        // The container exits while the old engine shuts down, and the next engine starts it again.
        // The old engine must not remove the new namespace.
        earlier.retire_netns(&path);
        fixture.net.create_netns(&path).await.unwrap();
        earlier.delete_retired().await.unwrap();
        assert!(path.exists());
    });
}

#[test]
fn root_the_machines_networks_are_its_routes_without_the_default_and_the_overlays() {
    in_own_namespaces(async |fixture| {
        let own = fixture.bridge.name.split('-').next().unwrap();
        for command in [
            "link add uplink type veth peer name outside".to_owned(),
            "link set uplink up".to_owned(),
            "link set outside up".to_owned(),
            "addr add 192.0.2.5/24 dev uplink".to_owned(),
            "route add default via 192.0.2.1".to_owned(),
            "route add 198.51.100.0/24 via 192.0.2.1".to_owned(),
            "route add 203.0.113.0/24 via 192.0.2.1 table 77".to_owned(),
            "addr add fd77::5/64 dev uplink nodad".to_owned(),
            format!("link add {own}w type veth peer name {own}y"),
            format!("link set {own}w up"),
            format!("link set {own}y up"),
            format!("route add 10.20.0.0/16 dev {own}w"),
        ] {
            listed(&format!("ip {command}"));
        }
        let networks = fixture.net.machine_networks().await.unwrap();
        let texts: Vec<String> = networks.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["172.31.7.0/24", "192.0.2.0/24", "198.51.100.0/24", "fd77::/64"]);
    });
}

#[test]
fn root_applying_twice_changes_nothing_and_the_checker_finds_what_others_changed() {
    in_own_namespaces(async |fixture| {
        let web = fixture.container("web", 2).await;
        fixture.publish(Transport::Tcp, web).await;
        let rules = listed("nft list ruleset");
        let handles = listed("nft -a list ruleset");
        fixture.net.ensure_bridge(&fixture.bridge).await.unwrap();
        fixture.publish(Transport::Tcp, web).await;
        assert_eq!(fixture.net.check_and_repair().await.unwrap(), [""; 0]);
        assert_eq!(listed("nft -a list ruleset"), handles);
        let table = format!("ip shoal-{}", InstanceTag::derive("test").as_str());
        for (damage, named) in [
            (format!("flush chain {table} forward"), "`forward`"),
            (format!("flush map {table} ports"), "`ports`"),
            ("flush ruleset".to_owned(), "is gone"),
        ] {
            listed(&format!("nft {damage}"));
            let found = fixture.net.check_and_repair().await.unwrap();
            assert!(found[0].contains(named), "{found:?}");
            assert_eq!(listed("nft list ruleset"), rules);
        }
    });
}
