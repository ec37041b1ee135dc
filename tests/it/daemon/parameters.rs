//! Parameters and enumerations are parsed as leniently as Docker parses them.

use crate::harness::socket::request;
use crate::harness::{TestCluster, eventually, with_cluster, with_hosts};
use serde_json::{Value, json};

#[test]
fn root_engine_parameters_are_read_as_docker_reads_them() {
    with_hosts(1, 0, &[], async |test| {
        let script = "
            docker run -d --name box --expose 85 busybox:latest sleep 1000
            docker run --name said --label keep busybox echo hello
            docker volume create --label keep kept; docker volume create spare
            mkdir empty; tar c empty | docker import - unused";
        test.docker_script(script).await;
        let config = json!({
            "Image": "busybox", "cmd": "true", "Labels": {"a": null}, "ExposedPorts": {"80/TCP": {}},
            "HostConfig": {"Runtime": "runc", "Isolation": "Default", "Mounts": [{
                "Type": "bind", "Source": "/tmp", "Target": "/x", "Consistency": "cached", "ReadOnly": true,
                "BindOptions": {"ReadOnlyForceRecursive": true},
            }]},
        });
        let create = format!("POST /containers/create?platform=Linux/{}", std::env::consts::ARCH);
        check(test, &config.to_string(), &[(&create, "Id")]);
        check(
            test,
            "",
            &[
                ("GET /containers/said/logs?stdout=1&tail=random", "hello"),
                ("GET /containers/said/logs?stdout=1&until=9999999999", "hello"),
                ("GET /containers/json?filters=null", "/box"),
                (r#"GET /containers/json?filters={"expose":["80-90/tcp"]}"#, "/box"),
                (r#"GET /containers/json?filters={"expose":["86-90"]}"#, "!/box"),
                (r#"GET /containers/json?filters={"before":["/said"]}"#, "/box"),
                (r#"GET /containers/json?filters={"isolation":["default"]}"#, "/box"),
                ("POST /containers/box/kill?signal=CLD", ""),
                ("POST /containers/said/attach?logs=1&stdout=1&detachKeys=DEL", "hello"),
                (
                    r#"GET /events?until=0s&filters={"scope":["local"],"image":["busybox"]}"#,
                    "\"box\"",
                ),
                (r#"GET /events?until=0s&filters={"node":["a"]}"#, "!box"),
                (r#"GET /networks?filters={"name":["%5Ehost$"]}"#, "host"),
                ("POST /images/busybox/tag?repo=other:1&tag=2", ""),
                (r#"GET /images/json?filters={"until":["2200-01-01"]}"#, "other:2"),
                (r#"POST /images/prune?filters={"dangling":["0"],"until":["24h"]}"#, "!unused"),
                (r#"POST /images/prune?filters={"dangling":["0"],"label!":["keep"]}"#, "unused"),
                (r#"POST /volumes/prune?filters={"all":["1"],"label!":["keep"]}"#, r#"["spare"]"#),
                (r#"POST /containers/prune?filters={"label!":["keep"]}"#, r#"Deleted":[""#),
                ("GET /containers/said/json", "exited"),
            ],
        );
    });
}

#[test]
fn root_services_and_containers_accept_the_same_settings() {
    with_cluster(1, 0, async |test| {
        let good = "--stop-signal sigint --cap-add net_admin --ulimit NOFILE=99 \
                    --sysctl kernel/shmmni=77 busybox sleep 1000";
        test.shoal("manager1", &format!("run -d {good}")).await;
        test.shoal("manager1", &format!("svc create --name web {good}")).await;
        let ids = test.shoal("manager1", "ps -q").await;
        assert_eq!(ids.lines().count(), 2, "{ids}");
        for id in ids.lines() {
            let files = "/proc/sys/kernel/shmmni /proc/1/status /proc/1/limits";
            let shown = test.shoal("manager1", &format!("exec {id} cat {files}")).await;
            for expected in ["77\nName", "a80435fb", "open files            99 "] {
                assert!(shown.contains(expected), "{expected}: {shown}");
            }
        }

        test.shoal("manager1", "svc update -d --cap-drop CAP_NET_ADMIN --ulimit-rm nofile web")
            .await;
        let spec = test.shoal("manager1", "svc inspect --format {{.Spec}} web").await;
        assert!(!spec.to_lowercase().contains("net_admin") && !spec.contains("NOFILE"), "{spec}");

        for (bad, reason) in [
            ("--stop-signal sigfoo busybox", "`sigfoo` is not a valid signal"),
            ("--cap-drop net busybox", "unknown capability"),
            ("--sysctl kernel.shmfoo=1 busybox", "`kernel.shmfoo` is not namespaced"),
            ("--sysctl net..x=1 busybox", "`net..x` is not a valid key"),
            ("--ulimit files=1 busybox", "`files` is not a known ulimit"),
            ("--ulimit nofile=2:1 busybox", "must not exceed the hard one"),
            ("Busybox", "must be lowercase"),
            ("busybox:a:b", "invalid reference format"),
            ("busybox@sha256:00", "invalid reference format"),
        ] {
            for command in ["run", "svc create"] {
                let refusal = test.refused("manager1", &format!("{command} -d {bad} true")).await;
                assert!(refusal.contains(reason), "{command} {bad}: {refusal}");
            }
        }
    });
}

#[test]
fn root_cluster_parameters_are_read_as_docker_reads_them() {
    with_cluster(1, 0, async |test| {
        test.shoal("manager1", "svc create -d --name web --replicas 0 busybox").await;
        let spec = json!({
            "Name": "web", "Labels": {"stack": "shop"}, "EndpointSpec": {"Mode": "VIP"},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox", "Args": ["sleep", "1000"]},
                "RestartPolicy": {"Condition": "on_failure"},
            },
        });
        let service: Value =
            serde_json::from_str(&request(test, "GET /services/web", "").1).unwrap();
        let version = &service["Version"]["Index"];
        // Docker's client 29 sends this with every update.
        let update = format!("POST /services/web/update?version={version}&rollback=none");
        check(test, &spec.to_string(), &[(&update, "Warnings")]);
        eventually("the task exists", async || {
            let (_, tasks) = request(test, "GET /tasks", "");
            if tasks.contains("sleep") { Ok(()) } else { Err(tasks) }
        })
        .await;
        check(
            test,
            "",
            &[
                (r#"GET /tasks?filters={"label":["stack=shop"]}"#, "sleep"),
                (r#"GET /tasks?filters={"label":["stack=other"]}"#, "!sleep"),
                (r#"GET /tasks?filters={"desired-state":["Running","failed"]}"#, "sleep"),
                (
                    r#"GET /nodes?filters={"role":["Manager"],"membership":["ACCEPTED"]}"#,
                    "manager1",
                ),
            ],
        );
    });
}

/// Checks pairs of a request and a text. The request must succeed, and its response must contain
/// the text. A leading `!` negates that: `!secret` means that the response must lack `secret`.
fn check(test: &TestCluster, body: &str, cases: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (line, expected) in cases {
        let (code, text) = request(test, line, body);
        if code >= 300
            || text.contains(expected.trim_start_matches('!')) == expected.starts_with('!')
        {
            wrong.push(format!("{line}: {code} {text}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
