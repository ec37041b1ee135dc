//! Host files that the runtime holds or reads while it works in a container.

use super::Entry::{Change, Device, Fifo, File};
use super::{
    HOST, assert_has, assert_untouched, attempt, bait, import, sh, with_each_cgroup_version,
    with_host,
};
use crate::harness::eventually;
use std::os::unix::fs::PermissionsExt as _;

mod ci {
    use super::*;

    #[test]
    fn root_shoal_binary_cannot_be_executed() {
        with_host(async |test| {
            import(test, "hostile", &[File("bin/sh", "#!/proc/self/exe --version\n")]).await;
            test.shoal(
                HOST,
                "run -d --name box --health-cmd true --health-interval 50ms hostile sleep 1000",
            )
            .await;
            for line in ["run --rm hostile", "run --rm --init hostile", "exec box"] {
                for program in ["/proc/self/exe", "/bin/sh"] {
                    assert_has(
                        &attempt(test, line, &[program, "--version"]).await,
                        "permission denied",
                    );
                }
            }
            eventually("the health check is refused", async || {
                let shown = test.shoal(HOST, "inspect box").await;
                if shown.contains("permission denied") { Ok(()) } else { Err(shown) }
            })
            .await;
        });
    }

    #[test]
    fn root_shoal_binary_cannot_be_changed() {
        with_host(async |test| {
            test.shoal(HOST, "run -d --name box --init --cap-add SYS_PTRACE busybox sleep 1000")
                .await;
            for script in ["chmod u+r /proc/1/exe", "chmod u+r /proc/$PPID/exe"] {
                assert_has(&sh(test, "exec box", script).await, "Read-only");
            }
            assert_has(
                &sh(test, "run --rm --init busybox", "wc -c /proc/1/exe").await,
                "Permission denied",
            );
        });
    }

    #[test]
    fn root_null_device_of_the_host_cannot_be_changed() {
        with_host(async |test| {
            test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
            for path in ["/proc/keys", "/proc/1/fd/0", "/proc/self/fd/0"] {
                let output =
                    sh(test, "exec box", &format!("echo > {path} && chmod u+r {path}")).await;
                assert_has(&output, &format!("chmod: {path}: Read-only"));
            }
        });
    }

    #[test]
    fn root_no_descriptor_leads_to_the_host() {
        with_each_cgroup_version(async |test| {
            let bait = bait(test);
            let program = test.dir().join("echo");
            std::fs::copy("/bin/busybox", &program).unwrap();
            test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
            let roots = (3..32).map(|fd| format!("/proc/self/fd/{fd}/../../../../../../../.."));
            let search: Vec<_> =
                roots.clone().map(|root| format!("{root}{}", test.dir().display())).collect();
            for (verb, target) in [("run --rm", "busybox"), ("exec", "box")] {
                let line = format!("{verb} -e PATH={} {target} echo escaped", search.join(":"));
                assert_has(&attempt(test, &line, &[]).await, "exec: \"echo\"");
                // Only the standard streams may be open. Descriptor 3 is the directory that `ls`
                // reads.
                assert_eq!(
                    attempt(test, verb, &[target, "ls", "/proc/self/fd"]).await,
                    "0\n1\n2\n3"
                );
            }
            for root in roots.take(14) {
                let line =
                    format!("run --rm --network none -w {root}{}/new busybox true", bait.display());
                assert_has(&attempt(test, &line, &[]).await, "working directory");
            }
            assert_untouched(&bait);
        });
    }

    #[test]
    fn root_exec_shows_a_tracing_container_nothing_of_the_host() {
        with_host(async |test| {
            let secret = bait(test).join("secret");
            let spy = format!(
                "echo watching; while :; do for p in /proc/[0-9]*; do [ -e $p/root{} ] && echo escaped; \
                 done; done",
                secret.display()
            );
            sh(test, "run -d --name box --cap-add SYS_PTRACE busybox", &spy).await;
            for _ in 0..60 {
                test.shoal(HOST, "exec box true").await;
            }
            assert_eq!(attempt(test, "logs box", &[]).await, "watching");
        });
    }

    #[test]
    fn root_account_files_may_be_devices_pipes_or_huge() {
        with_host(async |test| {
            // No driver has this major number, so opening the device node fails.
            for entry in
                [Device("etc/passwd", 60, 0), Device("etc/group", 60, 0), Fifo("etc/passwd")]
            {
                import(test, "hostile", &[entry]).await;
                assert_eq!(sh(test, "run --rm hostile", "echo started").await, "started");
            }
            test.shoal(HOST, "run -d --name box -m 16m busybox sleep 1000").await;
            test.shoal(HOST, "exec box busybox truncate -s 1G /etc/passwd /etc/group").await;
            assert_eq!(sh(test, "exec -u web box", "echo $HOME").await, "/tmp");
        });
    }

    #[test]
    fn root_image_cannot_turn_a_numeric_user_into_root() {
        with_host(async |test| {
            let entries = [
                File("etc/passwd", "1000:x:0:0::/:/bin/sh\n"),
                File("etc/group", "1000:x:0:\n"),
                Change("USER 4294967296"),
            ];
            import(test, "hostile", &entries).await;
            let ids = sh(
                test,
                "run --rm -u 1000:1000 hostile",
                "id -u; id -g; grep Groups /proc/1/status",
            )
            .await;
            assert_eq!(ids, "1000\n1000\nGroups:\t1000");
            assert_has(&sh(test, "run --rm hostile", "id -u").await, "unable to find user");
        });
    }

    #[test]
    fn root_local_users_cannot_reach_files_of_containers() {
        with_host(async |test| {
            for name in ["containers", "images", "volumes"] {
                let dir = test.cluster().host(HOST).unwrap().dir.join("data").join(name);
                assert_eq!(dir.metadata().unwrap().permissions().mode() & 0o077, 0, "{name}");
            }
        });
    }
}
