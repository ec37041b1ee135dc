//! Behaviour that SDKs and tools rely on, request by request.

use crate::cluster::FakeCluster;
use crate::harness::{Server, clients};
use crate::shared::{Test, block_on};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

pub(crate) const TESTS: &[Test] = &[
    ("dialect::answers_follow_the_version", || block_on(answers_follow_the_version())),
    ("dialect::dockers_files_are_there_from_create_on", || {
        block_on(dockers_files_are_there_from_create_on())
    }),
    ("dialect::restarts_end_waits_and_keep_containers", || {
        block_on(restarts_end_waits_and_keep_containers())
    }),
    ("dialect::a_running_container_is_observed", || block_on(a_running_container_is_observed())),
    ("dialect::a_web_socket_carries_both_ways", || block_on(a_web_socket_carries_both_ways())),
    ("dialect::texts_may_be_long_and_in_any_script", || {
        block_on(texts_may_be_long_and_in_any_script())
    }),
];

const WAIT_MAX: Duration = Duration::from_secs(20);

async fn answers_follow_the_version() {
    let server = with_busybox().await;
    let body = json!({"image": "busybox", "name": "box", "Cmd": null, "HostConfig": {"Hat": 1, "Annotations": {"a": "b"}}});
    let created = send(&server, "POST /containers/create?name=box", body).await;
    let ignored = ["name", "HostConfig.Hat"].map(|it| format!("unknown field `{it}` was ignored"));
    assert_eq!(created["Warnings"], json!(ignored));
    for (path, field, with, without) in [
        ("/containers/json?all=1", "/0/Health/Status", 52, 51),
        (
            r#"/containers/json?all=1&filters={"annotation":["a=b"]}"#,
            "/0/HostConfig/Annotations",
            46,
            45,
        ),
        ("/containers//box/json", "/Config/OnBuild", 51, 52),
        (r#"/events?until=0s&filters={"container":["box"]}"#, "/from", 51, 52),
        ("/info", "/RuncCommit/Expected", 48, 49),
        ("/system/df?verbose=1", "/ImageUsage/Items/0/SharedSize", 52, 51),
        ("/system/df?verbose=1", "/Containers/0/SizeRw", 51, 52),
    ] {
        for minor in [with, without] {
            let answer = ask(&server, &format!("GET /v1.{minor}{path}")).await;
            assert_eq!(answer.pointer(field).is_some(), minor == with, "1.{minor}: {answer}");
        }
    }
    assert_eq!(ask(&server, "GET /plugins").await, json!([]));
    assert_eq!(server.request("PUT", "/volumes/data?version=1", "{}").await.0, 503);
    assert_eq!(ask(&server, "POST /containers/prune").await["ContainersDeleted"][0], created["Id"]);
    assert_eq!(ask(&server, "POST /containers/prune").await["ContainersDeleted"], Value::Null);
    server.stop().await;
}

async fn dockers_files_are_there_from_create_on() {
    let server = with_busybox().await;
    let script =
        "test -f /.dockerenv && test -e /etc/mtab && echo $HOME ${HOSTNAME-none} $(hostname)";
    let body = json!({
        "Image": "busybox", "Cmd": ["sh", "-c", script], "Env": ["HOME=", "BARE"], "WorkingDir": "/w/x/",
    });
    let id = send(&server, "POST /containers/create?name=box", body).await["Id"].take();
    let id = id.as_str().unwrap();
    let config = &ask(&server, "GET /containers/box/json").await["Config"];
    assert_eq!(
        [&config["Hostname"], &config["Env"][1], &config["WorkingDir"]],
        [&id[..12], "BARE", "/w/x"]
    );
    for path in ["/.dockerenv", "/etc/mtab", "/etc/hosts", "/etc/resolv.conf", "/w/x"] {
        ask(&server, &format!("HEAD /containers/box/archive?path={path}")).await;
    }
    assert_eq!(docker(&server, "start -a box").await, format!("/ {0} {0}", &id[..12]));
    // Locate the container's writable layer in the same way as cAdvisor does.
    let info = ask(&server, "GET /info").await;
    let root = info["DockerRootDir"].as_str().unwrap();
    let layer =
        std::fs::read_to_string(format!("{root}/image/overlay2/layerdb/mounts/{id}/mount-id"));
    let written = std::fs::read_dir(format!("{root}/overlay2/{}/diff", layer.unwrap())).unwrap();
    assert_eq!(written.map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["w"]);
    server.stop().await;
}

async fn restarts_end_waits_and_keep_containers() {
    let server = with_busybox().await;
    docker(&server, "run -d --name loop --restart always busybox false").await;
    assert_eq!(ask(&server, "POST /containers/loop/wait").await["StatusCode"], 1);
    assert_eq!(server.request("DELETE", "/containers/loop", "").await.0, 409);
    ask(&server, "POST /containers/loop/kill").await;
    assert_eq!(docker(&server, "inspect -f {{.State.Status}} loop").await, "exited");

    docker(&server, "run -d --name once --rm busybox sleep 1000").await;
    ask(&server, "POST /containers/once/restart?signal=KILL").await;
    let events = ask(&server, r#"GET /events?until=0s&filters={"container":["once"]}"#).await;
    let action = |line| serde_json::from_str::<Value>(line).unwrap()["Action"].take();
    let actions: Vec<_> = events.as_str().unwrap().lines().map(action).collect();
    assert_eq!(actions, ["create", "start", "kill", "die", "stop", "start", "restart"]);
    ask(&server, "POST /containers/once/kill").await;
    until(&server, "/containers/json?all=1", |rows| rows[0]["Names"][0] == "/loop").await;
    server.stop().await;
}

async fn a_running_container_is_observed() {
    let server = with_busybox().await;
    let check = json!({"Test": ["CMD-SHELL", "echo slow; sleep 9"], "Interval": 1_000_000, "Timeout": 300_000_000});
    let body = json!({"Image": "busybox", "Cmd": ["sleep", "1000"], "Healthcheck": check});
    send(&server, "POST /containers/create?name=box", body).await;
    let stats = "GET /containers/box/stats?stream=0&one-shot=1";
    assert_eq!(ask(&server, stats).await["memory_stats"], json!({}));
    assert_eq!(ask(&server, "GET /containers/json?all=1").await[0]["State"], "created");
    ask(&server, "POST /containers/box/start").await;
    assert_eq!(ask(&server, "GET /containers/json?all=1").await[0]["State"], "running");
    assert!(ask(&server, stats).await["memory_stats"]["stats"]["pgfault"].is_u64());
    ask(&server, "POST /containers/box/resize?h=1&w=1").await;
    let pid = ask(&server, "GET /containers/box/json").await["State"]["Pid"].to_string();
    let top =
        ask(&server, &format!("GET /containers/box/top?ps_args=-o+pid,user,args+-p{pid}")).await;
    assert_eq!(top["Processes"], json!([[pid, "root", "sleep 1000"]]));
    until(&server, "/containers/box/json", |it| {
        let mut probes = it["State"]["Health"]["Log"].as_array().unwrap().iter();
        probes.any(|probe| probe["Output"] == "Health check exceeded timeout (300ms): slow\n")
    })
    .await;
    // The exec's terminal must have the requested size from the start. The output is multiplexed,
    // because the client has not asked for raw output.
    let exec = json!({"Cmd": ["stty", "size"], "Tty": true, "AttachStdout": true});
    let id = send(&server, "POST /containers/box/exec", exec).await["Id"].take();
    let start = format!("POST /exec/{}/start", id.as_str().unwrap());
    let output = send(&server, &start, json!({"ConsoleSize": [5, 7]})).await;
    assert!(
        output.as_str().is_some_and(|it| it.starts_with('\x01') && it.contains("5 7")),
        "{output}"
    );
    server.stop().await;
}

async fn a_web_socket_carries_both_ways() {
    let server = with_busybox().await;
    let body =
        json!({"Image": "busybox", "OpenStdin": true, "Cmd": ["sh", "-c", "read x; echo $x$x"]});
    send(&server, "POST /containers/create?name=box", body).await;
    ask(&server, "POST /containers/box/start").await;
    let mut socket = UnixStream::connect(server.socket()).await.unwrap();
    let request = b"GET /containers/box/attach/ws?stream=1&stdin=1&stdout=1 HTTP/1.1\r\nConnection: Upgrade\r\n\
        Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    socket.write_all(request).await.unwrap();
    let mut answer = vec![socket.read_u8().await.unwrap()];
    socket.write_all(b"\x89\x80\0\0\0\0\x81\x83\x20\x20\0\0HI\n").await.unwrap();
    tokio::time::timeout(WAIT_MAX, socket.read_to_end(&mut answer)).await.unwrap().unwrap();
    let shown = answer.escape_ascii().to_string();
    assert!(shown.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{shown}");
    assert!(answer.ends_with(b"\r\n\r\n\x8a\0\x82\x05hihi\n\x88\x02\x03\xe8"), "{shown}");
    server.stop().await;
}

async fn texts_may_be_long_and_in_any_script() {
    let server = with_busybox().await;
    let name = "n".repeat(4096);
    let text = "魚群/рыба/سمك/🐟";
    let labels = json!({ text: text, "": "\0\"\n", "long": text.repeat(20_000) });
    let body = json!({
        "Image": "busybox", "Labels": labels, "WorkingDir": format!("/{text}"), "Env": [format!("A={text}")],
        "Cmd": ["sh", "-c", "echo $A $PWD"],
    });
    send(&server, &format!("POST /containers/create?name={name}"), body).await;
    assert_eq!(docker(&server, &format!("start -a {name}")).await, format!("{text} /{text}"));
    assert!(ask(&server, "GET /containers/json?all=1").await[0]["Labels"] == labels);
    let found =
        docker(&server, &format!("ps -a --format {{{{.Names}}}} -f label={text}={text}")).await;
    assert_eq!(found, name);
    for (new, told) in
        [("魚群", "Invalid container name (魚群)"), (&name.repeat(2), "longer than 4096")]
    {
        let refusal = server.docker_refused(clients()[0], &["rename", &name, new]).await;
        assert!(refusal.contains(told), "{refusal}");
    }
    server.stop().await;
}

async fn with_busybox() -> Server {
    let server = Server::start(FakeCluster::default()).await;
    server.import_busybox().await;
    server
}

async fn docker(server: &Server, line: &str) -> String {
    server.docker_ok(clients()[0], &line.split_whitespace().collect::<Vec<_>>()).await
}

async fn ask(server: &Server, line: &str) -> Value {
    send(server, line, Value::Null).await
}

/// Sends `METHOD PATH`, which must succeed.
async fn send(server: &Server, line: &str, body: Value) -> Value {
    let line = line.replace('"', "%22");
    let (method, path) = line.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, answer) =
        tokio::time::timeout(WAIT_MAX, server.request(method, path, body)).await.unwrap();
    assert!(status < 300, "{line}: {status} {answer}");
    answer
}

async fn until(server: &Server, path: &str, holds: fn(&Value) -> bool) {
    let start = Instant::now();
    while let Some(seen) = Some(server.request("GET", path, "").await.1).filter(|it| !holds(it)) {
        assert!(start.elapsed() < WAIT_MAX, "{path}: {seen}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
