//! Keeps the gate (our copy of the host firewall's input rules) and our accept rules in sync with
//! the host's firewall as it changes.

use super::accepts::{self, Accepts};
use super::gate::{self, Gate, OwnLink};
use super::report::{Firewall, ListenPort};
use crate::InstanceTag;
use crate::local::plan::HostPolicy;
use crate::nft::{self, Batch, FAMILY_INET, Model, NftError, Session, listing};
use crate::plan::LinkNames;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::primitives::error::chain;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The firewall is read again after this time even if the rule set's generation is unchanged,
/// because new interfaces and expired set elements don't change it.
const READ_AGAIN: Duration = Duration::from_secs(10);
/// How long our copy of the host's input rules (the gate) is kept after the host's firewall has
/// disappeared. `ufw reload` turns the firewall off for a moment.
const RELOAD_GRACE: Duration = Duration::from_secs(3);

/// Keeps this daemon's rules in line with the host's firewall. Cheap to clone. All methods block.
#[derive(Clone)]
pub struct FirewallController(Arc<Shared>);

struct Shared {
    tag: InstanceTag,
    manage: bool,
    open_published_ports: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// This daemon's interfaces. The list is empty before the daemon has written its tables, and
    /// after it has removed them.
    links: Vec<OwnLink>,
    gate: Gate,
    /// The generation of the rule set before the last complete sync, and the time of that sync.
    read: Option<(u32, Instant)>,
    /// The time since which our copy of the host's input rules (the gate) has contained chains that
    /// the host's firewall no longer has.
    outlived: Option<Instant>,
    /// The interfaces that firewalld last refused to trust, and when. Each attempt starts a Python
    /// program.
    refused: Option<(Vec<OwnLink>, Instant)>,
    session: Session,
    /// A separate netlink session for queries, whose answers must not mix with those of a
    /// transaction.
    looks: Session,
}

impl State {
    /// Returns the current generation of the nftables rule set if the firewall must be read again,
    /// and `None` otherwise.
    fn unread_generation(&mut self) -> Result<Option<u32>, NftError> {
        if self.links.is_empty() {
            return Ok(None);
        }
        let generation = listing::generation(&mut self.looks)?;
        let is_current =
            |(read, at): (u32, Instant)| read == generation && at.elapsed() < READ_AGAIN;
        Ok((!self.read.is_some_and(is_current) || self.outlived.is_some()).then_some(generation))
    }
}

impl fmt::Debug for FirewallController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FirewallController").field(&self.0.tag).finish()
    }
}

impl FirewallController {
    pub(crate) fn new(tag: InstanceTag, policy: &HostPolicy) -> Self {
        let manage = policy.manage_firewall;
        let open_published_ports = policy.open_published_ports;
        Self(Arc::new(Shared { tag, manage, open_published_ports, state: Mutex::default() }))
    }

    /// Syncs with changes of the host's firewall. If nothing in nftables has changed, this costs
    /// one request to the kernel. Call it before writing any table that publishes ports.
    ///
    /// # Errors
    /// The rules can't be read, or the gate can't be written. The gate then stays as it was.
    pub fn follow(&self) -> Result<(), NftError> {
        let mut state = self.state();
        let Some(generation) = state.unread_generation()? else { return Ok(()) };
        let firewall = Firewall::read()?;
        self.write_gate(&mut state, &firewall)?;
        self.write_accepts(&mut state, &firewall);
        state.read = Some((generation, Instant::now()));
        Ok(())
    }

    /// Whether [`Self::follow`] is known to have nothing to do. Unlike `follow`, this does not
    /// block.
    pub fn is_current(&self) -> bool {
        self.0
            .state
            .try_lock()
            .is_some_and(|mut state| matches!(state.unread_generation(), Ok(None)))
    }

    /// Returns warnings about chains that block containers' traffic, about closed ports, and about
    /// rules that don't protect the `published` ports. The `served` ports belong to host processes,
    /// so all rules apply to them.
    pub fn warnings(&self, published: &[ListenPort], served: &[ListenPort]) -> Vec<String> {
        let firewall = match self.follow().and_then(|()| Firewall::read()) {
            Ok(firewall) => firewall,
            Err(err) => return vec![format!("the host's firewall can't be read: {}", chain(&err))],
        };
        let way_out = if self.0.manage {
            "the daemon can't change this chain"
        } else {
            "the daemon does this automatically, unless `--manage-firewall` or `--iptables` is \
             false"
        };
        let mut warnings = Firewall::legacy_warnings();
        for link in self.state().links.clone().iter().map(OwnLink::pattern) {
            warnings.extend(firewall.stopping(&link).iter().map(|name| {
                format!(
                    "the firewall chain `{name}` drops forwarded packets from `{link}`, which may \
                     block published ports and containers' outbound connections: accept their \
                     traffic in that chain ({way_out})"
                )
            }));
        }
        if !self.0.open_published_ports {
            warnings.extend(firewall.skipped_rules(published));
            warnings.extend(Firewall::legacy_rule_warnings(published));
            warnings.extend(firewall.closed_ports(published.iter().chain(served).copied()));
        }
        warnings
    }

