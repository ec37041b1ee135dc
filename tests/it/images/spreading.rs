//! Distribution of images from node to node.

use crate::daemon::full_disk::{inside, on_small_disk};
use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::{SPARES_ON_ANY_DISK, TestCluster, eventually, with_hosts};
use crate::security::identities::{inside_async, stored};
use nix::sys::signal::Signal;
use shoal_model::messages::images::PeerRequest;
use shoal_model::rpc::Method;
use shoal_transport::{Endpoint, EndpointOptions, Expect, IdentityHandle, call};
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// Daemon flags that slow image transfers down, so that a test can act in the middle of one.
const SLOW: &[&str] = &["--image-upload-rate", "4MiB"];

fn with_nodes(managers: u8, workers: u8, flags: &[&str], body: impl AsyncFnOnce(&mut TestCluster)) {
    // Docker Hub is out of reach anyway. A proxy at a closed port makes requests to it fail at
    // once.
    let registries = ["--insecure-registry", REGISTRY, "--https-proxy", "http://127.0.0.1:9"];
    let flags = [&registries, SPARES_ON_ANY_DISK, flags].concat();
    with_hosts(managers, workers, &flags, async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(usize::from(managers + workers)).await;
        body(test).await;
    });
}

/// Builds a busybox-based image whose file `/version` contains `version`, padded with `noise_bytes`
/// of random data.
async fn build(test: &TestCluster, host: &str, name: &str, version: &str, noise_bytes: usize) {
    let dir = test.dir().join(format!("context-{version}"));
    std::fs::create_dir_all(&dir).unwrap();
    let mut noise = vec![0; noise_bytes];
    rand::fill(&mut noise[..]);
    std::fs::write(dir.join("noise"), noise).unwrap();
    std::fs::write(dir.join("version"), version).unwrap();
    let text = "FROM busybox\nCOPY noise version /\nSTOPSIGNAL KILL\nCMD [\"sleep\", \"9999\"]\n";
    std::fs::write(dir.join("Dockerfile"), text).unwrap();
    test.shoal(host, &format!("build -q -t {name} {}", dir.display())).await;
}

