//! Links and volumes that try to redirect the runtime's mounts, masks and writes.

use super::Entry::{Change, Dir, File, Link};
use super::{HOST, assert_has, assert_untouched, attempt, bait, import, sh, with_host};
use crate::harness::script;

const OPEN_CORE_PATTERN: &str = "true >> /proc/sys/kernel/core_pattern";

mod ci {
    use super::*;

    #[test]
    fn root_system_directories_must_not_be_links() {
        with_host(async |test| {
            let links = [
                Link("proc", "dev/shm"),
                Link("dev/shm", "../real"),
                Dir("real/sys/net/ipv4"),
                Change("VOLUME /dev/shm"),
            ];
            import(test, "proc", &links).await;
            import(test, "sys", &[Link("sys", "tmp")]).await;
            import(test, "dev", &[Link("dev", "tmp")]).await;
            for name in ["proc", "sys", "dev"] {
                let script = "true >> /real/sys/kernel/core_pattern && echo escaped";
                let output = sh(test, &format!("run --rm {name}"), script).await;
                assert_has(&output, &format!("mount `/{name}`: this path is a symbolic link"));
            }
        });
    }

    #[test]
    fn root_image_mounts_nothing_on_proc() {
        with_host(async |test| {
            let images = [
                [Dir("proc/sys/net/ipv4"), Change("VOLUME /proc")],
                [Dir("proc/sys/net/ipv4"), Change("VOLUME /proc/sys/net")],
                [Link("data", "/proc/sys/kernel"), Change("VOLUME /data")],
                [Dir("data"), Link("etc/hosts", "/proc/sys/net/ipv4/ping_group_range")],
            ];
            for entries in images {
                import(test, "hostile", &entries).await;
                assert_has(
                    &attempt(test, "run --rm hostile echo started", &[]).await,
                    "choose another path",
                );
            }
            let bind = format!("-v {}/secret:/proc/uptime", bait(test).display());
            let line = format!("run --rm {bind} -v /:/host:ro -v /proc:/host/proc:ro busybox");
            assert_eq!(sh(test, &line, "cat /proc/uptime").await, "of the host");
        });
    }

    #[test]
    fn root_forged_dev_defeats_no_mask() {
        with_host(async |test| {
            let null = Link("dev/null", "/proc/sys/kernel/core_pattern");
            import(test, "null", &[null, Change("VOLUME /dev")]).await;
            let output =
                sh(test, "run --rm null", &format!("wc -c < /proc/keys; {OPEN_CORE_PATTERN}"))
                    .await;
            assert!(output.starts_with("0\n"), "{output}");
            assert_has(&output, "Read-only");
            let pts = [
                Link("dev/pts/0", "/proc/sys/kernel/core_pattern"),
                File("dev/pts/ptmx", ""),
                Change("VOLUME /dev/pts"),
            ];
            import(test, "pts", &pts).await;
            assert_has(&attempt(test, "run --rm -t pts true", &[]).await, "terminal");
        });
    }

    #[test]
    fn root_shared_memory_of_a_hostile_container_is_not_its_proc() {
        with_host(async |test| {
            import(test, "hostile", &[Change("VOLUME /dev")]).await;
            // Set up a chain of containers, because only a container that has joined another's IPC
            // namespace passes on its own `/dev/shm`.
            test.shoal(HOST, "run -d --name first --ipc shareable busybox sleep 1000").await;
            test.shoal(HOST, "run -d --name box --ipc container:first hostile sleep 1000").await;
            test.shoal(HOST, "exec box busybox ln -s /proc/sys /dev/shm").await;
            let script = "true >> /dev/shm/kernel/core_pattern && echo escaped";
            let words = ["run", "--ipc", "container:box", "busybox", "sh", "-c", script];
            let (_, output, errors) = test.try_docker(HOST, &words).await;
            assert_has(&(output + &errors), "symbolic links");
        });
    }

