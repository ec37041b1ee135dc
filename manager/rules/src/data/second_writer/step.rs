//! Which changes of services add a second writer.

use super::data::{Written, may_meet};
use crate::Failure;
use crate::validate::implied_job::is_one_off;
use shoal_model::stack::{Dialect, Stack, Stage};
use shoal_model::{RecordedStack, Service, ServiceId, ServiceMode, ServiceSpec, TaskState};
use shoal_store::{State, holds_node};

/// The changes that one request makes to services.
pub(crate) struct SpecChange<'a> {
    /// The store before the request.
    pub state: &'a State,
    /// The new specs of the services.
    pub specs: Vec<&'a ServiceSpec>,
    /// The services that are stopped and removed before another service takes over their data.
    pub pruned: &'a [ServiceId],
}

/// A writer that a change adds.
struct SecondWriter<'a> {
    data: Written<'a>,
    spec: &'a ServiceSpec,
    /// The other service that writes the data, or `None` if the other writer is a task of the same
    /// service.
    beside: Option<&'a ServiceSpec>,
    /// Both writers are servers of one database.
    is_server: bool,
}

impl<'a> SpecChange<'a> {
    /// A change of a single service.
    pub(crate) fn of(state: &'a State, spec: &'a ServiceSpec) -> Self {
        Self { state, specs: vec![spec], pruned: &[] }
    }

    /// Refuses a second writer. Requests from Docker's clients are not strict: they keep Swarm's
    /// behaviour, unless the data belongs to a database or has settings that Swarm does not have.
    pub(crate) fn check(&self, is_strict: bool) -> Result<(), Failure> {
        let state = self.state;
        let refused = self.second_writers().into_iter().find(|it| is_strict || it.is_grave(state));
        refused.map_or(Ok(()), |writer| Err(Failure::precondition(writer.explain(state))))
    }

    /// Returns the warnings about host paths for a non-strict request. Volumes have separate
    /// warnings.
    pub(crate) fn path_warnings(&self) -> Vec<String> {
        let mut found = self.second_writers();
        found.retain(|writer| matches!(writer.data, Written::Path(_)));
        found.iter().map(|writer| writer.explain(self.state)).collect()
    }

