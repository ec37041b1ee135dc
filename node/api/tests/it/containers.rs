//! Container operations by Docker's own clients.

use crate::cluster::FakeCluster;
use crate::harness::{Server, clients};
use crate::shared::{Test, block_on};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

pub(crate) const TESTS: &[Test] = &[
    ("containers::docker_clients_run_containers", || block_on(docker_clients_run_containers())),
    ("containers::what_goes_in_comes_out", || block_on(what_goes_in_comes_out())),
    ("containers::execs_that_are_over_at_once_have_a_code", || {
        block_on(execs_that_are_over_at_once_have_a_code())
    }),
    ("containers::an_error_is_heard_by_a_client_that_still_sends", || {
        block_on(an_error_is_heard_by_a_client_that_still_sends())
    }),
    ("containers::followers_that_hang_up_are_let_go", || {
        block_on(followers_that_hang_up_are_let_go())
    }),
    ("containers::requests_are_taken_as_docker_takes_them", || {
        block_on(requests_are_taken_as_docker_takes_them())
    }),
];

#[expect(clippy::too_many_lines, reason = "one client's day, command by command")]
async fn docker_clients_run_containers() {
    let server = Server::start(FakeCluster::default()).await;
    server.import_busybox().await;
    for client in clients() {
        let run = ["run", "--rm", "busybox", "echo", "hello"];
        assert_eq!(server.docker_ok(client, &run).await, "hello");
        let failing = server
            .docker(client, &["run", "--rm", "busybox", "sh", "-c", "echo bad >&2; exit 7"])
            .await;
        assert_eq!(failing.status.code(), Some(7));
        assert_eq!(String::from_utf8_lossy(&failing.stderr), "bad\n");
        let missing = server.docker(client, &["run", "--rm", "busybox", "nothing-like-that"]).await;
        assert_eq!(missing.status.code(), Some(127), "{missing:?}");

        server
            .docker_ok(
                client,
                &[
                    "run",
                    "-d",
                    "--name",
                    "box",
                    "--label",
                    "a=b",
                    "busybox",
                    "sh",
                    "-c",
                    "echo one; echo two >&2; exec sleep 1000",
                ],
            )
            .await;
        let rows = server.docker_ok(
            client,
            &["ps", "--filter", "label=a=b", "--format", "{{.Names}} {{.Image}} {{.State}}"],
        );
        assert_eq!(rows.await, "box busybox running");
        let exec = server.docker(client, &["exec", "box", "sh", "-c", "id -u; exit 3"]).await;
        assert_eq!(
            (exec.status.code(), String::from_utf8_lossy(&exec.stdout).as_ref()),
            (Some(3), "0\n")
        );
        let logs = server.docker(client, &["logs", "box"]).await;
        assert_eq!(String::from_utf8_lossy(&logs.stdout), "one\n");
        assert_eq!(String::from_utf8_lossy(&logs.stderr), "two\n");
        let tail = server.docker(client, &["logs", "--tail", "1", "-t", "box"]).await;
        assert!(String::from_utf8_lossy(&tail.stderr).ends_with("Z two\n"), "{tail:?}");
        let inspected = server.docker_ok(
            client,
            &[
                "inspect",
                "-f",
                "{{.State.Running}} {{.HostConfig.NetworkMode}} {{json .Config.Cmd}}",
                "box",
            ],
        );
        assert!(inspected.await.starts_with("true "), "inspect");
        let top = server.docker_ok(client, &["top", "box"]).await;
        assert!(top.contains("sleep 1000"), "{top}");
        let stats = server
            .docker_ok(client, &["stats", "--no-stream", "--format", "{{.PIDs}}", "box"])
            .await;
        assert_eq!(stats, "1");
        server.docker_ok(client, &["rename", "box", "other"]).await;
        server.docker_ok(client, &["stop", "-t", "1", "other"]).await;
        let taken = server.docker_refused(client, &["create", "--name", "other", "busybox"]).await;
        assert!(taken.contains("is already in use by container"), "{taken}");
        server.docker_ok(client, &["rm", "other"]).await;

        server.docker_ok(client, &["tag", "busybox", "local/other:1"]).await;
        let images =
            server.docker_ok(client, &["images", "--format", "{{.Repository}}:{{.Tag}}"]).await;
        assert!(images.contains("local/other:1") && images.contains("busybox:latest"), "{images}");
        assert!(
            server
                .docker_ok(client, &["rmi", "local/other:1"])
                .await
                .contains("Untagged: local/other:1")
        );
        let history = server.docker_ok(client, &["history", "-q", "busybox"]).await;
        assert!(!history.is_empty());
    }
    server.stop().await;
}

