//! Shell scripts that start daemons of their own, on a host with an empty `/run`, `/var/lib` and
//! `/etc/docker`.

use crate::harness::{CHECKS, TestCluster, docker_program, shoal_program, with_hosts};

/// Runs the script on a host of its own, with the functions of `checks.sh` and `host_script.sh`.
/// A failing command fails the test.
pub(crate) fn play(script: &str) {
    with_hosts(1, 0, &[], async |test| play_on(test, script).await);
}

pub(crate) async fn play_on(test: &TestCluster, script: &str) {
    let host = test.cluster().host("manager1").unwrap();
    let file = test.dir().join("script");
    std::fs::write(&file, [CHECKS, include_str!("host_script.sh"), script].concat()).unwrap();
    let mut command = host.command(["timeout", "900", "unshare", "-m", "bash"]);
    command.args([file, shoal_program(), docker_program()]).arg(&host.cgroup_parent);
    let status = command.stdin(std::process::Stdio::null()).status().await.unwrap();
    let tail = |name| {
        let text = std::fs::read_to_string(test.dir().join(name)).unwrap_or_default();
        text[text.ceil_char_boundary(text.len().saturating_sub(8000))..].to_owned()
    };
    assert!(status.success(), "{}\n--- its daemon\n{}", tail("output"), tail("daemon.log"));
}
