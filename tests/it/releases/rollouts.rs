//! Plans, the versions of a spec, steering an update, and scheduled jobs.

use crate::harness::socket::request;
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::releases::updates::{SLEEP, containers, wait_for_update};
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[test]
fn root_plan_writes_nothing_and_names_the_nodes_that_the_tasks_then_get() {
    with_cluster(1, 1, async |test| {
        test.allow_slow_restarts().await;
        let create = format!("--name web --replicas 3 --update-monitor 100ms -e V=1 {SLEEP}");
        let plan = test.shoal("manager1", &format!("svc create --plan {create}")).await;
        assert!(plan.starts_with("service web: create\n"), "{plan}");
        assert_eq!(test.shoal("manager1", "svc ls -q").await, "");
        test.shoal("manager1", &format!("svc create {create}")).await;
        let before = test.running("manager1", "web").await;
        for (name, node) in &before {
            assert!(words(&plan).contains(&format!("start {name} {node}")), "{before:?}\n{plan}");
        }

        let stored = test.shoal("manager1", "svc inspect web").await;
        let change = "--env-add V=2 --constraint-add node.role==worker web";
        let plan = words(&test.shoal("manager1", &format!("svc update --plan {change}")).await);
        assert!(
            plan.contains("~ Env.V: 1 → 2") && plan.contains("fewest tasks serving: 2"),
            "{plan}"
        );
        for (name, node) in &before {
            let line = match node.as_str() {
                "worker1" => format!("replace {name} worker1"),
                _ => format!("move {name} manager1 → worker1"),
            };
            assert!(plan.contains(&line), "{line}\n{plan}");
        }
        let plan = words(&test.shoal("manager1", "svc update --plan --replicas 1 web").await);
        assert!(plan.matches("stop web.").count() == 2 && plan.contains("stay: 1"), "{plan}");

        let host = test.cluster().host("manager1").unwrap();
        let line = "svc update --plan --reserve-cpu 5000 web".split(' ');
        let output = host.client(line).output().await.unwrap();
        let plan = words(&String::from_utf8_lossy(&output.stdout));
        assert!(!output.status.success() && plan.contains("--reserve-cpu"), "{plan}");
        assert!(plan.contains("stay: 3") && plan.contains("the update gets stuck"), "{plan}");
        let refusal =
            test.refused("manager1", "svc update --plan --constraint-add wrong web").await;
        assert!(refusal.contains("Placement.Constraints"), "{refusal}");
        assert_eq!(test.shoal("manager1", "svc inspect web").await, stored);
    });
}

#[test]
fn root_plan_of_several_services_uses_new_networks_and_secrets_and_the_space_of_removed_ones() {
    with_cluster(1, 0, async |test| {
        test.allow_slow_restarts().await;
        let port = "-p mode=host,target=80,published=8080";
        test.shoal("manager1", &format!("svc create --name old {port} {SLEEP}")).await;
        let secret = json!({ "SecretName": "pw", "File": { "Name": "pw", "Mode": 0o400 } });
        let container = json!({ "Image": "busybox", "Secrets": [secret] });
        let port = json!({ "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host" });
        let mut body = json!({
            "Networks": [{ "Name": "back", "Driver": "overlay" }],
            "Secrets": [{ "Name": "pw", "Data": "eA==" }],
            "Services": [{
                "Name": "new",
                "TaskTemplate": { "ContainerSpec": container, "Networks": [{ "Target": "back" }] },
                "EndpointSpec": { "Ports": [port] },
            }],
        });
        let plan = |body: &Value| {
            let (status, text) = request(test, "POST /shoal/v1/plan", body.to_string());
            assert_eq!(status, 200, "{text}");
            serde_json::from_str::<Value>(&text).unwrap()["Services"].take()
        };
        assert_eq!(plan(&body)[0]["Tasks"][0]["Step"], "wait");
        body["Remove"] = json!(["old"]);
        let services = eventually("the node is in the mesh", async || {
            Some(plan(&body))
                .filter(|it| it[0]["Obstacle"].is_null())
                .ok_or(plan(&body).to_string())
        })
        .await;
        assert_eq!(services[0]["Tasks"][0]["To"], "manager1", "{services}");
        assert!(services[0]["Changes"].to_string().contains("Networks.back"), "{services}");
        assert_eq!(services[1]["Action"], "remove", "{services}");
        assert_eq!(test.shoal("manager1", "secret ls -q").await, "");
        assert_eq!(test.shoal("manager1", "svc ls --format {{.Name}}").await, "old\n");
    });
}

