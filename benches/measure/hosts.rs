//! Hosts with the `dist` build of the daemon.

use crate::api::{Api, until};
use crate::busybox::busybox_root;
use anyhow::{Context as _, Result, ensure};
use shoal_playground::{Cluster, ClusterOptions, DaemonOptions, Host};
use std::path::PathBuf;
use tempfile::TempDir;

/// The image that [`Hosts::start`] loads onto the hosts.
pub(crate) const IMAGE: &str = "busybox:latest";

/// The `shoal` program: `SHOAL_BIN`, or beside this program, where cargo puts it.
fn shoal_program() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("SHOAL_BIN") {
        return Ok(path.into());
    }
    let own = std::env::current_exe()?;
    let profile_dir = own.ancestors().nth(2).context("this program lies nowhere")?;
    let program = profile_dir.join("shoal");
    ensure!(program.exists(), "`{}` is not there: `cargo build --profile dist`", program.display());
    Ok(program)
}

/// Hosts with daemons and the image `busybox`.
pub(crate) struct Hosts {
    pub(crate) cluster: Cluster,
    dir: TempDir,
}

impl Hosts {
    /// Starts the hosts, without joining them into a cluster.
    pub(crate) async fn start(managers: u8, workers: u8) -> Result<Self> {
        Self::start_with(managers, workers, &[]).await
    }

    /// As [`Self::start`], with flags for the daemons.
    pub(crate) async fn start_with(managers: u8, workers: u8, flags: &[&str]) -> Result<Self> {
        Self::start_program(shoal_program()?, managers, workers, flags).await
    }

    /// As [`Self::start_with`], with any build of `shoal`.
    pub(crate) async fn start_program(
        exe: PathBuf,
        managers: u8,
        workers: u8,
        flags: &[&str],
    ) -> Result<Self> {
        ensure!(nix::unistd::geteuid().is_root(), "namespaces need root");
        let dir = tempfile::Builder::new().prefix("shoal-bench-").tempdir()?;
        let options = ClusterOptions {
            dir: dir.path().join("pg"),
            exe,
            managers,
            workers,
            tethered: true,
            daemon: DaemonOptions { args: flags.iter().map(|flag| (*flag).to_owned()).collect() },
        };
        let archive = dir.path().join("busybox.tar");
        std::fs::write(&archive, busybox_root())?;
        let hosts = Self { cluster: Cluster::power_on(options).await?, dir };
        for host in &hosts.cluster.state.hosts {
            host.shoal(["import", &archive.display().to_string(), IMAGE]).await?;
        }
        Ok(hosts)
    }

    /// Joins the hosts into one cluster.
    pub(crate) async fn join(&self) -> Result<()> {
        self.cluster.join_all().await?;
        self.wait_whole().await
    }

    /// Replaces the daemon of a host by dockerd, which may pull from `registry` without TLS.
    pub(crate) async fn become_docker(&mut self, name: &str, registry: &str) -> Result<Api> {
        let start = r#"mount -t tmpfs tmpfs /run; mkdir -p /etc/docker; mount -t tmpfs tmpfs /etc/docker
            /usr/sbin/dockerd --data-root "$0/docker" --exec-root /run/docker -H "unix://$0/docker.sock" --insecure-registry $1 \
                --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/$2" >"$0/dockerd.log" 2>&1 </dev/null &
            for try in $(seq 600); do docker -H "unix://$0/docker.sock" version >/dev/null 2>&1 && exit; sleep 0.1; done
            tail "$0/dockerd.log" >&2; exit 1"#;
        let host = self.cluster.host_mut(name)?;
        host.stop_daemon().await?;
        let dir = host.dir.display().to_string();
        host.run(["sh", "-ec", start, &dir, registry, &host.cgroup_parent]).await?;
        Ok(Api::new(host.dir.join("docker.sock")))
    }

    /// Imports the files of [`IMAGE`] into a host's dockerd, as an image called `image`.
    pub(crate) async fn import_into_docker(&self, name: &str, image: &str) -> Result<()> {
        let host = self.host(name)?;
        let socket = format!("unix://{}/docker.sock", host.dir.display());
        let archive = self.dir.path().join("busybox.tar").display().to_string();
        host.run(["docker", "-H", &socket, "import", &archive, image]).await?;
        Ok(())
    }

