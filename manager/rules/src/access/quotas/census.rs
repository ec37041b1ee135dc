//! Computes the quota usage (footprint) of each stack in a given state.
//!
//! Quotas can only be enforced on requests. So a service is counted with the largest spec that the
//! leader may give it without a request: through autoscaling, a pending release, or a rollback.

use super::measure::{Footprint, Measure};
use crate::task::expansion::{FileValues, task_count};
use shoal_model::codec::{self, CodecError, VALUE_BYTES_MAX};
use shoal_model::route::RouteSpec;
use shoal_model::secret::{SecretKind, SecretRef};
use shoal_model::service::template::{self, Placeholder};
use shoal_model::stack::{Content, DeploymentState, SecretData, StackPart};
use shoal_model::{Secret, Service, ServiceMode, ServiceSpec};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// An object's memory overhead on a manager, in addition to its content.
const OBJECT_BYTES: u64 = 2 << 10;
/// A list entry's memory overhead on a node, in addition to its text.
const ENTRY_BYTES: u64 = 32;
/// A global service counts as at most this many tasks, because admins control the number of nodes.
const GLOBAL_TASKS_MAX: u64 = 10;

/// The footprints of stacks, by their names.
pub(super) type Footprints<'a> = BTreeMap<&'a str, Footprint>;

/// A state of the store, together with the objects that its pending deployments may still add.
pub(super) struct Census<'a> {
    state: &'a State,
    /// The current and possible future specs of each service, keyed by stack and service name.
    specs: BTreeMap<(Option<&'a str>, &'a str), Vec<&'a ServiceSpec>>,
    /// The secrets and configs that deployments are about to write.
    coming: BTreeMap<(SecretKind, &'a str), SecretContent<'a>>,
}

#[derive(Clone, Copy)]
struct SecretContent<'a> {
    data: &'a [u8],
    is_templated: bool,
}

