//! Finds co-location groups: services that are linked by shared data. Links are transitive, so two
//! services that are each linked to a third are in one group.

use shoal_model::primitives::error::escaped;
use shoal_model::spec::placement::Together;
use shoal_model::spec::{Mount, MountKind, NodeNetwork};
use shoal_model::stack::{Stack, Stage};
use shoal_model::storage::host_path::overlap;
use shoal_model::{NodeId, Service, ServiceId, ServiceMode, ServiceSpec, Volume};
use shoal_scheduler::constraint;
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Maximum number of services, and of volumes or paths, that a refusal lists.
const NAMES_MAX: usize = 4;

/// Services of one stack whose tasks all run on one node.
#[derive(Debug)]
pub struct Group<'a> {
    /// Sorted by name, and never empty.
    pub members: Vec<Member<'a>>,
}

/// A service of a [`Group`].
#[derive(Debug)]
pub struct Member<'a> {
    pub spec: &'a ServiceSpec,
    /// `None` until the service exists.
    pub service: Option<&'a Service>,
    /// This spec is pending: a deployment has not applied it to the service yet.
    pub is_waiting: bool,
    /// How many of its tasks run at a time.
    pub(super) tasks: u64,
    links: BTreeSet<Link<'a>>,
    /// The nodes that the member's constraints allow, or `None` if it has no constraints.
    pub(super) allowed: Option<BTreeSet<NodeId>>,
}

/// Finds co-location groups, and caches them so that each stack is examined only once.
pub struct Groups<'a> {
    state: &'a State,
    by_stack: BTreeMap<&'a str, Vec<Rc<Group<'a>>>>,
}

/// Data that tasks can share only if they run on the same node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Link<'a> {
    Stack,
    Volume(&'a str),
    /// A host path, including its parent and child paths.
    Path(&'a str),
}

impl<'a> Groups<'a> {
    /// The groups as they are in this state.
    pub const fn new(state: &'a State) -> Self {
        Self { state, by_stack: BTreeMap::new() }
    }

    /// The groups of a stack. They include the services that a running deployment has yet to
    /// release, because the first task of a group chooses the node for all.
    pub fn of_stack(&mut self, name: &'a str) -> &[Rc<Group<'a>>] {
        let state = self.state;
        self.by_stack.entry(name).or_insert_with(|| {
            let mut members = stored_members(state, name);
            if let Some(stack) = state.stack_by_name(name) {
                add_waiting(state, stack, &mut members);
            }
            grouped(members).into_iter().map(Rc::new).collect()
        })
    }

    /// The group of a service, if it is in one.
    pub fn of_service(&mut self, id: ServiceId) -> Option<Rc<Group<'a>>> {
        let state = self.state;
        let service: &Service = state.service(id).filter(|it| it.spec.together != Together::Off)?;
        match service.stack() {
            Some(stack) => self.of_stack(stack).iter().find(|group| group.has(id)).cloned(),
            None => grouped(vec![Member::new(state, &service.spec)]).pop().map(Rc::new),
        }
    }

    /// Returns the multi-task groups that must run on this volume's node.
    pub fn of_volume(&mut self, volume: &Volume) -> Vec<Rc<Group<'a>>> {
        let mut found: Vec<Rc<Group<'a>>> = Vec::new();
        for slot in &volume.bound_slots {
            if !found.iter().any(|group| group.has(slot.service_id)) {
                found.extend(self.of_service(slot.service_id));
            }
        }
        found.retain(|group| !group.is_single() && group.uses(volume));
        found
    }

    /// Returns the other volumes of the groups that `of_volume` returns for this volume.
    pub fn volumes_beside(&mut self, volume: &Volume) -> Vec<&'a Volume> {
        let mut found = Vec::new();
        for group in self.of_volume(volume) {
            let all = self.state.volumes().map(|other| &**other);
            found.extend(all.filter(|other| other.name != volume.name && group.uses(other)));
        }
        found
    }
}

