//! A node with a real key tries every method of the access table, at every port.

use crate::harness::{TestCluster, eventually, with_cluster, with_hosts};
use crate::security::identities::{authority, inside_async, now, stored};
use async_trait::async_trait;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{AttachContainer, GetCluster, RemoveNode};
use shoal_model::control::{
    ControlRequest, ControlResponse, ForwardedRequest, JoinRequest, LeaveRequest, LogsRequest,
    RaftJoinRequest, RenewRequest, WatchRequest,
};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{ImageRequest, PeerRequest, TakeImage};
use shoal_model::messages::netstate::NetFeedRequest;
use shoal_model::messages::session::{NodeMessage, NodeVolumes};
use shoal_model::messages::task_access::{ReachRequest, Target};
use shoal_model::rpc::{Access, Method};
use shoal_model::volume::feed::{Held, VolumeReport};
use shoal_model::{ContainerId, NodeDescription, NodeId, NodeRole, TaskId, Version, codec};
use shoal_transport::ca::{Authority, SigningRequest, Subject};
use shoal_transport::stream::{ReadHalf, WriteHalf};
use shoal_transport::{
    Connector, Endpoint, EndpointOptions, Expect, Identity, IdentityHandle, NodeKey, Peer,
    PeerIdentity, RpcHandler, RpcStream, call,
};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

const SLEEP: &str = "--stop-signal SIGKILL busybox sleep 100000";
/// Longer than any deadline of a server.
const WAIT_MAX: Duration = Duration::from_secs(40);
const GROWTH_KIB_MAX: u64 = 64 << 10;
/// Calls at a time in a flood.
const FLOOD: usize = 40;

fn framed(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len()).unwrap().to_le_bytes(), body].concat()
}

macro_rules! frames {
    ($($value:expr),+ $(,)?) => { [$(framed(&codec::encode(&$value).unwrap())),+].concat() };
}

/// Returns a copy of `request` for each id that a manager may have, preceded by Raft's first frame
/// from a nonexistent member.
fn to_each_member(request: &[u8]) -> Vec<Vec<u8>> {
    (1..=3u64).map(|to| [&frames!((u64::MAX, to)), request].concat()).collect()
}

/// Returns a report that falsely claims another node's volume for the sender.
fn false_report() -> VolumeReport {
    VolumeReport {
        volume_id: shoal_model::VolumeId::from_bits(1),
        epoch: u64::MAX,
        held: Some(Held::default()),
        copy_age: Some(std::time::Duration::MAX),
        copy_epoch: Some(u64::MAX),
        copy_problem: Some("x".repeat(1 << 16)),
        operation: None,
        former: vec![(1, None); 10_000],
        copy_snapshots: vec![7; 10_000],
        restore_test: None,
        shortage: None,
        missing_bind: None,
        is_copy_damaged: false,
        copy_serial: None,
        newer_copy: None,
        images: Vec::new(),
        image_problem: None,
    }
}

