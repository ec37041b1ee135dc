//! Checks that the host paths that a stack version binds are available, and decides which of them
//! to create.
//!
//! Only services that change are checked, so that a problem with one never blocks the release of
//! another.

use super::holders::names;
use super::records::PathEdits;
use super::scan::tracked;
use crate::data::binds;
use crate::data::path_reports::{PathAnswers, PathQuestions};
use crate::{Failure, IdSource};
use shoal_model::control::ServicePlan;
use shoal_model::stack::Item;
use shoal_model::storage::host_path::{
    BindData, HostBind, PathHolder, PathKind, PathReport, overlap,
};
use shoal_model::store::command::StoreAction;
use shoal_model::{NodeId, ServiceMode, ServiceSpec, Task};
use shoal_scheduler::{PathLimit, constraint, platform_matches};
use shoal_store::{State, holds_node};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Maximum number of host paths in one version. Their records are all written in the entry that
/// commits the version.
const PATHS_MAX: usize = 500;

/// Maximum number of errors that one refusal lists.
const ERRORS_MAX: usize = 20;

/// A deployment's plan for the host paths that it bind-mounts.
#[derive(Debug, Default)]
pub struct PathPlan {
    answers: PathAnswers,
    tracked: BTreeSet<String>,
    /// The paths to create, each with the nodes on which it may be created.
    new: BTreeMap<String, BTreeSet<NodeId>>,
    /// The paths that another service in the version may still create.
    expected: BTreeSet<String>,
    /// The locations that tasks wrote to before their binds had placement rules.
    inherited: Vec<(String, PathHolder)>,
}

/// Returns the paths to query on each node before a version is checked.
pub fn questions(state: &State, items: &[&Item]) -> Result<PathQuestions, Failure> {
    let sources = specs(items).flat_map(|spec| binds::sources(&spec.task).map(String::as_str));
    let mut paths: BTreeSet<_> = specs(items).flat_map(|spec| tracked(&spec.task)).collect();
    if paths.len() > PATHS_MAX {
        let text = format!("a stack can bind at most {PATHS_MAX} host paths: split the stack");
        return Err(Failure::invalid(text));
    }
    paths.extend(sources.take(PATHS_MAX));
    let paths: BTreeSet<_> = paths.into_iter().map(str::to_owned).collect();
    let nodes = state.nodes().filter(|node| !node.is_down() && !paths.is_empty());
    Ok(nodes.map(|node| (node.id, paths.clone())).collect())
}

impl PathPlan {
    /// Checks the services among `items`, except for those named in `unchanged`.
    ///
    /// # Errors
    /// Has one line for each bind that would prevent every task from starting, or whose data
    /// differs between nodes.
    pub fn new(
        state: &State,
        items: &[&Item],
        unchanged: &[String],
        answers: PathAnswers,
    ) -> Result<Self, Failure> {
        let tracked = specs(items).flat_map(|spec| tracked(&spec.task)).map(str::to_owned);
        let mut plan = Self { answers, tracked: tracked.collect(), ..Self::default() };
        let services = items.iter().filter_map(|item| Some((&item.place, &item.service()?.spec)));
        let changed: Vec<_> = services.filter(|it| !unchanged.contains(&it.1.name)).collect();
        for (_, spec) in &changed {
            spec.task.host_binds().for_each(|bind| plan.foresee(state, items, spec, bind));
        }
        let mut errors = Vec::new();
        for (place, spec) in changed {
            let slot = u64::from(spec.mode != ServiceMode::Global);
            for limit in state.path_limits(&spec.task, (&spec.name, slot)) {
                let problem = plan.lack(state, spec, &limit);
                let problem = problem.or_else(|| plan.locate(state, items, spec, &limit));
                let (service, source) = (&spec.name, limit.bind.source);
                let colon = if place.is_empty() { "" } else { ": " };
                errors.extend(problem.map(|problem| {
                    format!("{place}{colon}service `{service}` binds `{source}`, {problem}")
                }));
            }
        }
        errors.truncate(ERRORS_MAX);
        if errors.is_empty() { Ok(plan) } else { Err(Failure::precondition(errors.join("\n"))) }
    }

    /// Returns the writes to commit together with the version.
    pub fn writes(&self, state: &State, ids: &dyn IdSource) -> Vec<StoreAction> {
        self.edits(state, ids).into_actions()
    }

