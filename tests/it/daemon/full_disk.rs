//! Hosts whose data root is on a small file system that becomes full.

use crate::harness::on_host::on_host;
use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::{TestCluster, eventually, script, with_cluster, with_hosts, within};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longest wait for a manager that retries with growing delays.
const TRIED_AGAIN_MAX: Duration = Duration::from_secs(60);

/// Where a host's daemon keeps its data, as seen from this machine: the file system is mounted
/// inside of the host.
pub(crate) fn inside(test: &TestCluster, host: &str, path: &str) -> PathBuf {
    let host = test.cluster().host(host).unwrap();
    let root = PathBuf::from(format!("/proc/{}/root", host.init_pid.unwrap()));
    let data = host.dir.join("data");
    root.join(data.strip_prefix("/").unwrap()).join(path)
}

/// Restarts a host's daemon with an ext4 file system of the given size as its data root; the old
/// content is copied.
pub(crate) async fn on_small_disk(test: &mut TestCluster, name: &str, bytes: u64) {
    test.cluster_mut().host_mut(name).unwrap().stop_daemon().await.unwrap();
    let image = test.dir().join(format!("{name}.ext4"));
    let file = std::fs::File::create(&image).unwrap();
    file.set_len(bytes).unwrap();
    let host = test.cluster().host(name).unwrap();
    let data = host.dir.join("data");
    let image = image.display();
    let data = data.display();
    let script = format!(
        "mkfs.ext4 -q -m 0 {image} && mkdir -p {data}.small && mount -o loop {image} {data}.small \
         && cp -a {data}/. {data}.small/ && mount --move {data}.small {data}"
    );
    host.run(["sh", "-ec", &script]).await.unwrap();
    test.cluster_mut().restart_daemon(name).await.unwrap();
}