impl<'a> Group<'a> {
    /// Whether the service is a member.
    pub fn has(&self, id: ServiceId) -> bool {
        self.services().any(|service| service.id == id)
    }

    /// The members that exist.
    pub fn services(&self) -> impl Iterator<Item = &'a Service> {
        self.members.iter().filter_map(|member| member.service)
    }

    /// Whether the group can never have more than one task, so that there is nothing to co-locate.
    pub fn is_single(&self) -> bool {
        matches!(&self.members[..], [only] if only.tasks_max() <= 1)
    }

    /// Whether a member is bound to the volume, and still mounts it.
    pub fn uses(&self, volume: &Volume) -> bool {
        self.members.iter().any(|member| member.uses(volume))
    }

    /// Describes which services share a node and why, with at most `names_max` names in each list.
    pub(super) fn describe(&self, names_max: usize) -> String {
        let names = self.members.iter().map(|member| format!("`{}`", member.spec.name));
        let names = listed(names.collect(), names_max);
        let who = if self.members.len() == 1 { format!("the tasks of {names}") } else { names };
        let is_shared = |link: &&Link<'_>| {
            self.members.iter().filter(|member| member.has(**link)).count()
                >= self.members.len().min(2)
        };
        let links = self.members.iter().flat_map(|member| &member.links);
        let links = BTreeSet::from_iter(links).into_iter().filter(is_shared);
        let what = listed(links.map(|link| self.in_words(*link)).collect(), names_max);
        format!("{who} run on one node, because they share {what}")
    }

    fn in_words(&self, link: Link<'_>) -> String {
        let tasks = || self.members.iter().map(|member| &member.spec.task);
        let is_socket = |mount: &Mount| match &mount.kind {
            MountKind::Bind { source, .. } => source.ends_with("/docker.sock"),
            MountKind::Volume { .. } | MountKind::Tmpfs { .. } => false,
        };
        match link {
            Link::Path(path) => format!("the path {}", escaped(path)),
            Link::Volume(name) => format!("volume `{name}`"),
            Link::Stack if tasks().any(|task| task.container.mounts.iter().any(is_socket)) => {
                "the engine behind docker.sock".to_owned()
            }
            Link::Stack if tasks().any(|task| task.node_network == Some(NodeNetwork::Host)) => {
                "the host's network".to_owned()
            }
            Link::Stack => "the setting x-together".to_owned(),
        }
    }
}

/// Formats a sentence such as `` `a` and `b` run on one node, because they share volume `data` ``.
impl std::fmt::Display for Group<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.describe(NAMES_MAX))
    }
}

impl<'a> Member<'a> {
    pub(super) fn new(state: &'a State, spec: &'a ServiceSpec) -> Self {
        let mut links: BTreeSet<_> = linking_volumes(state, spec).map(Link::Volume).collect();
        links.extend((spec.together == Together::Stack).then_some(Link::Stack));
        links.extend(
            spec.task.linking_paths().filter(|_| spec.together != Together::Off).map(Link::Path),
        );
        let constraints = constraint::parse(&spec.task.placement.constraints).unwrap_or_default();
        let matching = state.nodes().filter(|node| constraints.iter().all(|it| it.matches(node)));
        let allowed = (!constraints.is_empty()).then(|| matching.map(|node| node.id).collect());
        let service = state.service_by_name(&spec.name).map(|service| &**service);
        Self { spec, service, is_waiting: false, tasks: tasks_at_once(spec), links, allowed }
    }

    /// How many tasks the member may get without another change of its spec.
    pub(super) fn tasks_max(&self) -> u64 {
        self.spec.autoscale.map_or(self.tasks, |range| range.max)
    }

    pub(super) fn uses(&self, volume: &Volume) -> bool {
        // A name with placeholders is matched by the text before the first of them.
        let is_named = |name: &str| match name.split_once("{{") {
            Some((start, _)) => volume.name.starts_with(start),
            None => name == volume.name,
        };
        self.service.is_some_and(|service| volume.is_bound_to(service.id))
            && self.spec.task.named_volumes().any(is_named)
    }