    /// Returns the writes for a placement forecast, which assumes that a path still to be created
    /// exists on every node where it could be.
    pub fn assumptions(&self, state: &State, ids: &dyn IdSource) -> Vec<StoreAction> {
        let mut edits = self.edits(state, ids);
        for path in self.tracked.iter().filter(|path| self.is_coming(path)) {
            edits.at(path).found.extend(state.nodes().map(|node| (node.id, PathKind::Files)));
        }
        edits.into_actions()
    }

    /// Returns the directories that each node should create. A directory for a single set of data
    /// is created where the forecast has placed its tasks. If there is no such task, the first task
    /// will choose among the nodes.
    pub fn to_make(&self, state: &State, plans: &[ServicePlan]) -> PathQuestions {
        let mut orders = PathQuestions::new();
        for (path, nodes) in &self.new {
            let users = |data: BindData| {
                plans.iter().filter(move |plan| {
                    let mut binds = plan.after.iter().flat_map(|spec| spec.task.host_binds());
                    binds.any(|bind| bind.data() == Some(data) && overlap(bind.source, path))
                })
            };
            let tasks = users(BindData::One).flat_map(|plan| &plan.tasks);
            let chosen: BTreeSet<_> = tasks.filter_map(|task| task.to.clone()).collect();
            let is_chosen = |id: &NodeId| chosen.contains(&state.node_name(*id));
            let is_open = users(BindData::Each).next().is_some() || !nodes.iter().any(is_chosen);
            for id in nodes.iter().filter(|id| is_open || is_chosen(id)) {
                orders.entry(*id).or_default().insert(path.clone());
            }
        }
        orders
    }

