//! A userspace WireGuard to compare with: Debian's wireguard-go between the same two hosts, with a
//! network namespace behind each host in place of a container.

use super::place::Netns;
use super::streams::Way;
use crate::hosts::Hosts;
use anyhow::{Context as _, Result};
use std::net::Ipv4Addr;
use tokio::process::Child;

/// Hosts that are connected.
const HOSTS: [&str; 2] = ["worker1", "worker2"];
/// The MTU of Shoal's mesh.
const MTU: &str = "1420";
const PORT: &str = "51871";

/// Both ends of the tunnel. Dropping this value removes everything.
pub(super) struct WireguardGo {
    ends: Vec<End>,
}

struct End {
    host: Netns,
    /// Number of the host in the addresses.
    number: usize,
    /// Name of the device, and of the namespace that stands for a container.
    name: String,
    public_key: String,
    _process: Child,
}

impl WireguardGo {
    pub(super) async fn start(hosts: &Hosts) -> Result<Self> {
        crate::programs::report_version("wireguard-go")?;
        let mut ends = Vec::new();
        for (at, host) in HOSTS.into_iter().enumerate() {
            let pid = hosts.host(host)?.init_pid.context("a host without init")?;
            ends.push(End::start(Netns::of_process(pid), at + 1).await?);
        }
        for (at, host) in HOSTS.into_iter().enumerate() {
            let own = &ends[at];
            let other = &ends[1 - at];
            let own_endpoint = hosts.host(HOSTS[1 - at])?.address;
            let endpoint = format!("{own_endpoint}:{PORT}");
            let allowed = format!("10.88.{}.0/24", other.number);
            let peer = ["peer", &other.public_key, "allowed-ips", &allowed];
            let set = ["wg", "set", &own.name];
            let words = [&set[..], &peer[..], &["endpoint", &endpoint]].concat();
            let output = own.host.run(&words).await;
            output.with_context(|| format!("wireguard-go on {host}"))?;
            own.ip(&["route", "add", &allowed, "dev", &own.name]).await?;
        }
        Ok(Self { ends })
    }

    pub(super) fn way(&self) -> Way {
        Way {
            name: "wireguard-go".to_owned(),
            client: Netns::named(&self.ends[0].name),
            server: Netns::named(&self.ends[1].name),
            address: Ipv4Addr::new(10, 88, 2, 2),
        }
    }
}

impl End {
    async fn start(host: Netns, number: usize) -> Result<Self> {
        let name = format!("shb{}n{number}", std::process::id());
        let process = host.start(&["wireguard-go", "-f", &name])?;
        let key = tempfile::NamedTempFile::new()?;
        std::fs::write(key.path(), host.run(&["wg", "genkey"]).await?)?;
        let mut end =
            Self { host, number, name: name.clone(), public_key: String::new(), _process: process };
        let key = key.path().display().to_string();
        crate::api::until("wireguard-go has its device", async || {
            let set = ["wg", "set", &name, "listen-port", PORT, "private-key", &key];
            Ok(end.host.run(&set).await.ok())
        })
        .await?;
        let public = end.host.run(&["wg", "show", &name, "public-key"]).await?;
        end.public_key = public.trim().to_owned();
        let gateway = format!("10.88.{number}.1");
        let inside = format!("10.88.{number}.2/24");
        end.ip(&["link", "set", &name, "mtu", MTU, "up"]).await?;
        end.ip(&["netns", "add", &name]).await?;
        let pair = ["link", "add", "shbpod", "type", "veth", "peer", "name", "eth0"];
        end.ip(&[&pair[..], &["netns", &name]].concat()).await?;
        let with_length = format!("{gateway}/24");
        end.ip(&["addr", "add", &with_length, "dev", "shbpod"]).await?;
        end.ip(&["link", "set", "shbpod", "mtu", MTU, "up"]).await?;
        for words in [
            &["addr", "add", &inside, "dev", "eth0"][..],
            &["link", "set", "eth0", "mtu", MTU, "up"],
            &["link", "set", "lo", "up"],
            &["route", "add", "default", "via", &gateway],
        ] {
            let pod = ["-n", &name];
            end.ip(&[&pod[..], words].concat()).await?;
        }
        Ok(end)
    }

    async fn ip(&self, words: &[&str]) -> Result<()> {
        let argv = [&["ip"][..], words].concat();
        self.host.run(&argv).await.map(drop)
    }
}

impl Drop for End {
    fn drop(&mut self) {
        let removed = std::process::Command::new("ip").args(["netns", "del", &self.name]).status();
        if !removed.is_ok_and(|status| status.success()) {
            eprintln!("the network namespace `{}` stays behind", self.name);
        }
    }
}