    fn second_writers(&self) -> Vec<SecondWriter<'a>> {
        let mut found = Vec::new();
        for spec in self.specs.iter().copied().filter(|spec| !is_stopped(spec)) {
            for data in Written::by(&spec.task) {
                let server = self.other_server(data, spec);
                let adds_task = self.adds_task(data, spec);
                let is_server = server.is_some() || (adds_task && data.database(spec).is_some());
                let beside = if is_server { server } else { self.rival(data, spec) };
                if (beside.is_some() || adds_task) && self.is_guarded(data, is_server) {
                    found.push(SecondWriter { data, spec, beside, is_server });
                }
            }
        }
        found
    }

    /// Whether the volume or path is known to hold data, and is not marked as shared.
    fn is_guarded(&self, data: Written<'_>, is_database: bool) -> bool {
        let stored = self.state.live_services().map(|service| &service.spec);
        let others = stored.filter(|old| self.specs.iter().all(|new| new.name != old.name));
        let all = others.chain(self.specs.iter().copied());
        let writers: Vec<_> = all.filter(|spec| data.is_in(&spec.task)).collect();
        (is_database || writers.iter().any(|spec| data.is_data_of(self.state, spec)))
            && !writers.iter().any(|spec| data.is_for_sharing(self.state, spec))
    }

    /// Whether the change makes several tasks of the service write the data for the first time.
    fn adds_task(&self, data: Written<'_>, spec: &ServiceSpec) -> bool {
        if !data.has_several_in(spec) {
            return false;
        }
        let state = self.state;
        let replaced = self.pruned.iter().filter_map(|id| state.service(*id));
        let services = state.service_by_name(&spec.name).into_iter().chain(replaced);
        let mut earlier: Vec<_> = services.filter_map(|service| last_running(service)).collect();
        earlier.extend(in_file(state, spec));
        earlier.retain(|old| data.is_in(&old.task) && !is_stopped(old));
        if !earlier.is_empty() {
            return !earlier.iter().any(|old| data.has_several_in(old));
        }
        // With Swarm's defaults, several replicas that share a volume from its creation are refused
        // only for a database.
        data.links(state, spec) || data.slot_max(state) == Some(1) || data.database(spec).is_some()
    }

    /// Returns another service that serves the same database as this one would, even if both are in
    /// the same stack file.
    fn other_server(&self, data: Written<'_>, spec: &ServiceSpec) -> Option<&'a ServiceSpec> {
        let database = data.database(spec).filter(|_| self.is_newcomer(data, spec))?;
        let state = self.state;
        let staying = state.live_services().filter(|old| {
            !self.pruned.contains(&old.id) && self.specs.iter().all(|new| new.name != old.spec.name)
        });
        staying.map(|old| &old.spec).chain(self.specs.iter().copied()).find(|&other| {
            other.name != spec.name
                && !is_stopped(other)
                && data.database(other).is_some_and(|theirs| theirs == database)
                && data.is_common(state, [spec, other])
                && may_meet(state, [spec, other])
        })
    }

    /// Returns the existing writer that the service would join in writing the data.
    fn rival(&self, data: Written<'_>, spec: &'a ServiceSpec) -> Option<&'a ServiceSpec> {
        if !self.is_newcomer(data, spec) {
            return None;
        }
        let state = self.state;
        let meets = |it: &ServiceSpec| it.name != spec.name && data.is_common(state, [spec, it]);
        let is_sibling = |other: &ServiceSpec| stack_of(other) == stack_of(spec);
        let mut present: Vec<&Service> = state.live_services().collect();
        present.retain(|other| {
            // A stopped service may resume writing alongside the other services in its stack.
            let may_resume = stack_of(spec).is_some() && is_sibling(&other.spec);
            writes(state, other, data, may_resume) && meets(&other.spec)
        });
        let siblings = present.iter().map(|it| &it.spec).filter(|it| is_sibling(it));
        let lasting: Vec<_> = siblings.filter(|it| it.job.is_none() && !is_stopped(it)).collect();
        if lasting.len() > 1 || lasting.iter().any(|other| data.has_several_in(other)) {
            return None;
        }
        let (replaced, staying): (Vec<&Service>, Vec<&Service>) =
            present.into_iter().partition(|other| self.pruned.contains(&other.id));
        let places = replaced.iter().filter(|old| !is_stopped(&old.spec)).count();
        if places > 0 {
            let new = self.specs.iter().copied().filter(|it| self.is_newcomer(data, it));
            return new.filter(|other| meets(other)).nth(places - 1);
        }
        let stranger = staying.into_iter().find(|other| !have_shared(state, data, spec, other));
        stranger.map(|other| &other.spec).or_else(|| {
            let mut coming = state.stacks().flat_map(|stack| unreleased(state, stack));
            coming.find(|it| !is_sibling(it) && self.is_newcomer(data, it) && meets(it))
        })
    }

    fn is_newcomer(&self, data: Written<'_>, spec: &ServiceSpec) -> bool {
        let writes = |spec: &ServiceSpec| data.is_in(&spec.task) && !is_stopped(spec);
        writes(spec) && !self.state.service_by_name(&spec.name).is_some_and(|it| writes(&it.spec))
    }
}

impl SecondWriter<'_> {
    /// Whether this second writer is dangerous enough to be refused even in requests from Docker's
    /// clients.
    fn is_grave(&self, state: &State) -> bool {
        let mut both = self.beside.into_iter().chain([self.spec]);
        self.is_server
            || both.any(|spec| self.data.has_backups_or_copies(state, spec))
            || (self.beside.is_none() && self.data.links(state, self.spec))
    }

    fn explain(&self, state: &State) -> String {
        let (data, name) = (self.data, &self.spec.name);
        let (what, way_out) = match self.beside {
            Some(ServiceSpec { name: other, .. }) => (
                format!(
                    "service `{name}` would be a second writer of {data}, in addition to `{other}`"
                ),
                format!(
                    "mount it read-only, use other data, or first remove `{other}` or its mount"
                ),
            ),
            None => (
                format!("several tasks of service `{name}` would write {data}"),
                "run one replica, or give each replica its own data with `{{.Task.Slot}}` in the \
                 name"
                    .to_owned(),
            ),
        };
        if self.is_server {
            return format!(
                "{what}. Two database servers on the same files corrupt the database: {way_out}"
            );
        }
        let key = data.key(state);
        let cost = self.cost_of_sharing(state).unwrap_or_default();
        format!(
            "{what}. That is fine for uploads, but corrupts a database: {way_out}. If the data is \
             meant to be shared, {key}{cost}"
        )
    }

    /// Explains that sharing keeps all replicas on one node, and describes the alternatives.
    fn cost_of_sharing(&self, state: &State) -> Option<String> {
        (self.beside.is_none() && self.data.links(state, self.spec)).then_some(())?;
        let mut text = ". All replicas then run on one node, and stop when it fails".to_owned();
        match self.data {
            Written::Path(_) => {
                text += ". If all nodes mount the same storage there, also write `x-shared: true`";
            }
            Written::Volume(_) => {
                text += ". To spread them, put the volume on storage that all nodes reach, and \
                         write `x-shared: many-writers`";
            }
        }
        // Suggest Swarm's defaults only for a new stack or one that already has them, because a
        // stack never switches back from Compose's defaults.
        let stack = stack_of(self.spec)?;
        if state.stack_by_name(stack).is_none_or(|it| it.dialect == Dialect::Swarm) {
            text += ". If the file was written for Swarm, `x-dialect: swarm` at its top gives each \
                     node separate data, as Swarm does";
        }
        Some(text)
    }
}