impl<'a> Census<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        let mut census = Self { state, specs: BTreeMap::new(), coming: BTreeMap::new() };
        for service in state.live_services() {
            let update = service.update_status.as_ref();
            let may_return = update.is_some_and(|it| it.state.is_moving() || it.state.is_paused());
            for spec in service.specs().take(if may_return { usize::MAX } else { 1 }) {
                census.add_spec(service.stack(), spec);
            }
        }
        for stack in state.stacks().filter(|it| it.current.state != DeploymentState::Completed) {
            let replaced = stack.deployment.members.iter().filter_map(|member| {
                let number = member.earlier_specs? + 1;
                let service = state.service(member.id?).filter(|it| !it.pending_delete)?;
                service.history.earlier.iter().find(|version| version.number == number)
            });
            replaced.for_each(|version| census.add_spec(Some(&stack.name), &version.spec));
            if stack.current.state.is_running() {
                state.parts_of(stack.current.deployment_id).for_each(|part| census.add_part(part));
            }
        }
        census
    }

    fn add_spec(&mut self, stack: Option<&'a str>, spec: &'a ServiceSpec) {
        self.specs.entry((stack, spec.name.as_str())).or_default().push(spec);
    }

    fn add_part(&mut self, part: &'a StackPart) {
        if let Some(service) = part.item.service() {
            self.add_spec(Some(&part.stack), &service.spec);
        } else if let Content::Secret(secret) = &part.item.content
            && let SecretData::New(data) = &secret.data
        {
            let content = SecretContent { data: &data.0, is_templated: secret.spec.templated };
            self.coming.insert((secret.spec.kind, secret.spec.name.as_str()), content);
        }
    }

    /// The bytes of network state of each service in the cluster, by its name.
    pub(super) fn network_bytes(&self) -> BTreeMap<&'a str, u64> {
        let mut all = BTreeMap::new();
        for ((_, name), specs) in &self.specs {
            let largest = specs.iter().map(|spec| self.network_bytes_of(spec)).max();
            *all.entry(*name).or_insert(0) += largest.unwrap_or(0);
        }
        for route in self.state.routes_and_closed().filter(|route| route.from_labels) {
            *all.entry(route.service.spec.name.as_str()).or_insert(0) +=
                self.route_bytes(route.spec);
        }
        all
    }

    /// Returns the footprints of the stacks for which `counts` returns true.
    pub(super) fn stacks(&self, counts: &dyn Fn(&str) -> bool) -> Footprints<'a> {
        let mut tally = Tally { counts, stacks: Footprints::new() };
        let volumes = self.state.volumes().map(|volume| volume.name.as_str()).collect();
        for ((stack, _), specs) in &self.specs {
            let Some(sum) = tally.of(*stack) else { continue };
            let mut largest = Footprint::default();
            specs.iter().for_each(|spec| largest.raise_to(&self.of_spec(spec, &volumes)));
            Measure::ALL.into_iter().for_each(|measure| sum.add(measure, largest.get(measure)));
        }
        tally.add_objects(self.state);
        tally.raise_to_present_tasks(self.state);
        tally.stacks
    }

    /// The footprint of one spec. `volumes` names the volumes that exist already, which are counted
    /// separately.
    fn of_spec(&self, spec: &ServiceSpec, volumes: &BTreeSet<&str>) -> Footprint {
        let tasks = counted_tasks(self.state, spec);
        let filled = template::added_bytes(spec).ok().flatten().unwrap_or(0) as u64;
        let new_volumes = spec.task.named_volumes().filter(|name| !volumes.contains(*name));
        let new_volumes = new_volumes.map(|name| if name.contains("{{") { tasks } else { 1 });
        let mut sum = Footprint::default();
        sum.add(Measure::Services, 1);
        sum.add(Measure::Tasks, tasks);
        sum.add(Measure::Routes, spec.routes.len() as u64);
        sum.add(Measure::Volumes, new_volumes.sum());
        sum.add(Measure::TaskSpecBytes, tasks * (size(codec::encode(&spec.task)) + filled));
        sum.add(Measure::TaskFileBytes, self.file_bytes(spec, tasks));
        sum.add(Measure::NetworkBytes, self.network_bytes_of(spec));
        sum
    }

    /// The bytes that the spec's secrets and configs take for this many tasks. The tasks on a node
    /// share their files, unless one of those is a template.
    fn file_bytes(&self, spec: &ServiceSpec, tasks: u64) -> u64 {
        let container = &spec.task.container;
        // A spec that is declared but not yet deployed has no secret revisions.
        let content = |used: &SecretRef| {
            self.content(used.kind, &used.name, Some(used.revision).filter(|it| *it != 0))
        };
        let values = FileValues::new(container, |used| Some(content(used)?.data));
        let longest = |it: Placeholder<'_>| Some(it.longest(spec));
        let (mut bytes, mut copies) = (0, 1);
        for used in &container.secrets {
            let Some(SecretContent { data, is_templated }) = content(used) else { continue };
            bytes += data.len() as u64;
            if is_templated {
                // Only the cost of rendering matters here, and a template that fails has a cost
                // too.
                drop(values.fill((used.kind, data), &spec.labels, longest, &mut bytes));
                copies = tasks.max(1);
            }
        }
        bytes * copies
    }

    /// Returns the size of the parts of a service's network state that its author controls.
    fn network_bytes_of(&self, spec: &ServiceSpec) -> u64 {
        let aliases = spec.task.networks.iter().flat_map(|network| &network.aliases);
        let aliases: u64 = aliases.map(|alias| alias.len() as u64 + ENTRY_BYTES).sum();
        let ports = spec.endpoint.ports.iter();
        let blocks: usize = ports.map(|port| port.addrs.len() + port.allow.len()).sum();
        let routes: u64 = spec.routes.iter().map(|route| self.route_bytes(route)).sum();
        aliases * (counted_tasks(self.state, spec) + 1) + blocks as u64 * ENTRY_BYTES + routes
    }

    fn route_bytes(&self, route: &RouteSpec) -> u64 {
        let pages = route.options.page_configs().map(|name| (SecretKind::Config, name));
        let users = route.basic_auth.as_deref().map(|name| (SecretKind::Secret, name));
        let sizes = pages.chain(users).filter_map(|(kind, name)| {
            let data = self.content(kind, name, None)?.data;
            // Basic auth user lists are sent as text, where each invalid UTF-8 byte expands to
            // three bytes.
            let is_widened = kind == SecretKind::Secret && std::str::from_utf8(data).is_err();
            Some(data.len() as u64 * if is_widened { 3 } else { 1 })
        });
        size(codec::encode(route)) + sizes.sum::<u64>()
    }

    /// Returns the content of a secret or config, or its pending content if that is larger.
    fn content(
        &self,
        kind: SecretKind,
        name: &str,
        revision: Option<u64>,
    ) -> Option<SecretContent<'a>> {
        let stored = self.state.secret_by_name(kind, name).map(|secret| SecretContent {
            data: &revision.map_or(&secret.newest, |number| secret.revision(number)).data.0,
            is_templated: secret.spec.templated,
        });
        let coming = self.coming.get(&(kind, name)).copied();
        stored.into_iter().chain(coming).max_by_key(|content| content.data.len())
    }
}

/// The running totals for the stacks being counted.
struct Tally<'a, 'f> {
    counts: &'f dyn Fn(&str) -> bool,
    stacks: Footprints<'a>,
}

