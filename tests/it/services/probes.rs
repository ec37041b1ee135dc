//! Readiness takes a task out of rotation, and only liveness restarts it.

use crate::harness::spaces::{Space, vips};
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::networks::overlay::{WHO, container_on};
use hyper::body::Bytes;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// Flags for a readiness probe that runs often, with a timeout that is long enough for a busy
/// machine.
const READINESS: &str = "--readiness-interval 100ms --readiness-timeout 20s";

/// Makes a service, and does not wait for it.
async fn create(test: &TestCluster, flags: &str, script: &str) {
    let words =
        ["svc", "create", "-d", "--stop-signal", "KILL"].into_iter().chain(flags.split(' '));
    let words = words.chain(["busybox", "sh", "-c", script]);
    test.cluster().host("manager1").unwrap().shoal(words).await.unwrap();
}

/// Waits until `svc ps` shows these rows, each as `NAME STATE ERROR`.
async fn shows(test: &TestCluster, services: &str, expected: &[&str]) {
    let line = format!(
        "svc ps {services} --no-trunc -f desired-state=running --format {{{{.Name}}}}|{{{{.CurrentState}}}}|{{{{.Error}}}}"
    );
    eventually(&format!("{expected:?}"), async || {
        let shown = test.shoal("manager1", &line).await;
        let rows = shown.lines().map(|row| {
            let columns: Vec<_> = row.split('|').collect();
            let state = columns[1].split(' ').next().unwrap();
            format!("{} {state} {}", columns[0], columns[2].trim_matches('"')).trim_end().to_owned()
        });
        if rows.eq(expected.iter().copied()) { Ok(()) } else { Err(shown) }
    })
    .await;
}

#[test]
fn root_task_is_in_rotation_only_while_it_is_ready() {
    with_cluster(1, 2, async |test| {
        test.shoal("manager1", "network create -d overlay --ipv6 net").await;
        create(test, "--name client --network net --constraint node.role==manager", "sleep 600")
            .await;
        let flags = "--name web --replicas 2 --network net -p 80:8080 --hostname slot{{.Task.Slot}} \
                     --constraint node.role==worker --readiness http:8080/ready";
        create(test, &format!("{flags} {READINESS}"), WHO).await;
        let unready = |slot| format!("web.{slot} Starting not ready: HTTP status 404");
        shows(test, "client web", &["client.1 Running", &unready(1), &unready(2)]).await;
        let client =
            Space::of_container(test, "manager1", &container_on(test, "manager1", "client").await);
        let outside = Space::of_host(test, "manager1");
        let published = SocketAddr::new(test.cluster().host("worker1").unwrap().address.into(), 80);
        let ways = [(&client, vips(test, "web").await.at(8080)[0]), (&outside, published)];
        let serve = async |slots: &[&str]| {
            eventually(&format!("only {slots:?} are in rotation"), async || {
                for (space, place) in ways {
                    let answers = (0..24).map(|_| space.ask(place).map(|answer| answer.by));
                    let seen = answers.collect::<Result<BTreeSet<_>, _>>()?;
                    if !seen.iter().eq(slots) {
                        return Err(format!("{place}: {seen:?}"));
                    }
                }
                let found =
                    test.try_shoal("manager1", "svc exec client nslookup -type=a tasks.web.").await;
                let found = found.map_err(|err| err.to_string())?;
                if found.matches("Name:").count() == slots.len() { Ok(()) } else { Err(found) }
            })
            .await;
        };
        let containers =
            async || [test.shoal("worker1", "ps -aq").await, test.shoal("worker2", "ps -aq").await];
        let before = containers().await;
        test.shoal("manager1", "svc exec web.1 touch /www/ready").await;
        serve(&["slot1"]).await;
        test.shoal("manager1", "svc exec web.2 touch /www/ready").await;
        serve(&["slot1", "slot2"]).await;
        test.shoal("manager1", "svc exec web.1 rm /www/ready").await;
        serve(&["slot2"]).await;
        shows(test, "web", &[&unready(1), "web.2 Running"]).await;
        assert_eq!(containers().await, before);
    });
}

