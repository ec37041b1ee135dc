//! Evaluates what a manager reports about its cluster. Does no I/O.

use super::report::{Check, Finding, Status, quoted};
use crate::local_time;
use crate::volume_programs::Needs;
use shoal_model::Timestamp;
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::node::{Availability, Node, NodeState, Reachability};
use shoal_wire::docker::settings::CloudMetadata;
use shoal_wire::docker::swarm::Swarm;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long before the root certificate expires `doctor` starts to report that.
const ROOT_NOTICE: Duration = Duration::from_secs(90 * 24 * 3_600);

fn name(node: &Node) -> &str {
    let names = [&node.spec.name, &node.description.hostname];
    names.into_iter().find(|name| !name.is_empty()).unwrap_or(&node.id)
}

/// Checks how many more managers the cluster can lose. It has a quorum now, because the nodes could
/// be listed.
pub(super) fn quorum(nodes: &[Node]) -> Finding {
    let managers: Vec<_> =
        nodes.iter().filter_map(|node| Some((name(node), node.manager_status.as_ref()?))).collect();
    let away = managers.iter().filter(|(_, it)| it.reachability != Reachability::Reachable);
    let away: Vec<_> = away.map(|(name, _)| name).collect();
    let all = managers.len();
    let spare = (all - away.len()).saturating_sub(all / 2 + 1);
    match (all, away.is_empty()) {
        (_, false) => Check::Quorum.warning(
            format!(
                "the leader can't reach {}; the cluster can tolerate the failure of {spare} more \
                 of its {all} managers",
                quoted(away)
            ),
            "bring them back, or replace them with `shoal node demote` and `shoal node promote`",
        ),
        (2, true) => Check::Quorum.warning(
            "there are 2 managers, and the quorum is lost if either fails",
            "add a third with `shoal node promote NODE`, or demote one",
        ),
        (1, true) => {
            Check::Quorum.ok("1 manager; with 3, the cluster would tolerate the failure of one")
        }
        (_, true) => Check::Quorum.ok(format!(
            "all {all} managers respond; the cluster can tolerate the failure of {spare}"
        )),
    }
}

pub(super) fn nodes(nodes: &[Node]) -> Vec<Finding> {
    let away = nodes.iter().filter(|node| node.status.state != NodeState::Ready).map(|node| {
        let name = name(node);
        let state = node.status.state;
        // Two cases are harmless: a drained node has no tasks, and a node's state is briefly
        // unknown after each election.
        let is_harmless =
            node.spec.availability == Some(Availability::Drain) || state == NodeState::Unknown;
        let finding = Check::Nodes.error(
            format!("`{name}` is {state}"),
            format!(
                "run `shoal doctor` on that node; if it is gone for good, run `shoal node rm \
                 {name}`"
            ),
        );
        Finding { status: if is_harmless { Status::Warning } else { Status::Error }, ..finding }
    });
    Check::Nodes.ok_unless(away.collect(), format!("{0} of {0} are ready", nodes.len()))
}

/// Whether all nodes have the programs that the cluster's backups and copies need. Any node may get
/// a volume.
pub(super) fn programs(nodes: &[Node], needs: Needs) -> Vec<Finding> {
    if needs == Needs::default() {
        return Vec::new();
    }
    let lacks = nodes.iter().flat_map(|node| {
        let needed = needs.programs(node.manager_status.is_some()).into_iter();
        let missing =
            needed.filter(|program| node.missing_programs.iter().any(|name| name == program.name));
        missing.map(|program| {
            Check::Programs.warning(
                format!("`{}` lacks {}, which {} need", name(node), program.name, program.purpose),
                format!("run `apt install {}` on that node", program.package),
            )
        })
    });
    Check::Programs.ok_unless(
        lacks.collect(),
        "every node has the programs that the cluster's backups and standby copies need",
    )
}

pub(super) fn versions(nodes: &[Node]) -> Finding {
    let mut users: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| !node.description.engine.engine_version.is_empty()) {
        users.entry(&node.description.engine.engine_version).or_default().push(name(node));
    }
    if users.len() <= 1 {
        let version = users.into_keys().next().unwrap_or("the same version");
        return Check::Versions.ok(format!("all nodes run {version}"));
    }
    let each = users.iter().map(|(version, names)| format!("{version} on {}", quoted(names)));
    Check::Versions.warning(
        format!("the nodes differ: {}", Vec::from_iter(each).join("; ")),
        "finish the upgrade with `shoal machine upgrade`",
    )
}