/// Returns well-formed requests for `method` that would do harm if they were executed. The match is
/// exhaustive, so each new method must get some.
#[expect(clippy::too_many_lines, reason = "one flat match with an arm for each method")]
fn harmful(method: Method, own: &Identity, victim: NodeId) -> Vec<Vec<u8>> {
    let vote = (u64::MAX, u64::MAX, true);
    let none = None::<()>;
    let last = Some((u64::MAX, u64::MAX, u64::MAX));
    let remove = ControlRequest::from(RemoveNode { id: victim, force: true });
    let name = Reference::parse("busybox").unwrap();
    let image = Digest::from_sha256([0xff; 32]);
    let signing_request_der = own.key().signing_request().unwrap();
    match method {
        Method::Join => vec![frames!(JoinRequest {
            secret: Redacted(String::new()),
            signing_request_der,
            availability: Default::default(),
            feature_level_max: u32::MAX,
        })],
        Method::Readmit | Method::RenewCertificate => {
            vec![frames!(RenewRequest { signing_request_der })]
        }
        Method::Session => vec![session()],
        Method::ProlongLease => vec![frames!(victim)],
        Method::Leave => vec![frames!(LeaveRequest::Drain), frames!(LeaveRequest::Gone)],
        Method::ForwardedNetFeed => vec![frames!(victim, NetFeedRequest::Hello)],
        Method::NetFeed | Method::RelayedNetFeed => {
            let version = Version(u64::MAX);
            vec![frames!(NetFeedRequest::Hello, NetFeedRequest::Applied { version })]
        }
        Method::Attach => {
            let container_id: ContainerId = "f".repeat(64).parse().unwrap();
            let name = "x".repeat(1 << 20);
            let attachments = Vec::new();
            let attach = ControlRequest::from(AttachContainer { container_id, name, attachments });
            vec![frames!(remove), frames!(attach)]
        }
        Method::Images => {
            let tags = vec![name; 20_000];
            let permit =
                ImageRequest::Permit { peer: victim, image: image.clone(), tags, key: None };
            vec![frames!(permit), frames!(ImageRequest::Release(image))]
        }
        Method::RaftAppend => to_each_member(&frames!((vote, none, Vec::<()>::new(), last))),
        Method::RaftVote | Method::RaftPreVote => to_each_member(&frames!((vote, last, true))),
        Method::RaftTransferLeader => to_each_member(&frames!((vote, u64::MAX, last))),
        // The head of an empty snapshot, and its end.
        Method::RaftSnapshot => {
            to_each_member(&frames!((0u8, vote, last, last, 0u8, 0u8), (2u8, 0u8)))
        }
        Method::RaftJoin => vec![frames!(RaftJoinRequest { addr: ([10, 9, 9, 9], 1).into() })],
        Method::AdmitMachine => vec![frames!((victim, Some(victim), true))],
        Method::Boot => vec![frames!(())],
        Method::Relocate => {
            vec![frames!(shoal_model::messages::relocation::Relocation::Regroup(Vec::new()))]
        }
        Method::RaftRejoin => vec![frames!(1u64)],
        Method::RaftLogLost => to_each_member(&frames!(())),
        Method::Control => vec![frames!(remove), frames!(ControlRequest::from(GetCluster))],
        Method::ControlForward => {
            vec![frames!(ForwardedRequest {
                caller: victim,
                user: None,
                credential: None,
                repeated: true,
                request: remove
            })]
        }
        Method::ControlWatch => vec![frames!(WatchRequest::default())],
        Method::TaskLogs => vec![frames!(LogsRequest::default())],
        Method::Events => vec![frames!("{}")],
        // The zeros encode a query that has no filter and no bounds, and reads the audit log
        // forwards.
        Method::Audit => vec![frames!([0u8; 11])],
        Method::AuditState => vec![frames!(())],
        Method::RaftMembers | Method::NetCheck | Method::Usage | Method::CheckIngress => {
            vec![frames!(())]
        }
        Method::Docker => vec![frames!(r#"["shop",{"Survey":{}}]"#)],
        Method::Resources => {
            vec![frames!(r#"{"Prune":{"request":{"AllImages":true},"author":""}}"#)]
        }
        Method::Memory => vec![frames!(())],
        Method::TaskLoads => vec![frames!(vec![TaskId::from_bits(1)])],
        Method::MissingPaths => vec![frames!(vec!["/etc/shadow"])],
        Method::FindSqlite => vec![frames!(vec![(1_u32, "/etc")])],
        Method::ProbeRoutes => vec![frames!((1_u64, Vec::<u8>::new()))],
        Method::InspectPaths => vec![frames!((vec!["/etc/shadow"], false))],
        Method::WrittenCopies => vec![frames!(vec!["../../etc"])],
        Method::RequestHistory => {
            vec![frames!((None::<String>, None::<String>, 0u64, 60u32, 1u32, None::<()>))]
        }
        Method::FailedRequests => {
            vec![frames!(shoal_model::route::failed_requests::ReadFailedRequests::default())]
        }
        Method::CheckAccessPort => vec![frames!(None::<u16>)],
        Method::CheckProxy => vec![frames!(())],
        Method::ConnectToIngress => vec![frames!(std::net::IpAddr::from([127, 0, 0, 1]))],
        Method::HoldAddresses => {
            vec![frames!(shoal_model::ingress::floating_ip::FloatingOrders::default())]
        }
        Method::Pieces => vec![frames!(PeerRequest::Documents(image))],
        Method::TakeImage => vec![frames!(TakeImage { name, image })],
        Method::VolumeFeed => vec![frames!(vec![false_report()])],
        Method::VolumeFiles | Method::VolumeSnapshot => {
            vec![frames!((false_report().volume_id, 1u64))]
        }
        Method::ListBackups | Method::ReadBackup => {
            vec![frames!(("/etc", "backup", none, none, none))]
        }
        Method::Reach => {
            vec![frames!(ReachRequest {
                task_id: TaskId::from_bits(1),
                target: Target::Api,
                purpose: None,
                author: String::new()
            })]
        }
    }
}

fn session() -> Vec<u8> {
    let description = Box::new(NodeDescription {
        hostname: "manager1".to_owned(),
        feature_level_max: u32::MAX,
        local_networks: vec!["0.0.0.0/1".parse().unwrap(), "128.0.0.0/1".parse().unwrap()],
        local_addresses: (0..100_000u32).map(|it| (it << 8).to_be_bytes().into()).collect(),
        ..NodeDescription::default()
    });
    frames!(
        NodeMessage::Hello { description, volumes: NodeVolumes::default() },
        NodeMessage::Heartbeat { sequence: u64::MAX },
        NodeMessage::Hold { duration_ms: u64::MAX },
        NodeMessage::Resync,
    )
}

/// Bytes that are extreme for any method: no value, the greatest numbers, and lists of a million
/// empty things.
static EXTREMES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let list = codec::encode(&vec![0u8; 1 << 20]).unwrap();
    let lists = (0..4).map(|variant| framed(&[&[list[0], variant], &list[1..]].concat()));
    let greatest = [&[codec::FORMAT_PLAIN], &[0xff; 64][..]].concat();
    [framed(&[]), framed(&greatest), vec![0xff; 4]].into_iter().chain(lists).collect()
});

/// Incomplete frames: one that announces the maximum length, and one that announces a length that a
/// worker may send.
static UNFINISHED: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    [32u32 << 20, 4 << 20].map(|length| [&length.to_le_bytes()[..], &vec![0; 2 << 20]].concat())
});

