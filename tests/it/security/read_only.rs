//! Callers that may not write. The read-only socket shows what discovery needs, and nothing that
//! may hold a password. The read-only dashboard also shows environments and logs, but nothing about
//! the data of a secret. The file of `shoal doctor --report` shows less than either, not even
//! labels.

use crate::harness::socket::{request_at, request_with};
use crate::harness::{TestCluster, eventually, script, with_cluster, with_hosts};
use crate::monitoring::doctor::bug_report;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Generated from the route table, so a new route is tried without a change here.
const PERMISSIONS: &str = include_str!("../../../docs/reference/permissions.md");
const PASSWORD: &str = "hunter2";

const OBJECTS: &str = script!("read_only.sh", "make_objects");

/// Daemon flags that contain a password, and the marker `sesame` in the places that a read-only
/// caller may see.
const DAEMON_FLAGS: [&str; 4] =
    ["--http-proxy", "http://sesame:hunter2@127.0.0.1:1", "--label", "key=sesame"];

const MORE_OBJECTS: &str = script!("read_only.sh", "make_more_objects");

/// Checks that a bug report names the objects, and has none of the passwords, tokens and keys, also
/// not in Base64.
async fn check_bug_report(test: &TestCluster) {
    test.shoal_script(MORE_OBJECTS).await;
    let mut secrets = vec![PASSWORD.to_owned(), "sesame".to_owned()];
    for command in ["join-token -q manager", "join-token -q worker", "swarm unlock-key -q"] {
        secrets.push(test.shoal("manager1", command).await.trim().to_owned());
    }
    let report = bug_report(test, "manager1").await;
    assert!(!report.contains("Missing:"), "{report}");
    let shown = "has-http-proxy kind=backup_late state=failed failed-backup= has-basic-auth has-forward-auth \
        exec_start name=labelled name=released autolock=true";
    for word in shown.split_whitespace() {
        assert!(report.contains(word), "{word}: {report}");
    }
    for secret in secrets {
        // Base64 turns three bytes into four letters, so a text has three forms, depending on where
        // it begins.
        let encoded = (0..3).map(|skipped| {
            let rest = &secret.as_bytes()[skipped..];
            BASE64_STANDARD.encode(&rest[..rest.len() / 3 * 3])
        });
        for form in encoded.chain([secret.clone()]) {
            assert!(!report.contains(&form), "`{form}` of `{secret}`: {report}");
        }
    }
}

fn reader(test: &TestCluster) -> PathBuf {
    test.cluster().host("manager1").unwrap().socket().with_file_name("read-only/shoal.sock")
}

const SECRETS: &str = script!("read_only.sh", "make_secrets");

#[test]
fn root_a_read_only_dashboard_learns_nothing_about_a_secrets_data_on_any_route() {
    with_cluster(1, 0, async |test| {
        test.shoal_script(SECRETS).await;
        let socket = test.cluster().host("manager1").unwrap().socket();
        let ask = |line: &str, body: &str| {
            request_with(&socket, line, "Shoal-Limit: read-only\r\n", body)
        };
        let container =
            test.shoal("manager1", "ps -qf label=com.docker.swarm.service.name=web").await;
        let task = test.shoal("manager1", "svc ps -q web").await;
        // Strings that would reveal a secret: its data, plain and in Base64, the start of its
        // SHA-256, and the position of the error in `backup`.
        let markers = ["sesame", &BASE64_STANDARD.encode("sesame"), "d0c04f4b1951", "line 2"];
        // Skip the routes that would block on a registry, or until a container exits.
        let waits = |route: &str| {
            ["/distribution/", "/search", "/registry/", "/wait"]
                .iter()
                .any(|part| route.contains(part))
        };
        for (route, permission) in routes().filter(|(route, _)| !waits(route)) {
            let body =
                if route.ends_with("/plan/drain") { r#"{"Nodes":["manager1"]}"# } else { "{}" };
            for name in ["web", "filled", "web_pw", "manager1", container.trim(), task.trim()] {
                let line = request_line(route, name);
                let (status, text) = ask(&line, body);
                let is_allowed = matches!(permission, "read" | "read sensitive");
                assert_eq!(status != 403, is_allowed, "{line}: {status} {text}");
                assert!(markers.iter().all(|marker| !text.contains(marker)), "{line}: {text}");
            }
        }

        // A caller with write access can tell from a plan whether a guess at a secret is right, and
        // can see the secret's length. The dashboard must get the same answer to a right and a
        // wrong guess.
        let plan = |guess: &str| {
            let container = r#"{"Image":"busybox","Secrets":[{"SecretName":"web","File":{"Name":"web"}}],"Configs":[{"ConfigName":"web","File":{"Name":"web"}}]}"#;
            format!(
                r#"{{"Services":[{{"Name":"spy","Labels":{{"guess":"{guess}"}},"TaskTemplate":{{"ContainerSpec":{container}}}}}]}}"#
            )
        };
        let line = "POST /shoal/v1/plan";
        let answers = ["s", "t"].map(|guess| request_at(&socket, line, plan(guess)));
        assert_eq!([answers[0].0, answers[1].0], [400, 200], "{answers:?}");
        assert_eq!(ask(line, &plan("s")), ask(line, &plan("t")));
        let size = format!("HEAD /containers/{}/archive?path=/run/secrets/web", container.trim());
        assert_eq!([request_at(&socket, &size, "").0, ask(&size, "").0], [200, 403]);
    });
}

/// Each route of HTTP, with its permission.
fn routes() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = PERMISSIONS.lines().filter_map(|line| line.strip_prefix("| `"));
    let rows = rows.map(|row| row.split_once("` | ").unwrap());
    let rows = rows.map(|(route, rest)| (route, rest.split(" |").next().unwrap()));
    rows.filter(|(route, _)| route.contains(" /"))
}

