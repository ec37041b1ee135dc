//! Simulated hosts that run Shoal's daemon, or Docker's in its place.

use crate::api::{Api, until};
use crate::busybox::busybox_root;
use crate::{docker, programs};
use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use serde_json::Value;
use shoal_playground::{Cluster, ClusterOptions, DaemonOptions, Host};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The image that [`Hosts::start`] loads onto the hosts.
pub(crate) const IMAGE: &str = "busybox:latest";
/// The host that [`Hosts::add_docker`] adds.
pub(crate) const DOCKER_HOST: &str = "docker";
/// The last octet of that host's address.
const DOCKER_NUMBER: u8 = 150;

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
    image: String,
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
        programs::report_version(&exe)?;
        let dir = tempfile::Builder::new().prefix("shoal-bench-").tempdir()?;
        let options = ClusterOptions {
            dir: dir.path().join("pg"),
            exe,
            managers,
            workers,
            tethered: true,
            daemon: DaemonOptions { args: flags.iter().map(|flag| (*flag).to_owned()).collect() },
        };
        std::fs::write(dir.path().join("busybox.tar"), busybox_root())?;
        let hosts =
            Self { cluster: Cluster::power_on(options).await?, dir, image: IMAGE.to_owned() };
        hosts.import_busybox(IMAGE).await?;
        Ok(hosts)
    }

    /// Joins the hosts into one cluster.
    pub(crate) async fn join(&self) -> Result<()> {
        self.cluster.join_all().await?;
        self.wait_whole().await
    }

    /// Adds the host [`DOCKER_HOST`] with dockerd and [`IMAGE`], if Docker is installed.
    pub(crate) async fn add_docker(&mut self) -> Result<()> {
        if docker::is_installed() {
            self.cluster.add_host(DOCKER_HOST, DOCKER_NUMBER).await?;
            docker::start(self.host(DOCKER_HOST)?, docker::LOOPBACK).await?;
            let archive = self.dir.path().join("busybox.tar").display().to_string();
            self.client(DOCKER_HOST, &["import", &archive, IMAGE]).await?;
        }
        Ok(())
    }

    /// Replaces Shoal's daemons by dockerd, which may pull from `registry` without TLS.
    pub(crate) async fn become_docker(&mut self, registry: &str) -> Result<()> {
        let nodes = self.cluster.state.hosts.iter_mut().filter(|host| host.daemon_pid.is_some());
        let replace = nodes.map(async |host| {
            host.stop_daemon().await?;
            docker::start(host, registry).await
        });
        try_join_all(replace).await.map(drop)
    }

    /// As [`Self::become_docker`], and joins the hosts into a Swarm in the roles that their names
    /// say. The other methods then address that Swarm.
    pub(crate) async fn become_swarm(&mut self, registry: &str) -> Result<()> {
        self.become_docker(registry).await?;
        let first = self.host("manager1")?.address.to_string();
        self.client("manager1", &["swarm", "init", "--advertise-addr", &first]).await?;
        for host in self.nodes().skip(1) {
            let role = host.name.trim_end_matches(char::is_numeric);
            let token = self.client("manager1", &["swarm", "join-token", "-q", role]).await?;
            let own = host.address.to_string();
            let join = ["swarm", "join", "--token", token.trim(), "--advertise-addr", &own, &first];
            self.client(&host.name, &join).await?;
        }
        self.image = self.import_busybox(IMAGE).await?;
        self.wait_whole().await
    }

    /// The managers and workers, without the hosts that were added for clients and the like.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Host> {
        let is_node =
            |host: &&Host| host.name.starts_with("manager") || host.name.starts_with("worker");
        self.cluster.state.hosts.iter().filter(is_node)
    }

    /// Runs the client that belongs to a host's daemon, and returns its output.
    pub(crate) async fn client(&self, name: &str, args: &[&str]) -> Result<String> {
        let host = self.host(name)?;
        if !docker::runs_on(host) {
            return Ok(host.shoal(args).await?);
        }
        let client = docker::client(host);
        let mut command = tokio::process::Command::new(&client[0]);
        let output = command.args(&client[1..]).args(args).output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "docker {args:?} on `{name}`: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a `stack` command on the first manager, without waiting for the tasks.
    pub(crate) async fn stack(&self, args: &[&str]) -> Result<()> {
        // That is Docker's default, and its older clients lack the flag.
        let detach = if docker::runs_on(self.host("manager1")?) { &[][..] } else { &["-d"] };
        self.client("manager1", &[&["stack"], args, detach].concat()).await.map(drop)
    }

    /// Deploys a Compose file as the stack `name`, without waiting for the tasks.
    pub(crate) async fn deploy(&self, name: &str, compose_file: &Value) -> Result<()> {
        let path = self.host("manager1")?.dir.join("stack.yml").display().to_string();
        std::fs::write(&path, compose_file.to_string())?;
        self.stack(&["deploy", "--resolve-image", "never", "-c", &path, name]).await
    }

    /// The reference to [`IMAGE`] that services should use.
    pub(crate) fn image(&self) -> &str {
        &self.image
    }

    /// Imports a root file system on every node as the image `name`, with further `flags` of
    /// `import`. Returns the reference that services should use.
    ///
    /// For Swarm that is the image's id, because Swarm queries a registry for every task whose
    /// image has a name. The other nodes load the first one's image, so that the id is the same.
    pub(crate) async fn import(
        &self,
        archive: &Path,
        flags: &[&str],
        name: &str,
    ) -> Result<String> {
        let archive = archive.display().to_string();
        let import = [&["import"], flags, &[&archive, name]].concat();
        if !docker::runs_on(self.host("manager1")?) {
            for host in self.nodes() {
                self.client(&host.name, &import).await?;
            }
            return Ok(name.to_owned());
        }
        let id = self.client("manager1", &import).await?;
        let saved = self.dir.path().join("saved.tar").display().to_string();
        self.client("manager1", &["save", "-o", &saved, name]).await?;
        for host in self.nodes().skip(1) {
            self.client(&host.name, &["load", "-i", &saved]).await?;
        }
        Ok(id.trim().to_owned())
    }

    /// As [`Self::import`], with the files of [`IMAGE`].
    pub(crate) async fn import_busybox(&self, name: &str) -> Result<String> {
        self.import(&self.dir.path().join("busybox.tar"), &[], name).await
    }

    /// As [`Self::import`], with an image that contains only this program, and runs the web server
    /// that the update benchmarks use.
    pub(crate) async fn import_self(&self, name: &str) -> Result<String> {
        let archive = self.dir.path().join("self.tar");
        let mut tar = tar::Builder::new(std::fs::File::create(&archive)?);
        let program = std::fs::read(std::env::current_exe()?)?;
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_size(program.len() as u64);
        tar.append_data(&mut header, "measure", program.as_slice())?;
        tar.finish()?;
        let entrypoint = r#"ENTRYPOINT ["/measure", "serve-polite"]"#;
        self.import(&archive, &["--change", entrypoint], name).await
    }

    /// Waits until all nodes are ready and all managers reachable.
    pub(crate) async fn wait_whole(&self) -> Result<()> {
        let count = self.nodes().count();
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

    /// The API of the daemon that runs on a host.
    pub(crate) fn api(&self, name: &str) -> Result<Api> {
        let host = self.host(name)?;
        Ok(Api::new(if docker::runs_on(host) { docker::socket(host) } else { host.socket() }))
    }

    /// The APIs of all nodes, starting with the first manager's.
    pub(crate) fn apis(&self) -> Result<Vec<Api>> {
        self.nodes().map(|host| self.api(&host.name)).collect()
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