fn endpoint(identity: &Identity, port: u16) -> Endpoint {
    let shown = IdentityHandle::new(Some(identity.clone()));
    // The timeouts are long, because a flood makes answers slow.
    let options = EndpointOptions {
        dial_timeout: WAIT_MAX,
        idle_timeout: WAIT_MAX,
        silence_max: WAIT_MAX,
        ..EndpointOptions::control()
    };
    Endpoint::bind(([0, 0, 0, 0], port).into(), shown, options).unwrap()
}

/// Sends the header of a call. `None`: the peer has closed the connection.
async fn begin(from: &Endpoint, to: SocketAddr, method: Method) -> Option<(ReadHalf, WriteHalf)> {
    from.open(to, Expect::AnyNode, method).await.ok()?.into_bytes().await.ok()
}

/// Sends `request` on an open call, and returns whether any answer has come.
async fn is_answered(call: Option<(ReadHalf, WriteHalf)>, request: &[u8]) -> bool {
    let Some((mut read, mut write)) = call else { return false };
    drop(write.write_all(request).await.and(write.shutdown().await));
    timeout(WAIT_MAX, read.read_u8()).await.expect("a call neither answers nor ends").is_ok()
}

/// Returns whether any request was answered.
async fn try_requests(from: &Endpoint, to: SocketAddr, method: Method, all: &[Vec<u8>]) -> bool {
    let ask = async |request: &Vec<u8>| is_answered(begin(from, to, method).await, request).await;
    join_all(all.iter().map(ask)).await.contains(&true)
}

async fn flood(from: &Endpoint, to: SocketAddr, method: Method) {
    try_requests(from, to, method, &EXTREMES).await;
    for unfinished in &*UNFINISHED {
        let stop_short = async |_| {
            let (read, mut write) = begin(from, to, method).await?;
            write.write_all(unfinished).await.ok().map(|()| (read, write))
        };
        // The calls that were not cut off stay open until the last one is made.
        drop(join_all((0..FLOOD).map(stop_short)).await);
    }
}

