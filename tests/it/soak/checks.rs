//! Compares the store, the engines, the kernel, the volumes and the logs.

use super::processes::{Role, processes};
use super::writers::Writers;
use super::{LEDGERS, hosts, logs, managers, shared_dir};
use crate::daemon::crashes::{Kernel, names};
use crate::harness::netcheck::{self, get};
use crate::harness::{TestCluster, within};
use serde_json::Value;
use shoal_playground::Host;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::time::Duration;

/// Longest time for the cluster to come to rest. The longest back-off is a minute, and an update
/// may have to finish after it.
const REST_MAX: Duration = Duration::from_secs(180);
const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Errors that report an injected fault. A kill can also hit netd while it starts or answers.
const EXPECTED_ERRORS: [&str; 3] =
    ["shim is gone", "failed to restart netd", "netd exited before it responded"];

/// Waits for a condition that is expensive to check.
pub(super) async fn patiently<T>(
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    within(REST_MAX, what, async || {
        let outcome = condition().await;
        if outcome.is_err() {
            tokio::time::sleep(LOOK_PERIOD).await;
        }
        outcome
    })
    .await
}

/// Waits until every service runs as declared, and every host has what the store says and nothing
/// else.
pub(super) async fn at_rest(test: &TestCluster) {
    patiently("store, engines and kernel agree", async || {
        for dir in LEDGERS.iter().flat_map(|(service, _)| ledger_dirs(test, service)) {
            let overlaps = std::fs::read_to_string(dir.join("overlaps")).unwrap_or_default();
            assert!(overlaps.is_empty(), "two writers in `{}`: {overlaps}", dir.display());
        }
        let first = &hosts(test)[0];
        moves_are_over(test).await?;
        let tasks = real_tasks(first).await?;
        services(test, &tasks).await?;
        for node in list(first, "/nodes").await? {
            let host = test.cluster().host(&text(&node["Description"]["Hostname"])).unwrap();
            same(&host.name, text(&node["Status"]["State"]).as_str(), "ready")?;
            let here: Vec<_> = tasks.iter().filter(|task| task["NodeID"] == node["ID"]).collect();
            compare_host(test, host, &here).await.map_err(|why| format!("{}: {why}", host.name))?;
        }
        same("network differences", netcheck::violations(test).await?, Vec::new())?;
        for manager in managers(test) {
            let agrees = real_tasks(manager).await? == tasks;
            same(&format!("{} has the same tasks", manager.name), agrees, true)?;
        }
        Ok(())
    })
    .await;
}

/// No volume is moving, and no host has staged data or an old copy.
async fn moves_are_over(test: &TestCluster) -> Result<(), String> {
    for volume in list(&hosts(test)[0], "/shoal/v1/volumes").await? {
        same(&format!("operation of {}", volume["Name"]), &volume["Operation"], &Value::Null)?;
    }
    for root in hosts(test).iter().map(|host| host.dir.join("data/volumes")) {
        let mut left = names(&root.join(".staged"));
        left.extend(
            names(&root)
                .into_iter()
                .filter(|name| name.contains(".aside-") || name.starts_with(".old-")),
        );
        same(&format!("leftovers in `{}`", root.display()), left, BTreeSet::new())?;
    }
    Ok(())
}

