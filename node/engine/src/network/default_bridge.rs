//! The three predefined networks of every engine. The default bridge is created from the daemon's
//! settings at each start.

use super::definition::{check_neighbours, check_pool, choose_gateway};
use super::networks::{Networks, failed};
use super::object::{self, Network, Pool};
use super::subnets::{Subnets, host_addresses, is_link_local, overlap};
use crate::clock::hex_id;
use crate::config::driver::Driver;
use crate::config::network_request::DEFAULT_NETWORK;
use crate::disk::{self, Durability};
use crate::error::{EngineError, Result, chain};
use crate::info::Endpoint;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use shoal_overlay_net::local::{DOCKER0, Turn};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// The content of `networks.json`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    bridge: BridgeRecord,
    host_id: String,
    none_id: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct BridgeRecord {
    id: String,
    created: Timestamp,
    /// The bridge's IPv4 address; `None` until one is chosen.
    ipv4: Option<IpNet>,
    /// The bridge's IPv6 address.
    ipv6: Option<IpNet>,
}

/// The owner of the default bridge's interface.
#[derive(Clone, Copy, PartialEq)]
enum Owner {
    /// This daemon owns the bridge, and may still have to create it.
    Us,
    User,
    /// The bridge is an existing `docker0` that no daemon is using.
    Nobody,
}

impl BridgeRecord {
    /// Returns the bridge's IPv6 address, or its IPv4 address if `ipv6` is false.
    fn address(&self, ipv6: bool) -> Option<IpNet> {
        if ipv6 { self.ipv6 } else { self.ipv4 }
    }

    fn set_address(&mut self, address: IpNet) {
        if address.addr().is_ipv6() {
            self.ipv6 = Some(address);
        } else {
            self.ipv4 = Some(address);
        }
    }
}

impl Networks {
    /// Adds the predefined networks to the catalogue. `running` is the default bridge endpoint of
    /// any running container.
    pub(super) async fn predefine(&self, turn: &Turn, running: Option<&Endpoint>) -> Result<()> {
        let path = self.dir.join("networks.json");
        let known = read(&path)?;
        let mut record = known.clone().unwrap_or_else(|| fresh(running));
        for (name, driver, id) in
            [("host", Driver::Host, &record.host_id), ("none", Driver::Null, &record.none_id)]
        {
            self.catalogue().insert(Arc::new(Network {
                id: id.clone(),
                name: name.to_owned(),
                created: record.bridge.created,
                driver,
                ..Network::default()
            }));
        }
        if self.options.bridge.as_deref() != Some("none") || running.is_some() {
            let bridge = self.default_bridge(turn, &mut record.bridge, running.is_some()).await?;
            bridge.check_options()?;
            check_neighbours(&bridge, &self.catalogue())?;
            self.catalogue().insert(Arc::new(bridge));
        }
        // The record is written only if it has changed, because the daemon must start even on a
        // full disk. Otherwise it could not be used to free space.
        if known.as_ref() != Some(&record) {
            disk::write_record(&path, &record, Durability::Synced)?;
        }
        Ok(())
    }

