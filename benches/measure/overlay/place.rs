//! Runs programs in the network namespace of a host or a container, of Shoal or of the engine it is
//! compared with.

use crate::api::{Api, until};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{getsockopt, sockopt};
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};

/// A network namespace.
#[derive(Debug, Clone)]
pub(crate) struct Netns {
    netns: PathBuf,
}

/// A container of a service, and its address in the requested network.
#[derive(Debug, Clone)]
pub(crate) struct Spot {
    pub(crate) place: Netns,
    pub(crate) address: Ipv4Addr,
}

impl Netns {
    /// The network of a process.
    pub(crate) fn of_process(pid: i32) -> Self {
        Self { netns: format!("/proc/{pid}/ns/net").into() }
    }

    /// The network namespace that `ip netns` knows by this name.
    pub(crate) fn named(name: &str) -> Self {
        Self { netns: Path::new("/run/netns").join(name) }
    }

    /// The network of an engine's host.
    pub(crate) fn of_engine(api: &Api) -> Result<Self> {
        Ok(Self::of_process(engine_pid(api.socket())?))
    }

    /// The only container of `service` on the node of `api`, and its address in `network`.
    pub(crate) async fn of_service(api: &Api, service: &str, network: &str) -> Result<Spot> {
        let containers = api.containers_of(service).await?;
        let [container] = containers.as_slice() else {
            bail!("{} containers of `{service}` on a node", containers.len());
        };
        let address = container.addresses.get(network).copied();
        // The process ids that an engine reports are those of its own host.
        let engine = engine_pid(api.socket())?;
        Ok(Spot {
            place: Self {
                netns: format!("/proc/{engine}/root/proc/{}/ns/net", container.pid).into(),
            },
            address: address.with_context(|| format!("`{service}` is not in `{network}`"))?,
        })
    }

    /// Returns a command that runs `argv` in this namespace. The process is killed when its handle
    /// is dropped.
    pub(crate) fn command(&self, argv: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.netns.display()))
            .arg("--")
            .args(argv)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    /// Starts a program that is not waited for.
    pub(crate) fn start(&self, argv: &[&str]) -> Result<Child> {
        let mut command = self.command(argv);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn();
        child.with_context(|| format!("failed to start {argv:?}"))
    }

    /// Runs a program in this namespace. Returns its output, or an error if it fails.
    pub(crate) async fn run(&self, argv: &[&str]) -> Result<String> {
        let output = self.command(argv).output().await?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{argv:?}: {error}{stdout}");
        Ok(stdout)
    }

    /// Waits until a process in this namespace listens on a TCP port.
    pub(crate) async fn wait_listener(&self, port: &str) -> Result<()> {
        let wanted = format!("sport = :{port}");
        until(&format!("port {port} is listened at"), async || {
            let shown = self.run(&["ss", "-Hltn", &wanted]).await?;
            Ok((!shown.trim().is_empty()).then_some(()))
        })
        .await
    }

    /// Runs `work` in this namespace, and returns its result.
    pub(crate) async fn run_async<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let thread = self.thread(work);
        shoal_spawn::blocking(move || thread.join().map_err(|_| anyhow!("a client panicked"))?)
            .await
    }

    /// Runs `work` on a new thread in this namespace, with a runtime of its own.
    pub(crate) fn thread<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce() -> Result<T> + Send + 'static,
    ) -> std::thread::JoinHandle<Result<T>> {
        let netns = self.netns.clone();
        std::thread::spawn(move || {
            let file = File::open(&netns).context("failed to open a network namespace")?;
            setns(file, CloneFlags::CLONE_NEWNET).context("failed to enter a network namespace")?;
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work())
        })
    }
}

/// The process that listens at a socket.
fn engine_pid(socket: &Path) -> Result<i32> {
    let stream = UnixStream::connect(socket)?;
    Ok(getsockopt(&stream, sockopt::PeerCredentials)?.pid())
}