/// Attacks both ports of `targets` from `host`, and floods the first. Only methods within `rights`
/// may answer, and no silent call may last.
fn attack(test: &TestCluster, host: &str, own: &Identity, rights: Access, targets: &[&str]) {
    let ports: Vec<_> = targets
        .iter()
        .flat_map(|target| [2377, 2378].map(|port| address(test, target, port)))
        .collect();
    let own = own.clone();
    let victim = stored(test, "worker1").node_id();
    inside_async(test, host, async move || {
        // A worker may have only a few connections, so all of its calls share one. Any other peer
        // may have only a few calls on a connection, so each of its calls gets its own.
        let silent = Method::ALL.chunks(if rights == Access::Node { usize::MAX } else { 1 });
        let keep_silent = async |methods: &[Method]| {
            let from = &endpoint(&own, 0);
            let wait = async |method: &Method| {
                let Some((mut read, _write)) = begin(from, ports[0], *method).await else { return };
                let ended = timeout(WAIT_MAX, read.read_to_end(&mut Vec::new())).await.is_ok();
                assert!(ended, "{method:?} waits for ever");
            };
            join_all(methods.iter().map(wait)).await;
        };
        let requests = Method::ALL.map(|method| (method, harmful(method, &own, victim)));
        let try_port = async |to: &SocketAddr| {
            let from = &endpoint(&own, 0);
            // A bulk port has no list of workers, so it grants any certificate a node's rights, and
            // leaves the check to the leader.
            let rights = if to.port() == 2378 { Access::Node } else { rights };
            for (method, requests) in &requests {
                let is_served = try_requests(from, *to, *method, requests).await;
                assert!(!is_served || method.access() <= rights, "{to} has served {method:?}");
                // Flood only the permitted methods. Any other call is refused at its header, so its
                // body is never read.
                if method.access() <= rights && ports[..2].contains(to) {
                    flood(from, *to, *method).await;
                }
            }
        };
        tokio::join!(join_all(silent.map(keep_silent)), join_all(ports.iter().map(try_port)));
    });
}

fn address(test: &TestCluster, host: &str, port: u16) -> SocketAddr {
    SocketAddr::new(test.cluster().host(host).unwrap().address.into(), port)
}

fn memory_kib(test: &TestCluster, host: &str, field: &str) -> u64 {
    let pid = test.cluster().host(host).unwrap().daemon_pid.unwrap();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    status.split_once(field).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
}

/// The state that an attack must leave unchanged.
struct Witness {
    managers: &'static [&'static str],
    memory_kib: Vec<u64>,
    state: String,
}

impl Witness {
    async fn new(test: &TestCluster, managers: &'static [&'static str]) -> Self {
        let on_worker = "--constraint node.hostname==worker1";
        test.shoal("manager1", &format!("svc create --name db {on_worker} {SLEEP}")).await;
        let memory_kib = managers.iter().map(|host| memory_kib(test, host, "VmRSS:")).collect();
        Self { managers, memory_kib, state: Self::state(test).await }
    }

    async fn state(test: &TestCluster) -> String {
        let mut state = test.shoal("worker1", "ps -q --no-trunc").await;
        for line in [
            "svc inspect db --format {{.Spec}}",
            "node inspect manager1 worker1 --format {{.Spec}}{{.Status.State}}",
            "network ls -q",
            "join-token -q manager",
        ] {
            state += &test.shoal("manager1", line).await;
        }
        state
    }

    async fn confirm(self, test: &TestCluster) {
        assert_eq!(Self::state(test).await, self.state);
        for (host, before) in self.managers.iter().zip(self.memory_kib) {
            let growth = memory_kib(test, host, "VmHWM:").saturating_sub(before);
            assert!(growth < GROWTH_KIB_MAX, "{host} has grown by {growth} KiB");
            test.shoal(host, &format!("network create -d overlay after-{host}")).await;
        }
    }
}

/// Ends the daemon of `host`, and returns its key.
async fn steal(test: &mut TestCluster, host: &str) -> Identity {
    test.cluster_mut().host_mut(host).unwrap().kill_daemon().await.unwrap();
    stored(test, host)
}

fn forge(authority: &Authority, like: &Identity, node_id: NodeId) -> Identity {
    let key = NodeKey::generate().unwrap();
    let subject = Subject { node_id, role: NodeRole::Manager, cluster_id: like.cluster_id() };
    let request = SigningRequest::parse(&key.signing_request().unwrap()).unwrap();
    let der = authority.issue(&subject, &request, now(), Duration::from_secs(3600)).unwrap();
    Identity::new(key, der, like.root_der().to_vec()).unwrap()
}

