//! Tests of probes between real sockets. The test's namespace is one node, and a second namespace
//! contains its peers. They need root.

#![expect(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod scratch;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use scratch::Scratch;
use shoal_model::NodeId;
use shoal_overlay_net::netns;
use shoal_overlay_net::probe::{DetectorOptions, Prober, ProberOptions, Responder};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How long a condition may take to come true on a busy machine.
const DEADLINE: Duration = Duration::from_secs(10);
const DEVICE: &str = "mesh0";

fn own() -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, 1)
}

fn address(peer: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, peer)
}

fn node(peer: u8) -> NodeId {
    NodeId::from_bits(u128::from(peer))
}

struct Fixture {
    prober: Prober,
    dir: Scratch,
    responders: BTreeMap<u8, Responder>,
}

/// Runs `body` in new namespaces, with peers 2 to 4, which exist but are not connected yet.
fn with_peers<F: Future<Output = ()>>(body: impl FnOnce(Fixture) -> F + Send + 'static) {
    std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("needs root");
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private, None::<&str>).unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async { body(Fixture::new().await).await });
    })
    .join()
    .unwrap();
}

impl Fixture {
    async fn new() -> Self {
        let prober = Prober::start(ProberOptions {
            address: own(),
            device: DEVICE.to_owned(),
            detector: DetectorOptions::default(),
            traffic: None,
        });
        let peers: BTreeMap<_, _> = (2..=4).map(|peer| (node(peer), address(peer))).collect();
        prober.set_peers(&peers);
        let mut fixture = Self { prober, dir: Scratch::new(), responders: BTreeMap::new() };
        netns::create(fixture.netns()).await.unwrap();
        for peer in 2..=4 {
            fixture.answer(peer);
        }
        fixture
    }

    fn netns(&self) -> PathBuf {
        self.dir.path().join("peers")
    }

    /// Starts the responder of a peer, in the peers' namespace. The peer's address need not be
    /// assigned yet.
    fn answer(&mut self, peer: u8) {
        let netns = self.netns();
        let runtime = tokio::runtime::Handle::current();
        let started = std::thread::spawn(move || {
            setns(File::open(netns).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
            let _entered = runtime.enter();
            Responder::start(address(peer)).unwrap()
        });
        self.responders.insert(peer, started.join().unwrap());
    }

    /// Creates the veth pair to the peers, with addresses on both ends. An existing pair is
    /// replaced.
    fn connect(&self) {
        run(&format!("ip link del {DEVICE} 2>/dev/null; true"));
        run(&format!("ip link add {DEVICE} type veth peer name far"));
        run(&format!("ip link set far netns {}", self.netns().display()));
        run(&format!("ip addr add {}/24 dev {DEVICE} && ip link set {DEVICE} up", own()));
        for peer in 2..=4 {
            self.among_peers(&format!("ip addr add {}/24 dev far", address(peer)));
        }
        self.among_peers("ip link set far up");
    }

    fn among_peers(&self, command: &str) {
        let netns = self.netns();
        run(&format!("nsenter --net={} {command}", netns.display()));
    }

    async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let started = Instant::now();
        while !condition(self) {
            let peers = self.prober.peers();
            assert!(started.elapsed() < DEADLINE, "not in time: {what}; {peers:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until every peer has answered `more` further probes.
    async fn answered(&self, more: u64) {
        let before = self.prober.peers();
        let all = |fixture: &Self| {
            let now = fixture.prober.peers();
            now.iter().all(|(id, peer)| peer.answered >= before[id].answered + more)
        };
        self.until("everybody answers", all).await;
    }

    /// Waits until exactly these peers are suspected, and returns how long that took.
    async fn suspected(&self, expected: &[u8]) -> Duration {
        let expected: BTreeSet<_> = expected.iter().map(|peer| node(*peer)).collect();
        let mut suspects = self.prober.suspects();
        let started = Instant::now();
        let came = suspects.wait_for(|suspects| **suspects == expected);
        timeout(DEADLINE, came).await.expect("in time").unwrap();
        started.elapsed()
    }
}

fn run(command: &str) {
    let output = Command::new("sh").args(["-c", command]).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

#[test]
fn root_a_silent_peer_is_suspected_and_trusted_again_when_it_answers() {
    with_peers(async |mut fixture| {
        fixture.connect();
        fixture.answered(3).await;
        let shown = fixture.prober.peers()[&node(2)];
        assert!(shown.rtt_last.is_some() && shown.rtt_p50.is_some());
        assert!(!shown.suspect);

        fixture.responders.remove(&3);
        let took = fixture.suspected(&[3]).await;
        assert!(took > Duration::from_millis(300), "{took:?}: one lost answer is not silence");
        // The upper bounds are tested with a simulated clock, in `src/probe/tests.rs`.
        assert!(fixture.prober.peers()[&node(3)].suspect);

        fixture.answer(3);
        fixture.suspected(&[]).await;
    });
}

#[test]
fn root_a_node_without_its_link_suspects_nobody() {
    with_peers(async |fixture| {
        fixture.connect();
        fixture.answered(3).await;
        run(&format!("ip link set {DEVICE} down"));
        let before = fixture.prober.peers();
        let many = |fixture: &Fixture| {
            assert!(fixture.prober.suspects().borrow().is_empty());
            fixture.prober.peers()[&node(2)].sent > before[&node(2)].sent + 15
        };
        fixture.until("time passes", many).await;
        run(&format!("ip link set {DEVICE} up"));
        fixture.answered(2).await;
        assert!(fixture.prober.suspects().borrow().is_empty());
    });
}

#[test]
fn root_a_device_that_comes_late_or_anew_is_found() {
    with_peers(async |fixture| {
        fixture
            .until("probes are wanted", |fixture| fixture.prober.peers()[&node(2)].sent > 2)
            .await;
        fixture.connect();
        fixture.answered(2).await;
        fixture.connect();
        fixture.answered(2).await;
    });
}

#[test]
fn root_only_probes_are_answered() {
    with_peers(async |fixture| {
        fixture.connect();
        fixture.answered(1).await;
        let socket = tokio::net::UdpSocket::bind((own(), 0)).await.unwrap();
        socket.connect((address(2), shoal_overlay_net::probe::PROBE_PORT)).await.unwrap();
        for packet in [&b"hello"[..], &[0; 32], &[0xff; 1400]] {
            socket.send(packet).await.unwrap();
        }
        let mut probe = [0; 32];
        probe[..6].copy_from_slice(b"SHPR\x01\x01");
        socket.send(&probe).await.unwrap();
        let mut answer = [0; 64];
        let length = timeout(DEADLINE, socket.recv(&mut answer)).await.unwrap().unwrap();
        // Packets keep their order here. So if the first answer is for the valid probe, none of the
        // earlier packets was answered.
        assert_eq!((length, &answer[..6]), (32, &b"SHPR\x01\x02"[..]));
    });
}
