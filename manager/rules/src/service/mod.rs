//! The writes that create, update, roll back and remove a service, and the checks that can reject
//! them.

pub(crate) mod canary;
pub mod network;
pub mod one_off;
pub mod progress;
pub mod secret;

use super::data::volumes::{namesakes, protection, writers};
use super::orchestrator::rollback;
use super::task::{defaults, expansion};
use super::validate::{self, preview};
use super::{Failure, allocator};
use shoal_model::access::allowance::Allowed;
use shoal_model::cluster::LEASE_MARGIN_MS;
use shoal_model::cluster::level;
use shoal_model::image::reference::Reference;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::primitives::schedule::Runs;
use shoal_model::rpc::ErrorCode;
use shoal_model::service::UpdateStatus;
use shoal_model::service::history::{History, Rollout};
use shoal_model::spec::placement::Rebalance;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Meta, Service, ServiceId, ServiceSpec, Timestamp, is_named_after};
use shoal_store::State;
use std::sync::Arc;

/// The action that stores a changed service.
pub fn written(service: Service) -> StoreAction {
    StoreAction::Update(Object::Service(Box::new(service)))
}

/// The specs of the services that these actions write.
pub fn written_specs(actions: &[StoreAction]) -> impl Iterator<Item = &ServiceSpec> {
    actions.iter().filter_map(|action| match action {
        StoreAction::Create(Object::Service(service))
        | StoreAction::Update(Object::Service(service)) => Some(&service.spec),
        _ => None,
    })
}

/// Gives each new version of a service in these actions the number of its stack's version.
pub(crate) fn number_new_specs(state: &State, actions: &mut [StoreAction], number: u64) {
    for action in
        actions.iter_mut().filter(|_| state.feature_level() >= shoal_model::cluster::level::V0_3)
    {
        if let StoreAction::Create(Object::Service(new)) | StoreAction::Update(Object::Service(new)) =
            action
            && state.service(new.id).is_none_or(|old| old.history.replaced != new.history.replaced)
        {
            new.history.number_in_stack = Some(number);
        }
    }
}

/// Marks the service as being removed.
pub fn removal(stored: &Service) -> StoreAction {
    written(Service { pending_delete: true, ..stored.clone() })
}

/// The actions that give a service a spec whose secrets are pinned.
pub fn update(
    state: &State,
    stored: &Service,
    spec: ServiceSpec,
    rollback: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let spec = if rollback { protection::for_rollback(state, &spec) } else { spec };
    check_update(state, stored, &spec)?;
    let defaults = defaults::after_change(state, stored, &spec, rollback);
    let moves_port = defaults::moves_port(state, stored, &spec, defaults);
    let replaces = moves_port || replaces_tasks(&stored.spec, &spec);
    let ends = canary::ended_by(state, stored, &spec, rollback, replaces)?;
    let is_forced = spec.task.force_update > stored.spec.task.force_update;
    let mut service = Service { defaults, ..with_spec(stored, spec, replaces, now) };
    // If the rollback only undoes a change that replaced no task, an unfinished update continues as
    // an update.
    if rollback && (replaces || stored.unfinished_update().is_none()) {
        mark_rollback(&mut service);
    } else if !rollback && is_forced && service.spec.schedule.is_some() {
        // A forced update runs a scheduled job, because the Docker CLI has no other way to request
        // a run.
        let request = service.spec.task.force_update;
        request_run(&mut service, request, now)?;
    }
    let mut actions = allocator::service::fill(state, &mut service)?;
    actions.push(written(service));
    actions.extend(ends);
    Ok(actions)
}

/// Like [`update`], but pauses the update at a canary that gets `percent` of the requests.
pub fn try_out(
    state: &State,
    stored: &Service,
    spec: ServiceSpec,
    percent: u8,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    check_update(state, stored, &spec)?;
    let status = canary::status(state, stored, &spec, percent, now)?;
    let defaults = defaults::of_deployment(state, &spec);
    let mut service =
        Service { update_status: Some(status), defaults, ..changed(stored, spec, now) };
    let mut actions = allocator::service::fill(state, &mut service)?;
    actions.push(written(service));
    Ok(actions)
}

