//! Begins and ends the faults of a plan.

use super::observer::Observer;
use super::plan::{Fault, Plan, WorkerFault};
use super::timeline::Timeline;
use crate::harness::TestCluster;
use crate::soak::faults::heal_host;
use crate::soak::managers;
use nix::sys::signal::Signal;
use shoal_guarantees::{Contact, Disturbance};
use std::time::Duration;

/// Injects and heals each fault at its time, which counts from `start`.
pub(super) async fn run(
    test: &mut TestCluster,
    plan: &Plan,
    start: Duration,
    observer: &Observer<'_>,
    timeline: &Timeline,
) {
    let faults = plan.faults.iter().enumerate();
    let mut steps: Vec<_> =
        faults.flat_map(|(index, (time, _))| [(time.start, index), (time.end, index)]).collect();
    steps.sort_unstable();
    let mut victims = vec![Vec::new(); plan.faults.len()];
    for (at, index) in steps {
        timeline.sleep_until(start + at).await;
        let (time, fault) = &plan.faults[index];
        if at == time.start {
            victims[index] = victims_of(test, *fault, observer);
            timeline.note(format!("fault: {fault:?} hits {:?}", victims[index]));
            disturbances(*fault).iter().for_each(|kind| observer.disturb(*kind));
            for host in &victims[index] {
                inject(test, host, *fault, observer).await;
            }
        } else {
            for host in &victims[index] {
                heal_host(test, host).await;
                observer.set_contact(host, Contact::Connected);
            }
            timeline.note(format!("fault: {fault:?} is over"));
        }
    }
}

fn victims_of(test: &TestCluster, fault: Fault, observer: &Observer<'_>) -> Vec<String> {
    let leader = observer.report().leader;
    let follower = managers(test).find(|host| host.name != leader).unwrap().name.clone();
    match fault {
        Fault::LeaderDies => vec![leader],
        Fault::QuorumIsLost => vec![leader, follower],
        Fault::Worker(name, _) => vec![name.to_owned()],
    }
}

/// Maps a fault to the disturbances that the invariants must allow for. An election takes time, so
/// the leader's death is also a short leader outage. To the managers, a frozen daemon looks like a
/// partition.
const fn disturbances(fault: Fault) -> &'static [Disturbance] {
    match fault {
        Fault::LeaderDies => &[Disturbance::LeaderChange, Disturbance::LeaderOutage],
        Fault::QuorumIsLost => &[Disturbance::LeaderOutage],
        Fault::Worker(_, WorkerFault::Cut | WorkerFault::FreezeDaemon) => &[Disturbance::Partition],
        Fault::Worker(_, WorkerFault::PowerOff) => &[Disturbance::Reboot],
        Fault::Worker(_, WorkerFault::StopDaemon | WorkerFault::KillDaemon) => {
            &[Disturbance::DaemonRestart]
        }
    }
}

async fn inject(test: &mut TestCluster, name: &str, fault: Fault, observer: &Observer<'_>) {
    let kind = if let Fault::Worker(_, kind) = fault { kind } else { WorkerFault::KillDaemon };
    // A daemon that is stopped gracefully announces its restart, so its node counts as delayed and
    // not as lost.
    let is_announced = kind == WorkerFault::StopDaemon;
    observer.set_contact(name, if is_announced { Contact::Delayed } else { Contact::Lost });
    let cluster = test.cluster_mut();
    let host = cluster.host_mut(name).unwrap();
    match kind {
        WorkerFault::Cut => cluster.switch.set_cable(name, false).await.unwrap(),
        WorkerFault::PowerOff => host.kill().await.unwrap(),
        WorkerFault::StopDaemon => host.stop_daemon().await.unwrap(),
        WorkerFault::KillDaemon => host.kill_daemon().await.unwrap(),
        WorkerFault::FreezeDaemon => host.signal_daemon(Signal::SIGSTOP).unwrap(),
    }
}
