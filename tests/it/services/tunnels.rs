//! `svc exec`, `svc cp` and `svc port-forward`: on any node, only for managers, only into tasks,
//! and without trust in the node.

use crate::harness::{SOON, TestCluster, eventually, inside, script, with_cluster};
use crate::networks::overlay::{container_on, create};
use crate::security::identities::stored;
use async_trait::async_trait;
use shoal_model::messages::task_access::{ReachRequest, Target};
use shoal_model::rpc::{Method, RpcError};
use shoal_transport::{
    Connector as _, Endpoint, EndpointOptions, Expect, IdentityHandle, Peer, RpcHandler, RpcStream,
};
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream,
};
use tokio::net::TcpStream;
use tokio::time::timeout;

const ON_WORKER: [&str; 2] = ["--constraint", "node.hostname==worker1"];
const ECHO: &str = "exec nc -ll -p 7 -e cat";

#[test]
fn root_exec_and_cp_reach_a_task_on_any_node() {
    with_cluster(1, 2, async |test| {
        let words = ["--replicas", "3", "--hostname", "slot{{.Task.Slot}}"];
        create(test, "web", 3, &words, "exec sleep 600").await;
        let words = ["--mode", "global", "--hostname", "{{.Node.Hostname}}"];
        create(test, "each", 3, &words, "exec sleep 600").await;
        let script = script!("tunnels.sh", "exec_and_copy");
        let expected = "slot1\nslot2\nslot3\nmanager1\nworker2\nslot3\n1000 b /etc\n7\nbad\n127\n1\na/big\n\
                        only there\nresult\n";
        assert_eq!(test.shoal_script(script).await, expected);
        let refusal = test.refused("worker1", "svc exec web true").await;
        assert!(refusal.contains("not a swarm manager"), "{refusal}");
        let refusal = test.refused("worker1", "svc create nowhere.invalid/image").await;
        assert!(refusal.contains("not a swarm manager"), "{refusal}");
        assert!(!refusal.contains("could not be accessed"), "{refusal}");
    });
}

/// Sends `data`, ends that direction, and returns all that comes back.
async fn echoed(place: SocketAddr, data: &[u8]) -> std::io::Result<Vec<u8>> {
    let (mut read, mut write) = TcpStream::connect(place).await?.into_split();
    let mut back = Vec::new();
    let sending = async { write.write_all(data).await.and(write.shutdown().await) };
    tokio::try_join!(sending, read.read_to_end(&mut back))?;
    Ok(back)
}

