//! Refuses a change after which a group could not run on one node.
//!
//! A stack is checked as a whole, because its services may conflict temporarily between one version
//! and the next. A problem that already existed is not refused, so that it can be fixed.

use super::capacity::summary;
use super::group::{Group, Member, grouped, stored_members};
use super::node::candidates;
use crate::Failure;
use shoal_model::spec::placement::{AffinityKind, Together};
use shoal_model::{Service, ServiceSpec, Task};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// Checks a version by comparing the stack's state before and after it, and describes which
/// services share a node.
pub(crate) fn check_stack(
    before: &State,
    after: &State,
    stack: &str,
) -> Result<Vec<String>, Failure> {
    let groups = grouped(stored_members(after, stack));
    let known = problems(before, &grouped(stored_members(before, stack)), Some(stack));
    refuse_new(&known, problems(after, &groups, Some(stack)))?;
    let shared = groups.iter().filter(|group| !group.is_single());
    Ok(shared.map(|group| group.describe(usize::MAX)).collect())
}

/// Checks a change of one service, such as that of its replicas.
pub fn check_service(state: &State, stored: &Service, spec: &ServiceSpec) -> Result<(), Failure> {
    if spec.together == Together::Off {
        return Ok(());
    }
    let [known, found] = [&stored.spec, spec].map(|spec| {
        let mut members = stored.stack().map(|it| stored_members(state, it)).unwrap_or_default();
        members.retain(|member| member.spec.name != spec.name);
        members.push(Member::new(state, spec));
        problems(state, &grouped(members), stored.stack())
    });
    refuse_new(&known, found)
}

/// Why a group can't run on one node.
struct Problem {
    kind: ProblemKind,
    services: BTreeSet<String>,
    text: String,
}

#[derive(PartialEq)]
enum ProblemKind {
    KeptApart,
    PortClash,
    NoNode,
}

/// Fails if a problem is new. It is not new if a known problem of the same kind involved at least
/// the same services.
fn refuse_new(known: &[Problem], mut found: Vec<Problem>) -> Result<(), Failure> {
    found.retain(|new| {
        !known.iter().any(|old| old.kind == new.kind && new.services.is_subset(&old.services))
    });
    let lines = Vec::from_iter(found.into_iter().map(|problem| problem.text));
    if lines.is_empty() { Ok(()) } else { Err(Failure::precondition(lines.join("\n"))) }
}

fn problems(state: &State, groups: &[Group<'_>], stack: Option<&str>) -> Vec<Problem> {
    let each = groups.iter().filter(|group| !group.is_single()).flat_map(|group| {
        let all = [
            (ProblemKind::KeptApart, kept_apart(group)),
            (ProblemKind::PortClash, port_clash(group)),
            (ProblemKind::NoNode, lack_of_node(state, group, stack)),
        ];
        all.into_iter().filter_map(move |(kind, why)| {
            let text = format!("{group}, but {}", why?);
            let services = group.members.iter().map(|member| member.spec.name.clone()).collect();
            Some(Problem { kind, services, text })
        })
    });
    each.collect()
}

fn kept_apart(group: &Group<'_>) -> Option<String> {
    group.members.iter().find_map(|member| {
        let name = &member.spec.name;
        let limit = member.spec.task.placement.max_replicas_per_node;
        if (1..member.tasks_max()).contains(&limit) {
            return Some(format!(
                "`{name}` is limited to {limit} per node: raise `max_replicas_per_node`, or give \
                 each replica its own data with `x-together: off`"
            ));
        }
        let rule = member.spec.affinities.iter().find(|rule| {
            rule.kind == AffinityKind::Apart
                && !rule.is_preference
                && (rule.service != *name || member.tasks_max() > 1)
                && group.members.iter().any(|other| other.spec.name == rule.service)
        })?;
        Some(format!(
            "`{name}` has the anti-affinity rule `{rule}`: remove that rule, or remove what the \
             services share"
        ))
    })
}

fn port_clash(group: &Group<'_>) -> Option<String> {
    let mut holders = BTreeMap::new();
    for member in group.members.iter().filter(|it| it.spec.job.is_none() && it.tasks_max() > 0) {
        let name = &member.spec.name;
        for (protocol, port) in member.spec.host_ports() {
            let who = match holders.insert((protocol, port), name) {
                Some(other) if other != name => format!("`{other}` and `{name}`"),
                _ if member.tasks_max() > 1 => format!("several tasks of `{name}`"),
                _ => continue,
            };
            return Some(format!(
                "{who} need the same host port {port}/{}: publish that port only once, or without \
                 `mode: host`",
                protocol.as_str()
            ));
        }
    }
    None
}

/// Returns why no node can run the group. A node that is down or drained still counts as available,
/// because that is temporary. So does the capacity used by the stack's other tasks, because the
/// same change may free it.
fn lack_of_node(state: &State, group: &Group<'_>, stack: Option<&str>) -> Option<String> {
    let data = match group.data(state) {
        Ok(data) => data,
        Err(split) => {
            let (why, fix) = split.explain(state);
            return Some(format!("{why}: {fix}"));
        }
    };
    // Many stacks are deployed before their nodes are labelled. So a group with no placed task yet
    // is not refused for constraints that no node meets.
    let awaits_node = |member: &Member<'_>| member.allowed.as_ref().is_some_and(BTreeSet::is_empty);
    let mut tasks = group.services().flat_map(|service| state.tasks_by_service(service.id));
    if group.members.iter().any(awaits_node) && tasks.all(|task| task.node_id.is_none()) {
        return None;
    }
    let stays = |task: &Task| {
        task.stack() != stack && state.service(task.service_id).is_some_and(|it| !it.pending_delete)
    };
    let each = candidates(state, &data)
        .map(|node| Some((node, group.check_space(state, node, stays).err()?)));
    let refused = each.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?;
    let reasons = summary(refused.into_iter());
    Some(match data.first() {
        Some(volume) => format!(
            "the node that stores their data can't run them all ({reasons}): fix that, or remove \
             any constraint that ties them to the node and move them with `shoal volume move {} \
             NODE`",
            volume.name
        ),
        None => format!(
            "no node can run them all ({reasons}): change their constraints, ports or \
             reservations, or add a node"
        ),
    })
}
