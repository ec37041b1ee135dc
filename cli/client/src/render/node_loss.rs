//! Formats the forecast of a node's loss, for `node what-if` and `machine reboot`.

use super::human;
use super::plan;
use shoal_model::Timestamp;
use shoal_model::primitives::error::escaped;
use shoal_wire::v1::placement::{LostVolume, NodeLoss};
use shoal_wire::v1::plan::{ServicePlan, TaskStep};

/// The conclusions first, and then the plan of each service.
pub(crate) fn text(loss: &NodeLoss, now: Timestamp) -> String {
    let left = loss.managers_left;
    let all = loss.managers;
    let quorum = if loss.only_node {
        "it is the only node, so nothing runs until it is back or replaced".to_owned()
    } else if loss.keeps_quorum {
        format!("the quorum holds, with {left} of {all} managers")
    } else {
        format!(
            "the QUORUM IS LOST, with {left} of {all} managers: other tasks keep running, but no \
             task is replaced"
        )
    };
    let services = loss.services.iter().filter_map(service);
    let volumes = loss.volumes.iter().map(|other| volume(other, now));
    let sites = loss.sites.iter().map(|host| format!("site {host} goes down"));
    let groups = loss.replica_groups.iter().map(|group| group.text.clone());
    let mut lines: Vec<_> =
        [quorum].into_iter().chain(sites).chain(groups).chain(services).chain(volumes).collect();
    lines.extend(loss.other_data.iter().map(|data| format!("{data} IS LOST: it has no backup")));
    if lines.len() == 1 {
        lines.push(
            "no service loses all replicas, and no volume has its data on this node".to_owned(),
        );
    }
    lines.extend(loss.records.iter().cloned());
    lines.extend(loss.only_manager.then(|| cluster_state(loss, now)));
    let lines: String = lines.iter().map(|line| format!("  {}\n", escaped(line))).collect();
    // If the cluster's only node dies, no node is left to take its tasks, so no plans are shown.
    let planned = if loss.only_node { &[][..] } else { &loss.services[..] };
    let plans = planned.iter().map(|other| format!("\n{}", plan::service(other)));
    let heading = if planned.is_empty() {
        ""
    } else {
        "\nWhat the cluster would do with each task, and why a task would have to wait:\n"
    };
    format!("If node {} dies:\n{lines}{heading}{}", escaped(&loss.node), plans.collect::<String>())
}

/// Returns one line for each service and site that will be completely unavailable while the node
/// reboots, or a single line saying that there are none.
pub(crate) fn during_reboot(loss: &NodeLoss) -> Vec<String> {
    let away = loss.services.iter().filter(|plan| plan.serving_min == Some(0));
    let mut lines = Vec::from_iter(away.map(|plan| {
        let target = plan.tasks.iter().find(|task| task.step == TaskStep::Move);
        let end = match target.and_then(|task| task.to.as_ref()) {
            Some(node) => format!("it has started on {node}, or the machine is back"),
            None => "the machine is back".to_owned(),
        };
        escaped(&format!("service {} will be UNAVAILABLE until {end}", plan.name))
    }));
    if lines.is_empty() {
        lines.push("no service will be unavailable".to_owned());
    }
    lines.extend(
        loss.sites.iter().map(|host| escaped(&format!("site {host} will be UNAVAILABLE too"))),
    );
    lines.extend(loss.replica_groups.iter().map(|group| escaped(&group.text)));
    if !loss.keeps_quorum && !loss.only_node {
        lines.push(
            "the cluster will have no quorum, so nothing can be changed meanwhile".to_owned(),
        );
    }
    lines
}

fn service(plan: &ServicePlan) -> Option<String> {
    let has = |step| plan.tasks.iter().any(|task| task.step == step);
    let fate = match (plan.serving_min == Some(0), has(TaskStep::Move), has(TaskStep::Wait)) {
        (true, false, _) => "loses all replicas, and STAYS DOWN",
        (true, true, true) => "loses all replicas, and only some start again",
        (true, true, false) => "loses all replicas until they have started elsewhere",
        (false, _, true) => "stays short of replicas",
        (false, _, false) if plan.shortage.is_some() => "gets its replicas back",
        (false, _, false) => return None,
    };
    let risk = if plan.shortage.is_some() { ", but with TOO LITTLE MEMORY" } else { "" };
    Some(format!("service {} {fate}{risk}", plan.name))
}

fn cluster_state(loss: &NodeLoss, now: Timestamp) -> String {
    let what = "the cluster's state (stacks, secrets, certificates, users and built images)";
    match loss.state_backup_at.as_deref().and_then(human::parse) {
        Some(at) => {
            format!("{what} has a backup that is {} old", human::since(at, now).to_lowercase())
        }
        None => format!("{what} IS LOST: it has no backup; see `shoal swarm backup --help`"),
    }
}

fn volume(volume: &LostVolume, now: Timestamp) -> String {
    let age =
        |at: &Option<String>| Some(human::since(human::parse(at.as_deref()?)?, now).to_lowercase());
    let copy = volume.copy_node.as_ref().zip(age(&volume.copy_as_of));
    let left = [
        volume.failover_node.as_ref().map(|node| format!("fails over to {node}")),
        copy.map(|(node, age)| format!("has a standby copy on {node} that is {age} old")),
        age(&volume.backup_at).map(|age| format!("has a backup that is {age} old")),
    ];
    let is_replicated = volume.member.as_ref().is_some_and(|member| member.declared);
    let left = Vec::from_iter(left.into_iter().flatten()).join(", and ");
    let fate = match left.as_str() {
        "" if is_replicated => "has no standby copy and no backup",
        "" => "IS LOST: it has no standby copy and no backup",
        left => left,
    };
    let member = volume.member.as_ref().map(|member| format!("; {}", member.text));
    format!("volume {} {fate}{}", volume.name, member.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_lost_only_without_a_copy_and_a_backup() {
        let at = |seconds| Some(Timestamp::from_seconds(seconds).rfc3339());
        let bare = LostVolume { name: "data".to_owned(), ..LostVolume::default() };
        let copied =
            LostVolume { copy_node: Some("b".to_owned()), copy_as_of: at(588), ..bare.clone() };
        for (lost, expected) in [
            (bare.clone(), "volume data IS LOST: it has no standby copy and no backup"),
            (
                LostVolume { backup_at: at(0), ..bare },
                "volume data has a backup that is 10 minutes old",
            ),
            (
                LostVolume { failover_node: Some("b".to_owned()), ..copied },
                "volume data fails over to b, and has a standby copy on b that is 12 seconds old",
            ),
        ] {
            assert_eq!(volume(&lost, Timestamp::from_seconds(600)), expected);
        }
    }
}