/// Returns the actions that roll a service back to `spec` together with its stack. `rollout` is
/// recorded in the history as the outcome of the abandoned version, so that no later rollback
/// returns to it.
pub(crate) fn take_back(
    state: &State,
    stored: &Service,
    spec: ServiceSpec,
    rollout: Rollout,
    message: String,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let spec = protection::for_rollback(state, &spec);
    if spec == stored.spec {
        return Ok(Vec::new());
    }
    check_update(state, stored, &spec)?;
    let mut service = changed(stored, spec, now);
    let left_number = stored.history.replaced + 1;
    if let Some(left) = service.history.earlier.last_mut().filter(|last| last.number == left_number)
    {
        left.rollout = rollout;
    }
    service.previous_spec = None;
    // A job has no rolling updates, so it needs no update status. Its next run uses the restored
    // spec.
    if service.spec.job.is_none() {
        service.update_status = Some(UpdateStatus::rolling_back(now, message));
    }
    let mut actions = allocator::service::fill(state, &mut service)?;
    actions.push(written(service));
    actions.extend(canary::task_ends(state, stored));
    Ok(actions)
}

/// Rejects a name that another stack's `forward-auth` refers to. A deployer's route may refer to a
/// service in its stack that does not exist yet. Anyone who created a service with that name
/// outside the stack could then respond to the route's clients.
fn refuse_awaited_name(state: &State, stack: Option<&str>, name: &str) -> Result<(), Failure> {
    // Skip the check below feature level `V0_2`, which has neither deployers nor exceptions.
    let ends = name.match_indices('_').filter(|_| state.feature_level() >= level::V0_2);
    let splits = ends.map(|(end, _)| (&name[..end], &name[end + 1..]));
    for (other, short_name) in splits.filter(|(other, _)| Some(*other) != stack) {
        let services = state.services_of_stack(other).into_iter();
        let routes = services.flat_map(Service::specs).flat_map(|spec| &spec.routes);
        let asked = routes.filter_map(|route| Some(&route.options.forward_auth.as_ref()?.service));
        let entry = asked
            .filter(|asked| {
                is_named_after(asked, other) && [name, short_name].contains(&asked.as_str())
            })
            .map(|asked| Allowed::ForwardAuth(asked.clone()))
            .find(|entry| !state.allowed_to(other).any(|allowed| allowed == entry));
        if let Some(entry) = entry {
            return Err(Failure::precondition(format!(
                "`Name`: a route of stack `{other}` would send its clients' requests to `{name}`: \
                 choose another name; if this is intended, an admin can run `shoal stack allow \
                 {other} {entry}`"
            )));
        }
    }
    Ok(())
}

fn check_update(state: &State, stored: &Service, spec: &ServiceSpec) -> Result<(), Failure> {
    validate::service(spec, down_limit_min(state))?;
    check_change(&stored.spec, spec)?;
    preview::check_member(state, stored.stack(), spec)?;
    namesakes::check(state, stored.stack(), spec)?;
    validate::near_rules(state, spec)?;
    check_networks(state, spec)?;
    validate::declared_repositories(state, spec)?;
    writers::check(state, spec).map_err(Failure::precondition)?;
    check_size(state, spec)?;
    validate::task_files(state, spec, None)?;
    Ok(())
}

/// Requests a run of a scheduled job. The orchestrator starts it.
pub(crate) fn request_run(
    service: &mut Service,
    request: u64,
    now: Timestamp,
) -> Result<(), Failure> {
    let name = &service.spec.name;
    let Some(schedule) = &service.spec.schedule else {
        return Err(Failure::precondition(format!(
            "service `{name}` has no schedule: use `shoal svc update --force {name}` to run it \
             again"
        )));
    };
    if service.runs.is_busy(schedule.overlap) {
        return Err(Failure::precondition(format!(
            "job `{name}` has a run that has not ended: wait for it, or let new runs replace it \
             with `shoal svc update --overlap replace {name}`"
        )));
    }
    service.runs.add(now, Some(request), schedule.overlap);
    Ok(())
}