#[test]
fn root_update_waits_for_readiness_and_only_liveness_restarts() {
    with_cluster(1, 1, async |test| {
        let script = r#"
            docker service create -d --no-resolve-image --name app --replicas 2 --stop-signal KILL --update-monitor 1ms \
                -l 'shoal.readiness=cmd:sh -c "test $V = 1 || cat /ready"' -l shoal.readiness.interval=100ms \
                -l shoal.readiness.timeout=20s -l shoal.liveness=tcp:7 -l shoal.liveness.interval=100ms \
                --health-cmd false --health-interval 50ms --health-retries 1 \
                -e V=1 busybox nc -ll -p 7 -e cat
        "#;
        test.docker_script(script).await;
        shows(test, "app", &["app.1 Running", "app.2 Running"]).await;
        // A change of the flags is an update too, and keeps the other settings.
        test.shoal("manager1", "svc update -d --env-add V=2 --readiness-retries 1 app").await;
        let unready = "app.1 Starting not ready: the probe's exit code is 1: cat: can't open '/ready': No such file or directory";
        shows(test, "app", &[unready, "app.2 Running"]).await;
        assert_eq!(test.shoal("manager1", "svc exec app.2 env").await.matches("V=1").count(), 1);
        test.shoal("manager1", "svc exec app.1 touch /ready").await;
        shows(test, "app", &["app.1 Running", &unready.replace("app.1", "app.2")]).await;
        // The health check fails all the time, but must not affect the tasks.
        let errors = test.shoal("manager1", "svc ps app --no-trunc --format {{.Error}}").await;
        assert!(!errors.contains("unhealthy") && !errors.contains("liveness"), "{errors}");

        test.shoal_script("shoal svc exec app.2 touch /ready").await;
        shows(test, "app", &["app.1 Running", "app.2 Running"]).await;
        test.shoal(
            "manager1",
            "svc update -d --liveness none --readiness none --no-healthcheck app",
        )
        .await;
        assert!(
            !test
                .shoal("manager1", "svc inspect app --format {{.Spec.Labels}}")
                .await
                .contains("shoal.")
        );

        let flags =
            "--name dies --liveness tcp:7 --liveness-interval 100ms --liveness-start-period 10ms";
        create(test, flags, "sleep 600").await;
        eventually("it is restarted", async || {
            let shown = test.shoal("manager1", "svc ps dies --no-trunc --format {{.Error}}").await;
            if shown.matches("liveness probe failed: connection refused").count() > 1 {
                Ok(())
            } else {
                Err(shown)
            }
        })
        .await;
        for (flags, words) in [
            ("--readiness http://example.com/", "expected http:PORT[/PATH]"),
            ("--readiness-interval 1s", "set `shoal.readiness` too"),
            ("--liveness tcp:1 --liveness-timeout 1ms", "shoal.liveness.timeout"),
            ("--liveness tcp:1 -l shoal.liveness.period=1s", "shoal.liveness.period"),
        ] {
            let refusal = test.refused("manager1", &format!("svc create -d {flags} busybox")).await;
            assert!(refusal.contains(words), "{refusal}");
        }
    });
}

/// gRPC's health service, which reports `state` for the service `shop`.
async fn serve_health(listener: tokio::net::TcpListener, state: Arc<AtomicU8>) {
    let answer = async |stream| -> Result<(), h2::Error> {
        let mut connection = h2::server::handshake(stream).await?;
        while let Some((request, mut respond)) = connection.accept().await.transpose()? {
            let state = state.load(Ordering::Relaxed);
            shoal_spawn::spawn(async move {
                assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
                assert_eq!(
                    request.into_body().data().await.unwrap()?,
                    &b"\0\0\0\0\x06\x0a\x04shop"[..]
                );
                let mut body = respond.send_response(hyper::Response::new(()), false)?;
                body.send_data(Bytes::from(vec![0, 0, 0, 0, 2, 8, state]), false)?;
                body.send_trailers(
                    [("grpc-status".parse().unwrap(), 0.into())].into_iter().collect(),
                )
            });
        }
        Ok(())
    };
    while let Ok((stream, _)) = listener.accept().await {
        drop(answer(stream).await);
    }
}