    async fn default_bridge(
        &self,
        turn: &Turn,
        record: &mut BridgeRecord,
        in_use: bool,
    ) -> Result<Network> {
        let mut free = self.free_subnets(turn).await?;
        let (link, owner) = self.bridge_name(turn).await?;
        let present: Vec<_> = host_addresses()?
            .into_iter()
            .filter(|(name, _)| *name == link)
            .map(|(_, net)| net)
            .collect();
        let wants_ipv6 = self.wants_ipv6(owner).await?;
        let before = record.clone();
        record.ipv6 = None;
        let mut pools = Vec::new();
        for ipv6 in [false, true] {
            let last = before.address(ipv6);
            let kept = last.filter(|_| in_use);
            if ipv6 && !wants_ipv6 && kept.is_none() {
                continue;
            }
            // Reuse the previous subnet only if the bridge still has it or it is free, because
            // another daemon may have taken it while this daemon had no bridge.
            let last = last.filter(|last| {
                present.contains(last) || !free.used.iter().any(|used| overlap(used, last))
            });
            let found: Vec<_> =
                present.iter().copied().filter(|net| net.addr().is_ipv6() == ipv6).collect();
            let (theirs, last) = match owner {
                Owner::Us => (Vec::new(), last),
                Owner::User => (found, last),
                Owner::Nobody => (Vec::new(), self.inherited(ipv6, &found).or(last)),
            };
            let mut pool = self.default_pool(ipv6, theirs, last, &mut free)?;
            if let Some(kept) =
                kept.filter(|kept| (kept.trunc(), Some(kept.addr())) != (pool.subnet, pool.gateway))
            {
                tracing::warn!(address = %kept, "the default bridge keeps its address while containers run on it");
                pool = around(kept);
            }
            record.set_address(IpNet::new_assert(
                pool.gateway.unwrap_or(pool.subnet.addr()),
                pool.subnet.prefix_len(),
            ));
            pools.push(pool);
        }
        let stale = match owner {
            Owner::Us => *record != before,
            Owner::User => false,
            Owner::Nobody => {
                self.local.adopt_docker0(turn).await.map_err(failed("adopt the default bridge"))?;
                let mut assigned = present.iter().filter(|net| !is_automatic(net));
                assigned.any(|net| record.address(net.addr().is_ipv6()) != Some(*net))
            }
        };
        if stale && !in_use {
            self.local.remove_link(&link).await.map_err(failed("renew the default bridge"))?;
        }
        Ok(self.default_network(record, link, pools))
    }

    /// Returns whether the default bridge gets IPv6. It does if the settings request it. It also
    /// does if this daemon owns the bridge on an IPv6-only machine, where containers would
    /// otherwise have no outbound route.
    async fn wants_ipv6(&self, owner: Owner) -> Result<bool> {
        let is_ipv6_only =
            self.local.is_ipv6_only().await.map_err(failed("read the host's addresses"))?;
        Ok(self.options.ipv6 || (is_ipv6_only && owner == Owner::Us))
    }

    fn default_network(&self, record: &BridgeRecord, link: String, pools: Vec<Pool>) -> Network {
        let options = &self.options;
        let options = [
            ("com.docker.network.bridge.default_bridge", true.to_string()),
            (object::BRIDGE_NAME, link),
            (object::ICC, options.icc.to_string()),
            (object::MASQUERADE, options.ip_masq.to_string()),
            (object::HOST_BINDING, options.ip.to_string()),
            (object::MTU, options.mtu.to_string()),
        ];
        let options = options.map(|(key, value)| (key.to_owned(), value)).into();
        Network {
            id: record.id.clone(),
            name: DEFAULT_NETWORK.to_owned(),
            created: record.created,
            pools,
            options,
            ..Network::default()
        }
    }

    async fn bridge_name(&self, turn: &Turn) -> Result<(String, Owner)> {
        let failed = failed("look for the default bridge");
        let named = self.options.bridge.as_deref().filter(|name| !matches!(*name, "" | "none"));
        if let Some(name) = named {
            if self.options.bip.is_some() || self.options.bip6.is_some() {
                return Err(EngineError::invalid(
                    "`bridge` and `bip`",
                    "they are mutually exclusive options",
                ));
            }
            return match self.local.owns(name).await.map_err(&failed)? {
                None if name != DOCKER0 => Err(EngineError::invalid(
                    "`bridge`",
                    format!("bridge device with non default name {name} must be created manually"),
                )),
                Some(false) => Ok((name.to_owned(), Owner::User)),
                Some(true) | None => Ok((name.to_owned(), Owner::Us)),
            };
        }
        let tagged = self.tag.default_bridge();
        let wanted = self.options.prefer_docker0
            && self.local.owns(&tagged).await.map_err(&failed)?.is_none();
        let vacant = wanted && self.local.docker0_is_vacant(turn).await.map_err(&failed)?;
        Ok(match (self.local.owns(DOCKER0).await.map_err(&failed)?, wanted) {
            (Some(true), _) | (None, true) => (DOCKER0.to_owned(), Owner::Us),
            _ if vacant => (DOCKER0.to_owned(), Owner::Nobody),
            _ => (tagged, Owner::Us),
        })
    }

