//! Shell scripts that run in the namespaces of a host, beside its daemon.

use crate::harness::{CHECKS, TestCluster, shoal_program, with_hosts};
use shoal_playground::DaemonOptions;

const HOST: &str = "manager1";
const PRELUDE: &str = include_str!("on_host.sh");

/// Runs a shell script in the host's namespaces, with the functions of [`CHECKS`] and [`PRELUDE`].
pub(crate) async fn on_host(test: &TestCluster, script: &str) {
    let host = test.cluster().host(HOST).unwrap();
    let mut shell = host.command(["sh", "-ec", &format!("{CHECKS}{PRELUDE}{script}")]);
    shell
        .arg(shoal_program())
        .arg(test.dir())
        .arg(host.socket())
        .env("PARENT", &host.cgroup_parent);
    let output = shell.stdin(std::process::Stdio::null()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Runs the script on a new host.
pub(crate) fn play(script: &str) {
    with_hosts(1, 0, &[], async |test| on_host(test, script).await);
}

/// Runs `before`, kills the daemon, starts one with `flags`, and runs `after`. `DIR` in a flag is
/// the scripts' directory.
pub(crate) fn play_with_restart(before: &str, flags: &str, after: &str) {
    with_hosts(1, 0, &[], async |test| {
        on_host(test, before).await;
        let flags = flags.replace("DIR", test.dir().to_str().unwrap());
        let args = flags.split_whitespace().map(str::to_owned).collect();
        let host = test.cluster_mut().host_mut(HOST).unwrap();
        host.kill_daemon().await.unwrap();
        host.start_daemon(&DaemonOptions { args }).await.unwrap();
        on_host(test, after).await;
    });
}
