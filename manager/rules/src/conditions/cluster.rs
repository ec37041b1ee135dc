//! The rules for the cluster as a whole, its nodes and its certificates.

use super::inputs::{About, DAY, Finding, GRACE, Inputs, MINUTE, listed};
use super::{backups, clones};
use crate::arguments;
use crate::data::uploaded_mounts::report;
use shoal_model::cluster::node::DiskRemedy;
use shoal_model::ingress::certificate::Certificate;
use shoal_model::monitoring::condition::{Cause, ConditionKind as Kind, Severity, Subject};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::volume::found::UNKNOWN_COPY_EPOCH;
use shoal_model::{
    Availability, Cluster, Node, NodeId, NodeRole, NodeState, NodeStatus, TaskState,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a machine may be unreachable after announcing a reboot or a restart.
const PLANNED_ABSENCE_MAX: Duration = Duration::from_secs(600);

/// A manager may miss Raft's heartbeats for this long.
const MANAGER_GRACE: Duration = Duration::from_secs(5);

/// How long a certificate order may be pending without a result.
const ORDER_GRACE: Duration = Duration::from_secs(600);

pub(super) fn of_cluster(inputs: &Inputs<'_>, cluster: &Cluster) -> Vec<Option<Finding>> {
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let mut findings = backups::of_cluster(inputs, &about, cluster);
    findings.extend([
        fragile_quorum(inputs, &about),
        broken_paths(inputs, &about, cluster),
        stale_network(inputs, &about),
        undelivered(inputs, &about),
        failing_audit(inputs, &about, cluster),
    ]);
    findings
}

fn undelivered(inputs: &Inputs<'_>, about: &About) -> Option<Finding> {
    let failing = inputs.state.receivers().filter_map(|receiver| {
        Some((&receiver.spec.name, &receiver.outbox.trouble.as_ref()?.message))
    });
    let failing: Vec<_> = failing.collect();
    let names = listed(failing.iter().map(|(name, _)| format!("`{name}`")));
    // The error may contain the server's address, which may be a receiver's only secret.
    let errors = listed(failing.iter().map(|(_, error)| (*error).clone()));
    let reason = format!("alerts are not delivered to {names}");
    let finding = about.plain_warning(Kind::AlertsUndelivered, &reason, "shoal alert ls");
    (!failing.is_empty()).then(|| finding.quoting(&errors).after(MINUTE))
}

/// Reports managers that have problems with audit records. Only reports from current managers
/// count, because a demoted manager can't withdraw its report.
fn failing_audit(inputs: &Inputs<'_>, about: &About, cluster: &Cluster) -> Option<Finding> {
    let mut troubles = Vec::new();
    for (node_id, trouble) in &cluster.audit.keepers {
        let manager = inputs.state.node(*node_id).filter(|node| node.manager.is_some());
        let (Some(manager), Some(trouble)) = (manager, trouble) else { continue };
        let name = manager.display_name();
        if trouble.is_disk_failing {
            troubles.push(format!("`{name}` can't write audit records to its disk"));
        }
        let receivers = cluster.audit.receivers.iter();
        for receiver in receivers.filter(|receiver| trouble.receivers.contains(&receiver.id)) {
            troubles.push(format!("`{name}` can't send audit records to `{}`", receiver.name));
        }
    }
    let is_failing = !troubles.is_empty();
    let reason = listed(troubles);
    is_failing.then(|| about.plain_warning(Kind::AuditFailing, &reason, "shoal audit status"))
}

/// Reports a fragile quorum. A cluster with a single manager is the user's choice, so it is never
/// reported.
fn fragile_quorum(inputs: &Inputs<'_>, about: &About) -> Option<Finding> {
    let voters = || inputs.memory.members.iter().filter(|member| member.voter);
    let missing: Vec<_> =
        voters().filter(|node_id| !node_id.reachable).map(|node_id| node_id.node_id).collect();
    let all = voters().count();
    let learners: Vec<_> = inputs.memory.members.iter().filter(|member| !member.voter).collect();
    if missing.is_empty() && all < 3 && !learners.is_empty() {
        let names = learners.iter().map(|member| inputs.state.node_name(member.node_id));
        let reason = format!(
            "{} can't vote yet, so one failure can lose the quorum. A new manager becomes a voter \
             only once it responds to the leader quickly; if its network latency is high, demote \
             it or raise `--election-tick`",
            listed(names.map(|name| format!("`{name}`")))
        );
        return Some(
            about.plain_warning(Kind::QuorumFragile, &reason, "shoal net check").after(MINUTE),
        );
    }
    if missing.is_empty() {
        let reason = "the cluster has two managers, and loses its quorum if either fails; promote a third node";
        let finding = about.plain_warning(Kind::QuorumFragile, reason, "shoal node ls");
        return (all == 2).then(|| finding.graded(Severity::Notice, true).after(MINUTE));
    }
    if all - missing.len() > all / 2 + 1 {
        return None;
    }
    let is_planned =
        |id: &NodeId| inputs.state.node(*id).is_some_and(|node| is_restarting(inputs, node));
    let reason = format!(
        "there is no response from {}, so only {} of {all} managers are left; one more failure \
         loses the quorum",
        listed(missing.iter().map(|id| format!("`{}`", inputs.state.node_name(*id)))),
        all - missing.len()
    );
    let finding = about.plain_warning(Kind::QuorumFragile, &reason, "shoal node ls");
    let finding = finding.caused_by(inputs.dead_node(missing.iter().copied()));
    Some(finding.graded(Severity::Notice, missing.iter().all(is_planned)).after(MANAGER_GRACE))
}

/// Reports broken network paths between nodes. All of them share one condition, since one closed
/// port breaks the path to every other node.
fn broken_paths(inputs: &Inputs<'_>, about: &About, cluster: &Cluster) -> Option<Finding> {
    let is_up =
        |id: &NodeId| inputs.state.ready_node(*id).is_some_and(|node| !is_restarting(inputs, node));
    let reports = inputs.memory.suspects.iter().filter(|(id, _)| is_up(id));
    let pairs = reports.flat_map(|(id, peers)| {
        peers.iter().filter(|peer| is_up(peer)).map(move |peer| (id.min(peer), id.max(peer)))
    });
    let pairs: BTreeSet<_> = pairs.collect();
    if pairs.is_empty() {
        return None;
    }
    let name = |id: &NodeId| inputs.state.node_name(*id);
    let pairs = pairs.into_iter().map(|(a, b)| format!("`{}` to `{}`", name(a), name(b)));
    let reason = format!("containers have no path through the mesh from {}", listed(pairs));
    // A dead node fails probes long before it is declared down, so wait for the node timeout.
    let grace = GRACE.max(cluster.heartbeats().down_limit.saturating_mul(2));
    let finding = about.plain_warning(Kind::MeshPathBroken, &reason, "shoal net check");
    Some(finding.caused_by(Some(Cause::MeshPathBroken)).after(grace))
}

/// Reports nodes whose network state is out of date. All affected nodes share one condition, since
/// they usually fail on the same change.
fn stale_network(inputs: &Inputs<'_>, about: &About) -> Option<Finding> {
    let nodes = inputs.memory.stale.iter().filter_map(|id| inputs.state.ready_node(*id));
    let nodes = nodes.filter(|node| !is_restarting(inputs, node));
    let names = listed(nodes.map(|node| format!("`{}`", node.display_name())));
    if names.is_empty() {
        return None;
    }
    let mut reason =
        format!("changes to routes, addresses and DNS names are not applied on {names}");
    let mut command = "shoal net check".to_owned();
    if let Some(name) = crate::access::quotas::undeliverable_service(inputs.state) {
        reason.push_str(&format!(": they are too large, mainly those of service `{name}`"));
        command = format!("shoal svc inspect {name}");
    }
    // A dead node applies no changes either, so wait until it would be declared down.
    let grace = GRACE.max(inputs.state.cluster()?.heartbeats().down_limit);
    let finding = about.plain_warning(Kind::NetworkStale, &reason, &command);
    Some(finding.graded(Severity::Critical, true).after(grace))
}

/// Whether the node has recently announced a reboot or a restart.
pub(super) fn is_restarting(inputs: &Inputs<'_>, node: &Node) -> bool {
    let is_held = node.hold_until.is_some() && !node.is_down();
    (is_held || node.is_shutting_down())
        && inputs.now.since(node.meta.updated_at) < PLANNED_ABSENCE_MAX
}

pub(super) fn of_node(inputs: &Inputs<'_>, node: &Node) -> Vec<Option<Finding>> {
    let about = inputs.about(Subject::Node(node.id), &node.display_name(), None);
    let name = &about.name;
    let argument = arguments::node(inputs.state, node);
    let absent = |how: &str, command: &str| {
        let finding = about.plain_warning(Kind::NodeDown, &format!("node `{name}` {how}"), command);
        finding.caused_by(Some(Cause::NodeDown(node.id)))
    };
    let down = |how: &str, verb: &str| absent(how, &format!("shoal node {verb} {argument}"));
    if let Some(finding) = clones::of_moved_manager(inputs, node) {
        return vec![Some(finding), clones::of_node(inputs, node)];
    }
    let meant = match node.status.state {
        NodeState::Ready | NodeState::Unknown => None,
        _ if node.status.message == NodeStatus::LEFT && node.spec.role == NodeRole::Manager => {
            Some(down(
                "has left the cluster, but counts as a manager until it is demoted",
                "demote",
            ))
        }
        _ if node.status.message == NodeStatus::LEFT => {
            Some(down("has left the cluster, and is still listed", "inspect --pretty"))
        }
        _ if node.spec.availability == Availability::Drain => {
            Some(down("is drained and down", "ps"))
        }
        _ if is_restarting(inputs, node) => Some(down("has shut down, and is not back yet", "ps")),
        NodeState::Down | NodeState::Disconnected => None,
    };
    if let Some(finding) = meant {
        return vec![Some(finding.graded(Severity::Notice, true)), clones::of_node(inputs, node)];
    }
    let is_short_of_memory =
        node.description.as_ref().is_some_and(|description| description.is_short_of_memory);
    let has_new_log = node.spec.role == NodeRole::Manager
        && node.logs_replaced_at.last().is_some_and(|at| inputs.now.since(*at) < DAY);
    vec![
clones::of_node(inputs, node),
        node.is_down().then(|| {
            // Tasks that should still be running on the node are those that could not be moved.
            if inputs.state.tasks_by_node(node.id).any(|task| task.desired == TaskState::Running) {
                return down("is down", "ps --filter desired-state=running");
            }
            // The next step only shows help, because no command can start a machine, and only its
            // owner knows a replacement's address.
            absent("is down", "shoal machine replace --help")
        }),
        node.disk_shortage().map(|shortage| {
            let reason = format!("node `{name}` is {shortage}, and accepts no new tasks");
            about.plain_warning(Kind::DiskLow, &reason, &format!("shoal node df {argument}"))
        }),
        is_short_of_memory.then(|| {
            let reason = format!("node `{name}` is nearly out of memory");
            about.plain_warning(Kind::MemoryLow, &reason, &format!("shoal usage --node {argument}"))
        }),
        has_new_log.then(|| {
            let reason = format!(
                "manager `{name}` had a damaged Raft log and was given a new one, so its disk may be failing"
            );
            about.plain_warning(Kind::ManagerLogDamaged, &reason, "shoal node ls")
        }),
files_set_aside(inputs, &about, node),
        unfinished_move(inputs, &about, node),
        unknown_copies(inputs, &about, node),
        disk_filled(inputs, &about, node, &format!("shoal node df {argument}")),
    ]
}

/// Reports copies on a node that the cluster does not know. They may belong to any stack, so their
/// names go only into the excerpt, not the reason. A standby that was replaced while it was
/// unreachable also has such a copy, which only causes a notice.
fn unknown_copies(inputs: &Inputs<'_>, about: &About, node: &Node) -> Option<Finding> {
    let copies = node.data.strays.iter().filter_map(|found| {
        let (id, _) = found.marker.filter(|(_, epoch)| *epoch == UNKNOWN_COPY_EPOCH)?;
        Some((found.name.as_str(), inputs.state.volume(id)))
    });
    let (names, volumes): (Vec<_>, Vec<_>) = copies.unzip();
    if names.is_empty() {
        return None;
    }
    let are_replaced = volumes.iter().all(|it| it.is_some_and(|it| !it.status.copies.is_empty()));
    let reason = format!(
        "node `{}` has kept a standby copy that the cluster had no record of. Use it with `shoal \
         volume adopt VOLUME --from COPY`, or remove it with `shoal volume rm COPY` on that node",
        about.name
    );
    let finding = about.plain_warning(Kind::CopyUnknown, &reason, "shoal volume ls --cluster");
    Some(finding.quoting(&names.join(" ")).graded(Severity::Notice, are_replaced))
}

/// Reports what was filling the node's disk. A service that has been removed is left out, as it
/// fills nothing any more.
fn disk_filled(inputs: &Inputs<'_>, about: &About, node: &Node, command: &str) -> Option<Finding> {
    let mut all = node
        .description
        .as_ref()?
        .disk_fillers
        .iter()
        .filter(|filler| filler.service_id.is_none_or(|id| inputs.state.service(id).is_some()));
    let each = all.clone().filter_map(|filler| {
        let remedy = Sentence::public(filler.remedy);
        Some(if let Some(id) = filler.service_id {
            let name = Sentence::owned(&filler.name, inputs.state.service(id)?.stack());
            sentence!("service `{name}` ({remedy})", name, remedy)
        } else {
            let name = Sentence::owned(&filler.name, None);
            sentence!("container `{name}` ({remedy})", name, remedy)
        })
    });
    let each = Some(Vec::from_iter(each)).filter(|each| !each.is_empty())?;
    let fillers = Sentence::join(each, ", ");
    let reason =
        sentence!("the disk of node `{about}` was being filled by {fillers}", about, fillers);
    // The condition is critical if disk space is still low and something that fills the disk was
    // only reported, not stopped. Then only a person can keep the data from running out of space.
    let goes_on =
        node.disk_shortage().is_some() && all.any(|it| it.remedy == DiskRemedy::OnlyNamed);
    let finding = about.warning(Kind::DiskFilled, &reason, &Sentence::public(command));
    Some(finding.graded(Severity::Critical, goes_on))
}

/// Reports a project that was stopped in Docker for a move to Shoal, but has not been deployed. The
/// condition ends once the stack has services, because their own conditions then say what is wrong.
fn unfinished_move(inputs: &Inputs<'_>, about: &About, node: &Node) -> Option<Finding> {
    let mut projects = node.description.as_ref()?.unfinished_moves.iter();
    let name = projects.find(|name| inputs.state.services_of_stack(name).is_empty())?;
    let project = &Sentence::owned(name.clone(), Some(name.as_str()));
    let reason = sentence!(
        "a migration from Docker has stopped `{project}`, but has not deployed it; unless the \
         migration is still running, repeat it in the project's directory, or return to Docker \
         with `shoal stack rm --back-to-docker {project}`",
        project
    );
    let command = sentence!("shoal deploy --from-docker --project-name {project}", project);
    Some(about.warning(Kind::MoveUnfinished, &reason, &command).after(GRACE))
}

/// Reports modified copies of uploaded bind mounts that the node retains but no service mounts.
/// Their volume names could be used to confirm a guess at the files' content, so they go into the
/// excerpt, not the reason.
fn files_set_aside(inputs: &Inputs<'_>, about: &About, node: &Node) -> Option<Finding> {
    let volumes = report::set_aside(inputs.state, node.id);
    (!volumes.is_empty()).then(|| {
        let name = &about.name;
        let reason = format!(
            "node `{name}` keeps modified copies of uploaded bind mounts that no service uses"
        );
        let command = format!("shoal node df -v {}", arguments::node(inputs.state, node));
        let finding = about.plain_warning(Kind::ProjectFilesWritten, &reason, &command);
        finding.quoting(&volumes.join(" ")).graded(Severity::Notice, true).after(GRACE)
    })
}

pub(super) fn of_certificate(inputs: &Inputs<'_>, certificate: &Certificate) -> Option<Finding> {
    let (reason, quote) = certificate.problem_and_quote(inputs.now)?;
    let about = inputs.about(Subject::Certificate(certificate.id), &certificate.name, None);
    // A host is a valid DNS name, possibly with a `*`, so single quotes make it safe for a shell.
    let command = format!("shoal cert inspect '{}'", certificate.name);
    let is_ending = certificate.issued.as_ref().is_some_and(|issued| {
        issued.not_after.since(inputs.now) <= issued.not_after.since(issued.not_before) / 20
    });
    let is_first_order = certificate.issued.is_none() && certificate.trouble.is_none();
    let finding =
        about.plain_warning(Kind::CertificateNotRenewed, &reason, &command).quoting(quote.reveal());
    let grace = if is_first_order { ORDER_GRACE } else { GRACE };
    Some(finding.graded(Severity::Critical, is_ending).after(grace))
}
