//! Keeps the three local tables (IPv4, IPv6, bridge) equal to their models. Everything here blocks.
//!
//! A change is the difference between two models. Containers share no set elements, so each
//! container's model can be compared on its own.

use super::firewall::FirewallController;
use super::plan::{BridgeSpec, ContainerRules, HostPolicy};
use super::{metadata, ruleset, sources};
use crate::nft::{self, Batch, FAMILY_BRIDGE, Family, Model, NftError, Session, listing};
use crate::plan::StaleFlows;
use crate::{InstanceTag, Transport, conntrack};
use shoal_model::primitives::error::chain;
use std::collections::BTreeMap;

/// The table models, keyed by protocol family number.
type Tables = BTreeMap<u8, Model>;

pub(super) struct Filter {
    tag: InstanceTag,
    policy: HostPolicy,
    bridges: Vec<BridgeSpec>,
    containers: BTreeMap<String, ContainerRules>,
    session: Session,
    firewall: FirewallController,
    closes_metadata: bool,
    /// Whether the tables have been written, and not removed since.
    started: bool,
    /// The generation of the kernel's rule set before the last check. As long as the generation is
    /// the same, nothing has changed.
    checked_in: Option<u32>,
    /// Whether the kernel supports packet filtering on bridges.
    pub(super) sees_frames: bool,
}

impl Filter {
    pub(super) fn new(tag: InstanceTag, policy: HostPolicy, firewall: FirewallController) -> Self {
        Self {
            tag,
            policy,
            bridges: Vec::new(),
            containers: BTreeMap::new(),
            session: Session::default(),
            firewall,
            closes_metadata: false,
            started: false,
            checked_in: None,
            sees_frames: true,
        }
    }

    pub(super) fn start(
        &mut self,
        bridges: Vec<BridgeSpec>,
        mut containers: BTreeMap<String, ContainerRules>,
    ) -> Result<(), NftError> {
        containers.retain(|_, rules| *rules != ContainerRules::default());
        (self.bridges, self.containers, self.checked_in) = (bridges, containers, None);
        self.replace(&self.whole())
    }

    pub(super) fn set_bridge(
        &mut self,
        name: &str,
        bridge: Option<BridgeSpec>,
    ) -> Result<(), NftError> {
        self.checked_in = None;
        let before = self.fixed();
        self.bridges.retain(|known| known.name != name);
        self.bridges.extend(bridge);
        self.bridges.sort_by(|a, b| a.name.cmp(&b.name));
        self.follow_firewall()?;
        self.change(&before, &self.fixed())
    }

    pub(super) fn set_container(
        &mut self,
        container: String,
        rules: ContainerRules,
    ) -> Result<(), NftError> {
        // Forces the next check to compare the tables. A failed transaction leaves the rule set's
        // generation unchanged, so it would go unnoticed.
        self.checked_in = None;
        let old = self.containers.get(&container).cloned().unwrap_or_default();
        let before = self.part(&old);
        if rules == ContainerRules::default() {
            self.containers.remove(&container);
        } else {
            self.containers.insert(container, rules.clone());
        }
        self.change(&before, &self.part(&rules))?;
        if old.ports != rules.ports {
            forget_datagrams([&old, &rules]);
        }
        Ok(())
    }

    pub(super) fn close_metadata(&mut self, closed: bool) -> Result<(), NftError> {
        if std::mem::replace(&mut self.closes_metadata, closed) == closed || !self.started {
            return Ok(());
        }
        self.checked_in = None;
        self.replace(&self.whole())
    }

    pub(super) fn check_and_repair(&mut self) -> Result<Vec<String>, NftError> {
        let mut found = Vec::new();
        if !self.started {
            return Ok(found);
        }
        let generation = listing::generation(&mut Session::default())?;
        if self.checked_in == Some(generation) {
            return Ok(found);
        }
        let whole = self.whole();
        for (family, model) in &whole {
            found.extend(listing::differences(model, *family, &self.tag.table_name())?);
        }
        if !found.is_empty() {
            self.replace(&whole)?;
        }
        self.checked_in = Some(generation);
        Ok(found)
    }

    pub(super) fn remove(&mut self) -> Result<(), NftError> {
        self.bridges.clear();
        self.containers.clear();
        self.replace(&Tables::new())?;
        self.firewall.remove()
    }

    pub(super) fn has_bridge(&self, name: &str) -> bool {
        self.bridges.iter().any(|bridge| bridge.name == name)
    }