    /// Records the nodes' responses to the requests from [`Self::to_make`].
    ///
    /// # Errors
    /// A node failed to create a directory.
    pub fn note_made(
        &mut self,
        state: &State,
        orders: &PathQuestions,
        answers: &PathAnswers,
    ) -> Result<(), Failure> {
        for (id, path) in orders.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))) {
            let report = answers.get(id).and_then(|reports| reports.get(path));
            let Some(report) = report.filter(|report| report.kind == PathKind::Files) else {
                let node = state.node_name(*id);
                return Err(Failure::precondition(format!(
                    "node `{node}` could not create the directory `{path}`: create it there \
                     manually"
                )));
            };
            let made = self.tracked.iter().filter(|above| Path::new(path).starts_with(above));
            self.answers.entry(*id).or_default().extend(made.map(|it| (it.clone(), *report)));
        }
        Ok(())
    }

    fn edits<'a>(&self, state: &'a State, ids: &'a dyn IdSource) -> PathEdits<'a> {
        let mut edits = PathEdits::new(state, ids);
        self.tracked.iter().for_each(|path| edits.note(path, &self.answers));
        // Drop recorded owners that lack the path, because they don't have the earlier service's
        // data any more either.
        for path in self.new.keys() {
            edits.at(path).holders.retain(|it| !self.lacks(it.node_id, path));
        }
        for (path, holder) in &self.inherited {
            edits.at(path).holders.insert(holder.clone());
        }
        edits
    }

    /// Records a source that no node has, if the deployment or one of its services will create it.
    fn foresee(&mut self, state: &State, items: &[&Item], spec: &ServiceSpec, bind: HostBind<'_>) {
        let source = bind.source;
        let nodes = eligible(state, spec);
        if nodes.is_empty() || !nodes.iter().all(|id| self.lacks(*id, source)) {
            return;
        }
        let mut holders = state.host_path_at(source).into_iter().flat_map(|it| &it.holders);
        let has_data = holders.any(|holder| {
            let service = holder.service.as_deref();
            let matters = service == Some(spec.name.as_str())
                || nodes.contains(&holder.node_id)
                || state.node(holder.node_id).is_none();
            let is_used = service.is_some_and(|name| is_deployed(state, name));
            if self.lacks(holder.node_id, source) { is_used } else { matters }
        });
        if may_make(state, spec, bind) && !has_data {
            self.new.entry(source.to_owned()).or_default().extend(nodes);
        } else if specs(items).any(|other| other.name != spec.name && may_provide(other, source)) {
            self.expected.insert(source.to_owned());
        }
    }

    /// Returns why tasks would not find their bind source.
    fn lack(&self, state: &State, spec: &ServiceSpec, limit: &PathLimit<'_>) -> Option<String> {
        let bind = limit.bind;
        let source = bind.source;
        if spec.mode == (ServiceMode::Replicated { replicas: 0 }) {
            return None;
        }
        if !limit.homes.is_empty() && limit.homes.iter().all(|id| state.node(*id).is_none()) {
            return Some(format!(
                "whose data is on a removed node: put the data or an empty directory on another \
                 node, and run `shoal node assign-path NODE {source}`"
            ));
        }
        if bind.is_provided || self.is_coming(source) {
            return None;
        }
        let nodes = match bind.rule {
            _ if !limit.homes.is_empty() => limit.homes.clone(),
            Some(_) if spec.mode != ServiceMode::Global => eligible(state, spec),
            Some(_) | None => {
                binds::possible_nodes(state, spec).iter().map(|node| node.id).collect()
            }
        };
        // Only this deployment may create the path, so a matching node must exist now. Labelling
        // one later would be too late.
        if nodes.is_empty()
            && may_make(state, spec, bind)
            && state.nodes().all(|node| self.lacks(node.id, source))
        {
            let problem = "which no node has, and no node meets the service's constraints: first \
                           label the node on which the directory should be created";
            return Some(problem.to_owned());
        }
        let (lacking, others): (BTreeSet<_>, BTreeSet<_>) =
            nodes.into_iter().partition(|id| self.lacks(*id, source));
        let is_silent = |id: &NodeId| self.report(*id, source).is_none();
        let way_out = if lacking.is_empty() || (bind.rule.is_none() && !others.is_empty()) {
            return None;
        } else if spec.mode == ServiceMode::Global {
            "create it there (`mkdir -p`), or add a constraint that excludes such nodes".to_owned()
        } else if !others.iter().all(is_silent) {
            return None;
        } else if !others.is_empty() {
            let silent = names(state, &others);
            format!("it may be on {silent}; wait for a response from there, or create the path")
        } else if !limit.homes.is_empty() {
            format!(
                "the path's data is assigned there; mount its disk, create the path there, or \
                 assign another node with `shoal node assign-path NODE {source}`"
            )
        } else {
            "a bind mount refers to a path on the server; correct the path, create it on the node \
             that will run the service (`mkdir -p` for a directory), or use a named volume"
                .to_owned()
        };
        Some(format!("which does not exist on {}: {way_out}", names(state, &lacking)))
    }

    /// Locates data that the store has no record of. If only the user can say where it is, returns
    /// the reason.
    fn locate(
        &mut self,
        state: &State,
        items: &[&Item],
        spec: &ServiceSpec,
        limit: &PathLimit<'_>,
    ) -> Option<String> {
        let bind = limit.bind;
        let source = bind.source;
        let is_settled = |path: &str| {
            let mut holders = state.host_path_at(path).into_iter().flat_map(|it| &it.holders);
            holders.any(|holder| match &holder.service {
                Some(service) => *service == spec.name,
                None => bind.data() == Some(BindData::One),
            })
        };
        if !bind.pins() || !bind.is_writable || is_settled(source) {
            return None;
        }
        let mut written = last_writes(state, &spec.name, bind);
        written.retain(|(path, it)| {
            let kind = self.report(it.node_id, path).map(|report| report.kind);
            !is_settled(path) && kind != Some(PathKind::Special)
        });
        if bind.data() == Some(BindData::Each) {
            self.inherited.extend(written);
            return None;
        }
        let nodes = eligible(state, spec);
        let mut rivals: BTreeSet<_> = written.iter().map(|(_, holder)| holder.node_id).collect();
        let beside = specs(items).flat_map(|other| last_writes(state, &other.name, bind));
        let has_files = |id: &NodeId| {
            self.report(*id, source).is_none_or(|report| report.kind == PathKind::Files)
        };
        rivals
            .extend(beside.map(|it| it.1.node_id).filter(|id| nodes.contains(id) && has_files(id)));
        if rivals.is_empty() && limit.homes.is_empty() {
            rivals = self.differing(&nodes, bind);
        }
        self.inherited.extend(written);
        (rivals.len() > 1).then(|| {
            format!(
                "which is not the same on {}: specify which node has the data with `shoal node \
                 assign-path NODE {source}`, set `x-shared: true` on the mount if it is shared \
                 storage, or make the mount read-only",
                names(state, &rivals)
            )
        })
    }

    /// Returns the nodes that a task could run on if they don't all have the same files, or else an
    /// empty set. A node is never chosen just because it reports having files, because any node
    /// could then attract the task.
    fn differing(&self, nodes: &BTreeSet<NodeId>, bind: HostBind<'_>) -> BTreeSet<NodeId> {
        let reports = nodes.iter().filter_map(|id| Some((*id, self.report(*id, bind.source)?)));
        let able = reports.filter(|(_, it)| bind.is_provided || it.kind == PathKind::Files);
        let (able, contents): (BTreeSet<_>, BTreeSet<_>) =
            able.map(|(id, report)| (id, report.content)).unzip();
        if contents.len() > 1 { able } else { BTreeSet::new() }
    }

    fn is_coming(&self, path: &str) -> bool {
        let exists = self.answers.keys().any(|id| !self.lacks(*id, path));
        let is_made = |new: &String| {
            Path::new(new) == Path::new(path) || (!exists && Path::new(new).starts_with(path))
        };
        self.expected.contains(path) || self.new.keys().any(is_made)
    }

    fn lacks(&self, node_id: NodeId, path: &str) -> bool {
        self.report(node_id, path).is_some_and(|report| report.kind == PathKind::Missing)
    }

    fn report(&self, node_id: NodeId, path: &str) -> Option<PathReport> {
        self.answers.get(&node_id)?.get(path).copied()
    }
}

