//! Shims, records and requests that this version does not understand. None of them may cause a
//! container to be killed.

use crate::daemon::damage::rewrite;
use crate::harness::{SOON, TestCluster, eventually, shoal_program, with_cluster, with_hosts};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

const HOST: &str = "manager1";
const REPORT: &str = "can't be controlled by this version";

#[test]
fn root_shim_that_is_not_understood_keeps_its_container_until_it_is_killed() {
    with_hosts(1, 0, &[], async |test| {
        let mut all = Vec::new();
        for reply in [None, Some(&[][..]), Some(&[2, 0, 0, 0, 9, 9])] {
            let container = Container::run(test, "").await;
            fs::remove_file(container.socket()).unwrap();
            match reply {
                None => fs::write(container.dir.join("bundle/state.json"), "later").unwrap(),
                Some(reply) => {
                    let listener = UnixListener::bind(container.socket()).unwrap();
                    std::thread::spawn(move || {
                        for mut stream in listener.incoming().flatten() {
                            drop(stream.read(&mut [0; 64]).and_then(|_| stream.write_all(reply)));
                        }
                    });
                }
            }
            all.push(container);
        }
        restart(test).await;
        for container in all {
            container.assert_reported(test).await;
            test.docker(HOST, &["kill", &container.id]).await;
            assert_eq!(container.inspect(test, ".State.ExitCode").await, "137");
            assert!(!container.runs());
            test.docker(HOST, &["start", &container.id]).await;
            test.docker(HOST, &["exec", &container.id, "true"]).await;
        }
    });
}

#[test]
fn root_frozen_shim_is_reported_until_it_answers_again() {
    with_hosts(1, 0, &[], async |test| {
        let thawed = Container::run(test, "").await;
        let removed = Container::run(test, "").await;
        thawed.signal_shim(Signal::SIGSTOP);
        removed.signal_shim(Signal::SIGSTOP);
        restart(test).await;
        thawed.assert_reported(test).await;
        thawed.signal_shim(Signal::SIGCONT);
        test.docker(HOST, &["rm", "-f", &removed.id]).await;
        assert!(!removed.runs());
        eventually("control returns", async || {
            let line = format!("exec {} true", thawed.id);
            test.try_shoal(HOST, &line).await.map_err(|err| err.to_string())
        })
        .await;
        assert_eq!(thawed.inspect(test, ".State.Error").await, "");
    });
}

#[test]
fn root_records_of_a_later_version_keep_their_bytes_and_the_container_its_network() {
    with_hosts(1, 0, &[], async |test| {
        let container = Container::run(test, "--name db --label owner=me").await;
        let facts = ".Name}} {{.Config.Labels.owner}} {{.NetworkSettings.Networks.bridge.IPAddress";
        let before = container.inspect(test, facts).await;
        let changes = [("container.json", "/record/config/tty"), ("state.json", "/record/phase")];
        let written = changes.map(|(file, field)| {
            let path = container.dir.join(file);
            let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            record["version"] = json!(2);
            *record.pointer_mut(field).unwrap() = json!("later");
            rewrite(&path, record.to_string());
            (path, record.to_string())
        });
        restart(test).await;
        container.assert_reported(test).await;
        assert_eq!(container.inspect(test, facts).await, before);
        let address = before.rsplit(' ').next().unwrap();
        let other = Container::run(test, "").await;
        assert_ne!(
            other.inspect(test, ".NetworkSettings.Networks.bridge.IPAddress").await,
            address
        );
        test.shoal(HOST, &format!("exec {} busybox ping -c 1 {address}", other.id)).await;
        assert!(test.try_docker(HOST, &["rename", "db", "other"]).await.2.contains(REPORT));
        for (path, text) in written {
            assert_eq!(fs::read_to_string(path).unwrap(), text);
        }
        test.docker(HOST, &["rm", "-f", "db"]).await;
        assert!(!container.runs());
    });
}