    fn follow_firewall(&self) -> Result<(), NftError> {
        self.firewall.set_bridges(self.bridges.iter().map(|bridge| bridge.name.as_str()))
    }

    fn has_ipv6(&self) -> bool {
        let mut subnets = self.bridges.iter().flat_map(|bridge| &bridge.subnets);
        let mut kept_away = self.containers.values().flat_map(|rules| &rules.without_metadata);
        subnets.any(|subnet| subnet.net.addr().is_ipv6())
            || (self.closes_metadata && kept_away.any(std::net::IpAddr::is_ipv6))
    }

    fn tables(&self, routed: &dyn Fn(Family) -> Model, frames: Model) -> Tables {
        let families =
            Family::BOTH.into_iter().filter(|family| *family == Family::V4 || self.has_ipv6());
        families
            .map(|family| (family.number(), routed(family)))
            .chain(self.sees_frames.then_some((FAMILY_BRIDGE, frames)))
            .collect()
    }

    /// Returns the tables without the rules of any container.
    fn fixed(&self) -> Tables {
        self.tables(
            &|family| ruleset::table(family, &self.policy, &self.bridges),
            sources::table(&self.tag),
        )
    }

    fn whole(&self) -> Tables {
        let mut tables = self.fixed();
        for rules in self.containers.values() {
            self.add(&mut tables, rules);
        }
        tables
    }

    /// Returns tables that contain only the elements that one container adds.
    fn part(&self, rules: &ContainerRules) -> Tables {
        let mut tables = self.tables(&ruleset::sets, sources::sets());
        self.add(&mut tables, rules);
        tables
    }

    fn add(&self, tables: &mut Tables, rules: &ContainerRules) {
        for family in Family::BOTH {
            let Some(model) = tables.get_mut(&family.number()) else { continue };
            ruleset::add(model, family, rules);
            if self.closes_metadata {
                metadata::add(model, family, rules);
            }
        }
        if let Some(model) = tables.get_mut(&FAMILY_BRIDGE) {
            sources::add(model, rules);
        }
    }

    /// Sends the differences to the kernel. If the kernel is not in the state that they assume, the
    /// tables are rewritten in full.
    fn change(&mut self, before: &Tables, after: &Tables) -> Result<(), NftError> {
        let table = self.tag.table_name();
        let done = self.started
            && before.keys().eq(after.keys())
            && before.values().zip(after).all(|(before, (family, after))| {
                let batch = before.changes_to(after, *family, &table);
                batch.is_some_and(|batch| self.session.commit(&table, batch).is_ok())
            });
        if done { Ok(()) } else { self.replace(&self.whole()) }
    }

    /// Replaces each table in one transaction, so that no packet ever sees a partially written
    /// table.
    fn replace(&mut self, tables: &Tables) -> Result<(), NftError> {
        if !tables.is_empty() {
            // After `nft flush ruleset`, the gate must be restored before the published ports are.
            // The gate is the table that applies the host's firewall to those ports.
            self.follow_firewall()?;
        }
        let table = self.tag.table_name();
        for family in [FAMILY_BRIDGE, Family::V4.number(), Family::V6.number()] {
            let mut batch = Batch::new(family, &table);
            match tables.get(&family) {
                Some(model) => batch = model.replace(family, &table),
                None if nft::table_exists(family, &table)? => batch.delete_table(),
                None => {}
            }
            match self.session.commit(&table, batch) {
                Err(err) if family == FAMILY_BRIDGE && !self.started => {
                    self.sees_frames = false;
                    tracing::warn!(
                        err = chain(&err),
                        "containers on bridges can forge addresses; the kernel needs CONFIG_NF_TABLES_BRIDGE"
                    );
                }
                other => other?,
            }
        }
        self.started = !tables.is_empty();
        Ok(())
    }
}

/// Lets a client that keeps sending from one port reach the current owner of a published UDP port.
/// The kernel treats its datagrams as one connection, and picks the destination only once.
fn forget_datagrams(rules: [&ContainerRules; 2]) {
    let mut stale = StaleFlows::default();
    for port in
        rules.iter().flat_map(|rules| &rules.ports).filter(|port| port.transport == Transport::Udp)
    {
        stale.resting.insert(port.target.ip());
        stale.new_udp_ports.insert(port.host.port());
    }
    // A failure is only logged, because the published port itself works: a client with another
    // source port reaches it.
    if !stale.is_empty()
        && let Err(err) = conntrack::forget(&stale)
    {
        tracing::warn!(%err, "failed to flush tracked connections to published UDP ports");
    }
}