/// Whether the service writes the data, according to its spec or to one of its tasks, which may
/// have an older spec or a filled-in placeholder. A completed job does not count.
fn writes(state: &State, service: &Service, data: Written<'_>, counts_stopped: bool) -> bool {
    let spec = &service.spec;
    let tasks = || state.tasks_by_service(service.id);
    let is_done = is_one_off(spec)
        && tasks().next().is_some()
        && tasks().all(|task| task.status.state.is_terminal());
    if is_stopped(spec) {
        return counts_stopped && data.is_in(&spec.task);
    }
    (data.is_in(&spec.task) && !is_done)
        || tasks()
            .any(|it| holds_node(it) && it.desired <= TaskState::Running && data.is_in(&it.spec))
}

/// Whether the service is only returning to data that it already shared with `other`: after being
/// scaled to 0, or after a deployment that ended before creating it.
fn have_shared(state: &State, data: Written<'_>, spec: &ServiceSpec, other: &Service) -> bool {
    let is_declared = |spec: &ServiceSpec| {
        in_file(state, spec).is_some_and(|it| data.is_in(&it.task) && !is_stopped(it))
    };
    let stopped = state.service_by_name(&spec.name).filter(|it| data.is_in(&it.spec.task));
    let has_run = stopped.filter(|service| last_running(service).is_some());
    if stack_of(spec).is_some() && stack_of(spec) == stack_of(&other.spec) {
        return has_run.is_some()
            || (stopped.is_some() && data.was_used_by(state, &spec.name))
            || (is_declared(spec) && is_declared(&other.spec));
    }
    has_run.is_some_and(|service| other.meta.version < service.meta.version)
}

/// Returns the service's spec, or its previous spec if the last change scaled the service to 0.
fn last_running(service: &Service) -> Option<&ServiceSpec> {
    [&service.spec].into_iter().chain(service.previous_spec.as_deref()).find(|it| !is_stopped(it))
}

/// Returns the service's spec in its stack's current version, which this rule has already accepted.
/// Returns `None` if that version is a rollback, because a rollback omits services.
fn in_file<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a ServiceSpec> {
    let stack = state.stack_by_name(stack_of(spec)?).filter(|it| it.current.restores.is_none())?;
    declared(state, stack).find(|declared| declared.name == spec.name)
}

/// The specs that a running deployment has yet to give to their services.
fn unreleased<'a>(state: &'a State, stack: &Stack) -> Vec<&'a ServiceSpec> {
    let members = stack.deployment.members.iter().filter(|_| stack.current.state.is_running());
    let waiting = members.zip(declared(state, stack)).filter(|it| it.0.stage == Stage::Waiting);
    waiting.map(|(_, spec)| spec).collect()
}

fn declared<'a>(state: &'a State, stack: &Stack) -> impl Iterator<Item = &'a ServiceSpec> {
    state.parts_of(stack.current.deployment_id).filter_map(|part| Some(&part.item.service()?.spec))
}

fn stack_of(spec: &ServiceSpec) -> Option<&str> {
    RecordedStack::asked_by(&spec.labels)
}

fn is_stopped(spec: &ServiceSpec) -> bool {
    spec.mode == ServiceMode::Replicated { replicas: 0 }
}
