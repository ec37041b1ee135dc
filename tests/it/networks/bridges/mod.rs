//! Networks on one machine, driven by Docker's client and observed with real traffic.

mod daemons;
mod firewall;
mod options;
mod ports;
mod scenes;

use crate::harness::{TestCluster, docker_program, with_hosts};
use shoal_playground::DaemonOptions;

const HOST: &str = "manager1";

const PRELUDE: &str = include_str!("prelude.sh");

async fn on_host(test: &TestCluster, script: &str) {
    crate::harness::on_host::on_host(
        test,
        &format!("client={:?}\n{PRELUDE}{script}", docker_program()),
    )
    .await;
}

fn play(script: &str) {
    with_hosts(1, 0, &[], async |test| on_host(test, script).await);
}

/// Kills the daemon, runs `meanwhile`, and starts one with `flags`.
async fn crash(test: &mut TestCluster, meanwhile: &str, flags: &str) {
    test.cluster_mut().host_mut(HOST).unwrap().kill_daemon().await.unwrap();
    on_host(test, meanwhile).await;
    let args = flags.split_whitespace().map(str::to_owned).collect();
    test.cluster_mut().host_mut(HOST).unwrap().start_daemon(&DaemonOptions { args }).await.unwrap();
}