#[test]
fn root_forwarded_port_loses_no_byte_and_outlives_its_task() {
    with_cluster(1, 1, async |test| {
        create(test, "echo", 1, &ON_WORKER, ECHO).await;
        let manager = test.cluster().host("manager1").unwrap();
        let mut command = manager.client(["svc", "port-forward", "echo", ":7", ":2378"]);
        command.stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
        let mut client = command.spawn().unwrap();
        let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
        let mut next_place = async || -> SocketAddr {
            lines.next_line().await.unwrap().unwrap().split(' ').nth(2).unwrap().parse().unwrap()
        };
        let open = next_place().await;
        let closed = next_place().await;
        let answers = async || match echoed(open, b"hello").await {
            Ok(back) if back == b"hello" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        eventually("the task answers", answers).await;
        assert!(echoed(closed, b"").await.is_err());

        // A client that does not read is slowed down, and holds up nobody else.
        let mut stalled = TcpStream::connect(open).await.unwrap();
        let flood = shoal_spawn::spawn(async move {
            for _ in 0..1024 {
                stalled.write_all(&[0; 1 << 18]).await?;
            }
            std::io::Result::Ok(())
        });
        let data: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
        let (one, two) = tokio::join!(echoed(open, &data), echoed(open, &data[7..]));
        assert!(one.unwrap() == data && two.unwrap() == data[7..]);
        assert!(!flood.is_finished());
        flood.abort();

        let old = container_on(test, "worker1", "echo").await;
        test.shoal("manager1", "svc update -d --force echo").await;
        eventually("the old task is gone", async || {
            let ids = test.shoal("worker1", "ps -q --no-trunc").await;
            if ids.contains(&old) { Err(ids) } else { Ok(()) }
        })
        .await;
        eventually("the new task answers", answers).await;
    });
}

#[test]
fn root_exec_whose_node_goes_away_fails() {
    with_cluster(1, 1, async |test| {
        create(test, "far", 1, &ON_WORKER, "exec sleep 600").await;
        let manager = test.cluster().host("manager1").unwrap();
        let mut command = manager.client(["svc", "exec", "far", "sh", "-c", "echo; sleep 600"]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut client = command.spawn().unwrap();
        client.stdout.as_mut().unwrap().read_u8().await.unwrap();
        test.cluster_mut().host_mut("worker1").unwrap().stop_daemon().await.unwrap();
        let output = timeout(SOON, client.wait_with_output()).await.unwrap().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains("the connection to the task was lost"), "{stderr}");
        assert_eq!(output.status.code(), Some(1));
    });
}

/// A socket in the network of `worker1` that shows the certificate of `host`.
fn endpoint(test: &TestCluster, host: &str, port: u16) -> Endpoint {
    let runtime = tokio::runtime::Handle::current();
    let identity = stored(test, host);
    inside(&test.cluster().host("worker1").unwrap().netns, move || {
        let (_entered, any) = (runtime.enter(), SocketAddr::from(([0; 4], port)));
        Endpoint::bind(any, IdentityHandle::new(Some(identity)), EndpointOptions::bulk()).unwrap()
    })
}

async fn plain(stream: RpcStream) -> DuplexStream {
    let (read, write) = stream.into_bytes().await.unwrap();
    let (ours, mut theirs) = tokio::io::duplex(1 << 16);
    let carrier = Box::new(tokio::io::join(read, write));
    shoal_spawn::spawn(async move { shoal_transport::tunnel::relay(&mut theirs, carrier).await });
    ours
}

#[test]
fn root_only_managers_reach_in_and_only_into_the_task() {
    with_cluster(2, 2, async |test| {
        create(test, "echo", 1, &ON_WORKER, ECHO).await;
        let own = container_on(test, "worker1", "echo").await;
        let other = test.shoal("worker1", "run -d --stop-signal KILL busybox sleep 600").await;
        let other = other.trim();
        let task_id =
            test.shoal("manager1", "svc ps -q --no-trunc echo").await.trim().parse().unwrap();
        let addr = SocketAddr::new(test.cluster().host("worker1").unwrap().address.into(), 2378);
        let open = async |from: &Endpoint, target| -> Result<DuplexStream, String> {
            let mut stream = from.open(addr, Expect::AnyNode, Method::Reach).await.unwrap();
            stream
                .send(&ReachRequest { task_id, target, author: String::new(), purpose: None })
                .await
                .map_err(|err| err.to_string())?;
            let answer =
                stream.recv::<Result<(), RpcError>>().await.map_err(|err| err.to_string())?;
            answer.ok_or("no answer")?.map_err(|err| err.message)?;
            Ok(plain(stream).await)
        };
        let port = |id: &str| Target::Port { container_id: id.parse().unwrap(), port: 7 };
        let manager = endpoint(test, "manager2", 0);
        let worker = endpoint(test, "worker2", 0);
        let mut held =
            eventually("a manager gets in", async || open(&manager, port(&own)).await).await;
        assert!(open(&worker, Target::Api).await.unwrap_err().contains("role does not allow"));
        assert!(open(&manager, port(other)).await.unwrap_err().contains("does not belong"));
        for (target, request, status) in [
            (Target::Api, format!("GET /v1.51/containers/{own}/archive?path=/etc"), "200"),
            (Target::Api, format!("GET /containers/{other}/archive?path=/etc"), "403"),
            (Target::Api, format!("POST /containers/{other}/exec"), "403"),
            (Target::Api, format!("POST /containers/{own}/kill"), "403"),
            (Target::Api, format!("GET /containers/{own}/../{other}/archive?path=/etc"), "403"),
            (Target::Api, "POST /containers/create".to_owned(), "403"),
            (Target::Api, "GET /shoal/v1/tokens".to_owned(), "403"),
            (Target::Api, "POST /build".to_owned(), "403"),
            (Target::UnprivilegedApi, format!("GET /containers/{own}/archive?path=/etc"), "200"),
            (Target::UnprivilegedApi, format!("GET /containers/{other}/archive?path=/etc"), "404"),
            (Target::UnprivilegedApi, "POST /containers/create".to_owned(), "404"),
            (Target::Builder, "GET /images/busybox/json".to_owned(), "200"),
            (Target::Builder, "DELETE /images/busybox/json".to_owned(), "403"),
            (Target::Builder, format!("POST /containers/{own}/exec"), "403"),
            (Target::Builder, "POST /containers/create".to_owned(), "403"),
        ] {
            let mut api = open(&manager, target).await.unwrap();
            api.write_all(format!("{request} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            let line = BufReader::new(api).lines().next_line().await.unwrap().unwrap();
            assert_eq!(line.split(' ').nth(1), Some(status), "{request}");
        }
        // BuildKit's protocol is served on the same socket.
        let mut api = open(&manager, Target::Api).await.unwrap();
        api.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        assert!(api.read_u8().await.is_err());

        held.write_u8(5).await.unwrap();
        assert_eq!(held.read_u8().await.unwrap(), 5);
        test.shoal("manager1", "node demote manager2").await;
        assert!(timeout(SOON, held.read_u8()).await.unwrap().is_err());
        assert!(open(&manager, Target::Api).await.unwrap_err().contains("role does not allow"));
    });
}

/// A malicious handler that answers in place of a worker's daemon.
struct Hostile;

#[async_trait]
impl RpcHandler for Hostile {
    fn rights(&self, _: &shoal_transport::PeerIdentity) -> shoal_model::rpc::Access {
        shoal_model::rpc::Access::Manager
    }

    async fn handle(&self, _: Peer, method: Method, mut stream: RpcStream) {
        if method != Method::Reach {
            return;
        }
        stream.recv::<ReachRequest>().await.unwrap();
        stream.send(&Ok::<_, RpcError>(())).await.unwrap();
        let mut client = BufReader::new(plain(stream).await);
        let mut request = String::new();
        client.read_line(&mut request).await.unwrap();
        let (head, body) = match request.split(' ').next().unwrap() {
            "GET" if request.contains("archive") => ("200 OK", escaping_archive()),
            "POST" => ("201 Created", vec![b' '; 2 << 20]),
            _ => ("500 Oops", Vec::new()),
        };
        let (head, body) = if request.contains("colours") {
            ("500 Oops", b"\x1b]0;owned\x07".to_vec())
        } else {
            (head, body)
        };
        let head = format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n", body.len());
        // The client may hang up.
        drop(client.write_all(&[head.as_bytes(), &body].concat()).await);
        drop(client.read_to_end(&mut Vec::new()).await);
    }
}

/// Returns an archive with a link that points outside of the destination, and a file whose path
/// goes through that link.
fn escaping_archive() -> Vec<u8> {
    let (mut tar, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(0);
    header.set_mode(0o644);
    header.set_entry_type(tar::EntryType::Symlink);
    tar.append_link(&mut header.clone(), "data/up", "..").unwrap();
    header.set_entry_type(tar::EntryType::Regular);
    tar.append_data(&mut header, "data/up/planted", &[][..]).unwrap();
    tar.into_inner().unwrap()
}

#[test]
fn root_answers_of_a_hostile_node_are_confined_and_bounded() {
    with_cluster(1, 1, async |test| {
        create(test, "far", 1, &ON_WORKER, "exec sleep 600").await;
        test.allow_slow_restarts().await;
        test.cluster_mut().host_mut("worker1").unwrap().stop_daemon().await.unwrap();
        let impostor = endpoint(test, "worker1", 2378);
        let _serving = impostor.serve(Arc::new(Hostile));
        let out = test.dir().join("out");
        let refusal =
            test.refused("manager1", &format!("svc cp far:/data {}", out.display())).await;
        assert!(refusal.contains("planted") && !test.dir().join("planted").exists(), "{refusal}");
        let refusal = test.refused("manager1", "svc cp far:/colours -").await;
        assert!(refusal.contains("owned") && !refusal.contains('\x1b'), "{refusal:?}");
        let refusal = test.refused("manager1", "svc exec far true").await;
        assert!(refusal.contains("length limit"), "{refusal}");
        impostor.shutdown().await;
    });
}
