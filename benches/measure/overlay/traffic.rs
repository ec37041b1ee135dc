//! How fast containers on two hosts talk to each other, compared with other network paths.

use super::place::Netns;
use super::streams::Way;
use super::wireguard_go::WireguardGo;
use super::{IDLE, NETWORK, idle_everywhere};
use crate::api::Api;
use crate::figures::is_brief;
use crate::hosts::Hosts;
use anyhow::{Context as _, Result};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How long the cipher is measured for.
const CIPHER_TIME: Duration = Duration::from_secs(1);
/// The buffer sizes to encrypt: one packet of the mesh's MTU, and a batch of packets.
const CIPHER_BYTES: [usize; 2] = [1_420, 65_536];
/// The device offloads that merge small packets into large ones, or split large ones.
const OFFLOADS: [&str; 5] = ["tso", "gso", "gro", "tx-udp-segmentation", "rx-gro-list"];

pub(super) async fn measure(hosts: &Hosts, times: Option<usize>) -> Result<()> {
    for bytes in CIPHER_BYTES {
        cipher(bytes)?;
    }
    for _ in 0..times.unwrap_or(1) {
        raw(hosts)?.measure().await?;
        ours(hosts, "shoal").await?.measure().await?;
        WireguardGo::start(hosts).await?.way().measure().await?;
        if is_brief() {
            continue;
        }
        set_offloads(hosts, "off").await?;
        let without = ours(hosts, "shoal, no offloads").await?.measure().await;
        set_offloads(hosts, "on").await?;
        without?;
    }
    Ok(())
}

pub(super) async fn in_turn([one, other]: [&Hosts; 2], pairs: usize) -> Result<()> {
    Way::in_turn([ours(one, "").await?, ours(other, "").await?], pairs).await
}

/// The encryption throughput of one core.
fn cipher(bytes: usize) -> Result<()> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &[7; 32]);
    let key = LessSafeKey::new(key.ok().context("no key")?);
    let mut buffer = vec![0; bytes];
    let (begin, mut rounds) = (Instant::now(), 0_u64);
    while begin.elapsed() < CIPHER_TIME {
        for _ in 0..100 {
            let mut nonce = [0; NONCE_LEN];
            nonce[4..].copy_from_slice(&rounds.to_le_bytes());
            let nonce = Nonce::assume_unique_for_key(nonce);
            let sealed = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut buffer);
            let tag = sealed.ok().context("nothing was encrypted")?;
            std::hint::black_box(tag.as_ref());
            rounds += 1;
        }
    }
    let bits = (rounds as f64) * (bytes as f64) * 8.0;
    let speed = bits / begin.elapsed().as_secs_f64() / 1e6;
    println!("ChaCha20-Poly1305 on one core, {bytes} bytes at a time: {speed:.0} Mbit/s");
    Ok(())
}

/// Returns the direct path between two hosts.
fn raw(hosts: &Hosts) -> Result<Way> {
    let place = |name| -> Result<Netns> {
        let pid = hosts.host(name)?.init_pid.context("a host without init")?;
        Ok(Netns::of_process(pid))
    };
    Ok(Way {
        name: "host to host, raw veth".to_owned(),
        client: place("worker1")?,
        server: place("worker2")?,
        address: hosts.host("worker2")?.address,
    })
}

/// Returns the path between two containers on Shoal's overlay.
async fn ours(hosts: &Hosts, name: &str) -> Result<Way> {
    between(&[hosts.api("worker1")?, hosts.api("worker2")?], name, IDLE, NETWORK).await
}

async fn between(nodes: &[Api; 2], name: &str, service: &str, network: &str) -> Result<Way> {
    let client = Netns::of_service(&nodes[0], service, network).await?;
    let server = Netns::of_service(&nodes[1], service, network).await?;
    Ok(Way {
        name: name.to_owned(),
        client: client.place,
        server: server.place,
        address: server.address,
    })
}

/// Switches the offloads of the mesh's devices, and of the links between the hosts, so that every
/// packet is sent individually.
async fn set_offloads(hosts: &Hosts, to: &str) -> Result<()> {
    for name in ["worker1", "worker2"] {
        let pid = hosts.host(name)?.init_pid.context("a host without init")?;
        let host = Netns::of_process(pid);
        let links = host.run(&["ip", "-j", "link", "show"]).await?;
        let links: Value = serde_json::from_str(&links)?;
        let names = links.as_array().into_iter().flatten();
        let names = names.filter_map(|link| link["ifname"].as_str());
        for link in
            names.filter(|link| *link == "eth0" || link.starts_with('s') && link.ends_with('w'))
        {
            for offload in OFFLOADS {
                // Ignore errors, because not every kind of device supports every offload.
                drop(host.run(&["ethtool", "-K", link, offload, to]).await);
            }
        }
    }
    Ok(())
}

/// Measures Swarm's overlay. With encryption, whether any traffic gets through depends on the
/// kernel.
pub(super) async fn swarm(nodes: &[Api], image: &str, encrypted: bool) -> Result<()> {
    let name = if encrypted { "bench-encrypted" } else { "bench-plain" };
    let [first, .., client, server] = nodes else {
        anyhow::bail!("the rival needs three nodes");
    };
    let options = if encrypted { json!({ "encrypted": "" }) } else { json!({}) };
    let network =
        json!({ "Name": name, "Driver": "overlay", "Attachable": true, "Options": options });
    first.create_network_as(&network).await?;
    idle_everywhere(nodes, name, image, name, "dnsrr").await?;
    let title = if encrypted { "swarm, encrypted" } else { "swarm" };
    let way = between(&[client.clone(), server.clone()], title, name, name).await?;
    let address = way.address.to_string();
    let reached = way.client.run(&["busybox", "ping", "-c", "5", "-W", "1", &address]).await;
    let outcome = match reached {
        Ok(_) => way.measure().await,
        Err(_) => {
            println!("{title}: nothing gets from container to container on this machine");
            Ok(())
        }
    };
    first.remove_service(name).await?;
    first.remove_network(name).await?;
    outcome
}