/// The actions that create a service; none if it already exists.
pub fn creation(
    state: &State,
    id: ServiceId,
    spec: &ServiceSpec,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if let Some(stored) = state.service(id) {
        if stored.spec == pinned(state, spec, Some(&stored.spec)) && !stored.pending_delete {
            return Ok(Vec::new());
        }
        let message = format!("service id `{id}` belongs to service `{}`", stored.spec.name);
        return Err(Failure::new(ErrorCode::AlreadyExists, message));
    }
    validate::service(spec, down_limit_min(state))?;
    refuse_taken_name(state, id, &spec.name)?;
    let stack = spec.labels.get(STACK_LABEL).map(String::as_str);
    preview::check_member(state, stack, spec)?;
    namesakes::check(state, stack, spec)?;
    refuse_awaited_name(state, stack, &spec.name)?;
    validate::near_rules(state, spec)?;
    check_networks(state, spec)?;
    validate::declared_repositories(state, spec)?;
    writers::check(state, spec).map_err(Failure::precondition)?;
    check_size(state, spec)?;
    let spec = pinned(state, spec, None);
    validate::task_files(state, &spec, None)?;
    let handled_until = spec.schedule.as_ref().map(|_| now).unwrap_or_default();
    let mut service = Service {
        id,
        meta: Meta::default(),
        defaults: defaults::of_deployment(state, &spec),
        spec,
        previous_spec: None,
        vips: Vec::new(),
        ports: Vec::new(),
        spec_version: 1,
        update_status: None,
        pending_delete: false,
        rebalance: Rebalance::default(),
        rerun_at: None,
        automation: Default::default(),
        history: History::default(),
        runs: Runs { handled_until, log: Vec::new() },
        stack: Default::default(),
        may_share_volumes: false,
    };
    let mut actions = allocator::service::fill(state, &mut service)?;
    actions.push(StoreAction::Create(Object::Service(Box::new(service))));
    Ok(actions)
}