/// Returns notes that tell the user which directories are created.
pub fn notes(state: &State, orders: &PathQuestions) -> Vec<String> {
    let paths: BTreeSet<_> = orders.values().flatten().collect();
    let note = |path: &String| {
        let nodes = orders.iter().filter(|(_, paths)| paths.contains(path)).map(|(id, _)| *id);
        let nodes = names(state, &nodes.collect());
        format!("no node has `{path}`, so it starts as an empty directory on {nodes}")
    };
    paths.into_iter().map(note).collect()
}

fn specs<'a>(items: &[&'a Item]) -> impl Iterator<Item = &'a ServiceSpec> {
    items.iter().filter_map(|item| Some(&item.service()?.spec))
}

/// The nodes that match the spec's platforms and constraints. A node that is down or drained counts
/// too, because it may have the data.
pub(crate) fn eligible(state: &State, spec: &ServiceSpec) -> BTreeSet<NodeId> {
    let placement = &spec.task.placement;
    let constraints = constraint::parse(&placement.constraints).unwrap_or_default();
    let nodes = state.nodes().filter(|node| {
        platform_matches(&placement.platforms, node)
            && constraints.iter().all(|constraint| constraint.matches(node))
    });
    nodes.map(|node| node.id).collect()
}

fn is_deployed(state: &State, name: &str) -> bool {
    state.service_by_name(name).is_some_and(|service| !service.pending_delete)
}

/// Whether the deployment may create the bind's path, which it does only for a service that is not
/// deployed yet. Later, a missing path means a typo, or a disk that is not mounted.
fn may_make(state: &State, spec: &ServiceSpec, bind: HostBind<'_>) -> bool {
    bind.rule.is_some_and(|rule| rule.is_made_once)
        && bind.is_writable
        && bind.is_tracked()
        && !is_deployed(state, &spec.name)
}

/// Whether the service asks its node to create the path, or is a job that writes to one of its
/// parent directories.
fn may_provide(spec: &ServiceSpec, path: &str) -> bool {
    spec.task.host_binds().any(|bind| {
        if Path::new(bind.source).starts_with(path) {
            return bind.is_provided;
        }
        spec.job.is_some() && bind.is_writable && Path::new(path).starts_with(bind.source)
    })
}

/// For each slot of the service, the path and the node where it last wrote the source of `bind`.
fn last_writes(state: &State, service: &str, bind: HostBind<'_>) -> Vec<(String, PathHolder)> {
    let stored = state.service_by_name(service).into_iter();
    let tasks = stored.flat_map(|stored| state.tasks_by_service(stored.id)).map(|task| &**task);
    let mut tasks: Vec<&Task> =
        tasks.filter(|task| task.slot != 0 && task.status.container.is_some()).collect();
    tasks.sort_by_key(|task| (holds_node(task), task.meta.created_at));
    let is_same = |old: &HostBind<'_>| {
        let is_filled_in = bind.source.contains("{{") && old.target == bind.target;
        old.is_writable && (is_filled_in || Path::new(old.source) == Path::new(bind.source))
    };
    let writes = tasks.into_iter().filter_map(|task| {
        let path = task.spec.host_binds().find(is_same)?.source.to_owned();
        let (node_id, slot) = (task.node_id?, task.slot);
        Some((slot, (path, PathHolder { node_id, service: Some(service.to_owned()), slot })))
    });
    writes.collect::<BTreeMap<_, _>>().into_values().collect()
}
