//! Changes a container's networking from one lease to another. A start, `connect`, `disconnect` and
//! their rollbacks are all such lease changes.

use super::lease::Lease;
use super::networks::{Networks, failed};
use super::object::Network;
use super::overlay::{self, Overlay};
use crate::config::ContainerConfig;
use crate::config::driver::Driver;
use crate::config::network_request::{DEFAULT_NETWORK, Mac};
use crate::error::{EngineError, Result, chain};
use crate::info::{Endpoint, NetworkSettings};
use ipnet::IpNet;
use shoal_model::ContainerId;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_overlay_net::local::{AttachSpec, ContainerRules, Inside, PortRequest};
use shoal_overlay_net::netd::LocalNeeds;
use shoal_overlay_net::{LocalNetError, OverlayAttach};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The view of one container that the networking code works with.
#[derive(Clone, Copy)]
pub(crate) struct Wiring<'a> {
    pub(crate) networks: &'a Networks,
    pub(crate) overlay: &'a Overlay,
    pub(crate) id: ContainerId,
    pub(crate) name: &'a str,
    pub(crate) config: &'a ContainerConfig,
}

pub(super) fn not_wired(err: LocalNetError) -> EngineError {
    failed("set up container networking")(err)
}

impl Wiring<'_> {
    /// Updates the kernel and netd from `old` to `new`, and fills in the remaining fields of `new`.
    /// This releases nothing: see [`Self::release_unused`].
    pub(crate) async fn apply(&self, old: &Lease, new: &mut Lease) -> Result<()> {
        let Some(netns) = new.netns.clone() else { return Ok(()) };
        self.choose_ports(old, new)?;
        self.note_links(new);
        // The rules are set before the interfaces exist, so that no frame is treated as spoofed.
        self.set_rules(old, self.rules(new)).await?;
        let needs = self.needs(new);
        let essential = needs.names.is_some()
            || self
                .config
                .host
                .port_bindings
                .values()
                .flatten()
                .any(|binding| binding.host_ip.is_ipv6());
        let (linked, named) =
            tokio::join!(self.link(&netns, old, new), self.networks.netd.set(self.id, needs));
        linked?;
        match named {
            Err(err) if essential => {
                return Err(EngineError::Network {
                    action: "set up container networking",
                    reason: chain(&err),
                });
            }
            Err(err) => {
                tracing::warn!(
                    container_id = %self.id,
                    err = chain(&err),
                    "published ports are not reachable over IPv6"
                )
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Creates or removes the marker file that shows that the kernel's state may differ from the
    /// recorded lease. [`Self::undo_interrupted`] reads the marker.
    pub(crate) fn set_changing(&self, changing: bool) {
        let note = self.change_note();
        let set = if changing { std::fs::write(&note, []) } else { std::fs::remove_file(&note) };
        self.log_failure(set.map_err(EngineError::disk("change", note)));
    }

    /// Restores the interfaces and default routes that an earlier engine removed in an unfinished
    /// change. Containers without an unfinished change are left alone, because they may have set
    /// their own routes.
    pub(super) async fn undo_interrupted(&self, lease: &Lease) -> Result<()> {
        let Some(netns) = lease.netns.as_ref().filter(|_| self.change_note().exists()) else {
            return Ok(());
        };
        let inside = Inside::enter(netns).await.map_err(not_wired)?;
        for end in lease.local() {
            if !inside.has(&end.interface).await.map_err(not_wired)? {
                self.attach(netns, end).await?;
            }
        }
        for ipv6 in [false, true] {
            let way_out = lease.way_out(ipv6).filter(|end| end.driver != Driver::Overlay);
            let Some(out) = way_out else { continue };
            for end in &lease.endpoints {
                inside.remove_default_route(ipv6, &end.interface).await.map_err(not_wired)?;
            }
            inside
                .add_default_route(ipv6, &out.interface, out.router(ipv6))
                .await
                .map_err(not_wired)?;
        }
        Ok(())
    }

    /// Returns the path of the file that marks an unfinished change of the container's networks.
    /// The file is in the namespace directory, from which a new engine removes every entry that
    /// belongs to no container.
    fn change_note(&self) -> PathBuf {
        self.networks.netns_dir.join(format!("{}.changing", self.id))
    }

    /// Releases the addresses and host ports that are in `held` but not in `kept`.
    pub(crate) fn release_unused(&self, held: &Lease, kept: &Lease) {
        let id = self.id.to_string();
        let ports: BTreeSet<_> = kept.ports.iter().collect();
        for port in held.ports.iter().filter(|port| !ports.contains(port)) {
            self.networks.host_ports().release(
                &id,
                port.container.protocol,
                (port.host_ip, port.host_port).into(),
            );
        }
        for end in held.beyond(kept).into_iter().filter(|end| end.driver != Driver::Overlay) {
            self.networks.catalogue().leave(self.id, end);
        }
        for link in
            held.links.iter().filter(|link| !kept.links.iter().any(|other| other.id == link.id))
        {
            self.networks.catalogue().linked.remove(&(link.id, self.id));
        }
    }

    /// Releases all network resources at the end of a run. Ordinary interfaces are removed together
    /// with the namespace, slightly later.
    pub(crate) async fn release(&self, lease: &Lease) {
        let Some(netns) = &lease.netns else { return };
        let local = &self.networks.local;
        self.log_failure(self.set_rules(lease, ContainerRules::default()).await);
        if let Err(err) = self.networks.netd.set(self.id, LocalNeeds::default()).await {
            tracing::warn!(container_id = %self.id, err = chain(&err), "failed to notify netd that a container ended");
        }
        // These interfaces are removed or silenced immediately, because the next container that
        // gets their addresses could not find them by name to remove them.
        for end in lease.local() {
            if end.driver != Driver::Bridge {
                self.log_failure(self.unlink(netns, end).await);
            } else if !end.is_plain() {
                self.log_failure(local.silence(&end.host_link).await.map_err(not_wired));
            }
        }
        // This happens before the exit is reported, because the managers may then give the
        // addresses to other containers.
        if lease.asked || lease.overlay().next().is_some() {
            self.overlay.detach(self.id, lease.asked).await;
        }
        self.release_unused(lease, &Lease::default());
        local.retire_netns(netns);
    }

    /// Records the network resources of a container that was already running before this engine
    /// started.
    pub(super) fn adopt(&self, lease: &Lease) {
        for end in lease.local() {
            self.networks.catalogue().enter(self.id, end);
        }
        for port in lease.ports.iter().filter(|port| port.host_port != 0) {
            let request = PortRequest {
                container: &self.id.to_string(),
                container_port: port.container.port,
                transport: port.container.protocol,
                addresses: &[port.host_ip],
            };
            self.networks.host_ports().adopt(&request, port.host_port);
        }
        self.note_links(lease);
    }

    /// Announces the container's addresses to its neighbours again, as at its start. This flushes
    /// the container's neighbour table, so it is skipped for a container that may have added its
    /// own entries.
    pub(super) async fn announce_again(&self, lease: &Lease) -> Result<()> {
        let Some(netns) = lease.netns.as_ref().filter(|_| !self.administers_networks()) else {
            return Ok(());
        };
        for end in lease.local() {
            if end.driver == Driver::Bridge && !end.is_plain() {
                let inside = Inside::enter(netns).await.map_err(not_wired)?;
                inside.announce(&end.interface).await.map_err(not_wired)?;
            }
        }
        Ok(())
    }

    /// The container's attachments to overlay networks, if it has any.
    pub(crate) fn overlay_spec(&self, lease: &Lease) -> Option<OverlayAttach> {
        lease.overlay().next()?;
        let ranked = lease.ranked().into_iter().filter(|end| end.driver == Driver::Overlay);
        let (endpoints, interfaces) = ranked.filter_map(Endpoint::in_cluster).unzip();
        let way_out = lease.way_out(false).is_some_and(|end| end.driver == Driver::Overlay);
        Some(OverlayAttach {
            container: self.id,
            name: self.name.to_owned(),
            netns: lease.netns.clone()?,
            endpoints,
            interfaces,
            way_out,
            dns: self.dns(),
            stack: self.config.labels.get(STACK_LABEL).filter(|label| !label.is_empty()).cloned(),
            mtu: None,
        })
    }

    /// The user-facing view of a running container's lease. `host` and `none` count as networks.
    pub(crate) fn shown(&self, lease: &Lease) -> NetworkSettings {
        let mut endpoints = lease.endpoints.clone();
        if let Some(network) =
            self.config.sole_network().and_then(|name| self.networks.find(name).ok())
        {
            endpoints.push(Endpoint {
                network: network.name.clone(),
                network_id: network.id.clone(),
                driver: network.driver,
                ..Endpoint::default()
            });
        }
        NetworkSettings { endpoints, ports: lease.ports.clone(), sandbox: lease.netns.clone() }
    }

    /// Logs the error of a step whose failure must not stop the following steps.
    pub(crate) fn log_failure(&self, step: Result<()>) {
        if let Err(err) = step {
            tracing::warn!(container_id = %self.id, err = chain(&err), "a container's networks do not match its configuration");
        }
    }

    pub(super) fn network_of(&self, end: &Endpoint) -> Result<Arc<Network>> {
        self.networks.find(if end.network == DEFAULT_NETWORK {
            DEFAULT_NETWORK
        } else {
            &end.network_id
        })
    }

    fn note_links(&self, lease: &Lease) {
        self.networks.catalogue().linked.extend(lease.links.iter().map(|link| (link.id, self.id)));
    }

    async fn set_rules(&self, old: &Lease, rules: ContainerRules) -> Result<()> {
        if rules == self.rules(old) {
            return Ok(());
        }
        self.networks.local.set_rules(self.id.to_string(), rules).await.map_err(not_wired)
    }

    async fn link(&self, netns: &Path, old: &Lease, new: &mut Lease) -> Result<()> {
        for end in old.beyond(new) {
            if end.driver != Driver::Overlay {
                self.unlink(netns, end).await?;
            }
        }
        let mut inside = None;
        for end in new.beyond(old) {
            if end.driver != Driver::Overlay {
                inside = Some(self.attach(netns, end).await?);
            }
        }
        let joins = inside.is_some();
        match self.route(netns, inside, old, new).await {
            // Unless the container is joining a local network, a routing error is only logged. A
            // container that has broken its other interfaces can therefore still leave a network.
            routed if !joins => self.log_failure(routed.map_err(not_wired)),
            routed => routed.map_err(not_wired)?,
        }
        match (self.overlay_spec(old), self.overlay_spec(new)) {
            (before, Some(spec)) if before.as_ref() != Some(&spec) => {
                let joined = self.overlay.ready().await?;
                let interfaces = match before {
                    None => overlay::attach(&joined, &spec).await?,
                    Some(_) => overlay::change(&joined, &spec).await?,
                };
                overlay::describe(&mut new.endpoints, &interfaces);
            }
            (Some(_), None) => self.overlay.detach(self.id, false).await,
            _ => {}
        }
        Ok(())
    }

    /// Moves the default routes from the interfaces that `old` uses for them to those of `new`. A
    /// default route through an overlay network is added later, by the overlay.
    async fn route(
        &self,
        netns: &Path,
        mut inside: Option<Inside>,
        old: &Lease,
        new: &Lease,
    ) -> Result<(), LocalNetError> {
        for ipv6 in [false, true] {
            let before = old.way_out(ipv6);
            let after = new.way_out(ipv6);
            let local = after.filter(|end| end.driver != Driver::Overlay);
            if before.map(|end| &end.network_id) == after.map(|end| &end.network_id)
                || before.or(local).is_none()
            {
                continue;
            }
            let inside = match &mut inside {
                Some(inside) => inside,
                empty => empty.insert(Inside::enter(netns).await?),
            };
            // The default route is removed from every interface that may have it. That includes all
            // overlay interfaces, since the overlay skips its internal networks when it chooses
            // one. It also includes the interface that is about to get the route, because when a
            // failed change is being undone, the route may never have moved.
            let holders: Vec<_> =
                before.into_iter().chain(old.overlay()).chain(before.and(local)).collect();
            for end in holders {
                inside.remove_default_route(ipv6, &end.interface).await?;
            }
            if let Some(end) = local {
                inside.add_default_route(ipv6, &end.interface, end.router(ipv6)).await?;
            }
        }
        Ok(())
    }

    async fn attach(&self, netns: &Path, end: &Endpoint) -> Result<Inside> {
        let network = self.network_of(end)?;
        let mut spec = self.attach_spec(&network, end);
        spec.announce |= end
            .address
            .is_some_and(|address| self.networks.catalogue().misleading.remove(&address));
        match self.networks.local.attach(netns, &spec).await {
            // The parent interface is missing, so ensure that it exists before retrying. The bridge
            // may have been removed, or the parent interface may have appeared only after the
            // daemon started.
            Err(LocalNetError::NoLink { name }) if name == spec.parent => {
                self.networks.ensure_link(&network).await?
            }
            attached => return attached.map_err(not_wired),
        }
        self.networks.local.attach(netns, &spec).await.map_err(not_wired)
    }

    async fn unlink(&self, netns: &Path, end: &Endpoint) -> Result<()> {
        let network = Network { driver: end.driver, ..Network::default() };
        self.networks
            .local
            .detach(netns, &self.attach_spec(&network, end))
            .await
            .map_err(failed("remove the container's interface"))
    }

    fn attach_spec(&self, network: &Network, end: &Endpoint) -> AttachSpec {
        let link_local =
            end.request.link_local.iter().map(|address| {
                IpNet::new_assert(*address, if address.is_ipv4() { 16 } else { 64 })
            });
        AttachSpec {
            kind: network.link_kind(network.is_predefined() || !self.administers_networks()),
            parent: network.link().unwrap_or_default(),
            host_link: end.host_link.clone(),
            interface: end.interface.clone(),
            mac: end.mac.parse().ok().map(|Mac(mac)| mac),
            addresses: end.net(false).into_iter().chain(end.net(true)).chain(link_local).collect(),
            mtu: network.mtu(),
            sysctls: end.request.sysctls(&end.interface).unwrap_or_default(),
            announce: !end.is_plain() || end.driver != Driver::Bridge,
        }
    }

    /// Whether the container has `CAP_NET_ADMIN`, as routers, VPNs and owners of floating IPs do.
    fn administers_networks(&self) -> bool {
        let host = &self.config.host;
        let has = |names: &[String], wanted| {
            names.iter().any(|name| name.to_uppercase().trim_start_matches("CAP_") == wanted)
        };
        host.privileged
            || has(&host.cap_add, "NET_ADMIN")
            || (has(&host.cap_add, "ALL") && !has(&host.cap_drop, "NET_ADMIN"))
    }
}
