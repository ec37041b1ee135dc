//! Tracks the targets of connections, and computes which conntrack entries are stale after a
//! change.

use super::input::PlanInput;
use super::marks::{OUTGOING, PUBLISHED_MASK};
use super::member_index::{MEMBERS_MAX, MemberIndex};
use shoal_model::Timestamp;
use shoal_model::network::Subnets;
use shoal_model::spec::{OnPartition, Protocol, PublishMode};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The backends that accept connections, and the addresses and ports that clients connect to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FlowTargets {
    /// Addresses of all endpoints that may be alive, whether they take new connections or not.
    pub endpoints: BTreeSet<IpAddr>,
    /// The addresses of the endpoints that take new connections.
    pub rotation: BTreeSet<IpAddr>,
    /// The addresses of the endpoints in rotation whose container was restarted, each with the time
    /// at which the previous container exited.
    pub restarts: BTreeSet<(IpAddr, Timestamp)>,
    pub vips: BTreeSet<IpAddr>,
    /// Published UDP ports.
    pub udp_ports: BTreeSet<u16>,
}

/// Selects the tracked connections whose destination is outdated.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StaleFlows {
    /// Backends that no longer exist, so that their connections are dead.
    pub gone: BTreeSet<IpAddr>,
    /// Backends whose container was replaced. Clients may not have noticed that the old container
    /// has exited.
    pub restarted: BTreeSet<IpAddr>,
    /// Backends that take no new connections. Their UDP flows move to another backend, and TCP
    /// connections may finish.
    pub resting: BTreeSet<IpAddr>,
    /// The virtual IPs that were added since the previous targets.
    pub new_vips: BTreeSet<IpAddr>,
    /// The UDP ports of this host that were not published before. After a daemon restart, this
    /// includes all published UDP ports.
    pub new_udp_ports: BTreeSet<u16>,
    /// The new targets, set if the previous targets are unknown. Flows to these targets are deleted
    /// if their backend is out of rotation.
    pub first: Option<FlowTargets>,
}

impl StaleFlows {
    /// Whether there are no conntrack entries to delete.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Exempts connections to backends in these subnets from deletion.
    pub(crate) fn spare(&mut self, subnets: &Subnets) {
        let is_elsewhere = |address: &IpAddr| match address {
            IpAddr::V4(address) => !subnets.ipv4.contains(address),
            IpAddr::V6(address) => !subnets.ipv6.is_some_and(|net| net.contains(address)),
        };
        self.gone.retain(is_elsewhere);
        self.resting.retain(is_elsewhere);
    }
}

impl FlowTargets {
    pub(super) fn of(input: &PlanInput<'_>) -> Self {
        let mut flow_targets = Self::default();
        for member in input.state.endpoints.values() {
            let is_dead = match member.given_up {
                None => false,
                Some(OnPartition::Stop) => true,
                // The task counts as dead only if this node can't reach the task's node either. A
                // task that only the managers can't reach may finish its connections.
                Some(OnPartition::Keep) => input.outlook.suspects.contains(&member.node_id),
            };
            if is_dead {
                continue;
            }
            let restart = member.last_exit_at.filter(|_| member.in_rotation);
            for address in member.endpoints.iter().flat_map(super::balance::addresses) {
                flow_targets.endpoints.insert(address);
                flow_targets.restarts.extend(restart.map(|at| (address, at)));
            }
        }
        let members = super::balance::members(input.state);
        for service in input.state.services.values() {
            let all = members.get(&service.id).into_iter().flatten().copied();
            for member in input.outlook.behind_name(service.on_partition, all) {
                for endpoint in &member.endpoints {
                    flow_targets.rotation.insert(IpAddr::V4(endpoint.ipv4));
                    flow_targets.rotation.extend(endpoint.ipv6.map(IpAddr::V6));
                }
            }
            for vip in &service.vips {
                flow_targets.vips.insert(IpAddr::V4(vip.ipv4));
                flow_targets.vips.extend(vip.ipv6.map(IpAddr::V6));
            }
            let udp = service
                .served_ports()
                .filter(|port| port.mode == PublishMode::Ingress && port.protocol == Protocol::Udp)
                .filter(|port| !super::balance::is_taken(input, port));
            flow_targets.udp_ports.extend(udp.map(|port| port.published));
        }
        flow_targets
    }

    /// Updates these targets after a partial change, by replacing the subset `before` with `after`.
    pub(crate) fn follow(&mut self, before: &Self, after: &Self) {
        fn replace<T: Ord + Copy>(
            all: &mut BTreeSet<T>,
            before: &BTreeSet<T>,
            after: &BTreeSet<T>,
        ) {
            for gone in before.difference(after) {
                all.remove(gone);
            }
            all.extend(after);
        }
        replace(&mut self.endpoints, &before.endpoints, &after.endpoints);
        replace(&mut self.rotation, &before.rotation, &after.rotation);
        replace(&mut self.restarts, &before.restarts, &after.restarts);
        replace(&mut self.vips, &before.vips, &after.vips);
        replace(&mut self.udp_ports, &before.udp_ports, &after.udp_ports);
    }

    /// Returns the connections that become stale when the targets change from `before` to `self`.
    pub fn forgotten_since(&self, before: Option<&Self>) -> StaleFlows {
        let nothing = Self::default();
        let old = before.unwrap_or(&nothing);
        let without = |old: &BTreeSet<IpAddr>, new: &BTreeSet<IpAddr>| {
            old.difference(new).copied().collect::<BTreeSet<_>>()
        };
        StaleFlows {
            gone: without(&old.endpoints, &self.endpoints),
            restarted: self.restarts.difference(&old.restarts).map(|it| it.0).collect(),
            resting: without(&old.rotation, &self.rotation),
            new_vips: without(&self.vips, &old.vips),
            new_udp_ports: self.udp_ports.difference(&old.udp_ports).copied().collect(),
            first: (before.is_none() && !(self.vips.is_empty() && self.udp_ports.is_empty()))
                .then(|| self.clone()),
        }
    }

    /// Whether a connection with this destination and mark was load-balanced on this node, to a
    /// backend that is now out of rotation. The backend's address alone is not enough to decide
    /// that, because a node that only forwards a port does not know the backends' networks.
    pub(crate) fn is_stray(&self, destination: IpAddr, mark: u32, backend: IpAddr) -> bool {
        // Check the marks of all members in this network namespace, because this member may have
        // taken the port over from another.
        let is_published = (0..MEMBERS_MAX)
            .any(|member_index| mark & PUBLISHED_MASK == MemberIndex(member_index).mark(OUTGOING));
        let is_ours = is_published || self.vips.contains(&destination);
        is_ours && !self.rotation.contains(&backend)
    }
}
