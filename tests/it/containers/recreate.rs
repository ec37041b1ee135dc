//! Tools recreate a container from its `inspect` output. An error halfway through would lose
//! the service.

use crate::harness::socket::request;
use crate::harness::{TestCluster, with_hosts};
use serde_json::{Value, json};

const HOST: &str = "manager1";
const SETTINGS: &str = "-p 8080:80 -v data:/data --tmpfs /scratch:size=1m --mount type=volume,src=more,dst=/more,ro \
    -m 64m --cpus 0.5 --pids-limit 50 --ulimit nofile=99 --cap-drop mknod --security-opt no-new-privileges --init \
    --restart on-failure:3 --health-cmd true --log-opt max-size=1m --dns 192.0.2.1 --add-host far:192.0.2.2 \
    -e A=b -e UNSET -l c=d -w /work --entrypoint= --stop-timeout 0";

#[test]
fn root_watchtower_renews_containers() {
    renews("v1.25", |api, old| {
        api("POST /containers/web/kill?signal=KILL", Value::Null);
        api("DELETE /containers/web?force=1", Value::Null);
        api("POST /containers/create?name=/web", creation(old));
        let (first, _) = networks(old).next().unwrap();
        api(
            &format!("POST /networks/{first}/disconnect"),
            json!({"Container": "web", "Force": true}),
        );
        for (name, endpoint) in networks(old) {
            api(
                &format!("POST /networks/{name}/connect"),
                json!({"Container": "web", "EndpointConfig": endpoint}),
            );
        }
        api("POST /containers/web/start", Value::Null);
    });
}

#[test]
fn root_portainer_recreates_containers() {
    renews("v1.57", |api, old| {
        let action = |endpoint: &Value, what| {
            format!("POST /networks/{}/{what}", endpoint["NetworkID"].as_str().unwrap())
        };
        api("POST /containers/web/stop", Value::Null);
        api("POST /containers/web/rename?name=/web-old", Value::Null);
        for (_, endpoint) in networks(old) {
            api(&action(endpoint, "disconnect"), json!({"Container": old["Id"], "Force": true}));
        }
        api("POST /containers/create?name=/web", creation(old));
        for (_, endpoint) in networks(old).skip(1) {
            api(
                &action(endpoint, "connect"),
                json!({"Container": "web", "EndpointConfig": endpoint}),
            );
        }
        api("POST /containers/web/start", Value::Null);
        api("DELETE /containers/web-old", Value::Null);
    });
}

/// Sends `METHOD PATH` with a body.
type Api<'a> = &'a dyn Fn(&str, Value) -> Value;

/// Lets `tool` recreate two containers: one on the default bridge, and one on two networks with a
/// fixed address and an alias.
fn renews(version: &str, tool: fn(Api<'_>, &Value)) {
    with_hosts(1, 0, &[], async |test| {
        let test = &*test;
        let api =
            |line: &str, body| call(test, &line.replacen(' ', &format!(" /{version}"), 1), &body);
        let docker = async |line: &str| {
            test.docker(HOST, &line.split_whitespace().collect::<Vec<_>>()).await
        };
        docker("network create --subnet 172.38.0.0/24 back").await;
        docker("network create front").await;
        for place in ["", "--network back --ip 172.38.0.9 --network-alias www"] {
            docker(&format!("run -d --name web {SETTINGS} {place} busybox sleep 1000")).await;
            if !place.is_empty() {
                docker("network connect front web").await;
            }
            docker("exec web touch /data/kept").await;
            let old = api("GET /containers/web/json", Value::Null);
            tool(&api, &old);
            let new = api("GET /containers/web/json", Value::Null);
            assert_ne!(new["Id"], old["Id"]);
            for part in ["/Config", "/HostConfig", "/Mounts", "/NetworkSettings/Ports"] {
                assert_eq!(new.pointer(part), old.pointer(part), "{part}");
            }
            assert!(networks(&new).map(|it| it.0).eq(networks(&old).map(|it| it.0)), "{new}");
            docker("exec web rm /data/kept").await;
            if !place.is_empty() {
                let answer = docker("exec web busybox nslookup -type=a www.").await;
                assert!(answer.contains("172.38.0.9"), "{answer}");
            }
            docker("rm -f web").await;
        }
    });
}

/// Sends a request, and checks that it succeeds and that the daemon reports no unknown field: it
/// must accept every field that its own `inspect` returns.
fn call(test: &TestCluster, line: &str, body: &Value) -> Value {
    let (status, answer) = request(test, line, body.to_string());
    assert!(status < 300 && !answer.contains("unknown field"), "{line}: {status} {answer}");
    serde_json::from_str(&answer).unwrap_or_default()
}

fn networks(container: &Value) -> serde_json::map::Iter<'_> {
    container["NetworkSettings"]["Networks"].as_object().unwrap().iter()
}

/// The body of a request that creates the inspected container `old` again. Like both tools under
/// test, it names only the first network, as older versions of the API demand.
fn creation(old: &Value) -> Value {
    let mut body = old["Config"].clone();
    let (name, endpoint) = networks(old).next().unwrap();
    body["HostConfig"] = old["HostConfig"].clone();
    body["NetworkingConfig"] = json!({"EndpointsConfig": {name: endpoint}});
    body
}