/// A request for a row of the table, with `name` in each placeholder, and a query that ends a
/// stream.
fn request_line(route: &str, name: &str) -> String {
    let (method, path) = route.split_once(' ').unwrap();
    let segments =
        path.split('/').map(|segment| if segment.starts_with('{') { name } else { segment });
    let query = match path {
        "/events" => "?since=1&until=0s",
        "/containers/json" => "?all=1",
        "/containers/{id}/stats" => "?stream=0&one-shot=1",
        "/containers/{id}/logs" | "/services/{id}/logs" | "/tasks/{id}/logs" => {
            "?stdout=1&stderr=1"
        }
        "/shoal/v1/stacks/{name}/content" | "/shoal/v1/stacks/{name}/build-log" => "?version=1",
        _ => "",
    };
    let method = if method == "*" { "PATCH" } else { method };
    format!("{method} {}{query}", segments.collect::<Vec<_>>().join("/"))
}

#[test]
fn root_any_user_of_a_container_can_read_through_the_mounted_socket_also_after_a_restart() {
    with_cluster(1, 0, async |test| {
        let socket = reader(test);
        let run = format!(
            "run -d --name probe --stop-signal KILL -v {}:/api busybox sleep 600",
            socket.display()
        );
        test.shoal("manager1", &run).await;
        test.cluster_mut().host_mut("manager1").unwrap().stop_daemon().await.unwrap();
        test.cluster_mut().restart_daemon("manager1").await.unwrap();
        let pid = test.shoal("manager1", "inspect -f {{.State.Pid}} probe").await;
        let pid = pid.trim();
        // The process's descriptor gives access to the container's file, bypassing the directory
        // that protects it on the host.
        let script = format!(
            "pid={pid} folder={}{steps}",
            socket.parent().unwrap().display(),
            steps = script!("read_only.sh", "read_as_nobody")
        );
        let host = test.cluster().host("manager1").unwrap();
        assert_eq!(host.run(["sh", "-ec", &script]).await.unwrap(), "OK\n403\nclosed\n750\n");
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_no_password_reaches_a_reader_on_any_route_or_a_bug_report() {
        with_hosts(1, 0, &DAEMON_FLAGS, async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(1).await;
            test.shoal_script(OBJECTS).await;
            let reader = reader(test);
            let admin = test.cluster().host("manager1").unwrap().socket();
            let token = test.shoal("manager1", "join-token -q manager").await;
            let secrets =
                [PASSWORD, &BASE64_STANDARD.encode("hunter2\n"), token.trim()].map(str::to_owned);
            let has_secret = |text: &str| secrets.iter().any(|secret| text.contains(secret));
            let task = test.shoal("manager1", "svc ps -q broken").await;
            let names = ["web", "broken", "web-data", "manager1", task.lines().next().unwrap()];
            let mut redacted = BTreeSet::new();
            for (route, permission) in routes() {
                for name in names {
                    let line = request_line(route, name);
                    let (status, text) = request_at(&reader, &line, "");
                    assert_eq!(status == 403, permission != "read", "{line}: {status} {text}");
                    assert!(
                        !matches!(status, 500 | 503) && !has_secret(&text),
                        "{line}: {status} {text}"
                    );
                    if permission == "read" && has_secret(&request_at(&admin, &line, "").1) {
                        redacted.insert(route);
                    }
                }
            }
            // The main socket shows the password on these routes, so its absence above was no
            // accident.
            let expected = "/configs /configs/{id} /containers/json /containers/{id}/json /events /services \
                /services/{id} /shoal/v1/certificates /shoal/v1/routes /shoal/v1/status /shoal/v1/status/watch \
                /shoal/v1/volumes /shoal/v1/volumes/{name} /shoal/v1/watch /tasks /tasks/{id} /volumes /volumes/{name}";
            for path in expected.split_whitespace() {
                assert!(redacted.contains(format!("GET {path}").as_str()), "{path}: {redacted:?}");
            }
            let file = request_at(&admin, "GET /shoal/v1/stacks/web/content?version=1", "").1;
            assert!(has_secret(&file), "the stored file lacks its comment: {file}");
            let guess = r#"GET /events?since=1&until=0s&filters={"event":["exec_start:%20echo%20hunter2"]}"#;
            assert!(has_secret(&request_at(&admin, guess, "").1));
            assert_eq!(request_at(&reader, guess, ""), (200, String::new()));
            // A right guess in an event filter must not be detectable by pushing another event out
            // of the `tail` either.
            let tail = |guess: &str| {
                let filters = format!(
                    r#"{{"event":["exec_start:%20{guess}","create"],"container":["web"]}}"#
                );
                request_at(&reader, &format!("GET /shoal/v1/events?tail=1&filters={filters}"), "")
            };
            assert!(tail("wrong").1.contains("create"), "{:?}", tail("wrong"));
            assert_eq!(tail("echo"), tail("wrong"));
            check_bug_report(test).await;
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn root_traefik_and_prometheus_discover_containers_and_services_through_the_read_only_socket() {
        with_cluster(1, 0, async |test| {
            let objects = r#"
                docker network create -d overlay net
                docker run -d --name plain --stop-signal KILL --expose 81 -l traefik.enable=true busybox sleep 600
                shoal svc create --name web --stop-signal KILL --network net -l traefik.enable=true \
                    -l traefik.http.services.web.loadbalancer.server.port=82 busybox sleep 600
            "#;
            test.shoal_script(objects).await;
            let host = test.cluster().host("manager1").unwrap();
            let dir = test.dir().display();
            let api = format!("unix://{}", reader(test).display());
            let found = format!("{{host: '{api}', refresh_interval: 1s");
            let jobs = ["nodes", "services", "tasks"].map(|role| {
                format!(
                    "- {{job_name: {role}, dockerswarm_sd_configs: [{found}, role: {role}}}]}}\n"
                )
            });
            let config = format!(
                "scrape_configs:\n{}- {{job_name: plain, docker_sd_configs: [{found}}}]}}\n",
                jobs.concat()
            );
            std::fs::write(test.dir().join("prometheus.yml"), config).unwrap();
            let prometheus =
                std::env::var("SHOAL_PROMETHEUS").unwrap_or_else(|_| "prometheus".into());
            let lines = [
                format!(
                    "{prometheus} --config.file={dir}/prometheus.yml --storage.tsdb.path={dir}/metrics"
                ),
                format!(
                    "traefik --api.insecure --global.checknewversion=false --providers.docker.endpoint={api} \
                     --providers.docker.exposedbydefault=false --providers.swarm.endpoint={api}"
                ),
            ];
            let start =
                |line: &String| host.command(line.split(' ')).kill_on_drop(true).spawn().unwrap();
            let _running = lines.each_ref().map(start);
            let jobs = ["nodes", "services", "tasks", "plain"]
                .map(|job| format!(r#""scrapePool":"{job}""#));
            let servers = [r#":81":"UP""#, r#":82":"UP""#].map(str::to_owned);
            for (url, wanted) in
                [("9090/api/v1/targets", &jobs[..]), ("8080/api/rawdata", &servers[..])]
            {
                eventually(&format!("{url} has {wanted:?}"), async || {
                    let url = format!("http://127.0.0.1:{url}");
                    let text = host
                        .run(["curl", "-s", "--noproxy", "*", &url])
                        .await
                        .map_err(|err| err.to_string())?;
                    if wanted.iter().all(|it| text.contains(it)) { Ok(()) } else { Err(text) }
                })
                .await;
            }
        });
    }
}