async fn what_goes_in_comes_out() {
    let server = Server::start(FakeCluster::default()).await;
    server.import_busybox().await;
    for client in clients() {
        let script = format!("printf 'in and out' | {client} run --rm -i busybox cat");
        let piped = server.docker_shell(&script).await;
        assert_eq!(piped, "in and out");
        // A reader that pauses still receives all output, whether the output is larger than all
        // buffers or its container has already been removed.
        for size in ["8000000", "300000"] {
            let script = format!(
                "{client} run --rm busybox busybox head -c {size} /dev/zero | (sleep 3; wc -c)"
            );
            assert_eq!(server.docker_shell(&script).await.trim(), size);
        }
        server.docker_ok(client, &["create", "--name", "cp", "busybox", "true"]).await;
        let copied = format!(
            "echo content > $DOCKER_CONFIG/f && {client} cp $DOCKER_CONFIG/f cp:/f && {client} cp cp:/f - | tar xOf -"
        );
        assert_eq!(server.docker_shell(&copied).await, "content\n");
        server.docker_ok(client, &["rm", "cp"]).await;
    }
    server.stop().await;
}

async fn requests_are_taken_as_docker_takes_them() {
    let server = Server::start(FakeCluster::default()).await;
    server.import_busybox().await;
    let client = &clients()[0];
    let run = async |line: &str| {
        let args: Vec<_> = line.split_whitespace().collect();
        server.docker_ok(client, &args).await
    };
    let own = nix::unistd::gethostname().unwrap();
    let shown = run("run --rm --network host busybox hostname").await;
    assert_eq!(shown, own.to_str().unwrap());
    let path = "/proc/sys/net/ipv4/ip_unprivileged_port_start";
    assert_eq!(run(&format!("run --rm busybox cat {path}")).await, "0");
    let sized = r#"{"Image":"busybox","Tty":true,"Cmd":["stty","size"],"HostConfig":{"ConsoleSize":[33,99]}}"#;
    let (status, output) = server.request("POST", "/containers/create?name=sized", sized).await;
    assert_eq!(status, 201, "{output}");
    run("start sized").await;
    run("wait sized").await;
    assert_eq!(run("logs sized").await, "33 99");
    let size = run("ps -as --format {{.Size}}").await;
    assert!(!size.contains("virtual 0B"), "{size}");
    run("tag busybox other:1").await;
    let names = "images --format {{.Repository}}:{{.Tag}} other";
    assert_eq!(run(names).await, "other:1");
    for (line, told) in [
        ("diff nosuch", "No such container"),
        ("run --health-cmd x --health-interval 1us busybox", "1ms"),
        ("run --network container:nosuch busybox", "No such container"),
        ("run --volumes-from nosuch busybox", "No such container"),
        ("run --userns private busybox", "user"),
    ] {
        let args: Vec<_> = line.split_whitespace().collect();
        let output = server.docker_refused(client, &args).await;
        assert!(output.contains(told) && !output.contains("Unable to find"), "{line}: {output}");
    }
    run("system prune -f").await;
    server.stop().await;
}

