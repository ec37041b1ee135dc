//! One round, from the creation of its service to the removal.

use super::client::{Client, Requests};
use super::faults;
use super::observer::Observer;
use super::operations::User;
use super::plan::{Operation, Plan, WORKERS};
use super::programs;
use super::timeline::Timeline;
use crate::harness::{TestCluster, eventually};
use crate::soak::checks::{list, patiently};
use crate::soak::{hosts, managers};
use shoal_guarantees::{Behavior, Disturbance, Observation, Violation};
use shoal_playground::Host;
use std::time::Duration;

/// Longest time from the end of the faults until the service has converged. This covers a fence
/// timeout, the deadline of an update, and a rollback.
const CONVERGENCE_MAX: Duration = Duration::from_secs(90);
/// A service has converged once its state has been correct and unchanged for this long.
const STEADY: Duration = Duration::from_secs(3);
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// What a round has found.
pub(super) struct Outcome {
    /// The operations that were accepted, and the faults.
    pub(super) disturbances: Vec<Disturbance>,
    /// The first violation of each guarantee.
    pub(super) violations: Vec<Violation>,
    pub(super) requests: Requests,
}

/// Carries out the plan, and leaves the cluster as it has found it.
pub(super) async fn run(test: &mut TestCluster, plan: &Plan, timeline: &Timeline) -> Outcome {
    let sockets: Vec<_> = managers(test).map(Host::socket).collect();
    let cgroups = hosts(test).iter().map(|host| (host.name.clone(), host.cgroup_parent.clone()));
    let cgroups: Vec<_> = cgroups.collect();
    let user = User { plan, sockets: &sockets, timeline };
    let observer = Observer::new(plan.service, timeline);
    let client = Client::new(&hosts(test)[0]);
    user.create_service().await;
    let watch = async {
        let managers = observer.watch_managers(&sockets, &plan.name);
        tokio::join!(observer.watch_programs(&cgroups), managers);
    };
    let outcome = tokio::select! {
        outcome = Box::pin(play(test, &user, &observer, &client)) => outcome,
        () = watch => unreachable!("the observer never ends"),
    };
    user.insist(&format!("svc rm {}", plan.name), Some("does not exist")).await;
    user.insist(&format!("node activate {}", WORKERS.join(" ")), None).await;
    patiently("no program is left, and all nodes are ready", async || {
        let (left, nodes) = (programs::running(&cgroups), list(&hosts(test)[0], "/nodes").await?);
        let is_ready = nodes.iter().all(|node| node["Status"]["State"] == "ready");
        if left.is_empty() && is_ready { Ok(()) } else { Err(format!("{left:?} {nodes:?}")) }
    })
    .await;
    outcome
}

async fn play(
    test: &mut TestCluster,
    user: &User<'_>,
    observer: &Observer<'_>,
    client: &Client,
) -> Outcome {
    let User { plan, timeline, .. } = *user;
    patiently("the first version is in rotation", async || {
        let seen = observer.at_rest()?;
        let is_in_rotation = seen.processes.iter().all(|process| process.is_in_rotation);
        if is_in_rotation { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
    let script = async {
        is_answered(client).await;
        let start = timeline.now();
        let faults = faults::run(test, plan, start, observer, timeline);
        tokio::join!(user.operate(start, observer), faults);
        for (_, operation) in &plan.operations {
            if let Operation::Remove(host) = operation {
                join_again(test, host, user).await;
            }
        }
        let last = converge(observer, timeline).await;
        let is_good = |seen: &Observation| seen.service.version.behavior == Behavior::Good;
        if last.is_some_and(|seen| is_good(&seen) && !seen.processes.is_empty()) {
            is_answered(client).await;
        }
        patiently("the cluster has recovered", async || observer.finish()).await
    };
    let (disturbances, violations) = tokio::select! {
        found = script => found,
        () = client.run(timeline) => unreachable!("the client never ends"),
    };
    Outcome { disturbances, violations, requests: client.requests() }
}

async fn is_answered(client: &Client) {
    let before = client.requests().answered;
    eventually("the client gets an answer", async || {
        let requests = client.requests();
        if requests.answered > before { Ok(()) } else { Err(requests.to_string()) }
    })
    .await;
}

async fn join_again(test: &TestCluster, host: &str, user: &User<'_>) {
    user.timeline.note(format!("user: {host} leaves, and joins again"));
    let token = user.insist("join-token -q worker", None).await.unwrap();
    test.shoal(host, "leave --force").await;
    let join = format!("join --token {token} {}", hosts(test)[0].address);
    patiently("the machine joins again", async || {
        test.try_shoal(host, &join).await.map_err(|error| error.to_string())
    })
    .await;
}

/// Returns the state in which the service has come to rest, or `None` if its time is up.
async fn converge(observer: &Observer<'_>, timeline: &Timeline) -> Option<Observation> {
    let end = timeline.now() + CONVERGENCE_MAX;
    let mut steady: Option<Observation> = None;
    while timeline.now() < end {
        tokio::time::sleep(POLL_PERIOD).await;
        let seen = observer.at_rest().ok();
        match (&steady, &seen) {
            (Some(first), Some(last))
                if *first == (Observation { now: first.now, ..last.clone() }) =>
            {
                if last.now >= first.now + STEADY {
                    return seen;
                }
            }
            _ => steady = seen,
        }
    }
    None
}
