//! Autolock, and the rotation of the root certificate.

use crate::harness::story::tell;
use crate::harness::{TestCluster, eventually, script, with_cluster};
use crate::security::identities::stored;
use std::path::PathBuf;
use tokio::io::AsyncWriteExt as _;

pub(crate) const SLEEP: &str = "--stop-signal SIGKILL busybox sleep 100000";

fn certs(test: &TestCluster, host: &str) -> PathBuf {
    test.cluster().host(host).unwrap().dir.join("data/certs")
}

pub(crate) async fn stop(test: &mut TestCluster, host: &str) {
    test.cluster_mut().host_mut(host).unwrap().stop_daemon().await.unwrap();
}

pub(crate) async fn wait_state(test: &TestCluster, host: &str, state: &str) {
    eventually(&format!("`{host}` is {state}"), async || {
        let shown = test.docker(host, &["info", "--format", "{{.Swarm.LocalNodeState}}"]).await;
        if shown.trim() == state { Ok(()) } else { Err(shown) }
    })
    .await;
}

/// Starts the stopped daemon of `host`.
pub(crate) async fn start(test: &mut TestCluster, host: &str, state: &str) {
    test.cluster_mut().restart_daemon(host).await.unwrap();
    wait_state(test, host, state).await;
}

/// Runs `swarm unlock` with `key`, and returns the client's error output.
pub(crate) async fn unlock(test: &TestCluster, host: &str, key: &str) -> String {
    let mut client = test.cluster().host(host).unwrap().client(["swarm", "unlock"]);
    let piped = std::process::Stdio::piped;
    let mut child = client.stdin(piped()).stderr(piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(key.as_bytes()).await.unwrap();
    String::from_utf8(child.wait_with_output().await.unwrap().stderr).unwrap()
}

fn key_files(test: &TestCluster, host: &str) -> [bool; 3] {
    ["node.key", "raft.key", "keys.sealed"].map(|it| certs(test, host).join(it).exists())
}

/// Waits until the keys of `host` are sealed and differ from `before`, or are in the clear for
/// `None`.
async fn wait_sealed(test: &TestCluster, host: &str, before: Option<&[u8]>) -> Vec<u8> {
    eventually(&format!("the keys of `{host}` follow the cluster"), async || {
        let there = key_files(test, host);
        let sealed = std::fs::read(certs(test, host).join("keys.sealed")).unwrap_or_default();
        let done = match before {
            Some(before) => there == [false, false, true] && sealed != before,
            None => there == [true, true, false],
        };
        if done { Ok(sealed) } else { Err(format!("{there:?}")) }
    })
    .await
}

#[test]
fn root_a_locked_manager_keeps_its_tasks_and_needs_its_key() {
    with_cluster(1, 0, async |test| {
        test.shoal("manager1", &format!("svc create --name web {SLEEP}")).await;
        let container = test.shoal("manager1", "ps -q").await;
        // Autolock does not take effect until someone has read the unlock key.
        test.docker_script(
            r#"api() { curl -fsS --unix-socket "${DOCKER_HOST#unix://}" "$@"; }
            version=$(docker info --format '{{.Swarm.Cluster.Version.Index}}')
            api -H Content-Type:application/json "http://x/swarm/update?version=$version" \
                -d '{"EncryptionConfig":{"AutoLockManagers":true},"Raft":{"ElectionTick":10,"HeartbeatTick":1,"KeepOldSnapshots":0}}'
            docker info 2>&1 | grep 'takes effect only after'"#,
        )
        .await;
        wait_sealed(test, "manager1", None).await;
        let old = test.docker("manager1", &["swarm", "unlock-key", "-q"]).await;
        assert!(!certs(test, "manager1").join("node.key").exists());
        let key = test.docker("manager1", &["swarm", "unlock-key", "-q", "--rotate"]).await;
        stop(test, "manager1").await;
        start(test, "manager1", "locked").await;
        assert!(test.refused("manager1", "svc ls").await.contains("needs to be unlocked"));
        assert!(test.refused("manager1", "leave").await.contains("locked"));
        assert!(test.refused("manager1", "init --force-new-cluster").await.contains("unlocked"));
        assert!(unlock(test, "manager1", &old).await.contains("invalid key provided"));
        assert!(unlock(test, "manager1", "nonsense").await.contains("invalid key string"));
        assert_eq!(test.shoal("manager1", "ps -q").await, container);
        test.docker_script(&format!("echo '{key}' | docker swarm unlock")).await;
        test.wait_running("manager1", "web", 1).await;
        assert_eq!(test.shoal("manager1", "ps -q").await, container);

        test.shoal("manager1", "swarm ca --rotate -q").await;
        wait_sealed(test, "manager1", Some(&[])).await;
        let sealed = std::fs::read(certs(test, "manager1").join("keys.sealed")).unwrap();
        test.docker("manager1", &["swarm", "update", "--autolock=false"]).await;
        stop(test, "manager1").await;
        // A stale file of sealed keys is restored, as a crash in the middle of sealing or unsealing
        // would leave it.
        std::fs::write(certs(test, "manager1").join("keys.sealed"), sealed).unwrap();
        start(test, "manager1", "active").await;
        wait_sealed(test, "manager1", None).await;

        assert!(test.shoal("manager1", "swarm update --autolock").await.contains("SWMKEY-1-"));
        test.cluster_mut().host_mut("manager1").unwrap().kill_daemon().await.unwrap();
        start(test, "manager1", "locked").await;
        test.shoal("manager1", "leave --force").await;
        assert_eq!(test.shoal("manager1", "ps -q").await, "");
        assert!(test.shoal("manager1", "init --autolock").await.contains("SWMKEY-1-"));
    });
}

#[test]
fn root_a_manager_that_missed_a_new_unlock_key_opens_with_the_old_one_once() {
    with_cluster(3, 0, async |test| {
        test.docker("manager1", &["swarm", "update", "--autolock"]).await;
        let old = test.shoal("manager2", "swarm unlock-key -q").await;
        let sealed = wait_sealed(test, "manager3", Some(&[])).await;
        stop(test, "manager3").await;
        let new = test.shoal("manager1", "swarm unlock-key -q --rotate").await;
        start(test, "manager3", "locked").await;
        assert!(unlock(test, "manager3", &new).await.contains("invalid key"));
        assert_eq!(unlock(test, "manager3", &old).await, "");
        wait_sealed(test, "manager3", Some(&sealed)).await;
        stop(test, "manager3").await;
        start(test, "manager3", "locked").await;
        assert_eq!(unlock(test, "manager3", &new).await, "");
        test.shoal("manager1", "node demote manager3").await;
        // The demoted manager must not write Raft's key back unencrypted, because that key would
        // decrypt old copies of the log.
        eventually("`manager3` has only its own key", async || {
            let there = key_files(test, "manager3");
            if there == [true, false, false] { Ok(()) } else { Err(format!("{there:?}")) }
        })
        .await;
        test.shoal("manager1", "node promote manager3").await;
        wait_sealed(test, "manager3", Some(&[])).await;
    });
}

#[test]
fn root_a_rotation_of_the_root_waits_for_a_node_that_is_off_and_changes_the_tokens() {
    with_cluster(1, 2, async |test| {
        let before = stored(test, "worker1");
        let token = test.shoal("manager1", "join-token -q worker").await;
        test.shoal("worker2", "leave").await;
        test.shoal("manager1", "node rm -f worker2").await;
        stop(test, "worker1").await;
        test.docker("manager1", &["swarm", "ca", "--rotate", "--detach"]).await;
        test.docker_script(
            "for _ in $(seq 300); do docker info 2>&1 | grep -q 'waiting for .worker1.: ' && exit; \
             sleep 0.05; done; false",
        )
        .await;
        assert!(test.refused("manager1", "swarm ca --rotate").await.contains("in progress"));
        stop(test, "manager1").await;
        start(test, "manager1", "active").await;
        let address = test.cluster().host("manager1").unwrap().address;
        let join = |token: &str| format!("join --token {token} {address}");
        test.shoal("worker2", &join(&token)).await;
        start(test, "worker1", "active").await;
        eventually("every node trusts only the new root", async || {
            let all = ["manager1", "worker1", "worker2"].map(|it| stored(test, it).trust().clone());
            let done = all
                .iter()
                .all(|it| it.other_root_der.is_none() && it.root_der != before.root_der());
            if done { Ok(()) } else { Err("some do not".to_owned()) }
        })
        .await;

        test.docker_script(script!("ca.sh", "rotate_to_own_root")).await;
        test.shoal("worker2", "leave").await;
        test.refused("worker2", &join(&token)).await;
        test.shoal("worker2", &join(&test.shoal("manager1", "join-token -q worker").await)).await;
        test.wait_ready(3).await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_locked_cluster_gets_new_keys_and_outlives_its_quorum() {
        with_cluster(3, 2, async |test| tell(test, "security/keys", &[]).await);
    }
}