/// Fills the file system of `dir` until only `leave` bytes are free.
pub(crate) fn fill(dir: &Path, leave: u64) -> PathBuf {
    let path = dir.join("ballast");
    let mut file = std::fs::File::create(&path).unwrap();
    let stat = nix::sys::statvfs::statvfs(dir).unwrap();
    let free = stat.blocks_available() * stat.fragment_size();
    let chunk = vec![0xaa; 1 << 16];
    for _ in 0..free.saturating_sub(leave) / chunk.len() as u64 {
        match file.write_all(&chunk) {
            // The daemon has taken some of the space meanwhile.
            Err(err) if leave == 0 && err.kind() == std::io::ErrorKind::StorageFull => break,
            written => written.unwrap(),
        }
    }
    if leave == 0 {
        while file.write_all(&chunk).is_ok() {}
        while file.write_all(b"x").is_ok() {}
    }
    file.sync_all().ok();
    path
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap().flatten();
    let mut names: Vec<_> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Fills the remaining free space of a host's disk, down to the last byte.
pub(crate) fn fill_rest(test: &TestCluster, host: &str) {
    let path = inside(test, host, "rest");
    let mut file = std::fs::File::create(path).unwrap();
    for chunk in [1 << 16, 1 << 10, 1] {
        while file.write_all(&vec![0xaa; chunk]).is_ok() {}
    }
}

/// A service whose spec has some hundred kilobytes.
pub(crate) async fn bulky(test: &TestCluster, on: &str, number: u32) -> bool {
    let host = test.cluster().host(on).unwrap();
    let name = format!("bulky{number}");
    let labels: Vec<String> =
        (0..6).map(|label| format!("l{label}={}", "x".repeat(90_000))).collect();
    let mut args = vec!["svc", "create", "-d", "-q", "--replicas", "0", "--name", &name];
    for label in &labels {
        args.extend(["--label", label]);
    }
    args.push("busybox");
    host.shoal(args).await.is_ok()
}

/// Waits until both clients show this status for `worker1`.
async fn worker_is(test: &TestCluster, status: &str) {
    let line = "node ls --filter name=worker1 --format {{.Status}}";
    eventually(&format!("the worker is {status}"), async || {
        let shown = test.shoal("manager1", line).await;
        if shown.trim() == status { Ok(()) } else { Err(shown) }
    })
    .await;
    let words: Vec<_> = line.split(' ').collect();
    assert_eq!(test.docker("manager1", &words).await.trim(), status);
}

#[test]
fn root_node_that_is_nearly_full_says_so_and_takes_only_the_tasks_that_it_had() {
    with_cluster(1, 1, async |test| {
        test.allow_slow_restarts().await;
        on_small_disk(test, "worker1", 128 << 20).await;
        let create = "svc create --constraint node.role==worker --stop-signal KILL";
        test.shoal(
            "manager1",
            &format!("{create} --name db --mount src=data,dst=/data busybox sleep 1000"),
        )
        .await;
        let ballast = fill(&inside(test, "worker1", ""), 4 << 20);
        worker_is(test, "Ready (low disk)").await;
        let (_, nodes) = crate::harness::socket::request(test, "GET /nodes", "");
        assert!(
            nodes.contains("nearly out of disk space") && !nodes.contains("low disk"),
            "{nodes}"
        );

        test.shoal("manager1", &format!("{create} -d --name web busybox sleep 1000")).await;
        eventually("`svc explain` names the disk", async || {
            let shown = test.shoal("manager1", "svc explain web").await;
            if shown.contains("nearly out of disk space on `worker1`") {
                Ok(())
            } else {
                Err(shown)
            }
        })
        .await;
        test.shoal("manager1", "svc update --force --update-monitor 1ms db").await;
        assert_eq!(test.running("manager1", "db").await.len(), 1);
        assert_eq!(test.running("manager1", "web").await, []);

        std::fs::remove_file(ballast).unwrap();
        test.wait_running("manager1", "web", 1).await;
        worker_is(test, "Ready").await;
    });
}

mod ci {
    use super::*;
    use crate::harness::story::tell;

    #[test]
    fn root_postgresql_loses_no_write_beside_whatever_fills_its_disk() {
        with_cluster(1, 0, async |test| tell(test, "daemon/disk_hogs hogs", &[]).await);
    }

    #[test]
    fn root_old_releases_make_space_and_a_full_node_starts_again() {
        with_cluster(1, 0, async |test| {
            tell(test, "daemon/disk_hogs releases reboot_when_full", &[]).await;
        });
    }

    #[test]
    fn root_full_data_root_fails_pulls_imports_and_containers_clearly_until_there_is_space() {
        with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
            let registry = Registry::start(test, Users::Open).await;
            let (layer, sum) = noise_layer("noise", 16 << 20);
            let archive = test.dir().join("large.tar");
            std::fs::write(&archive, &layer).unwrap();
            registry.push("large", "1", &[layer]);
            on_small_disk(test, "manager1", 96 << 20).await;
            let images = inside(test, "manager1", "images");
            let stored = |part: &str| names(&images.join(part));
            let before = (stored("blobs/sha256"), stored("snapshots"));
            let ballast = fill(&inside(test, "manager1", ""), 6 << 20);

            let image = format!("{REGISTRY}/large:1");
            let import = format!("import {} large:imported", archive.display());
            for line in [format!("pull {image}"), import.clone()] {
                let refusal = test.refused("manager1", &line).await;
                assert!(refusal.to_lowercase().contains("no space left on"), "{line}: {refusal}");
                assert!(refusal.contains("data/images"), "{line}: {refusal}");
                assert_eq!(stored("tmp"), Vec::<String>::new(), "{line}");
                let now = (stored("blobs/sha256"), stored("snapshots"));
                assert_eq!(now, before, "{line}");
            }
            fill_rest(test, "manager1");
            let refusal = test.refused("manager1", "run -d busybox true").await;
            assert!(refusal.contains("No space left on device"), "{refusal}");
            assert_eq!(test.shoal("manager1", "ps -a -q").await, "");

            std::fs::remove_file(&ballast).unwrap();
            std::fs::remove_file(inside(test, "manager1", "rest")).unwrap();
            test.shoal("manager1", &format!("pull -q {image}")).await;
            test.shoal("manager1", &import).await;
            let line = format!("run --rm {image} busybox sha256sum noise");
            let shown = test.shoal("manager1", &line).await;
            assert!(shown.contains(sum.strip_prefix("sha256:").unwrap()), "{shown}");
            registry.stop(test).await;
        });
    }

    #[test]
    fn root_daemon_starts_on_a_full_disk_so_that_space_can_be_freed_with_it() {
        with_hosts(1, 0, &[], async |test| {
            on_small_disk(test, "manager1", 96 << 20).await;
            test.shoal("manager1", "run --name old busybox true").await;
            fill(&inside(test, "manager1", ""), 0);
            fill_rest(test, "manager1");
            let host = test.cluster_mut().host_mut("manager1").unwrap();
            host.stop_daemon().await.unwrap();
            fill_rest(test, "manager1");
            test.cluster_mut().restart_daemon("manager1").await.unwrap();
            let rest = inside(test, "manager1", "rest");
            assert!(rest.exists(), "the disk is no longer full");
            test.shoal("manager1", "rm old").await;
            test.shoal("manager1", "rmi busybox").await;
        });
    }

    #[test]
    fn root_manager_whose_disk_is_full_says_so_loses_nothing_and_comes_back() {
        with_cluster(3, 0, async |test| {
            let full = test.leader("manager1").await;
            on_small_disk(test, &full, 64 << 20).await;
            eventually("it is a manager on its small disk", async || {
                let line = "node ls --format {{.Status}}";
                match test.try_shoal(&full, line).await {
                    Ok(shown) if shown == "Ready\nReady\nReady\n" => Ok(()),
                    shown => Err(format!("{shown:?}")),
                }
            })
            .await;
            let others = ["manager1", "manager2", "manager3"];
            let other = others.into_iter().find(|name| **name != *full).unwrap();
            let ballast = fill(&inside(test, &full, ""), 0);
            let mut acknowledged = Vec::new();
            let mut number = 0;
            // The full manager's current log segment is preallocated, so the test writes until that
            // manager needs the next one.
            within(TRIED_AGAIN_MAX, "the full manager says so", async || {
                number += 1;
                if bulky(test, other, number).await {
                    acknowledged.push(format!("bulky{number}"));
                }
                match test.try_shoal(&full, "svc ls -q").await {
                    Err(error) if error.to_string().contains("No space left on device") => Ok(()),
                    shown => Err(format!("after {number} writes: {shown:?}")),
                }
            })
            .await;
            assert!(acknowledged.len() > 5, "{acknowledged:?}");
            test.shoal(other, "svc create -d --name after --replicas 0 busybox").await;
            acknowledged.push("after".to_owned());
            std::fs::remove_file(&ballast).unwrap();
            within(TRIED_AGAIN_MAX, "it has everything", async || {
                let shown = test.try_shoal(&full, "svc ls --format {{.Name}}").await;
                let shown = shown.map_err(|error| error.to_string())?;
                let found: Vec<_> = shown.lines().collect();
                let lost: Vec<_> =
                    acknowledged.iter().filter(|name| !found.contains(&name.as_str())).collect();
                assert!(lost.is_empty(), "acknowledged but lost: {lost:?}");
                Ok(())
            })
            .await;
            eventually("it counts again", async || {
                let line = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
                let shown = test.shoal(other, line).await;
                if shown.contains(&format!("{full}:Reachable"))
                    || shown.contains(&format!("{full}:Leader"))
                {
                    Ok(())
                } else {
                    Err(shown)
                }
            })
            .await;
        });
    }

    #[test]
    fn root_full_disk_leaves_nobody_frozen_by_a_commit_and_lets_images_go() {
        with_hosts(1, 0, &[], async |test| {
            on_small_disk(test, "manager1", 96 << 20).await;
            on_host(test, "idle box; shoal exec box touch /new; shoal commit box spare").await;
            fill(&inside(test, "manager1", ""), 0);
            fill_rest(test, "manager1");
            let script = "refused space shoal commit box; shoal exec box true; shoal rmi spare";
            on_host(test, script).await;
        });
    }

    #[test]
    fn root_node_that_is_nearly_out_of_inodes_drops_its_build_cache_and_nothing_else() {
        with_hosts(1, 0, &[], async |test| {
            on_small_disk(test, "manager1", 64 << 20).await;
            let before = r#"
                mkdir app; printf 'FROM busybox\nRUN --mount=type=cache,target=/c echo x >/c/x' >app/Dockerfile
                shoal build -q -t app app; shoal run --name old -v kept:/v app true
                has exec.cachemount shoal system df -v
            "#;
            on_host(test, before).await;
            let root = inside(test, "manager1", "");
            for number in 0..nix::sys::statvfs::statvfs(&root).unwrap().files_free() - 100 {
                std::fs::File::create(root.join(number.to_string())).unwrap();
            }
            eventually("the cache is gone", async || {
                let shown = test.shoal("manager1", "system df -v").await;
                if shown.contains("exec.cachemount") { Err(shown) } else { Ok(()) }
            })
            .await;
            let after = r#"
                has 'shoal_disk_low 1' curl -s --unix-socket $socket http://x/metrics
                shoal inspect old app; shoal volume inspect kept
            "#;
            on_host(test, after).await;
        });
    }

    #[test]
    fn root_manager_says_while_it_lasts_that_its_disk_is_stalled() {
        with_cluster(1, 0, async |test| {
            on_small_disk(test, "manager1", 96 << 20).await;
            test.wait_ready(1).await;
            let host = test.cluster().host("manager1").unwrap();
            let script = format!(
                "data={data} log={log}{steps}",
                data = host.dir.join("data").display(),
                log = host.log_path().display(),
                steps = script!("full_disk.sh", "stalled_disk")
            );
            on_host(test, &script).await;
        });
    }
}