    fn has(&self, link: Link<'_>) -> bool {
        self.links.iter().any(|own| match (*own, link) {
            (Link::Path(one), Link::Path(other)) => overlap(one, other),
            (one, other) => one == other,
        })
    }

    /// Whether the two services share data. If the file constrains them to different nodes, the
    /// same path refers to different data.
    fn is_linked_to(&self, other: &Self) -> bool {
        let both = self.allowed.as_ref().zip(other.allowed.as_ref());
        let may_meet = both.is_none_or(|(own, theirs)| !own.is_disjoint(theirs));
        self.links
            .iter()
            .any(|link| other.has(*link) && (may_meet || !matches!(link, Link::Path(_))))
    }
}

/// Returns the volumes that all tasks of the service must share on one node. This excludes names
/// with placeholders, and storage that every node can reach.
pub(crate) fn linking_volumes<'a>(
    state: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a str> {
    let is_shared = move |name: &str| {
        let mount = spec.task.mount_of(name);
        state.nodes().any(|node| {
            mount.is_some_and(|mount| mount.is_shared(node.volume_plugins()))
                || state.volume_by_name(node.id, name).is_some_and(|volume| volume.is_shared())
        })
    };
    let names = spec.task.named_volumes().filter(move |_| spec.together != Together::Off);
    names.filter(move |name| !name.contains("{{") && !is_shared(name))
}

/// The services of a stack, with the specs that they have now.
pub(super) fn stored_members<'a>(state: &'a State, stack: &str) -> Vec<Member<'a>> {
    let live = state.services_of_stack(stack).into_iter().filter(|it| !it.pending_delete);
    live.map(|service| Member::new(state, &service.spec)).collect()
}

/// Updates `members` to what the stack will have once its deployment has finished.
fn add_waiting<'a>(state: &'a State, stack: &Stack, members: &mut Vec<Member<'a>>) {
    let deployment = &stack.deployment;
    if !stack.current.state.is_running() || deployment.reversal.is_some() {
        return;
    }
    let waiting = deployment.members.iter().filter(|member| member.stage == Stage::Waiting);
    let waiting: BTreeSet<_> = waiting.map(|member| &member.name).collect();
    members.retain(|member| {
        !waiting.contains(&member.spec.name)
            && member.service.is_none_or(|service| !deployment.obsolete.contains(&service.id))
    });
    let all = state.parts_of(stack.current.deployment_id).filter_map(|part| part.item.service());
    for wanted in all.filter(|wanted| waiting.contains(&wanted.spec.name)) {
        let member = Member::new(state, &wanted.spec);
        let kept = member.service.filter(|_| wanted.keeps_replicas);
        let tasks = kept.map_or(member.tasks, |service| tasks_at_once(&service.spec));
        members.push(Member { is_waiting: true, tasks, ..member });
    }
}

pub(super) fn grouped(mut members: Vec<Member<'_>>) -> Vec<Group<'_>> {
    members.retain(|member| !member.links.is_empty());
    members.sort_by(|a, b| b.spec.name.cmp(&a.spec.name));
    let mut groups = Vec::new();
    while let Some(first) = members.pop() {
        let mut open = vec![first];
        let mut found = Vec::new();
        while let Some(next) = open.pop() {
            open.extend(members.extract_if(.., |other| next.is_linked_to(other)));
            found.push(next);
        }
        found.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        groups.push(Group { members: found });
    }
    groups
}

fn tasks_at_once(spec: &ServiceSpec) -> u64 {
    let ServiceMode::Replicated { replicas } = spec.mode else { return 1 };
    spec.job.map_or(replicas, |job| job.max_concurrent.min(replicas))
}

/// Joins the items as `a, b and c`, or as `a, b and 3 more` if there are too many.
fn listed(mut items: Vec<String>, items_max: usize) -> String {
    if items.len() > items_max {
        let rest = items.split_off(items_max);
        items.push(format!("{} more", rest.len()));
    }
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) }
}