async fn execs_that_are_over_at_once_have_a_code() {
    let server = Server::start(FakeCluster::default()).await;
    server.import_busybox().await;
    let client = &clients()[0];
    let run = ["run", "-d", "--name", "box", "busybox", "sleep", "1000"];
    server.docker_ok(client, &run).await;
    for _ in 0..20 {
        let create = r#"{"Tty":true,"AttachStdout":true,"Cmd":["true"]}"#;
        let path = "/containers/box/exec";
        let (_, exec) = server.request("POST", path, create).await;
        let path = format!("/exec/{}/start", exec["Id"].as_str().unwrap());
        let start = r#"{"Tty":true,"ConsoleSize":[24,80]}"#;
        let (status, printed) = server.request("POST", &path, start).await;
        assert_eq!(status, 200, "{printed}");
    }
    let nobody = ["exec", "-u", "nouser", "box", "true"];
    let output = server.docker(client, &nobody).await;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(printed.contains("unable to find user nouser"), "{printed}");
    server.docker_ok(client, &["rm", "-f", "box"]).await;
    server.stop().await;
}

async fn an_error_is_heard_by_a_client_that_still_sends() {
    let server = Server::start(FakeCluster::default()).await;
    for client in clients() {
        for (line, told) in [("load", "archive"), ("import -c 'NOSUCH x' -", "NOSUCH")] {
            let script = format!("head -c 20M /dev/zero | {client} {line} 2>&1 || true");
            let output = server.docker_shell(&script).await;
            assert!(output.contains(told) && !output.contains("pipe"), "{output}");
        }
    }
    // Simulate a client on a slow link. It gets a response long before it has sent its whole body,
    // and its later writes must still succeed.
    let mut slow = tokio::net::UnixStream::connect(server.socket()).await.unwrap();
    let head = "POST /nowhere HTTP/1.1\r\nHost: shoal\r\nContent-Length: 100000000\r\n\r\n";
    slow.write_all(head.as_bytes()).await.unwrap();
    let (mut status, pause) = ([0_u8; 12], std::time::Duration::from_millis(100));
    while tokio::time::timeout(pause, slow.read_exact(&mut status)).await.is_err() {
        slow.write_all(b"x").await.unwrap();
    }
    assert_eq!(&status, b"HTTP/1.1 404");
    slow.write_all(&vec![0; 4 << 20]).await.unwrap();
    drop(slow);
    server.stop().await;
}

const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(20);

/// Returns the number of open file descriptors of this process, in which the server runs.
fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}

async fn followers_that_hang_up_are_let_go() {
    const CLIENTS: usize = 5;
    let server = Server::start(FakeCluster::default()).await;
    server.import_busybox().await;
    let client = &clients()[0];
    let quiet = ["run", "-d", "--name", "quiet", "busybox", "sh", "-c"];
    let script = "echo ready; sleep 1000";
    server.docker_ok(client, &[&quiet[..], &[script]].concat()).await;
    let before = descriptors();
    for _ in 0..CLIENTS {
        // Run `logs -f` in the background, and kill it once it has printed something, because it
        // would otherwise never exit.
        let line = format!(
            "out=$(mktemp); {client} logs -f quiet >$out & \
             for i in $(seq 600); do [ -s $out ] && break; sleep 0.05; done; \
             kill $!; wait; cat $out; rm $out"
        );
        assert_eq!(server.docker_shell(&line).await, "ready\n");
        server.docker_shell(&format!("timeout -s KILL 0.5 {client} attach quiet || true")).await;
    }
    let start = std::time::Instant::now();
    // Allow a few extra descriptors, because the engine may open some of its own in the meantime. A
    // leak would leave one open for each client.
    while descriptors() >= before + CLIENTS {
        let seen = descriptors();
        assert!(start.elapsed() < WAIT_MAX, "{before} at first, {seen} now");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    server.docker_ok(client, &["rm", "-f", "quiet"]).await;
    server.stop().await;
}