async fn services(test: &TestCluster, tasks: &[Value]) -> Result<(), String> {
    let mut accounted = 0;
    for service in list(&hosts(test)[0], "/services").await? {
        let name = text(&service["Spec"]["Name"]);
        let update = text(&service["UpdateStatus"]["State"]);
        if update == "paused" {
            // The update has correctly paused because a fault hit a new task. Resume it, as a user
            // would.
            let resumed = test.try_shoal("manager1", &format!("svc update -d {name}")).await;
            resumed.map_err(|error| error.to_string())?;
        }
        if !matches!(update.as_str(), "" | "completed") {
            return Err(format!("the update of `{name}` is {update}"));
        }
        let mut places = BTreeSet::new();
        for task in tasks.iter().filter(|task| task["ServiceID"] == service["ID"]) {
            accounted += 1;
            let place = text(&task["Name"]);
            let state = text(&task["Status"]["State"]);
            if task["DesiredState"] != "running" {
                let has_ended = matches!(state.as_str(), "shutdown" | "failed");
                same(&format!("an old task of {place} ({state}) has ended"), has_ended, true)?;
                continue;
            }
            same(&place, state.as_str(), "running")?;
            let version = &service["Spec"]["TaskTemplate"]["ForceUpdate"];
            same(&format!("version of {place}"), &task["Spec"]["ForceUpdate"], version)?;
            same(&format!("{place} runs once"), places.insert(place), true)?;
        }
        let replicas = service["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64();
        let wanted = replicas.unwrap_or(hosts(test).len() as u64);
        same(&format!("tasks of `{name}`"), places.len() as u64, wanted)?;
    }
    same("tasks that belong to a service", accounted, tasks.len())
}

async fn compare_host(test: &TestCluster, host: &Host, tasks: &[&Value]) -> Result<(), String> {
    let containers = list(host, "/containers/json?all=1").await?;
    let id = |container: &Value| text(&container["Id"]);
    let is_running = |container: &&Value| container["State"] == "running";
    let running: BTreeSet<_> = containers.iter().filter(is_running).map(id).collect();
    let wanted = tasks.iter().filter(|task| task["DesiredState"] == "running");
    let wanted = wanted.map(|task| text(&task["Status"]["ContainerStatus"]["ContainerID"]));
    same("running containers", &running, &wanted.collect())?;
    for container in &containers {
        let owner = &container["Labels"]["com.docker.swarm.task.id"];
        let is_owned = tasks.iter().any(|task| task["ID"] == *owner);
        same(&format!("{} has a task", id(container)), is_owned, true)?;
    }
    let dirs = names(&host.dir.join("data/containers"));
    same("container directories", dirs, containers.iter().map(id).collect())?;
    let kernel = Kernel::look(test, &host.name).await;
    kernel.differs_apart_from_links(&running).map_or(Ok(()), Err)?;
    for (role, count) in [(Role::Daemon, 1), (Role::Netd, 1), (Role::Program, running.len())] {
        same(&format!("{role:?} processes"), processes(host, &[role]).len(), count)?;
    }
    for container in containers.iter().filter(is_running) {
        container_log(host, container).await?;
    }
    Ok(())
}

/// Checks that the log of a database's container matches its data file. A database logs each line
/// that it stores, also while the daemon is away.
async fn container_log(host: &Host, container: &Value) -> Result<(), String> {
    let service = &container["Labels"]["com.docker.swarm.service.name"];
    if !LEDGERS.iter().any(|(name, _)| service == name) {
        return Ok(());
    }
    let id = text(&container["Id"]);
    let path = format!("{}/ledger", text(&container["Mounts"][0]["Source"]));
    let ledger = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let log = host.shoal(["logs", &id]).await.map_err(|error| error.to_string())?;
    same(&format!("log of {id}"), Some(log.as_str()), ledger.rfind("start").map(|at| &ledger[at..]))
}

/// Checks that every acknowledged write is present. Only failed requests are retried, not missing
/// writes.
pub(super) async fn writes(test: &TestCluster, writers: &Writers) {
    for manager in managers(test) {
        let services =
            patiently("a manager answers", async || list(manager, "/services").await).await;
        let stored: BTreeSet<_> =
            services.iter().map(|service| text(&service["Spec"]["Name"])).collect();
        let lost: Vec<_> = writers.store.present.difference(&stored).collect();
        let back: Vec<_> = writers.store.removed.intersection(&stored).collect();
        assert!(
            lost.is_empty() && back.is_empty(),
            "{}: lost {lost:?}, back {back:?}",
            manager.name
        );
    }
    for (service, acknowledged) in &writers.ledgers.acknowledged {
        let dirs = ledger_dirs(test, service);
        let volumes: BTreeSet<_> = dirs.iter().map(|dir| dir.parent()?.file_name()).collect();
        assert_eq!(volumes.len(), dirs.len(), "a slot has left its volume: {dirs:?}");
        let read = |dir: &PathBuf| std::fs::read_to_string(dir.join("ledger")).unwrap();
        let stored = dirs.iter().map(read).collect::<String>().lines().map(str::to_owned).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        assert!(lost.is_empty(), "`{service}` lost the writes {lost:?}");
    }
}

pub(super) fn daemon_logs(test: &TestCluster) {
    for host in hosts(test) {
        let log = logs(host).map(|path| std::fs::read_to_string(path).unwrap()).concat();
        let is_bad = |line: &&str| {
            let is_expected = EXPECTED_ERRORS.iter().any(|words| line.contains(words));
            line.contains("panicked")
                || line.contains("already in use")
                || (line.contains(" ERROR shoal") && !is_expected)
        };
        let bad: Vec<_> = log.lines().filter(is_bad).collect();
        assert!(bad.is_empty(), "the log of {}: {bad:#?}", host.name);
    }
}

fn ledger_dirs(test: &TestCluster, service: &str) -> Vec<PathBuf> {
    if service == "solo" {
        return vec![shared_dir(test)];
    }
    let roots = hosts(test).iter().map(|host| host.dir.join("data/volumes"));
    let dirs = roots
        .flat_map(|root| names(&root).into_iter().map(move |name| root.join(name).join("_data")));
    dirs.filter(|dir| dir.is_dir()).collect()
}

/// Returns the tasks, without the extra rows that represent their crashed containers.
pub(super) async fn real_tasks(host: &Host) -> Result<Vec<Value>, String> {
    let mut rows = list(host, "/tasks").await?;
    rows.retain(|row| row["Shoal"]["TaskID"].is_null());
    Ok(rows)
}

pub(super) async fn list(host: &Host, path: &str) -> Result<Vec<Value>, String> {
    serde_json::from_value(get(host, path).await?).map_err(|error| format!("{path}: {error}"))
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn same<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Result<(), String> {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{what}: {found:?}, expected {expected:?}"))
    }
}
