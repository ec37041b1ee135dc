//! Starts the playground's hosts and their daemons, and joins them into a cluster.

use crate::Switch;
use crate::error::PlaygroundError;
use crate::host::{DaemonOptions, Host};
use crate::size::HostSize;
use crate::state::{State, cgroup_root};
use crate::switch::host_address;
use std::path::PathBuf;

/// The shape of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// The directory for all of the playground's files.
    pub dir: PathBuf,
    /// The `shoal` program.
    pub exe: PathBuf,
    /// The number of managers, at least 1.
    pub managers: u8,
    pub workers: u8,
    /// Whether the cluster is shut down when the process that created it exits.
    pub tethered: bool,
    /// Extra arguments for every daemon.
    pub daemon: DaemonOptions,
}

/// Hosts joined to one cluster.
pub struct Cluster {
    pub state: State,
    /// The virtual switch that connects the hosts.
    pub switch: Switch,
    options: ClusterOptions,
}

impl Cluster {
    /// Creates the hosts and starts a daemon on each. No daemon has joined a cluster yet.
    ///
    /// # Errors
    /// Returns the first failure, after removing everything that was already created.
    pub async fn power_on(options: ClusterOptions) -> Result<Self, PlaygroundError> {
        let state = State::create(&options.dir)?;
        let switch = match Switch::create(&options.dir).await {
            Ok(switch) => switch,
            Err(error) => return Err(Self::abandon(state, error).await),
        };
        let mut cluster = Self { state, switch, options };
        match cluster.make_hosts().await {
            Ok(()) => Ok(cluster),
            Err(error) => Err(Self::abandon(cluster.state, error).await),
        }
    }

    async fn abandon(mut state: State, error: PlaygroundError) -> PlaygroundError {
        // The first error is the one to report; a second one in the clean-up would only hide it.
        drop(state.remove().await);
        error
    }

    async fn make_hosts(&mut self) -> Result<(), PlaygroundError> {
        let managers = (1..=self.options.managers).map(|number| format!("manager{number}"));
        let workers = (1..=self.options.workers).map(|number| format!("worker{number}"));
        for (name, number) in managers.chain(workers).zip(1..=u8::MAX) {
            self.add_host(&name, number).await?;
        }
        let daemon = self.options.daemon.clone();
        let starts = self.state.hosts.iter_mut().map(|host| host.start_daemon(&daemon));
        futures_util::future::try_join_all(starts).await?;
        self.state.save()
    }

    /// Creates one more host and powers it on, without starting its daemon.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn add_host(&mut self, name: &str, number: u8) -> Result<(), PlaygroundError> {
        let address = host_address(number);
        self.switch.plug_in(name, address).await?;
        let dir = self.options.dir.join("hosts").join(name);
        let cgroup_parent = format!("{}/{name}", cgroup_root(&self.options.dir));
        let netns = self.switch.host_netns(name);
        let host = Host::new(name, address, dir, &self.options.exe, netns, cgroup_parent);
        self.state.hosts.push(host);
        let tethered = self.options.tethered;
        let host = self.state.host_mut(name)?;
        host.power_on(tethered).await?;
        self.state.save()
    }

    /// Initialises the cluster with the first host as its manager, and joins the other hosts to it.
    ///
    /// # Errors
    /// Returns the error of the first command that fails.
    pub async fn join_all(&self) -> Result<(), PlaygroundError> {
        let (first, others) = self
            .state
            .hosts
            .split_first()
            .ok_or_else(|| PlaygroundError::State("the playground has no host".to_owned()))?;
        first.shoal(["init"]).await?;
        let remote = first.address.to_string();
        for role in ["manager", "worker"] {
            let token = first.shoal(["join-token", "-q", role]).await?;
            for host in others.iter().filter(|host| host.name.starts_with(role)) {
                host.shoal(["join", "--token", token.trim(), &remote]).await?;
            }
        }
        Ok(())
    }

    /// Switches a killed host on again, with its data and its daemon.
    ///
    /// # Errors
    /// Fails if the host does not come up.
    pub async fn reboot(&mut self, name: &str) -> Result<(), PlaygroundError> {
        let tethered = self.options.tethered;
        let daemon = self.options.daemon.clone();
        let host = self.state.host_mut(name)?;
        host.kill().await?;
        host.power_on(tethered).await?;
        host.start_daemon(&daemon).await?;
        self.state.save()
    }

    /// Shuts a host down, moves its data root onto a disk of its own, and starts it again. From
    /// then on, killing it drops what it has not synced. A host that has a disk is left alone.
    ///
    /// # Errors
    /// When this machine lacks `mkfs.ext4` or loop devices.
    pub async fn give_disk(&mut self, name: &str) -> Result<(), PlaygroundError> {
        let host = self.state.host_mut(name)?;
        if host.has_disk {
            return Ok(());
        }
        host.shut_down().await?;
        host.make_disk().await?;
        self.reboot(name).await
    }

    /// Shuts a host down, and restarts it with lower resource limits. Limits that `size` does not
    /// set are unchanged.
    ///
    /// # Errors
    /// When `size` has a disk and the host has one already, or the host does not come up.
    pub async fn resize(&mut self, name: &str, size: HostSize) -> Result<(), PlaygroundError> {
        let host = self.state.host_mut(name)?;
        host.shut_down().await?;
        host.size = HostSize {
            memory_bytes: size.memory_bytes.or(host.size.memory_bytes),
            pids: size.pids.or(host.size.pids),
            disk_bytes: size.disk_bytes.or(host.size.disk_bytes),
        };
        if size.disk_bytes.is_some() {
            host.make_disk().await?;
        }
        self.reboot(name).await
    }

    /// Calls [`Self::give_disk`] for each host.
    ///
    /// # Errors
    /// The first failure.
    pub async fn give_disks(&mut self) -> Result<(), PlaygroundError> {
        let names: Vec<_> = self.state.hosts.iter().map(|host| host.name.clone()).collect();
        for name in names {
            self.give_disk(&name).await?;
        }
        Ok(())
    }

    /// Starts the daemon of a host again.
    ///
    /// # Errors
    /// Fails if the daemon does not come up.
    pub async fn restart_daemon(&mut self, name: &str) -> Result<(), PlaygroundError> {
        let daemon = self.options.daemon.clone();
        self.state.host_mut(name)?.start_daemon(&daemon).await
    }

    /// The host of that name.
    ///
    /// # Errors
    /// Fails if there is no such host. The error lists the existing hosts.
    pub fn host(&self, name: &str) -> Result<&Host, PlaygroundError> {
        self.state.host(name)
    }

    /// The host of that name.
    ///
    /// # Errors
    /// Fails if there is no such host. The error lists the existing hosts.
    pub fn host_mut(&mut self, name: &str) -> Result<&mut Host, PlaygroundError> {
        self.state.host_mut(name)
    }

    /// Stops all hosts, and removes everything that the playground has created.
    ///
    /// # Errors
    /// Returns the first failure. Everything else is still removed.
    pub async fn remove(mut self) -> Result<(), PlaygroundError> {
        self.state.remove().await
    }
}