    #[test]
    fn root_magic_links_create_nothing_on_the_host() {
        with_host(async |test| {
            let bait = bait(test);
            let outside = format!("/proc/1/root{}", bait.display());
            import(test, "hostile", &[Link("out", &outside)]).await;
            for flag in
                ["-v /out/new", "--tmpfs /out/new", "-w /out/new", "--device /dev/null:/out/secret"]
            {
                let output = sh(test, &format!("run --rm --pid host {flag} hostile"), "true").await;
                assert_untouched(&bait);
                assert_has(&output, "symbolic links");
            }
        });
    }

    #[test]
    fn root_swapped_links_lead_no_mount_and_no_copy_to_the_host() {
        with_host(async |test| {
            let bait = bait(test);
            let swap = format!(
                "cd /v; while :; do mkdir d; echo own > d/secret; rm -r d; busybox ln -s /..{} d; rm -r d; done 2>&-",
                bait.display()
            );
            sh(test, "run -d --name box -v shared:/v busybox", &swap).await;
            let planted = test.dir().join("planted");
            let taken = test.dir().join("taken");
            std::fs::write(&planted, "").unwrap();
            let planted = planted.to_str().unwrap();
            let taken = taken.to_str().unwrap();
            test.docker(HOST, &["cp", planted, "box:/v/"]).await;
            for _ in 0..12 {
                let output =
                    sh(test, "run --rm -v shared:/v --tmpfs /v/d/new busybox", "cat /v/d/secret")
                        .await;
                assert!(!output.contains("of the host"));
                test.try_docker(HOST, &["cp", planted, "box:/v/d/"]).await;
                test.try_docker(HOST, &["cp", "box:/v/d/secret", taken]).await;
                assert_ne!(std::fs::read_to_string(taken).unwrap_or_default(), "of the host");
            }
            assert_untouched(&bait);
        });
    }

    #[test]
    fn root_volumes_take_nothing_from_the_host() {
        with_host(async |test| {
            let bait = bait(test);
            let outside = format!("/../../../../../../../..{}", bait.display());
            let volume = format!("VOLUME /data {outside}");
            import(test, "hostile", &[Link("data", &outside), Change(&volume)]).await;
            assert_eq!(sh(test, "run --rm hostile", "touch /data/new; ls /data/").await, "new");
            assert_untouched(&bait);
        });
    }

    #[test]
    fn root_subpath_never_leaves_its_volume_or_image() {
        with_host(async |test| {
            let bait = bait(test);
            import(test, "hostile", &[Link("out", bait.to_str().unwrap())]).await;
            let script = script!("mounts.sh", "hostile_subpaths");
            crate::harness::on_host::on_host(test, script).await;
            assert_untouched(&bait);
        });
    }

    #[test]
    fn root_read_only_mount_of_the_host_stays_read_only() {
        with_host(async |test| {
            let bait = bait(test);
            let path = bait.to_str().unwrap();
            let host = test.cluster().host(HOST).unwrap();
            host.run(["mount", "-o", "bind,ro", path, path]).await.unwrap();
            let line = format!("run --rm -v {}:/host busybox", test.dir().display());
            assert_has(&sh(test, &line, "touch /host/bait/new").await, "Read-only");
        });
    }

    #[test]
    fn root_stacked_masks_do_not_propagate_to_the_host() {
        with_host(async |test| {
            let host = test.cluster().host(HOST).unwrap();
            // All mounts are made shared, as systemd does. That is safe, because the test's host
            // has its own mount namespace.
            host.run(["mount", "--make-rshared", "/"]).await.unwrap();
            let again = Link("sys/devices/virtual/powercap", "../../firmware");
            import(test, "hostile", &[File("sys/firmware", ""), again, Change("VOLUME /sys")])
                .await;
            let nulls = async || {
                host.run(["cat", "/proc/mounts"]).await.unwrap().matches(" /dev/null ").count()
            };
            let before = nulls().await;
            test.shoal(HOST, "run -d hostile sleep 1000").await;
            assert_eq!(nulls().await, before);
        });
    }

    #[test]
    fn root_image_mounts_nothing_on_its_root() {
        with_host(async |test| {
            import(test, "hostile", &[Link("data", "/"), Change("VOLUME /data")]).await;
            let output = attempt(test, "run --rm hostile echo started", &[]).await;
            assert_has(&output, "resolves to `/`");
        });
    }
}
