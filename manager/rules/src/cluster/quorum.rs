//! Explains a quorum that is lost, or that a change of members would lose.

use shoal_model::NodeId;
use shoal_store::consensus::Member;

/// Returns a message saying that too few `voters` are reachable, and what the consequences are.
/// Returns `None` if a majority is reachable.
pub fn outage(voters: &[Member], name: impl Fn(NodeId) -> String) -> Option<String> {
    let silent = voters.iter().filter(|member| !member.reachable);
    let missing: Vec<_> =
        silent.map(|voter| format!("`{}` ({})", name(voter.node_id), voter.addr)).collect();
    let all = voters.len();
    let needed = voters.len() / 2 + 1;
    let reachable = all - missing.len();
    (reachable < needed && !missing.is_empty()).then(|| {
        format!(
            "the quorum is lost, so the cluster has no leader: this node reaches {reachable} of \
             {all} managers, and {needed} are needed. Missing: {}. Tasks keep running, except those \
             with `--on-partition stop`, but nothing can be listed, changed or moved. Start or \
             unlock the missing managers, or repair the network. Only if they are gone for good, \
             run `shoal init --force-new-cluster` on one manager that is left",
            missing.join(", ")
        )
    })
}

/// Returns why removing `node` from Raft would lose the quorum, or `None` if it can be removed
/// safely.
///
/// At least one member must remain, and a majority of the remaining members must be reachable now.
/// For example, if one of three managers is dead, the dead one may be demoted, but not one that is
/// up.
pub fn loss(members: &[Member], node: NodeId, name: impl Fn(NodeId) -> String) -> Option<String> {
    if !members.iter().any(|member| member.node_id == node) {
        return None;
    }
    let remaining: Vec<_> =
        members.iter().filter(|member| member.voter && member.node_id != node).collect();
    if remaining.is_empty() {
        return Some(
            "it is the last manager: promote another node first, or leave with `--force` to \
             dissolve the cluster"
                .to_owned(),
        );
    }
    let reachable = remaining.iter().filter(|member| member.reachable).count();
    let needed = remaining.len() / 2 + 1;
    if reachable >= needed {
        return None;
    }
    let silent: Vec<_> = remaining
        .iter()
        .filter(|member| !member.reachable)
        .map(|member| format!("`{}`", name(member.node_id)))
        .collect();
    Some(format!(
        "of the {} managers that would remain, only {reachable} can be reached, and {needed} are \
         needed for quorum; unreachable: {}. Bring them back or demote them first",
        remaining.len(),
        silent.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::RaftNodeId;

    /// Builds members from one letter each: `u` is up, `d` is down, and `l` is a learner that is
    /// up.
    fn members(text: &str) -> Vec<Member> {
        text.chars()
            .zip(1..)
            .map(|(letter, number): (char, u64)| Member {
                raft_id: RaftNodeId(number),
                node_id: NodeId::from_bits(number.into()),
                addr: ([127, 0, 0, 1], 2377).into(),
                key: Some([0; 32]),
                voter: letter != 'l',
                leader: number == 1,
                reachable: letter != 'd',
            })
            .collect()
    }

    fn check(text: &str, node: u128, refused: bool) {
        let loss = loss(&members(text), NodeId::from_bits(node), |id| id.to_string());
        assert_eq!(loss.is_some(), refused, "{text} without {node}: {loss:?}");
    }

    #[test]
    fn an_outage_is_reported_only_without_a_majority() {
        for (text, is_lost) in
            [("u", false), ("ud", true), ("uud", false), ("udd", true), ("uuddd", true)]
        {
            assert_eq!(outage(&members(text), |id| id.to_string()).is_some(), is_lost, "{text}");
        }
    }

    #[test]
    fn a_demotion_that_loses_quorum_is_refused() {
        check("u", 1, true);
        check("uu", 1, false);
        check("ud", 1, true);
        check("ud", 2, false);
        check("uuu", 2, false);
        check("uud", 3, false);
        check("uud", 2, true);
        check("ul", 1, true);
        check("ul", 2, false);
        check("uuudd", 1, true);
        check("uuudd", 5, false);
        check("uu", 9, false);
    }
}