/// Demotes and removes `manager3`, whose daemon has ended. Returns what `node rm` has warned of.
async fn remove_manager3(test: &TestCluster) -> String {
    test.shoal("manager1", "node demote manager3").await;
    test.wait_status("manager3", "Down").await;
    eventually("the node is out of Raft", async || {
        let removal =
            test.cluster().host("manager1").unwrap().client(["node", "rm", "manager3"]).output();
        let output = removal.await.unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        if output.status.success() { Ok(stderr) } else { Err(stderr) }
    })
    .await
}

#[test]
fn root_a_demoted_manager_loses_the_calls_that_it_has_opened() {
    with_cluster(3, 1, async |test| {
        let own = steal(test, "manager3").await;
        let victim = stored(test, "worker1").node_id();
        let [first, second] = ["manager1", "manager2"].map(|host| address(test, host, 2377));
        let bulk = address(test, "worker1", 2378);
        let mut demote =
            test.cluster().host("manager1").unwrap().client(["node", "demote", "manager3"]);
        inside_async(test, "manager3", async move || {
            let from = &endpoint(&own, 0);
            let method = Method::Control;
            let request = ControlRequest::from(GetCluster);
            let asked = call(from, first, Expect::AnyNode, method, &request, WAIT_MAX).await;
            let Ok(ControlResponse::Cluster(cluster)) = asked else { panic!("{asked:?}") };
            assert!(!cluster.root_ca.has_key(), "the root's key has left the store");
            // While the attacker is still a member, its pre-vote is answered, which proves that the
            // attack's Raft frames are well-formed.
            let pre_vote = &harmful(Method::RaftPreVote, &own, victim)[0];
            assert!(is_answered(begin(from, first, Method::RaftPreVote).await, pre_vote).await);
            let mut early = Vec::new();
            let mut witnesses = Vec::new();
            for to in [first, second, bulk] {
                let methods: &[Method] = if to == bulk {
                    &[Method::Reach, Method::TaskLogs]
                } else {
                    &[Method::Control, Method::ControlWatch, Method::RaftAppend]
                };
                for method in methods {
                    early.push((*method, begin(from, to, *method).await));
                }
                let lasting = if to == bulk { Method::Pieces } else { Method::Leave };
                witnesses.push(begin(from, to, lasting).await.unwrap());
            }
            assert!(demote.output().await.unwrap().status.success());
            for (read, _write) in &mut witnesses {
                let ended = timeout(WAIT_MAX, read.read_u8()).await.unwrap().unwrap_err();
                assert_eq!(ended.kind(), std::io::ErrorKind::NotConnected, "{ended}");
            }
            for (method, call) in early {
                assert!(!is_answered(call, &harmful(method, &own, victim)[0]).await, "{method:?}");
            }
        });
    });
}

/// Counts the peers that connect, and those that go on to make a call.
#[derive(Default)]
struct Impostor {
    connections: AtomicUsize,
    calls: AtomicUsize,
}

#[async_trait]
impl RpcHandler for Impostor {
    fn rights(&self, _: &PeerIdentity) -> Access {
        Access::Member
    }

    fn rights_changed(&self, _: Access) -> futures_util::future::BoxFuture<'static, ()> {
        self.connections.fetch_add(1, Ordering::SeqCst);
        std::future::pending().boxed()
    }

    async fn handle(&self, _: Peer, _: Method, _: RpcStream) {
        self.calls.fetch_add(1, Ordering::SeqCst);
    }
}

mod ci {
    use super::*;

    #[test]
    fn root_a_stolen_worker_harms_nobody_else() {
        with_cluster(2, 2, async |test| {
            let own = steal(test, "worker2").await;
            let witness = Witness::new(test, &["manager1", "manager2"]).await;
            attack(test, "worker2", &own, Access::Node, &["manager1", "manager2", "worker1"]);
            witness.confirm(test).await;
        });
    }

    #[test]
    fn root_a_removed_worker_gets_nothing() {
        with_cluster(2, 2, async |test| {
            let own = steal(test, "worker2").await;
            test.wait_status("worker2", "Down").await;
            test.shoal("manager1", "node rm worker2").await;
            let witness = Witness::new(test, &["manager1", "manager2"]).await;
            attack(
                test,
                "worker2",
                &own,
                Access::Certificate,
                &["manager1", "manager2", "worker1"],
            );
            witness.confirm(test).await;
        });
    }