    /// Returns an address of an existing, unused bridge that matches the settings and overlaps none
    /// of this engine's other networks. The subnet is widened if necessary to contain the
    /// configured range.
    fn inherited(&self, ipv6: bool, found: &[IpNet]) -> Option<IpNet> {
        let address = match self.fixed_range(ipv6) {
            None => *found.iter().find(|net| !is_link_local(net.addr()))?,
            Some(range) => {
                let net = found.iter().find(|net| overlap(net, &range))?;
                IpNet::new_assert(net.addr(), net.prefix_len().min(range.prefix_len()))
            }
        };
        let taken = self
            .all()
            .iter()
            .flat_map(|network| &network.pools)
            .any(|pool| overlap(&pool.subnet, &address));
        (!taken).then_some(address)
    }

    fn fixed_range(&self, ipv6: bool) -> Option<IpNet> {
        if ipv6 {
            self.options.fixed_cidr_v6.map(|range| range.trunc().into())
        } else {
            self.options.fixed_cidr.map(|range| range.trunc().into())
        }
    }

    /// Returns the default bridge's pool. In order of preference, it comes from the settings, from
    /// a bridge that the user created, from `last`, or is newly allocated.
    fn default_pool(
        &self,
        ipv6: bool,
        theirs: Vec<IpNet>,
        last: Option<IpNet>,
        free: &mut Subnets,
    ) -> Result<Pool> {
        let own = &self.options;
        let (address, router) = if ipv6 {
            (own.bip6.map(IpNet::V6), own.default_gateway_v6.map(IpAddr::V6))
        } else {
            (own.bip.map(IpNet::V4), own.default_gateway.map(IpAddr::V4))
        };
        let range = self.fixed_range(ipv6);
        let fitting = theirs.iter().find(|net| range.is_some_and(|range| overlap(net, &range)));
        let theirs =
            fitting.or_else(|| theirs.iter().find(|net| !is_link_local(net.addr()))).copied();
        let last = last.filter(|last| range.is_none_or(|range| last.contains(&range)));
        let mut pool = match (address.or(theirs).or(last), range) {
            (Some(address), _) => around(address),
            (None, Some(range)) => Pool::of(range),
            (None, None) => Pool::of(free.take(ipv6, None)?),
        };
        // An IPv4 range that is wider than the subnet is narrowed to the subnet. Docker does that
        // for IPv4 only.
        pool.range = range
            .map(|range| if !ipv6 && range.contains(&pool.subnet) { pool.subnet } else { range });
        pool.auxiliary
            .extend(router.map(|router| (object::ROUTERS[usize::from(ipv6)].to_owned(), router)));
        check_pool(&pool)?;
        choose_gateway(&mut pool);
        Ok(pool)
    }
}

/// Returns the address pool of a bridge that has this address.
fn around(address: IpNet) -> Pool {
    Pool { gateway: Some(address.addr()), ..Pool::of(address.trunc()) }
}

/// Whether the address is in `fe80::/64`, from which the kernel gives every link an address.
fn is_automatic(address: &IpNet) -> bool {
    address.prefix_len() == 64 && address.network() == IpAddr::from([0xfe80, 0, 0, 0, 0, 0, 0, 0])
}

/// Reads the record of the predefined networks. A damaged record is renamed, and treated as
/// missing.
fn read(path: &Path) -> Result<Option<Record>> {
    let err = match disk::read_record(path) {
        // A record that a newer version wrote is not damaged, so it stays in place and the error is
        // returned.
        Err(err @ EngineError::Record { .. }) if !disk::is_of_other_version(path) => err,
        other => return other,
    };
    let aside = path.with_extension("json.damaged");
    std::fs::rename(path, &aside).map_err(EngineError::disk("rename", path))?;
    tracing::error!(err = chain(&err), aside = %aside.display(), "the network record is unusable; rebuilding it from the containers' addresses");
    Ok(None)
}

/// Creates a new record. If a container is running on the default bridge, the bridge's details are
/// taken from that container's endpoint.
fn fresh(running: Option<&Endpoint>) -> Record {
    let id = running
        .map(|end| end.network_id.clone())
        .filter(|id| !id.is_empty())
        .unwrap_or_else(hex_id);
    let mut bridge = BridgeRecord { id, created: crate::clock::now(), ipv4: None, ipv6: None };
    for ipv6 in [false, true] {
        if let Some(address) =
            running.and_then(|end| IpNet::new(end.router(ipv6)?, end.net(ipv6)?.prefix_len()).ok())
        {
            bridge.set_address(address);
        }
    }
    Record { bridge, host_id: hex_id(), none_id: hex_id() }
}