/// Returns the spec with each secret pinned to a revision. The revisions in `before` are kept, so
/// that scaling does not undo a rollback. A new run of a one-off job gets the newest revision. So
/// do `--force` and a changed cron job, unless a job or an update has failed with that revision. An
/// autoscaled service keeps its replica count.
pub fn pinned(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> ServiceSpec {
    let pin = |kept: Option<&ServiceSpec>| {
        let mut spec = spec.clone();
        spec.keep_autoscaled_replicas(before);
        // Below feature level `V0_2` the store would drop the flags that say which update settings
        // were set explicitly, and the same spec would then look new each time. So the flags are
        // dropped here.
        if state.feature_level() < level::V0_2 {
            (spec.update, spec.rollback) = (spec.update.unstated(), spec.rollback.unstated());
        }
        // Docker's client turns `nginx` into `nginx:latest` with every update. That must not
        // replace the tasks.
        let image = |spec: &ServiceSpec| Reference::parse(&spec.task.container.image).ok();
        if let Some(old) = before.filter(|old| image(old).is_some() && image(old) == image(&spec)) {
            spec.task.container.image.clone_from(&old.task.container.image);
        }
        // The request may have come through a machine without tzdata, so the stored rules of the
        // time zone are kept.
        if let Some((new, old)) =
            spec.schedule.as_mut().zip(before.and_then(|spec| spec.schedule.as_ref()))
            && new.zone.name == old.zone.name
            && !new.zone.is_known()
        {
            new.zone.clone_from(&old.zone);
        }
        for used in &mut spec.task.container.secrets {
            // Look up the id of a variable's secret, because a request identifies it only by name.
            if used.is_variable
                && let Some(secret) = state.secret_by_name(used.kind, &used.name)
            {
                used.id = secret.id;
            }
            let newest = state.secret(used.id).map_or(0, |secret| secret.newest.number);
            used.revision = kept.and_then(|kept| kept.task.revision_of(used.id)).unwrap_or(newest);
        }
        // Clients differ in the empty objects that they send. That alone does not make a new
        // version.
        if let Some(old) = before
            && (ServiceSpec { omitted: old.omitted, ..spec.clone() }) == *old
        {
            return old.clone();
        }
        spec
    };
    let kept = pin(before);
    let renews = before.is_some_and(|old| {
        old.task.force_update < spec.task.force_update
            || (spec.job.is_some() && replaces_tasks(old, &kept))
    });
    if !renews {
        return kept;
    }
    let mut renewed = pin(None);
    let pairs = renewed.task.container.secrets.iter_mut().zip(&kept.task.container.secrets);
    let is_one_off = spec.job.is_some() && spec.schedule.is_none();
    for (used, held) in pairs {
        if !is_one_off && rollback::lacks_doubtful_data(state, held) {
            used.revision = held.revision;
        }
    }
    renewed
}

fn check_size(state: &State, spec: &ServiceSpec) -> Result<(), Failure> {
    let refuse = |why| Failure::invalid(format!("`TaskTemplate`: {why}"));
    expansion::own_bytes(state, spec).map(drop).map_err(refuse)
}

/// Checks the routes, and that the networks exist and are user-defined.
fn check_networks(state: &State, spec: &ServiceSpec) -> Result<(), Failure> {
    validate::routes(state, spec)?;
    super::access::port::check_service(state, spec)?;
    let removed = state.cluster().is_some_and(|cluster| cluster.spec.manual_ingress);
    let is_routed_only = spec.needs_ingress_network() && !spec.endpoint.has_ingress_ports();
    if is_routed_only && removed && state.ingress_network().is_none() {
        return Err(Failure::precondition(
            "`Routes`: no ingress network is present: create one with `shoal network create -d \
             overlay --ingress ingress`, or give the service a network",
        ));
    }
    if spec.endpoint.has_ingress_ports() && removed && state.ingress_network().is_none() {
        return Err(Failure::precondition(
            "`EndpointSpec.Ports`: no ingress network is present: create one with `shoal network \
             create -d overlay --ingress ingress`, or publish with `mode=host`",
        ));
    }
    for local in &spec.task.local_networks {
        let stored = state
            .network(local.network_id)
            .map(|network| (&network.spec.name, network.spec.local.as_ref()));
        if stored != Some((&local.name, Some(&local.definition))) {
            return Err(Failure::not_found("network", &local.name));
        }
    }
    for (place, attachment) in spec.task.networks.iter().enumerate() {
        let field = format!("TaskTemplate.Networks[{place}].Target");
        let id = attachment.network_id;
        let Some(network) = state.network(id) else {
            let message = format!("`{field}`: network `{id}` does not exist");
            return Err(Failure::new(ErrorCode::NotFound, message));
        };
        if network.spec.local.is_some() {
            return Err(Failure::invalid(format!(
                "`{field}`: `{}` is not an overlay network",
                network.spec.name
            )));
        }
        if network.spec.ingress {
            return Err(Failure::invalid(format!(
                "`{field}`: `{}` carries published ports only: create a network (`shoal network \
                 create`) and use that instead",
                network.spec.name
            )));
        }
    }
    Ok(())
}

/// The service, unless it is being removed.
pub fn live_service(state: &State, id: ServiceId) -> Result<&Arc<Service>, Failure> {
    state
        .service(id)
        .filter(|service| !service.pending_delete)
        .ok_or_else(|| Failure::not_found("service", id))
}

fn refuse_taken_name(state: &State, id: ServiceId, name: &str) -> Result<(), Failure> {
    match state.service_by_name(name) {
        Some(holder) if holder.id != id => Err(Failure::new(
            ErrorCode::AlreadyExists,
            format!(
                "`Name`: service {name} already exists, as `{}`: choose another name, or update \
                 or remove that service",
                holder.id
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

/// Returns the spec `old` of an earlier version, adjusted for a rollback. A secret returns to its
/// old revision only if that revision's data is still stored.
pub(crate) fn revived(state: &State, stored: &Service, old: &ServiceSpec) -> ServiceSpec {
    let mut spec = pinned(state, old, Some(&stored.spec));
    for (used, then) in spec.task.container.secrets.iter_mut().zip(&old.task.container.secrets) {
        if state.may_keep_revision(stored, used.id, then.revision) {
            used.revision = then.revision;
        }
    }
    spec
}

/// The spec that a rollback returns to. `is_strict` is as in [`Service::rollback_spec`].
pub fn previous_spec(stored: &Service, is_strict: bool) -> Result<ServiceSpec, Failure> {
    let name = &stored.spec.name;
    let status = stored.update_status.as_ref();
    let why = match status.filter(|status| status.state.is_rollback()) {
        Some(status) => format!("it is already running that spec ({})", status.message),
        None if stored.was_scaled_last() => format!(
            "scaling does not create a version, so change the replicas with `shoal svc scale {name}=REPLICAS`"
        ),
        None => "it has never been updated".to_owned(),
    };
    stored.rollback_spec(is_strict).ok_or_else(|| {
        Failure::precondition(format!(
            "service `{name}` has no previous spec to roll back to: {why}"
        ))
    })
}

/// Checks that an update changes neither the service's name nor its mode.
fn check_change(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Failure> {
    if old.name != new.name {
        return Err(Failure::invalid(format!(
            "`Name`: `{}`: a service can't be renamed (it is `{}`): create a new one",
            new.name, old.name
        )));
    }
    if old.schedule.is_some() != new.schedule.is_some() {
        return Err(Failure::invalid(
            "`Labels.shoal.schedule`: a service can't gain or lose its schedule: create a new one, \
             or suspend it with `--schedule @never`",
        ));
    }
    let old = old.mode_name();
    let new = new.mode_name();
    if old != new {
        return Err(Failure::invalid(format!(
            "`Mode`: a service can't change between {old} and {new}: create a new one"
        )));
    }
    Ok(())
}

/// Whether the change makes the running tasks out of date, because it changes their spec, the ports
/// that they publish, or what their node does without managers. A job also runs again when it is
/// scaled.
fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    // A task gets its addresses only when it is placed, so it must be replaced if it now needs an
    // ingress address.
    let gains_address =
        old.task.networks.is_empty() && !old.needs_ingress_network() && new.needs_ingress_network();
    old.task != new.task
        || gains_address
        || old.endpoint.ports != new.endpoint.ports
        || old.effective_on_partition() != new.effective_on_partition()
        || (new.job.is_some() && old.mode != new.mode)
}

/// Returns the service with its new spec. The task version counter is incremented only when tasks
/// are replaced.
pub(crate) fn changed(stored: &Service, spec: ServiceSpec, now: Timestamp) -> Service {
    let replaces = replaces_tasks(&stored.spec, &spec);
    with_spec(stored, spec, replaces, now)
}

/// `replaces` says whether the running tasks are out of date. A scheduled job's running tasks
/// finish with their old spec.
fn with_spec(stored: &Service, spec: ServiceSpec, replaces: bool, now: Timestamp) -> Service {
    let replaces_tasks = spec.schedule.is_none() && replaces;
    let mut service = stored.clone();
    let [old_times, new_times] = [&stored.spec, &spec]
        .map(|it| it.schedule.as_ref().map(|schedule| (&schedule.times, &schedule.zone.name)));
    if old_times != new_times {
        // Start a new schedule from now, so that its past times don't count as missed runs.
        service.runs.handled_until = service.runs.handled_until.max(now);
    }
    if stored.spec != spec {
        service.previous_spec = Some(Box::new(service.set_spec(spec, false, now)));
    }
    service.history.is_rollback |= service.history.replaced == stored.history.replaced
        && stored.update_status.as_ref().is_some_and(|status| status.state.is_rollback());
    // Any change resumes an update that a failure has paused, and clears the status of an update
    // that has ended.
    let is_paused = |status: &UpdateStatus| status.state.is_paused() && !status.held;
    if replaces_tasks && service.spec.job.is_some() {
        service.rerun_at = Some(now);
    } else if replaces_tasks || stored.update_status.as_ref().is_some_and(is_paused) {
        service.update_status = Some(UpdateStatus::updating(now));
    } else {
        service.update_status.take_if(|status| !status.state.is_moving() && !status.held);
    }
    if replaces_tasks {
        service.spec_version = service.spec_version.saturating_add(1);
        // Forget a failed rebalancing move, because it says nothing about the new tasks.
        service.rebalance.failure = None;
    }
    service
}

/// Marks the update in progress as a rollback that the user requested.
fn mark_rollback(service: &mut Service) {
    let asked = "rollback requested by the user".to_owned();
    service.update_status = service
        .update_status
        .take()
        .map(|status| UpdateStatus::rolling_back(status.started_at, asked));
}

/// The lowest node timeout that the cluster itself could have.
fn down_limit_min(state: &State) -> u64 {
    state.cluster().map_or(0, |cluster| cluster.spec.lease_ms.saturating_add(LEASE_MARGIN_MS))
}