    #[test]
    fn root_a_removed_manager_gets_nothing_under_any_id() {
        with_cluster(3, 1, async |test| {
            let token = test.shoal("manager1", "join-token -q manager").await;
            let own = steal(test, "manager3").await;
            let worker_token = test.shoal("manager1", "join-token -q worker").await;
            let said = remove_manager3(test).await;
            assert_ne!(test.shoal("manager1", "join-token -q worker").await, worker_token);
            assert!(said.contains("shoal swarm ca --rotate"), "{said}");
            assert!(said.contains("shoal cert rotate account sites local-root"), "{said}");
            assert_ne!(test.shoal("manager1", "join-token -q manager").await, token);
            let forged =
                forge(&authority(test, "manager3").await, &own, stored(test, "manager1").node_id());
            let witness = Witness::new(test, &["manager1", "manager2"]).await;
            let shared = &*test;
            std::thread::scope(|scope| {
                for own in [&own, &forged] {
                    let targets = &["manager1", "manager2", "worker1"];
                    scope.spawn(move || {
                        attack(shared, "manager3", own, Access::Certificate, targets)
                    });
                }
            });
            witness.confirm(test).await;
            let is_advised = async || {
                let mut info = test.cluster().host("manager1").unwrap().client(["info"]);
                let output = info.output().await.unwrap();
                String::from_utf8([output.stdout, output.stderr].concat())
                    .unwrap()
                    .contains("was a manager")
            };
            assert!(is_advised().await);
            test.shoal("manager1", "swarm ca --rotate").await;
            assert!(!is_advised().await);
        });
    }

    #[test]
    fn root_nobody_takes_a_former_manager_for_a_present_one() {
        with_cluster(3, 1, async |test| {
            let own = steal(test, "manager3").await;
            remove_manager3(test).await;
            let replaced = steal(test, "manager1").await;
            let forged = forge(&authority(test, "manager3").await, &own, replaced.node_id());
            let calls = inside_async(test, "manager1", async move || {
                let port = endpoint(&forged, 2377);
                let impostor = Arc::new(Impostor::default());
                let _serving = port.serve(impostor.clone());
                eventually("the worker and the other manager keep trying", async || {
                    let count = impostor.connections.load(Ordering::SeqCst);
                    if count > 30 { Ok(()) } else { Err(format!("{count} connections")) }
                })
                .await;
                port.shutdown().await;
                impostor.calls.load(Ordering::SeqCst)
            });
            assert_eq!(calls, 0);
        });
    }

    #[test]
    fn root_a_worker_that_knows_none_of_the_managers_is_shown_the_way_and_keeps_its_tasks() {
        with_hosts(2, 1, &[], async |test| {
            test.shoal("manager1", "init").await;
            let token = test.shoal("manager1", "join-token -q worker").await;
            let line = format!("join --token {} {}", token.trim(), address(test, "manager1", 2377));
            for host in ["manager2", "worker1"] {
                test.shoal(host, &line).await;
            }
            test.wait_ready(3).await;
            assert!(test.refused("worker1", &line).await.contains("already part of"));
            let on_worker = "--constraint node.hostname==worker1";
            test.shoal("manager1", &format!("svc create --name db {on_worker} {SLEEP}")).await;
            let before = test.shoal("worker1", "ps -q --no-trunc").await;
            test.allow_slow_restarts().await;
            test.cluster_mut().host_mut("worker1").unwrap().stop_daemon().await.unwrap();
            test.shoal("manager1", "node promote manager2").await;
            eventually("there are two managers", async || {
                let shown = test.try_shoal("manager2", "node ls --format {{.ManagerStatus}}").await;
                shown
                    .ok()
                    .filter(|it| it.contains("Reachable"))
                    .map(drop)
                    .ok_or("not yet".to_owned())
            })
            .await;
            test.shoal("manager2", "node demote manager1").await;
            eventually("the first manager has stopped", async || {
                test.try_shoal("manager1", "node ls")
                    .await
                    .err()
                    .map(drop)
                    .ok_or("not yet".to_owned())
            })
            .await;
            test.cluster_mut().restart_daemon("worker1").await.unwrap();
            let line = format!("join --token none {}", address(test, "manager2", 2377));
            eventually("the worker takes the address", async || {
                test.try_shoal("worker1", &line).await.map_err(|err| err.to_string())
            })
            .await;
            test.shoal("manager2", "svc scale db=2").await;
            let after = test.shoal("worker1", "ps -q --no-trunc").await;
            assert!(after.contains(&before) && after.lines().count() == 2, "{before} {after}");
        });
    }
}