    /// Sets the names of the daemon's bridges, and syncs with the firewall.
    pub(crate) fn set_bridges<'a>(
        &self,
        bridges: impl Iterator<Item = &'a str>,
    ) -> Result<(), NftError> {
        let prefix = self.0.tag.link_prefix();
        let named = bridges.filter(|name| !name.starts_with(&prefix));
        let mut links: Vec<_> = named.map(|name| OwnLink::Named(name.to_owned())).collect();
        links.push(OwnLink::Prefix(prefix));
        self.set_links(&mut self.state(), links)?;
        self.follow()
    }

    /// Removes the gate and the accept rules, unless the cluster's table is still there to publish
    /// ports.
    pub(crate) fn remove(&self) -> Result<(), NftError> {
        if nft::table_exists(FAMILY_INET, &LinkNames::of(&self.0.tag).table)? {
            return self.set_bridges(std::iter::empty());
        }
        let mut state = self.state();
        self.set_links(&mut state, Vec::new())?;
        self.write_accepts(&mut state, &Firewall::read()?);
        self.replace_gate(&mut state, Gate::new())
    }

    fn set_links(&self, state: &mut State, links: Vec<OwnLink>) -> Result<(), NftError> {
        if state.links == links {
            return Ok(());
        }
        let mut gone = std::mem::replace(&mut state.links, links);
        gone.retain(|link| self.0.manage && !state.links.contains(link));
        state.read = None;
        if !gone.is_empty()
            && accepts::stopped_by_firewalld(&Firewall::read()?, &[]).is_some()
            && let Err(err) = accepts::trust("remove", &gone)
        {
            tracing::warn!(%err, links = ?gone, "failed to remove interfaces from firewalld's zone \
                 `trusted`");
        }
        Ok(())
    }

    fn write_gate(&self, state: &mut State, firewall: &Firewall) -> Result<(), NftError> {
        let mut gate = if self.0.open_published_ports {
            Gate::new()
        } else {
            gate::plan(firewall, &state.links)
        };
        let mut outlived = state.gate.clone();
        outlived.retain(|name, _| !gate.contains_key(name));
        let since = state.outlived.unwrap_or_else(Instant::now);
        let is_kept = !outlived.is_empty() && since.elapsed() < RELOAD_GRACE;
        state.outlived = is_kept.then_some(since);
        if is_kept {
            gate.extend(outlived);
        }
        self.replace_gate(state, gate)
    }

    fn replace_gate(&self, state: &mut State, gate: Gate) -> Result<(), NftError> {
        let table = format!("{}-gate", self.0.tag.table_name());
        let model =
            Model { chains: gate.values().flat_map(Clone::clone).collect(), ..Model::default() };
        let mut batch = Batch::new(FAMILY_INET, &table);
        if gate.is_empty() {
            if nft::table_exists(FAMILY_INET, &table)? {
                batch.delete_table();
            }
        } else if gate != state.gate
            || !listing::differences(&model, FAMILY_INET, &table)?.is_empty()
        {
            batch = model.replace(FAMILY_INET, &table);
        }
        state.session.commit(&table, batch)?;
        state.gate = gate;
        Ok(())
    }

    /// Updates our accept rules in the chains of the host's firewall. A failure is only logged:
    /// [`Self::warnings`] names the chains that still drop.
    fn write_accepts(&self, state: &mut State, firewall: &Firewall) {
        let links = if self.0.manage { &state.links[..] } else { &[] };
        let accepts = Accepts {
            mark: format!("{} ", self.0.tag.table_name()),
            names: &LinkNames::of(&self.0.tag),
            links,
            direct: self.0.open_published_ports,
        };
        if let Err(err) = accepts.settle(firewall, &mut state.session) {
            tracing::debug!(err = chain(&err), "failed to change a chain of the host's firewall");
        }
        let stopped = accepts::stopped_by_firewalld(firewall, links).unwrap_or_default();
        let is_refused =
            |(links, at): &(Vec<OwnLink>, Instant)| *links == stopped && at.elapsed() < READ_AGAIN;
        if !state.refused.as_ref().is_some_and(is_refused)
            && let Err(err) = accepts::trust("add", &stopped)
        {
            if state.refused.as_ref().is_none_or(|(links, _)| *links != stopped) {
                tracing::warn!(%err, links = ?stopped, "failed to add interfaces to firewalld's zone `trusted`");
            }
            state.refused = Some((stopped, Instant::now()));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}