#[test]
fn root_probes_stay_inside_the_container() {
    with_cluster(1, 1, async |test| {
        let node = test.cluster().host("worker1").unwrap().address;
        let trap = Space::of_host(test, "worker1").listen(9000);
        trap.set_nonblocking(true).unwrap();
        let redirect = format!(
            "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\necho Status: 302 Found\\necho Location: http://{node}:9000/\\necho\\n' \
             >/www/cgi-bin/go; chmod 755 /www/cgi-bin/go; exec httpd -f -p 80 -h /www"
        );
        for (name, check, script) in [
            ("endless", "http:80", "nc -ll -p 80 -e busybox yes HTTP/1.1 100 Continue"),
            ("grpc", "grpc:9000/shop", "sleep 600"),
            ("redirect", "http:80/cgi-bin/go", &redirect),
            (
                "stream",
                "http:80",
                "nc -ll -p 80 -e sh -c 'echo HTTP/1.1 200 OK; echo; exec cat /dev/zero'",
            ),
        ] {
            let flags = format!(
                "--name {name} --constraint node.role==worker --readiness {check} {READINESS}"
            );
            create(test, &flags, script).await;
        }
        let rows = [
            "endless.1 Starting not ready: no HTTP response",
            "grpc.1 Starting not ready: connection refused",
            "redirect.1 Running",
            "stream.1 Starting not ready: the HTTP response has more than 16 MiB",
        ];
        shows(test, "endless grpc redirect stream", &rows).await;

        let inside =
            Space::of_container(test, "worker1", &container_on(test, "worker1", "grpc").await);
        let listener = inside.listen(9000);
        let state = Arc::new(AtomicU8::new(1));
        listener.set_nonblocking(true).unwrap();
        shoal_spawn::spawn(serve_health(listener.try_into().unwrap(), Arc::clone(&state)));
        shows(test, "grpc", &["grpc.1 Running"]).await;
        state.store(2, Ordering::Relaxed);
        shows(test, "grpc", &["grpc.1 Starting not ready: gRPC: not serving"]).await;
        assert_eq!(trap.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    });
}

#[test]
fn root_a_program_that_refuses_localhost_is_probed_under_the_name_of_its_route() {
    with_cluster(1, 0, async |test| {
        // It serves only `shop.localhost` over HTTPS, and notes each request that it refuses.
        let site = r#"mkdir -p /www/cgi-bin; cat >/www/cgi-bin/up <<'END'
#!/bin/sh
if [ "$HTTP_X_FORWARDED_PROTO://$HTTP_HOST" = https://shop.localhost ]; then echo >>/served; echo 'HTTP/1.0 200 OK'
else echo $HTTP_HOST >>/refused; echo 'HTTP/1.0 400 Bad Request'; fi; echo
END
chmod 755 /www/cgi-bin/up; exec httpd -f -p 80 -h /www"#;
        for name in ["shop", "blog"] {
            let routes = format!("--route admin.{name}.localhost:81 --route {name}.localhost:80");
            let flags = format!("--name {name} {routes} --readiness http:80/cgi-bin/up");
            create(test, &format!("{flags} {READINESS}"), site).await;
        }
        let refused = "blog.1 Starting not ready: HTTP status 400, for `blog.localhost` as well as \
                       for `localhost`";
        shows(test, "blog shop", &[refused, "shop.1 Running"]).await;
        let script = "soon shoal svc exec shop sh -c 'test $(wc -l </served) -ge 5'
            is localhost:80 shoal svc exec shop cat /refused";
        test.shoal_script(script).await;
    });
}

#[test]
fn root_ready_task_stays_ready_through_a_restart_of_its_daemon() {
    with_cluster(1, 1, async |test| {
        test.allow_slow_restarts().await;
        // Once `/slow` exists the checks hang, so the tasks can count as ready only if the daemon
        // remembers their earlier results.
        let script = r#"
            create() { shoal svc create -d --stop-signal KILL --constraint node.role==worker "$@" busybox sleep 600; }
            check='test ! -e /slow || { touch /asked; sleep 600; }'
            create --name probed --readiness "cmd:sh -c '$check'" --readiness-interval 1h --readiness-timeout 1h
            create --name checked --health-cmd "$check" --health-interval 1h --health-timeout 1h \
                --health-start-period 1h --health-start-interval 50ms
        "#;
        test.shoal_script(script).await;
        let rows = ["checked.1 Running", "probed.1 Running"];
        shows(test, "checked probed", &rows).await;
        test.shoal_script("for name in checked probed; do shoal svc exec $name touch /slow; done")
            .await;
        test.cluster_mut().host_mut("worker1").unwrap().stop_daemon().await.unwrap();
        test.cluster_mut().restart_daemon("worker1").await.unwrap();
        // A node reports on its old tasks no later than on a new one. So once `later` runs, the
        // restarted daemon has reported on the old tasks too.
        create(test, "--name later --constraint node.role==worker", "sleep 600").await;
        shows(test, "later", &["later.1 Running"]).await;
        test.shoal_script(
            "for name in checked probed; do soon shoal svc exec $name test -e /asked; done",
        )
        .await;
        shows(test, "checked probed", &rows).await;
    });
}
