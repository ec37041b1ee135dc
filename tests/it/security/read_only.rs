//! Callers that may not write. The read-only socket shows what discovery needs, and nothing that may hold a password.
//! The read-only dashboard also shows environments and logs, but nothing about the data of a secret.
//! The file of `shoal doctor --report` shows less than either, not even labels.

use crate::harness::socket::{request_at, request_with};
use crate::harness::{TestCluster, eventually, with_cluster, with_hosts};
use crate::monitoring::doctor::bug_report;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Generated from the route table, so a new route is tried without a change here.
const PERMISSIONS: &str = include_str!("../../../docs/reference/permissions.md");
const PASSWORD: &str = "hunter2";

/// Puts the password into every place where users put one. Every object is called `web`.
const OBJECTS: &str = r#"
    echo hunter2 | docker secret create web -; echo hunter2 | docker config create web -
    docker network create -d overlay web
    docker volume create -o type=cifs -o device=//nas/share -o o=password=hunter2 web
    docker run -d --name web --stop-signal KILL -e KEY=hunter2 --log-opt tag=hunter2 --label shown=yes \
        --health-cmd 'echo hunter2' --health-interval 100ms busybox sh -c 'sleep 600 # hunter2'
    docker exec web echo hunter2
    docker run --name broken busybox hunter2 || true
    shoal svc create -d --name web --stop-signal KILL -e KEY=hunter2 --log-opt tag=hunter2 --log-driver json-file \
        --secret web --config web --network web --label shoal.readiness='cmd:echo hunter2' \
        --health-cmd 'echo hunter2' busybox sh -c 'sleep 600 # hunter2'
    shoal svc update -d --label-add shown=yes --route-add 'web.test:80,forward-auth=web:80/?key=hunter2,request-header=X-Key:hunter2' web
    shoal svc create -d --name broken --restart-condition none \
        --mount type=volume,src=data,dst=/data,volume-opt=type=tmpfs,volume-opt=device=hunter2 busybox hunter2
    echo RESTIC_PASSWORD=hunter2 | docker secret create backup -
    shoal svc create --name kept --stop-signal KILL --mount src=web-data,dst=/data busybox sleep 600
    shoal volume backup web-data --to $PWD/hunter2 --before 'echo hunter2; false' || true
    shoal cert config --directory https://127.0.0.1:1/hunter2
    shoal svc update -d --route-add web.example.com:80 web
    shoal svc create -d --name job --mode replicated-job --restart-condition none busybox /hunter2
    printf '# hunter2\nservices: {idle: {image: busybox, deploy: {replicas: 0}}}' | shoal stack deploy -d --resolve-image never -c - web
    quoted() { shoal status -a -f '{{range .Conditions}}{{.Kind}} {{.Quote}}{{println}}{{end}}' | grep -q "^$1 .*hunter2"; }
    for kind in backup_late job_failed replicas_missing certificate_not_renewed; do soon quoted $kind; done
    failed() { docker service ps --no-trunc broken | grep -q hunter2; }
    probed() { docker inspect --type container -f '{{json .State.Health}}' web | grep -q hunter2; }
    soon failed; soon probed
"#;

/// Flags of the daemon with a password, and with the word `sesame` where a reader may see it.
const DAEMON_FLAGS: [&str; 4] =
    ["--http-proxy", "http://sesame:hunter2@127.0.0.1:1", "--label", "key=sesame"];

/// Adds the places that a reader may see or can't ask for, and shows that the daemon repeats the markers.
const MORE_OBJECTS: &str = r#"
    shoal node update --label-add key=sesame manager1
    shoal svc update -d --label-add key=sesame --container-label-add key=sesame \
        --label-add 'traefik.http.middlewares.login.basicauth.users=me:$apr1$sesame' web
    echo 'me:$apr1$sesame' | docker secret create users -
    shoal svc update -d --route-add 'login.test:80,basic-auth=users,header=X-Key:sesame' web
    shoal alert add --quotes http://127.0.0.1:1/sesame
    echo 'services: {idle: {image: busybox, deploy: {replicas: 0}}}' |
        shoal stack deploy -d --resolve-image never --message sesame -c - released
    echo RESTIC_PASSWORD=sesame | docker secret create state -
    shoal swarm backup --secret state --to /dev/null/sesame || true
    shoal swarm update --autolock=true
    shoal doctor | grep sesame
    shoal events --since 1 --until 0s --filter type=stack | grep sesame
    # The report has only the latest events, so these come last.
    docker exec web echo hunter2; docker stop web
    docker run --name labelled --label key=sesame --label version=sesame --label signal=sesame busybox true
    docker volume create --label key=sesame labelled
    docker network create --label key=sesame labelled
"#;

/// Checks that a bug report names the objects, and has none of the passwords, tokens and keys, also not in Base64.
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
        // Base64 turns three bytes into four letters, so a text has three forms, depending on where it begins.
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

/// The data `sesame` in each kind of secret, and a template that fails in line 1 if a label has its first letter.
const SECRETS: &str = r#"
    printf sesame | docker secret create web -
    printf 'sesame {{.Task.Slot}}' | docker secret create --template-driver golang filled -
    printf '{{if eq (slice (secret "web") 0 1) (index .Service.Labels "guess")}}{{.No}}{{end}}' |
        docker config create --template-driver golang web -
    echo 'me:$apr1$sesame' | docker secret create users -
    echo RESTIC_PASSWORD=sesame | docker secret create backup -
    shoal svc create --name web --stop-signal KILL --secret web --secret filled --config web \
        --route web.test:80,basic-auth=users --mount src=web,dst=/data busybox sleep 600
    shoal volume backup web --to $PWD/repository --min-size 0
    printf 'RESTIC_PASSWORD=sesame\nsesame=sesame' | shoal secret update backup -
    shoal volume backup web || true
    echo '{services: {db: {image: busybox, command: sleep 600, stop_signal: KILL, secrets: [pw]}}, secrets: {pw: {content: sesame}}}' >stack.yaml
    shoal stack deploy -c stack.yaml web
    shoal svc exec web cat /run/secrets/web | grep -q sesame
"#;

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
        // The data, in Base64, the start of its SHA-256, and the place of the fault in `backup`.
        let markers = ["sesame", &BASE64_STANDARD.encode("sesame"), "d0c04f4b1951", "line 2"];
        // These would wait for a registry, or for the end of a container.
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

        // A writer can tell a right guess from a wrong one, and sees the length. The dashboard gets the same answer to both.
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

/// A request for a row of the table, with `name` in each placeholder, and a query that ends a stream.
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
        // The descriptor leads to the file that the container has, past the directory that guards it on the host.
        let script = format!(
            r#"
            exec 3</proc/{pid}/root/
            nobody() {{ setpriv --reuid 65534 --regid 65534 --clear-groups curl -s --unix-socket "$@"; }}
            nobody /proc/self/fd/3/api http://x/_ping; echo
            nobody /proc/self/fd/3/api -o /dev/null -w '%{{http_code}}\n' -X POST http://x/containers/probe/kill
            nobody /proc/self/fd/3/api --http2-prior-knowledge -X POST http://x/grpc.health.v1.Health/Check || echo closed
            stat -c %a {}
            "#,
            socket.parent().unwrap().display()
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
            // The main socket shows the password on these routes, so its absence above was no accident.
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
            // A right guess must not push another event out of the tail either.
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