/// Advises a cluster that was created by 0.1.0 to block the cloud metadata service, until its
/// operator has made an explicit choice.
pub(super) fn cloud_metadata(cluster: &Swarm) -> Finding {
    let mut spec = cluster.spec.clone();
    if let Err(err) = spec.labels_to_settings() {
        return Check::Metadata.skipped(err.to_string());
    }
    match spec.shoal.cloud_metadata {
        Some(CloudMetadata::Closed) => Check::Metadata
            .ok("the cloud's metadata service is closed to tasks, unless their service asks for it"),
        Some(CloudMetadata::Open) => {
            Check::Metadata.ok("the cloud's metadata service is open to all tasks, as you have chosen")
        }
        None => Check::Metadata.warning(
            "every task can reach the cloud's metadata service, which often holds the machine's credentials",
            "once all nodes are upgraded, run `shoal svc update --cloud-metadata SERVICE` for \
             each service that needs it, and then `shoal swarm update --cloud-metadata closed`; \
             or set `open` to keep the current behavior",
        ),
    }
}

/// Checks the expiry of the root certificate. Returns `None` during a rotation, when there are two
/// roots. The daemon's warnings cover that case.
pub(super) fn root_certificate(cluster: &Swarm, now: Timestamp) -> Option<Finding> {
    let der = shoal_transport::import::certificate(&cluster.tls_info.trust_root).ok()?;
    Some(root_validity(shoal_transport::import::not_after(&der)?, now))
}

fn root_validity(end: Timestamp, now: Timestamp) -> Finding {
    let date = local_time::absolute(end);
    let fix = "replace it with `shoal swarm ca --rotate`";
    if end <= now {
        Check::Certificates
            .error(format!("the cluster's root CA certificate expired on {date}"), fix)
    } else if end.since(now) < ROOT_NOTICE {
        Check::Certificates
            .warning(format!("the cluster's root CA certificate expires on {date}"), fix)
    } else {
        Check::Certificates.ok(format!("the cluster's root CA certificate is valid until {date}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::statuses;
    use shoal_wire::docker::node::ManagerStatus;

    /// Builds a node list from one letter per node: `M` is a manager and `W` a worker, in lower
    /// case if the node is down. `d` is a node that is down and drained.
    fn cluster(letters: &str) -> Vec<Node> {
        let node = |(number, letter): (usize, char)| {
            let mut node = Node { id: format!("n{number}"), ..Node::default() };
            let (state, reachability) = if letter.is_uppercase() {
                (NodeState::Ready, Reachability::Reachable)
            } else {
                (NodeState::Down, Reachability::Unreachable)
            };
            node.status.state = state;
            node.spec.availability = (letter == 'd').then_some(Availability::Drain);
            node.manager_status = matches!(letter, 'M' | 'm')
                .then(|| ManagerStatus { reachability, ..ManagerStatus::default() });
            node.description.engine.engine_version = "1.0.0".into();
            node
        };
        letters.chars().enumerate().map(node).collect()
    }

    #[test]
    fn a_quorum_says_how_many_managers_may_fail() {
        for (letters, status, words) in [
            ("MWw", Status::Ok, "1 manager"),
            ("MMW", Status::Warning, "if either fails"),
            ("MMMM", Status::Ok, "tolerate the failure of 1"),
            (
                "MmM",
                Status::Warning,
                "`n1`; the cluster can tolerate the failure of 0 more of its 3",
            ),
            ("MMMMm", Status::Warning, "1 more of its 5"),
        ] {
            let found = quorum(&cluster(letters));
            assert!(found.status == status && found.message.contains(words), "{letters}: {found}");
        }
    }

    #[test]
    fn a_node_that_is_down_is_an_error_unless_it_is_drained() {
        assert_eq!(statuses(&nodes(&cluster("MW"))), [Status::Ok]);
        assert_eq!(statuses(&nodes(&cluster("Mwd"))), [Status::Error, Status::Warning]);
    }

    #[test]
    fn different_versions_are_named_with_their_nodes() {
        let mut all = cluster("MWWw");
        all[3].description.engine.engine_version.clear();
        assert_eq!(versions(&all), Check::Versions.ok("all nodes run 1.0.0"));
        all[1].description.engine.engine_version = "1.1.0".into();
        assert_eq!(versions(&all).message, "the nodes differ: 1.0.0 on `n0`, `n2`; 1.1.0 on `n1`");
    }

    #[test]
    fn a_cluster_that_has_not_chosen_is_advised_to_close_the_metadata_service() {
        let found = [None, Some("open"), Some("closed")].map(|choice| {
            let mut swarm = Swarm::default();
            let label = choice.map(|word| ("shoal.cloud-metadata".to_owned(), word.to_owned()));
            swarm.spec.labels.extend(label);
            cloud_metadata(&swarm)
        });
        assert_eq!(statuses(&found), [Status::Warning, Status::Ok, Status::Ok]);
    }

    #[test]
    fn the_end_of_the_root_is_announced() {
        let now = Timestamp::from_seconds(1_800_000_000);
        let found = [Duration::ZERO, ROOT_NOTICE / 2, ROOT_NOTICE]
            .map(|left| root_validity(now.plus(left), now));
        assert_eq!(statuses(&found), [Status::Error, Status::Warning, Status::Ok]);
    }
}