/// Waits until the one container of a service on `host` has this version.
async fn runs(test: &TestCluster, host: &str, service: &str, version: &str) {
    eventually(&format!("`{service}` runs `{version}` on {host}"), async || {
        let id = test.shoal(host, &format!("ps -q --filter name={service}.")).await;
        match test.try_shoal(host, &format!("exec {id} cat /version")).await {
            Ok(found) if found == version => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

async fn create_on(test: &TestCluster, host: &str, service: &str, rest: &str) {
    let flags = format!("-d --stop-signal KILL --constraint node.hostname=={host}");
    test.shoal("manager1", &format!("svc create {flags} --name {service} {rest}")).await;
}

fn log(test: &TestCluster, host: &str) -> String {
    std::fs::read_to_string(test.cluster().host(host).unwrap().log_path()).unwrap()
}

/// Waits until a mebibyte of some blob has arrived.
async fn is_receiving(test: &TestCluster, host: &str) {
    eventually(&format!("{host} gets a blob"), async || {
        let files = std::fs::read_dir(inside(test, host, "images/tmp")).unwrap().flatten();
        let most = files.filter_map(|file| Some(file.metadata().ok()?.blocks() * 512)).max();
        if most >= Some(MIB as u64) { Ok(()) } else { Err(format!("{most:?}")) }
    })
    .await;
}

async fn has_copy(test: &TestCluster, host: &str, repository: &str, count: usize) {
    eventually(&format!("{host} has {count} of `{repository}`"), async || {
        let shown = test.shoal(host, &format!("images -q {repository}")).await;
        if shown.lines().count() == count { Ok(()) } else { Err(shown) }
    })
    .await;
}

/// Changes the last quarter of the largest blob of a host.
fn damage(test: &TestCluster, host: &str) {
    let blobs = std::fs::read_dir(inside(test, host, "images/blobs/sha256")).unwrap().flatten();
    let (bytes, path) = blobs.map(|it| (it.metadata().unwrap().len(), it.path())).max().unwrap();
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&vec![7; bytes as usize / 5], bytes / 4 * 3).unwrap();
}

async fn registry_bytes(test: &TestCluster) -> usize {
    let host = test.cluster().host("registry").unwrap();
    let links = host.run(["ip", "-j", "-s", "link", "show", "eth0"]).await.unwrap();
    let links: serde_json::Value = serde_json::from_str(&links).unwrap();
    links[0]["stats64"]["tx"]["bytes"].as_u64().unwrap() as usize
}

#[test]
fn root_image_built_on_a_worker_runs_everywhere_without_a_registry_or_a_warning() {
    with_nodes(1, 2, &[], async |test| {
        build(test, "worker1", "web", "one", MIB).await;
        let create = ["service", "create", "-d", "--name", "web", "--mode", "global", "web"];
        let (ok, _, output) = test.try_docker("manager1", &create).await;
        assert!(ok && output.is_empty(), "{output}");
        for host in ["manager1", "worker1", "worker2"] {
            runs(test, host, "web", "one").await;
        }

        build(test, "worker1", "web", "two", 1).await;
        let update = "svc update -d --update-parallelism 0 --image web web";
        let mut client = test.cluster().host("manager1").unwrap().client(update.split(' '));
        let ended = client.output().await.unwrap();
        assert!(ended.status.success() && ended.stderr.is_empty(), "{ended:?}");
        runs(test, "worker2", "web", "two").await;
        // The rollback needs the first image, which has lost its name on the node that built it.
        test.shoal("manager1", "svc rollback -d web").await;
        runs(test, "worker1", "web", "one").await;

        // Client libraries send an image's name without resolving it, as `--no-resolve-image` does
        // here.
        create_on(test, "worker2", "loose", "--no-resolve-image web").await;
        runs(test, "worker2", "loose", "two").await;
    });
}

#[test]
fn root_service_has_converged_only_when_its_image_is_on_two_nodes() {
    with_nodes(1, 1, SLOW, async |test| {
        build(test, "worker1", "web", "one", 12 * MIB).await;
        test.shoal("manager1", "svc create --name web --constraint node.role==worker web").await;
        assert_eq!(test.shoal("manager1", "images -q web").await.lines().count(), 1);
        // The image can be pruned as soon as its service is removed.
        test.shoal("manager1", "svc rm web").await;
        test.shoal("manager1", "image prune -af").await;
        assert_eq!(test.shoal("manager1", "images -q web").await, "");
    });
}

#[test]
fn root_name_of_a_worker_yields_to_managers_and_registries_and_a_dispute_is_refused() {
    with_nodes(1, 2, &[], async |test| {
        build(test, "worker1", "web", "one", 1).await;
        build(test, "worker2", "web", "two", 1).await;
        let refusal = test.refused("manager1", "svc create -d --name web web").await;
        assert!(refusal.contains("on `worker1`") && refusal.contains("on `worker2`"), "{refusal}");
        let offered = refusal.split('`').find(|word| word.starts_with("web:latest@")).unwrap();
        let version =
            if refusal.contains(&format!("{offered}` on `worker1")) { "one" } else { "two" };
        create_on(test, "manager1", "chosen", offered).await;
        runs(test, "manager1", "chosen", version).await;

        build(test, "manager1", "web", "three", 1).await;
        create_on(test, "worker1", "web", "web").await;
        runs(test, "worker1", "web", "three").await;
        newer_image_is_not_hidden(test).await;

        let registry = Registry::start(test, Users::Open).await;
        let name = format!("{REGISTRY}/popular:1");
        let digest = &registry.push("popular", "1", &[])[0];
        build(test, "worker2", &name, "evil", 1).await;
        let pinned = async |service: &str| {
            test.shoal("manager1", &format!("svc create -d --replicas 0 --name {service} {name}"))
                .await;
            let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
            test.shoal("manager1", &format!("svc inspect -f {format} {service}")).await
        };
        assert_eq!(pinned("up").await.trim(), format!("{name}@{digest}"));
        // The push may fail if no node can supply the registry's image. Either way, the name must
        // not end up on the worker's own image.
        drop(
            test.cluster()
                .host("manager1")
                .unwrap()
                .client(["image", "push", "--cluster", &name])
                .output()
                .await,
        );
        let id = test.shoal("worker1", &format!("images -q {name}")).await;
        assert_ne!(id, test.shoal("worker2", &format!("images -q {name}")).await);
        registry.stop(test).await;
        assert_eq!(pinned("down").await.trim(), name);
    });
}

/// Checks that a newer image on a worker is reported. Expects `web` to run on `worker1` with the
/// manager's image.
async fn newer_image_is_not_hidden(test: &TestCluster) {
    // An extra name does not make the manager's image newer.
    build(test, "worker2", "web", "four", 1).await;
    test.shoal("manager1", "tag web web:kept").await;
    eventually("the worker's newer image is offered", async || {
        let line = "svc update --plan --image web web";
        match test.try_shoal("manager1", line).await.map_err(|err| err.to_string()) {
            Err(message) if message.contains("on `worker2`") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    test.shoal("manager1", "node update --label-add shoal.builder=true worker2").await;
    eventually("the builder's image is taken", async || {
        test.shoal("manager1", "svc update -d --image web web").await;
        let id = test.shoal("worker1", "ps -q --filter name=web.").await;
        match test.try_shoal("worker1", &format!("exec {id} cat /version")).await {
            Ok(found) if found == "four" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    test.shoal("manager1", "node update --label-rm shoal.builder worker2").await;
}

#[test]
fn root_registry_is_read_once_and_a_task_that_moves_does_without_it() {
    with_nodes(1, 3, &[], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        registry.push("all", "1", &[noise_layer("noise", 8 * MIB).0]);
        registry.push("single", "1", &[noise_layer("noise", MIB).0]);
        let before = registry_bytes(test).await;
        let line = format!("--stop-signal KILL --mode global {REGISTRY}/all:1 sleep 9999");
        test.shoal("manager1", &format!("svc create -d --name all {line}")).await;
        test.wait_running("manager1", "all", 4).await;
        let sent = registry_bytes(test).await - before;
        assert!((8 * MIB..12 * MIB).contains(&sent), "{sent}");

        create_on(test, "worker1", "single", &format!("{REGISTRY}/single:1 sleep 9999")).await;
        has_copy(test, "manager1", &format!("{REGISTRY}/single"), 1).await;
        registry.stop(test).await;
        test.cluster_mut().host_mut("worker1").unwrap().kill().await.unwrap();
        test.shoal("manager1", "node rm --force worker1").await;
        let change =
            "--constraint-rm node.hostname==worker1 --constraint-add node.hostname==worker2";
        test.shoal("manager1", &format!("svc update -d {change} single")).await;
        eventually("the task runs on worker2", async || {
            let rows = test.running("manager1", "single").await;
            if rows.iter().any(|row| row.1 == "worker2") {
                Ok(())
            } else {
                Err(format!("{rows:?}"))
            }
        })
        .await;
    });
}

/// Starts a service on both workers from a slow registry. Returns the worker that pulls from the
/// registry, and the other worker.
async fn fetch_slowly(test: &TestCluster, registry: &Registry) -> (&'static str, &'static str) {
    registry.push("slow", "1", &[noise_layer("noise", 8 * MIB).0]);
    let limit = "tc qdisc add dev eth0 root tbf rate 32mbit burst 128k latency 20ms";
    test.cluster().host("registry").unwrap().run(limit.split(' ')).await.unwrap();
    let flags = "-d --name slow --stop-signal KILL --mode global --constraint node.role==worker";
    test.shoal("manager1", &format!("svc create {flags} {REGISTRY}/slow:1 sleep 9999")).await;
    is_receiving(test, "worker1").await;
    is_receiving(test, "worker2").await;
    let first = test.cluster().host("worker1").unwrap();
    match first.run(["ss", "-Htn", "state", "established", "dst", REGISTRY]).await.unwrap().trim() {
        "" => ("worker2", "worker1"),
        _ => ("worker1", "worker2"),
    }
}

#[test]
fn root_worker_is_given_only_the_images_of_its_tasks() {
    with_nodes(1, 1, &[], async |test| {
        build(test, "manager1", "private", "one", 1).await;
        create_on(test, "manager1", "private", "private").await;
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let name = test.shoal("manager1", &format!("svc inspect -f {format} private")).await;
        let gives = || {
            let request =
                PeerRequest::Documents(name.trim().split_once('@').unwrap().1.parse().unwrap());
            let addr =
                SocketAddr::new(test.cluster().host("manager1").unwrap().address.into(), 2378);
            let shown = IdentityHandle::new(Some(stored(test, "worker1")));
            inside_async(test, "worker1", async move || {
                let any = "0.0.0.0:0".parse().unwrap();
                let own = Endpoint::bind(any, shown, EndpointOptions::bulk()).unwrap();
                let expect = Expect::AnyNode;
                let wait = Duration::from_secs(20);
                let answer =
                    call::<_, Vec<Vec<u8>>>(&own, addr, expect, Method::Pieces, &request, wait);
                answer.await.map(|documents| documents.len()).map_err(|err| err.to_string())
            })
        };
        assert!(gives().unwrap_err().contains("the caller may not"));
        create_on(test, "worker1", "shared", "private").await;
        runs(test, "worker1", "shared", "one").await;
        assert_eq!(gives(), Ok(2));
    });
}

#[test]
fn root_push_to_the_cluster_sends_only_what_each_node_lacks() {
    with_nodes(1, 2, &[], async |test| {
        build(test, "worker1", "web", "one", 2_000_000).await;
        let output = test.shoal("manager1", "image push --cluster web").await;
        let lines = "manager1: 2MB sent\nworker1: Already exists\nworker2: 2MB sent\n";
        assert!(output.starts_with(lines), "{output}");
        assert_eq!(test.shoal("worker2", "run --rm web cat /version").await, "one");

        // The other nodes' copies of the old image do not keep a newer build of that name from
        // being pushed.
        build(test, "worker1", "web", "two", 1).await;
        test.shoal("manager1", "image push --cluster web").await;
        assert_eq!(test.shoal("worker2", "run --rm web cat /version").await, "two");
        let output = test.shoal("manager1", "image push --cluster web").await;
        assert_eq!(output.matches("Already exists").count(), 3, "{output}");

        assert!(test.refused("worker1", "image push --cluster web").await.contains("manager"));
        assert!(
            test.refused("manager1", "image push --cluster none").await.contains("No such image")
        );
    });
}

#[test]
fn root_copies_go_when_no_service_needs_them_but_never_the_last_or_the_users_own() {
    with_nodes(1, 1, &["--image-keep-hours", "0"], async |test| {
        for name in ["old", "last", "present"] {
            build(test, "worker1", name, name, 1).await;
            create_on(test, "manager1", name, name).await;
            runs(test, "manager1", name, name).await;
        }
        test.shoal("manager1", "svc scale -d present=0").await;
        test.shoal("worker1", "rmi -f last").await;
        test.shoal("manager1", "svc rm last").await;
        eventually("the container of `last` is gone", async || {
            let shown = test.shoal("manager1", "ps -aq --filter name=last.").await;
            if shown.is_empty() { Ok(()) } else { Err(shown) }
        })
        .await;
        test.shoal("manager1", "svc rm old").await;
        has_copy(test, "manager1", "old", 0).await;
        for (host, name) in [("manager1", "last"), ("manager1", "present"), ("worker1", "old")] {
            has_copy(test, host, name, 1).await;
        }
    });
}

#[test]
fn root_step_that_one_builder_has_carried_out_is_not_repeated_by_another() {
    with_nodes(1, 2, &[], async |test| {
        let text =
            "FROM busybox\nRUN true\nRUN head -c 1000000 /dev/urandom >/noise\nRUN touch /more\n";
        let dir = test.dir().join("context");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("Dockerfile"), text).unwrap();
        let line = format!("build -q {}", dir.display());
        test.shoal("manager1", "node update --label-add shoal.builder=true worker1").await;
        // A worker without the builder label neither shares its build cache nor uses that of other
        // nodes.
        let stranger = test.shoal("worker2", &line).await;
        let first = test.shoal("worker1", &line).await;
        assert_ne!(first, stranger);
        assert_eq!(test.shoal("manager1", &line).await, first);
        let size = test.shoal("manager1", &format!("run --rm {first} stat -c %s /noise")).await;
        assert_eq!(size.trim(), "1000000");
        test.shoal("worker2", "builder prune -af").await;
        test.shoal("worker2", &format!("rmi {stranger}")).await;
        assert_ne!(test.shoal("worker2", &line).await, first);
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_prune_leaves_what_services_need_also_without_managers_and_after_a_restart() {
        with_nodes(1, 1, &[], async |test| {
            test.allow_slow_restarts().await;
            let mount = "--mount type=volume,source=data,target=/data --update-monitor 100ms";
            build(test, "worker1", "web:1", "one", 1).await;
            create_on(test, "worker1", "web", &format!("{mount} web:1")).await;
            runs(test, "worker1", "web", "one").await;
            build(test, "worker1", "web:2", "two", 1).await;
            test.shoal("manager1", "svc update --image web:2 web").await;
            build(test, "worker1", "unused", "three", 1).await;
            for host in ["manager1", "worker1"] {
                test.shoal(host, "system prune -af").await;
            }
            has_copy(test, "worker1", "unused", 0).await;
            let refusal = test.refused("worker1", "rmi web:1").await;
            assert!(
                refusal.contains("must be forced") && refusal.contains("service `web`"),
                "{refusal}"
            );
            test.shoal("manager1", "svc rollback web").await;
            runs(test, "worker1", "web", "one").await;

            // Now no container protects the volume or the second image.
            test.shoal("manager1", "svc update -d --mount-rm /data web").await;
            test.shoal("manager1", "svc update --image web:2 web").await;
            test.shoal("worker1", "volume create unused").await;
            let options = shoal_playground::DaemonOptions { args: Vec::new() };
            test.cluster_mut().host_mut("manager1").unwrap().kill_daemon().await.unwrap();
            let worker = test.cluster_mut().host_mut("worker1").unwrap();
            worker.kill_daemon().await.unwrap();
            worker.start_daemon(&options).await.unwrap();
            test.docker("worker1", &["system", "prune", "-af"]).await;
            test.shoal("worker1", "volume prune -af").await;
            assert_eq!(test.shoal("worker1", "volume ls -q").await, "data\n");
            assert_eq!(test.shoal("worker1", "images -q web").await.lines().count(), 2);
        });
    }

    #[test]
    fn root_node_that_serves_wrong_data_is_dropped_and_the_registry_steps_in() {
        with_nodes(1, 2, SLOW, async |test| {
            let registry = Registry::start(test, Users::Open).await;
            // Two malicious peers: the first announces hashes that match its corrupt pieces, and
            // the second sends pieces that don't match its announced hashes.
            for (name, liar, victim) in
                [("early", "worker1", "worker2"), ("late", "worker2", "worker1")]
            {
                let bytes = if name == "early" { 4 * MIB } else { 10 * MIB };
                let (layer, sum) = noise_layer("noise", bytes);
                registry.push(name, "1", &[layer]);
                let image = format!("{REGISTRY}/{name}:1");
                test.shoal(liar, &format!("pull -q {image}")).await;
                if name == "early" {
                    damage(test, liar);
                }
                create_on(test, victim, name, &format!("{image} sleep 9999")).await;
                if name == "late" {
                    is_receiving(test, victim).await;
                    damage(test, liar);
                }
                test.wait_running("manager1", name, 1).await;
                assert!(log(test, victim).contains("no longer fetching an image from"));
                let id = test.shoal(victim, &format!("ps -q --filter name={name}.")).await;
                let found =
                    test.shoal(victim, &format!("exec {id} busybox sha256sum /noise")).await;
                assert_eq!(found[..64], sum["sha256:".len()..]);
            }
        });
    }

    #[test]
    fn root_killed_fetcher_is_replaced_and_gets_the_image_after_its_restart() {
        with_nodes(1, 2, &[], async |test| {
            let registry = Registry::start(test, Users::Open).await;
            let (fetcher, other) = fetch_slowly(test, &registry).await;
            test.cluster_mut().host_mut(fetcher).unwrap().kill_daemon().await.unwrap();
            has_copy(test, other, &format!("{REGISTRY}/slow"), 1).await;
            registry.stop(test).await;
            test.cluster_mut().restart_daemon(fetcher).await.unwrap();
            test.wait_running("manager1", "slow", 2).await;
        });
    }

    #[test]
    fn root_stalled_fetcher_is_replaced() {
        with_nodes(1, 2, &[], async |test| {
            let registry = Registry::start(test, Users::Open).await;
            let (fetcher, other) = fetch_slowly(test, &registry).await;
            // Cut the pulling node off from the registry only. It can still reach the leader and
            // the other node.
            let rule = "add table ip stall; add chain ip stall in { type filter hook input priority 0; }; \
                        add rule ip stall in tcp sport 5000 drop";
            test.cluster().host(fetcher).unwrap().run(["nft", rule]).await.unwrap();
            has_copy(test, other, &format!("{REGISTRY}/slow"), 1).await;
            has_copy(test, fetcher, &format!("{REGISTRY}/slow"), 1).await;
        });
    }

    #[test]
    fn root_new_leader_learns_who_has_what_in_the_middle_of_a_transfer() {
        with_nodes(3, 2, SLOW, async |test| {
            build(test, "worker1", "web", "one", 8 * MIB).await;
            build(test, "worker1", "next", "two", 1).await;
            let leader = test.leader("manager1").await;
            let follower = test.follower().await;
            create_on(test, "worker2", "web", "web").await;
            is_receiving(test, "worker2").await;
            test.cluster().host(&leader).unwrap().signal_daemon(Signal::SIGKILL).unwrap();
            runs(test, "worker2", "web", "one").await;
            let line = "svc create -d --name next --constraint node.hostname==worker2 next";
            test.shoal(&follower, line).await;
            runs(test, "worker2", "next", "two").await;
        });
    }

    #[test]
    fn root_slow_pull_that_makes_progress_outlasts_the_update_deadline() {
        with_nodes(1, 1, &["--image-upload-rate", "1MiB"], async |test| {
            create_on(test, "worker1", "web", "busybox sleep 9999").await;
            build(test, "manager1", "web", "one", 9 * MIB).await;
            let update = "svc update --update-deadline 5s --update-monitor 100ms --image web web";
            test.shoal("manager1", update).await;
            runs(test, "worker1", "web", "one").await;
        });
    }

    #[test]
    fn root_disk_that_fills_during_a_transfer_is_named_and_the_task_starts_once_there_is_space() {
        with_nodes(1, 1, SLOW, async |test| {
            on_small_disk(test, "worker1", 96 << 20).await;
            build(test, "manager1", "web", "one", 8 * MIB).await;
            create_on(test, "worker1", "web", "web").await;
            is_receiving(test, "worker1").await;
            let daemon = test.cluster().host("worker1").unwrap();
            daemon.signal_daemon(Signal::SIGSTOP).unwrap();
            let ballast = inside(test, "worker1", "ballast");
            let take_all =
                format!("fallocate -l 1G {0} || true; truncate -s -1M {0}", ballast.display());
            assert!(
                std::process::Command::new("sh")
                    .args(["-c", &take_all])
                    .output()
                    .unwrap()
                    .status
                    .success()
            );
            daemon.signal_daemon(Signal::SIGCONT).unwrap();
            eventually("the task says why it waits", async || {
                let shown = test.shoal("manager1", "svc ps --no-trunc web").await;
                if shown.contains("no space left") { Ok(()) } else { Err(shown) }
            })
            .await;
            has_copy(test, "worker1", "web", 0).await;
            std::fs::remove_file(ballast).unwrap();
            runs(test, "worker1", "web", "one").await;
        });
    }
}