#[test]
fn root_shim_and_netd_refuse_unknown_requests_and_keep_the_connection() {
    with_cluster(1, 0, async |test| {
        let container = Container::run(test, "").await;
        let mut shim = UnixStream::connect(container.socket()).unwrap();
        for unknown in [[1, 200], [2, 0]] {
            assert_eq!(ask(&mut shim, &unknown)[..3], [1, 3, 2], "refused as unsupported");
        }
        assert_eq!(ask(&mut shim, &[1, 0])[..2], [1, 1], "the status");

        let mut netd = connect_to_netd(test).await;
        assert_eq!(ask(&mut netd, &[1, 2, 0])[..2], [1, 2], "the greeting");
        assert_eq!(ask(&mut netd, &[1, 50, 200])[..3], [1, 50, 6], "refused");
        assert_eq!(ask(&mut netd, &[1, 51, 8])[..3], [1, 51, 5], "the counters");
    });
}

#[test]
fn root_daemon_starts_its_own_shim_and_netd_after_its_file_was_replaced() {
    with_hosts(1, 0, &[], async |test| {
        let installed = test.dir().join("shoal");
        // Another process writes the copy: a child of ours could inherit the descriptor and keep
        // the file busy.
        test.docker_script(&format!("cp {} shoal", shoal_program().display())).await;
        test.cluster_mut().host_mut(HOST).unwrap().exe = installed.clone();
        restart(test).await;
        test.cluster_mut().host_mut(HOST).unwrap().exe = shoal_program();
        fs::remove_file(&installed).unwrap();
        fs::write(&installed, "another version").unwrap();
        assert_eq!(test.shoal(HOST, "run --rm busybox echo fine").await, "fine\n");
        test.cluster().join_all().await.unwrap();
        connect_to_netd(test).await;
    });
}

async fn connect_to_netd(test: &TestCluster) -> UnixStream {
    let path = test.cluster().host(HOST).unwrap().dir.join("run/netd.sock");
    eventually("netd listens", async || UnixStream::connect(&path).map_err(|e| e.to_string())).await
}

fn ask(stream: &mut UnixStream, body: &[u8]) -> Vec<u8> {
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut length = (body.len() as u32).to_le_bytes();
    stream.write_all(&[&length, body].concat()).unwrap();
    stream.read_exact(&mut length).unwrap();
    let mut reply = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut reply).unwrap();
    reply
}

async fn restart(test: &mut TestCluster) {
    test.cluster_mut().host_mut(HOST).unwrap().stop_daemon().await.unwrap();
    test.cluster_mut().restart_daemon(HOST).await.unwrap();
}

struct Container {
    id: String,
    dir: PathBuf,
    bundle: fs::File,
}

impl Container {
    async fn run(test: &TestCluster, options: &str) -> Self {
        let id = test.shoal(HOST, &format!("run -d {options} busybox sleep 1000")).await;
        let dir = test.cluster().host(HOST).unwrap().dir.join("data/containers").join(id.trim());
        Self { id: id.trim().to_owned(), bundle: fs::File::open(dir.join("bundle")).unwrap(), dir }
    }

    /// A path to the shim's socket through `/proc/self/fd`, because the real path is too long for a
    /// socket address.
    fn socket(&self) -> String {
        format!("/proc/self/fd/{}/shim.sock", self.bundle.as_raw_fd())
    }

    /// A process with this container's id in the given file of `/proc`.
    fn process(&self, file: &str) -> Option<Pid> {
        let read = |dir: &Path, file| fs::read_to_string(dir.join(file)).unwrap_or_default();
        let found = fs::read_dir("/proc").unwrap().flatten().find(|entry| {
            read(&entry.path(), file).contains(&self.id)
                && !read(&entry.path(), "cmdline").is_empty()
        });
        Some(Pid::from_raw(found?.file_name().to_str()?.parse().ok()?))
    }

    fn signal_shim(&self, signal: Signal) {
        kill(self.process("cmdline").unwrap(), signal).unwrap();
    }

    fn runs(&self) -> bool {
        self.process("cgroup").is_some()
    }

    async fn inspect(&self, test: &TestCluster, field: &str) -> String {
        let format = format!("{{{{{field}}}}}");
        test.docker(HOST, &["inspect", "-f", &format, &self.id]).await.trim().to_owned()
    }

    async fn assert_reported(&self, test: &TestCluster) {
        let id = &self.id;
        for said in [
            test.shoal(HOST, &format!("ps --filter id={id}")).await,
            self.inspect(test, ".State.Error").await,
            test.refused(HOST, &format!("exec {id} true")).await,
            test.refused(HOST, &format!("stop {id}")).await,
        ] {
            assert!(said.contains(REPORT), "{said}");
        }
        assert!(self.runs());
    }
}