#[test]
fn root_an_update_is_paused_aborted_and_found_in_the_history() {
    with_cluster(1, 0, async |test| {
        test.allow_slow_restarts().await;
        let shoal = async |line: &str| test.shoal("manager1", line).await;
        let flags = "--replicas 2 --update-monitor 100ms -e V=1 -e SLOT={{.Task.Slot}}";
        shoal(&format!("svc create --name web {flags} {SLEEP}")).await;
        let first = containers(test, "web").await;
        shoal("svc update -d --update-delay 1h --env-add V=2 web").await;
        let kept = eventually("one task is replaced", async || {
            let now = containers(test, "web").await;
            let kept: Vec<_> = first.iter().filter(|id| now.contains(id)).collect();
            if (now.len(), kept.len()) == (2, 1) { Ok(kept[0]) } else { Err(format!("{now:?}")) }
        })
        .await;
        shoal("svc rollout pause web").await;
        shoal("svc update -d --update-delay 0s web").await;
        assert!(shoal("svc explain web").await.contains("paused by the user"));
        shoal("svc rollout abort web").await;
        assert!(
            containers(test, "web").await.contains(kept),
            "a task of that version is left alone"
        );
        let refusal = test.refused("manager1", "svc rollout resume web").await;
        assert!(refusal.contains("no unfinished update"), "{refusal}");
        let history = shoal("svc history web --format {{.Version}}:{{.Rollout}}").await;
        assert_eq!(history, "1:completed\n2:paused\n3:paused\n4:completed\n");
        assert_eq!(shoal("svc diff web 1 3").await, "~ Env.V: 1 → 2\n");
        assert_eq!(shoal("svc diff web 1").await, "");

        shoal("svc scale -d web=1").await;
        shoal("svc rollback -d --to 3 web").await;
        wait_for_update(test, "web", "rollback_completed").await;
        let spec =
            test.docker("manager1", &["service", "inspect", "-f", "{{json .Spec}}", "web"]).await;
        assert!(spec.contains("V=2") && spec.contains(r#""Replicas":1"#), "{spec}");
        assert!(test.refused("manager1", "svc rollback --to 9 web").await.contains("no version 9"));
    });
}

#[test]
fn root_a_scheduled_job_runs_when_asked_with_the_newest_secret_and_keeps_its_logs() {
    with_cluster(1, 0, async |test| {
        test.allow_slow_restarts().await;
        let shoal = async |line: &str| test.shoal("manager1", line).await;
        let file = test.dir().join("word");
        std::fs::write(&file, "first\n").unwrap();
        shoal(&format!("secret create word {}", file.display())).await;
        let create =
            "svc create --name say --schedule @never --restart-condition none --secret word";
        let program = "busybox cat /run/secrets/word";
        let refusal =
            test.refused("manager1", &format!("{create} --time-zone Mars/Base {program}")).await;
        assert!(refusal.contains("`Mars/Base` is not in"), "{refusal}");
        shoal(&format!("{create} {program}")).await;
        assert_eq!(shoal("svc ps -q say").await, "");
        assert!(shoal("svc ls").await.contains("no run yet"));
        assert_eq!(shoal("svc run-now say").await, "1\n");
        let table = shoal("svc ls").await;
        assert!(
            table.contains("cron job (@never)") && table.contains("run 1 completed"),
            "{table}"
        );
        std::fs::write(&file, "second\n").unwrap();
        shoal(&format!("secret update word {}", file.display())).await;
        shoal("svc run-now say").await;
        let logs = shoal("svc logs --raw say").await;
        assert_eq!(logs.lines().collect::<BTreeSet<_>>(), ["first", "second"].into(), "{logs}");
        shoal("svc update -d --args false say").await;
        let said = test.refused("manager1", "svc run-now say").await;
        for part in
            ["Run 3 of `say` is starting", "run 3 ended as `failed`", "svc logs say", "failed: "]
        {
            assert!(said.contains(part), "{said}");
        }

        // Morocco's time zone file has transitions that no recurring rule describes.
        for (zone, clock) in [("Asia/Kolkata", "T18:30:00Z"), ("Africa/Casablanca", ":00:00Z")] {
            shoal(&format!("svc update -d --schedule @yearly --time-zone {zone} say")).await;
            let (_, runs) = request(test, "GET /shoal/v1/services/say/runs", "");
            let next = serde_json::from_str::<Value>(&runs).unwrap()["Next"].to_string();
            assert!(next.replace(".000000000", "").contains(clock), "{runs}");
        }
    });
}

#[test]
fn root_a_scheduled_job_runs_once_for_each_time_when_the_leader_dies() {
    with_cluster(3, 0, async |test| {
        test.allow_slow_restarts().await;
        let leader = test.leader("manager1").await;
        let other = if leader == "manager1" { "manager2" } else { "manager1" };
        let line = format!(
            "svc create -d --name tick --constraint node.hostname=={other} \
             --mount type=bind,source={},target=/out",
            test.dir().display()
        );
        let rest = ["--schedule", "@every 1s", "busybox", "sh", "-c", "echo >>/out/ticks"];
        let host = test.cluster().host(other).unwrap();
        host.shoal(line.split_whitespace().chain(rest)).await.unwrap();
        let ticks =
            |test: &TestCluster| std::fs::read(test.dir().join("ticks")).unwrap_or_default().len();
        let wait_for = async |test: &TestCluster, count: usize| {
            let enough =
                async || (ticks(test) >= count).then_some(()).ok_or(ticks(test).to_string());
            eventually("the job runs", enough).await;
        };
        wait_for(test, 1).await;
        test.cluster_mut().host_mut(&leader).unwrap().kill().await.unwrap();
        wait_for(test, ticks(test) + 2).await;
        test.shoal(other, "svc update -d --schedule @never tick").await;
        let runs = eventually("the last run has ended", async || {
            let runs = test.shoal(other, "svc runs tick --format {{.Due}}/{{.State}}").await;
            if runs.contains("ing\n") { Err(runs) } else { Ok(runs) }
        })
        .await;
        let times: BTreeSet<_> = runs.lines().map(|run| run.split('/').next()).collect();
        assert_eq!(times.len(), runs.lines().count(), "{runs}");
        // The job's iteration index is the number of runs plus one, because the initial iteration
        // is not a run.
        let line = "svc inspect tick --format {{.JobStatus.JobIteration.Index}}";
        assert_eq!(test.shoal(other, line).await.trim(), (ticks(test) + 1).to_string(), "{runs}");
    });
}

/// Collapses each run of whitespace into one space.
fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