impl<'a> Tally<'a, '_> {
    fn of(&mut self, stack: Option<&'a str>) -> Option<&mut Footprint> {
        let stack = stack.filter(|stack| (self.counts)(stack))?;
        Some(self.stacks.entry(stack).or_default())
    }

    fn add(&mut self, stack: Option<&'a str>, kind: Option<Measure>, bytes: impl FnOnce() -> u64) {
        let Some(sum) = self.of(stack) else { return };
        kind.into_iter().for_each(|kind| sum.add(kind, 1));
        sum.add(Measure::StoredBytes, OBJECT_BYTES + bytes());
    }

    /// Adds the stored objects to the footprints. Status is never counted, so a request that only
    /// stops or removes something never increases a footprint.
    fn add_objects(&mut self, state: &'a State) {
        for stack in state.stacks() {
            self.add(Some(&stack.name), Some(Measure::Stacks), || 0);
        }
        for variables in state.all_stack_variables() {
            let kind = state.stack_by_name(&variables.stack).is_none().then_some(Measure::Stacks);
            let content = (&variables.values, &variables.files, &variables.secrets);
            self.add(Some(&variables.stack), kind, || size(codec::encode(&content)));
        }
        for part in state.stack_parts() {
            self.add(Some(&part.stack), coming_kind(state, part), || part_bytes(part));
        }
        for service in state.services() {
            self.add(service.stack(), None, || service_bytes(service));
        }
        for task in state.one_offs() {
            self.add(task.stack(), Some(Measure::OneOffs), || size(codec::encode(&*task.spec)));
        }
        for it in state.networks() {
            self.add(it.stack(), Some(Measure::Networks), || size(codec::encode(&it.spec)));
        }
        for secret in state.secrets() {
            self.add(secret.stack(), Some(Measure::Secrets), || secret_bytes(secret));
        }
        for volume in state.volumes() {
            let settings = (&volume.labels, &volume.policy);
            self.add(volume.stack(), Some(Measure::Volumes), || size(codec::encode(&settings)));
        }
    }

    /// Raises each stack's count of tasks to include those that have not ended yet, because a task
    /// frees its quota only once it has stopped.
    fn raise_to_present_tasks(&mut self, state: &'a State) {
        let mut present = Footprints::new();
        for service in state.services().filter(|it| it.spec.mode != ServiceMode::Global) {
            let Some(stack) = service.stack().filter(|it| (self.counts)(it)) else { continue };
            let tasks = state.tasks_by_service(service.id);
            let unended = tasks.filter(|task| !task.status.state.is_terminal()).count() as u64;
            let wanted = if service.pending_delete { 0 } else { task_count(state, &service.spec) };
            present.entry(stack).or_default().add(Measure::Tasks, unended.max(wanted));
        }
        for (stack, tasks) in present {
            self.stacks.entry(stack).or_default().raise_to(&tasks);
        }
    }
}

fn counted_tasks(state: &State, spec: &ServiceSpec) -> u64 {
    let tasks = task_count(state, spec);
    if spec.mode == ServiceMode::Global { tasks.min(GLOBAL_TASKS_MAX) } else { tasks }
}

/// Returns the measure that a staged deployment part will count towards once it is deployed.
fn coming_kind(state: &State, part: &StackPart) -> Option<Measure> {
    state.version_of(part).filter(|version| version.state == DeploymentState::Preparing)?;
    match &part.item.content {
        Content::Network(it) if state.network_by_name(&it.spec.name).is_none() => {
            Some(Measure::Networks)
        }
        Content::Secret(it) if state.secret_by_name(it.spec.kind, &it.spec.name).is_none() => {
            Some(Measure::Secrets)
        }
        _ => None,
    }
}

/// Returns the counted size of a deployment part. The part records its original size, which is not
/// used once the part's secret has been written and its data dropped.
fn part_bytes(part: &StackPart) -> u64 {
    let has_shrunk =
        matches!(part.item.content, Content::Secret(_)) && !part.item.has_secret_data();
    if has_shrunk { part.item.bytes() } else { part.bytes }
}

/// The bytes that a service uses in the store. They include space for a previous spec, which even
/// scaling down creates.
fn service_bytes(service: &Service) -> u64 {
    let largest = service.specs().map(|spec| size(codec::encode(spec))).max().unwrap_or(0);
    2 * largest + size(codec::encode(&service.history.earlier))
}

fn secret_bytes(secret: &Secret) -> u64 {
    let revisions = secret.older.iter().chain([&secret.newest]);
    size(codec::encode(&secret.spec)) + revisions.map(|it| it.data.0.len() as u64).sum::<u64>()
}

fn size(encoded: Result<Vec<u8>, CodecError>) -> u64 {
    encoded.map_or(VALUE_BYTES_MAX, |bytes| bytes.len()) as u64
}
