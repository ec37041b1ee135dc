//! Probes a running container from the inside, by connecting to one of its ports or running a
//! command in it.

use crate::config::NetworkMode;
use crate::container::health::{GetProbeSite, probe_process, run_probe};
use crate::error::{EngineError, Result};
use crate::handle::EngineHandle;
use crate::info::{ContainerStatus, HealthProbe};
use futures_util::future::BoxFuture;
use shoal_overlay_net::netns;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

impl EngineHandle {
    /// Connects to a TCP port from the container's own network namespace, on loopback or else on
    /// one of the container's addresses. The inner error is the result of the connection attempt
    /// inside the container.
    ///
    /// # Errors
    /// Fails if the container is not running, or if this machine can't create another socket. Such
    /// an error says nothing about the container's program.
    pub async fn connect_inside(&self, name: &str, port: u16) -> Result<io::Result<TcpStream>> {
        let mut left = Duration::MAX;
        self.connect_within(name, port, false, &mut left).await
    }

    /// Like [`Self::connect_inside`], with a time budget. Only time spent waiting for the container
    /// is subtracted from `left`, not this daemon's own work. If `as_client` is set and the
    /// container has an address, loopback is skipped, because no client can reach it.
    ///
    /// # Errors
    /// As [`Self::connect_inside`].
    pub async fn connect_within(
        &self,
        name: &str,
        port: u16,
        as_client: bool,
        left: &mut Duration,
    ) -> Result<io::Result<TcpStream>> {
        let info = self.entry(name).await?.info();
        let cannot = |why: &dyn std::fmt::Display| {
            EngineError::conflict(format!("cannot connect to container {}: {why}", info.name))
        };
        let is_on_host = info.network_mode == NetworkMode::Host;
        if info.state.status != ContainerStatus::Running {
            return Err(cannot(&"it is not running"));
        }
        let ends = info.network.endpoints.iter();
        let own = ends.flat_map(|end| [end.address.map(IpAddr::V4), end.ipv6.map(IpAddr::V6)]);
        let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        let mut places: Vec<IpAddr> = own.flatten().collect();
        if !as_client || places.is_empty() {
            places = loopback.into_iter().chain(places).collect();
        }
        let mut first_failure = None;
        for ip in places {
            let socket = match &info.network.sandbox {
                Some(path) => netns::tcp_socket_in(path.clone(), ip.is_ipv6()).await,
                None if is_on_host && ip.is_ipv6() => TcpSocket::new_v6(),
                None if is_on_host => TcpSocket::new_v4(),
                None => return Err(cannot(&"it has no network of its own")),
            };
            let socket = match socket {
                Err(err) if err.raw_os_error() == Some(libc::EAFNOSUPPORT) => continue,
                other => other.map_err(|err| cannot(&err))?,
            };
            let place = SocketAddr::new(ip, port);
            let start = Instant::now();
            let Ok(answer) = timeout(*left, socket.connect(place)).await else {
                return Ok(Err(io::ErrorKind::TimedOut.into()));
            };
            *left = left.saturating_sub(start.elapsed());
            let failure = match answer {
                // A socket whose ephemeral port happens to equal the target port connects to
                // itself. Nothing is listening on that port, so this counts as a refused
                // connection.
                Ok(stream) if stream.local_addr().is_ok_and(|own| own == place) => {
                    io::ErrorKind::ConnectionRefused.into()
                }
                Ok(stream) => return Ok(stream.set_nodelay(true).map(|()| stream)),
                Err(err) => err,
            };
            first_failure.get_or_insert(failure);
        }
        Ok(Err(first_failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())))
    }

    /// Runs a command as a health check is run: without events, and killed after `limit`.
    ///
    /// # Errors
    /// Fails if the container is not running, or if its shim has failed. Such an error says nothing
    /// about the container's program.
    pub async fn probe(
        &self,
        name: &str,
        cmd: Vec<String>,
        limit: Duration,
    ) -> Result<HealthProbe> {
        let entry = self.controllable(name, "probe").await?;
        let idle = || EngineError::conflict(format!("container {} is not running", entry.id));
        let site = entry.ask(GetProbeSite).await?.ok_or_else(idle)?;
        run_probe(&site, cmd, limit).await.ok_or_else(idle)
    }

    /// Runs a command without publishing events, and returns its exit code and the start of its
    /// output. If `give_up` completes, the command is killed for the reason that it yields. Unlike
    /// a probe's result, the result is valid even if the container was frozen meanwhile.
    ///
    /// # Errors
    /// Fails if the container is not running, or if the command could not start or was aborted
    /// through `give_up`.
    pub async fn run_command(
        &self,
        name: &str,
        cmd: Vec<String>,
        give_up: BoxFuture<'_, String>,
    ) -> Result<(i32, String)> {
        let entry = self.controllable(name, "run a command in").await?;
        let idle = || EngineError::conflict(format!("container {} is not running", entry.id));
        let site = entry.ask(GetProbeSite).await?.ok_or_else(idle)?;
        probe_process(&site, cmd, give_up).await.map_err(EngineError::conflict)
    }
}