    /// Replaces the daemons of the first hosts by a Docker Swarm. Returns its manager.
    pub(crate) async fn become_swarm(&mut self, count: u8, registry: &str) -> Result<Api> {
        let mut join = "init".to_owned();
        let first = self.cluster.state.hosts.iter().take(count.into());
        for name in first.map(|host| host.name.clone()).collect::<Vec<_>>() {
            self.become_docker(&name, registry).await?;
            let host = self.host(&name)?;
            let dir = host.dir.display().to_string();
            let line = format!(
                "docker -H unix://{dir}/docker.sock swarm {join} --advertise-addr {}",
                host.address
            );
            let output = host.run(line.split(' ')).await?;
            if let Some(line) =
                output.lines().find_map(|line| line.trim().strip_prefix("docker swarm "))
            {
                join = line.to_owned();
            }
        }
        Ok(Api::new(self.host("manager1")?.dir.join("docker.sock")))
    }

    /// Loads [`IMAGE`] onto all hosts, which must already form a Swarm, and returns its id. Swarm
    /// queries a registry for every task unless the image is referenced by its id, which must be
    /// the same on all nodes.
    pub(crate) async fn bring_image_to_swarm(&self) -> Result<String> {
        let bring = r#"export DOCKER_HOST="unix://$0"; cd "$1"
            [ -e saved.tar ] || { docker import busybox.tar "$2" >/dev/null; docker save -o saved.tar "$2"; }
            docker load -i saved.tar >/dev/null; docker images -q --no-trunc "$2""#;
        let dir = &self.host("manager1")?.dir;
        std::fs::write(dir.join("busybox.tar"), busybox_root())?;
        let mut id = String::new();
        for host in &self.cluster.state.hosts {
            let socket = host.dir.join("docker.sock");
            let [daemon, dir] = [&socket, dir].map(|path| path.display().to_string());
            id = host.run(["sh", "-ec", bring, &daemon, &dir, IMAGE]).await?;
        }
        Ok(id.trim().to_owned())
    }

    /// Imports an image on every node. The image contains only this program, and runs the web
    /// server that the update benchmarks use.
    pub(crate) async fn import_self(&self, image: &str) -> Result<()> {
        let archive = self.dir.path().join("self.tar");
        let mut tar = tar::Builder::new(std::fs::File::create(&archive)?);
        let program = std::fs::read(std::env::current_exe()?)?;
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_size(program.len() as u64);
        tar.append_data(&mut header, "measure", program.as_slice())?;
        tar.finish()?;
        let entrypoint = r#"ENTRYPOINT ["/measure", "serve-polite"]"#;
        let archive = archive.display().to_string();
        for host in &self.cluster.state.hosts {
            let import = ["import", "--change", entrypoint, &archive, image];
            let docker = host.dir.join("docker.sock");
            if docker.exists() {
                let socket = format!("unix://{}", docker.display());
                host.run(["docker", "-H", &socket].into_iter().chain(import)).await?;
            } else if host.daemon_pid.is_some() {
                host.shoal(import).await?;
            }
        }
        Ok(())
    }

    /// Waits until all nodes are ready and all managers reachable.
    pub(crate) async fn wait_whole(&self) -> Result<()> {
        let count = self.cluster.state.hosts.len();
        let api = self.api("manager1")?;
        until("all nodes are ready", async || {
            let nodes = api.nodes().await?;
            let whole = nodes.iter().filter(|node| node.ready && node.reachable);
            Ok((whole.count() == count).then_some(()))
        })
        .await
    }

    pub(crate) fn host(&self, name: &str) -> Result<&Host> {
        Ok(self.cluster.host(name)?)
    }

    pub(crate) fn api(&self, name: &str) -> Result<Api> {
        Ok(Api::new(self.host(name)?.socket()))
    }

    /// The manager that leads.
    pub(crate) async fn leader(&self) -> Result<String> {
        let api = self.api("manager1")?;
        until("there is a leader", async || {
            let nodes = api.nodes().await?;
            let leader = nodes.into_iter().find(|node| node.leader);
            Ok(leader.map(|node| node.hostname))
        })
        .await
    }

    /// Tears down the hosts and returns `outcome`. An error in `outcome` takes precedence over a
    /// teardown error.
    pub(crate) async fn finish<T>(self, outcome: Result<T>) -> Result<T> {
        if outcome.is_err() {
            for host in &self.cluster.state.hosts {
                let log = std::fs::read_to_string(host.log_path()).unwrap_or_default();
                let tail: Vec<_> = log.lines().rev().take(20).collect();
                let tail = tail.into_iter().rev().collect::<Vec<_>>().join("\n");
                eprintln!("--- log of {}\n{tail}", host.name);
            }
        }
        let removed = self.cluster.remove().await;
        let value = outcome?;
        removed?;
        Ok(value)
    }
}
