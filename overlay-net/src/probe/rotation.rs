//! Decides which tasks of a service receive new connections, from one node's point of view. Virtual
//! IPs, ingress and DNS all use this rule.

use shoal_model::NodeId;
use shoal_model::messages::netstate::NetEndpoint;
use shoal_model::spec::OnPartition;
use std::collections::BTreeSet;

/// A node's own view of the cluster's health, which supplements the state from the managers.
#[derive(Debug, Clone, Copy)]
pub struct Outlook<'a> {
    pub node_id: NodeId,
    /// The nodes that do not answer this node's probes.
    pub suspects: &'a BTreeSet<NodeId>,
    /// Whether this node's fencing lease is valid. Without one, fenced tasks elsewhere may have
    /// been replaced.
    pub leased: bool,
}

impl Outlook<'_> {
    /// Returns the `members` of a service that receive new connections. It starts from the
    /// managers' list. If this node has no lease, it can't confirm tasks on other nodes, so it
    /// removes them, but only for services whose tasks stop in a partition. It then removes the
    /// tasks on suspected nodes, but at most half of the remaining tasks, rounded down. If the
    /// managers' list is empty, the members on nodes that the managers can't reach are used
    /// instead, because trying them is better than refusing every client.
    ///
    /// The order of `members` decides which suspected tasks stay when not all may be removed.
    /// Callers pass them sorted by id, so that all components of a node make the same decision.
    pub fn rotation<'m>(
        &self,
        on_partition: OnPartition,
        members: impl IntoIterator<Item = &'m NetEndpoint>,
    ) -> Vec<&'m NetEndpoint> {
        let mut rotation: Vec<_> =
            members.into_iter().filter(|member| member.in_rotation || member.last_resort).collect();
        let has_listed = rotation.iter().any(|member| member.in_rotation);
        rotation.retain(|member| {
            member.in_rotation == has_listed && self.confirms(on_partition, member)
        });
        let mut may_go = rotation.len() / 2;
        rotation.retain(|member| {
            let goes = may_go > 0
                && member.node_id != self.node_id
                && self.suspects.contains(&member.node_id);
            may_go -= usize::from(goes);
            !goes
        });
        rotation
    }

    /// Returns the `members` that their service's name resolves to: the [rotation](Self::rotation),
    /// or failing that, the tasks that are reachable but not ready. Those unready tasks also take
    /// precedence over tasks that neither the managers nor this node can reach.
    pub fn behind_name<'m>(
        &self,
        on_partition: OnPartition,
        members: impl Iterator<Item = &'m NetEndpoint> + Clone,
    ) -> Vec<&'m NetEndpoint> {
        let rotation = self.rotation(on_partition, members.clone());
        if rotation.iter().any(|it| it.in_rotation || !self.suspects.contains(&it.node_id)) {
            return rotation;
        }
        let unready: Vec<_> = members
            .filter(|member| member.answers_unready && self.confirms(on_partition, member))
            .collect();
        if unready.is_empty() { rotation } else { unready }
    }

    fn confirms(&self, on_partition: OnPartition, member: &NetEndpoint) -> bool {
        self.leased || on_partition == OnPartition::Keep || member.node_id == self.node_id
    }
}
