//! Whether all tasks of a group fit on one node at once.

use super::group::{Group, Member};
use shoal_model::primitives::resources::generic_needs;
use shoal_model::spec::{Protocol, PublishMode};
use shoal_model::{Node, Resources, Task, TaskSpec};
use shoal_scheduler::{Relation, constraint, platform_matches};
use shoal_store::{Misfit, State, check_paths, check_relation, holds_node};
use std::collections::BTreeMap;

/// Maximum number of nodes whose reasons are listed in one message.
const REASONS_MAX: usize = 3;

/// The combined resources that several tasks need on their node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Needs {
    pub resources: Resources,
    /// Units of generic resources, by kind.
    pub generic: BTreeMap<String, u64>,
    pub ports: Vec<(Protocol, u16)>,
}

/// The reason why a co-location group does not fit on a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoSpace {
    #[error("`{service}` could not run there, as {why}")]
    Member { service: String, why: Misfit },
    #[error("together they reserve more {what} than is free")]
    Reservations { what: String },
    #[error("it does not accept tasks")]
    Closed,
}

impl Needs {
    fn add(&mut self, spec: &TaskSpec, tasks: u64) {
        let times = i64::try_from(tasks).unwrap_or(i64::MAX);
        let (sum, each) = (&mut self.resources, spec.resources.reservations);
        sum.nano_cpus = sum.nano_cpus.saturating_add(each.nano_cpus.saturating_mul(times));
        sum.memory_bytes = sum.memory_bytes.saturating_add(each.memory_bytes.saturating_mul(times));
        let kinds = generic_needs(&spec.generic_resources).into_iter();
        for (kind, units) in kinds.filter(|(kind, _)| !kind.contains('=')) {
            let sum = self.generic.entry(kind).or_default();
            *sum = sum.saturating_add(units.saturating_mul(tasks));
        }
    }

    /// Checks that these needs fit on the node in addition to what is `taken`. Only the resources
    /// that they ask for are compared.
    fn check(&self, taken: &Self, node: &Node) -> Result<(), NoSpace> {
        let total = node.description.as_ref().map(|known| known.resources).unwrap_or_default();
        let lacks = |of: fn(Resources) -> i64| {
            of(self.resources) > of(total).saturating_sub(of(taken.resources)).max(0)
        };
        let lacking_kind = self.generic.iter().find(|(kind, units)| {
            let taken = taken.generic.get(*kind).copied().unwrap_or(0);
            **units > node.generic_count(kind).saturating_sub(taken)
        });
        let what = match lacking_kind {
            Some((kind, _)) => format!("of `{kind}`"),
            None if lacks(|it| it.nano_cpus) => "CPU".to_owned(),
            None if lacks(|it| it.memory_bytes) => "memory".to_owned(),
            None => return Ok(()),
        };
        Err(NoSpace::Reservations { what })
    }
}

impl Group<'_> {
    /// Returns the resources that the `chosen` members reserve permanently. Jobs release their
    /// reservations, and so are left out.
    pub fn needs(&self, chosen: impl Fn(&Member<'_>) -> bool) -> Needs {
        let mut needs = Needs::default();
        let lasting = self.members.iter().filter(|it| it.spec.job.is_none() && it.tasks > 0);
        for member in lasting.filter(|member| chosen(member)) {
            needs.add(&member.spec.task, member.tasks);
            needs.ports.extend(member.spec.host_ports());
        }
        needs
    }

    /// Checks that the node can run all members, in addition to the other services' tasks selected
    /// by `stay`.
    pub(super) fn check_space(
        &self,
        state: &State,
        node: &Node,
        stays: impl Fn(&Task) -> bool,
    ) -> Result<(), NoSpace> {
        let tasks = state.tasks_by_node(node.id).map(|task| &**task);
        let others: Vec<_> =
            tasks.filter(|it| holds_node(it) && stays(it) && !self.has(it.service_id)).collect();
        let mut taken = Needs::default();
        others.iter().for_each(|task| taken.add(&task.spec, 1));
        for member in &self.members {
            check_member(state, member, node, &others).map_err(|why| no_space(member, why))?;
            let mut one_task = Needs::default();
            one_task.add(&member.spec.task, member.tasks.min(1));
            one_task.check(&taken, node)?;
        }
        self.needs(|_| true).check(&taken, node)
    }

    /// Checks that the node has capacity for all members now, and the sources of their binds.
    pub(crate) fn check_arrival(&self, state: &State, node: &Node) -> Result<(), NoSpace> {
        self.check_space(state, node, |_| true)?;
        self.members.iter().try_for_each(|member| {
            check_paths(state, &member.spec.name, &member.spec.task, 1, node)
                .map_err(|why| no_space(member, why))
        })
    }

    /// Checks that a group that has no node yet could start on this one now. Affinities are
    /// considered only here, because they never separate a task from its data.
    pub(super) fn check_start(&self, state: &State, node: &Node) -> Result<(), NoSpace> {
        if !node.takes_tasks() {
            return Err(NoSpace::Closed);
        }
        self.check_arrival(state, node)?;
        for member in &self.members {
            let is_outside = |it: &&Relation| it.other.is_some_and(|id| !self.has(id));
            for rule in relations(state, member).iter().filter(is_outside).filter(|it| it.is_rule())
            {
                check_relation(state, rule, node, None).map_err(|why| no_space(member, why))?;
            }
        }
        Ok(())
    }
}

/// Summarises the first few reasons why nodes were rejected.
pub(super) fn summary<'a>(refused: impl Iterator<Item = (&'a Node, NoSpace)>) -> String {
    let each = refused.map(|(node, why)| format!("node `{}`: {why}", node.display_name()));
    Vec::from_iter(each.take(REASONS_MAX)).join("; ")
}

fn no_space(member: &Member<'_>, why: Misfit) -> NoSpace {
    NoSpace::Member { service: member.spec.name.clone(), why }
}

fn check_member(
    state: &State,
    member: &Member<'_>,
    node: &Node,
    others: &[&Task],
) -> Result<(), Misfit> {
    let placement = &member.spec.task.placement;
    if !platform_matches(&placement.platforms, node) {
        return Err(Misfit::Platform);
    }
    if let Some(broken) =
        constraint::parse(&placement.constraints)?.iter().find(|it| !it.matches(node))
    {
        return Err(Misfit::Constraint { broken: broken.to_string() });
    }
    for limit in state.path_limits(&member.spec.task, (&member.spec.name, 1)) {
        if !limit.homes.is_empty() && !limit.homes.contains(&node.id) {
            return Err(Misfit::PathElsewhere { path: limit.bind.source.to_owned() });
        }
    }
    for (protocol, port) in member.spec.host_ports().filter(|_| member.tasks > 0) {
        let holder = others.iter().find(|task| {
            let mut ports = task.ports.iter().chain(&task.status.ports);
            ports.any(|it| {
                (it.mode, it.protocol, it.published) == (PublishMode::Host, protocol, port)
            })
        });
        if let Some(holder) = holder {
            return Err(Misfit::Port { port, protocol: protocol.as_str(), holder: holder.id });
        }
    }
    Ok(())
}

/// Returns the affinities that apply to a member, whose service need not exist yet.
fn relations(state: &State, member: &Member<'_>) -> Vec<Relation> {
    let own = member.spec.affinities.iter().map(|affinity| Relation {
        affinity: affinity.clone(),
        declared_by: None,
        other: state.service_by_name(&affinity.service).map(|other| other.id),
    });
    let stored = member.service.into_iter().flat_map(|service| state.relations(service));
    own.chain(stored.filter(|relation| relation.declared_by.is_some())).collect()
}
