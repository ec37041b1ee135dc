//! Which tasks take new connections of a service, as one node sees it. Virtual IPs, ingress and DNS
//! all use this rule.

use shoal_model::NodeId;
use shoal_model::messages::netstate::NetEndpoint;
use shoal_model::spec::OnPartition;
use std::collections::BTreeSet;

/// A node's local knowledge, in addition to the managers' state.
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
    /// Those of a service's `members` that take new connections: the managers' list, minus tasks
    /// elsewhere that can't be confirmed for want of a lease (only services whose tasks stop in a
    /// partition: others may go on), minus the tasks of suspects, but at most half of those that
    /// are left, rounded down. If the managers' list is empty, the members on nodes that the
    /// managers don't hear take its place: trying them is better than refusing everybody.
    ///
    /// The order of `members` decides which suspects stay when not all may go; callers pass them in
    /// the order of their ids, so that every part of a node decides alike.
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

    /// Those of `members` that the name of their service leads to: the [rotation](Self::rotation),
    /// or else the tasks that answer although they are not ready. Those also come before tasks that
    /// neither the managers nor this node can reach.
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
