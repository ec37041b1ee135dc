//! Authorises a deployer's requests about services, tasks, networks and secrets.

use super::sight::{Sight, id_taken, name_taken, needs_admin};
use super::spec::{self, Check};
use crate::Failure;
use shoal_model::access::Role;
use shoal_model::control::Steering;
use shoal_model::control::request::{
    CreateNetwork, CreateOneOff, CreateSecret, CreateService, PlanChanges, SteerService,
    UpdateSecret, UpdateService,
};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::rpc::ErrorCode;
use shoal_model::service::history;
use shoal_model::{Labels, RecordedStack, Secret, Service, ServiceId, ServiceSpec, TaskId};
use shoal_store::State;
use std::collections::btree_map::{BTreeMap, Entry};

impl<'a> Sight<'a> {
    /// Checks that the caller may change a stack's objects and exec into its tasks, and returns the
    /// stack's name.
    pub(super) fn open(self, stack: Option<&str>) -> Result<&str, Failure> {
        let stack = self.deployed(stack)?;
        spec::unlocked(self.state, stack)?;
        Ok(stack)
    }

    fn deployed(self, stack: Option<&str>) -> Result<&str, Failure> {
        self.require_deployer(stack)?;
        stack.ok_or_else(|| needs_admin("the object belongs to no stack"))
    }

    /// Like [`Self::open`], for the stack specified in a new object's labels.
    fn open_asked<'s>(self, kind: &str, labels: &'s Labels) -> Result<&'s str, Failure> {
        self.open(Some(self.asked(kind, labels)?))
    }

    fn asked<'s>(self, kind: &str, labels: &'s Labels) -> Result<&'s str, Failure> {
        self.require_anywhere(Role::Deployer)?;
        let Some(stack) = RecordedStack::asked_by(labels) else {
            let message = format!(
                "permission denied: a {kind} outside of a stack needs the role `admin`: deploy it with a stack, or add \
                 `--label {STACK_LABEL}=STACK`"
            );
            return Err(Failure::new(ErrorCode::PermissionDenied, message));
        };
        self.require(Role::Deployer, Some(stack))?;
        Ok(stack)
    }

    /// Checks the specs supplied by `list` against what a deployer of the stack may set.
    pub(super) fn check(
        self,
        stack: &'a str,
        list: impl FnOnce(&mut Check<'a>),
    ) -> Result<(), Failure> {
        let mut check = Check::new(self.state, self.access, stack);
        list(&mut check);
        check.finish()
    }
}

/// Holds one check per stack for a request with many objects, so that access to a stack is verified
/// once instead of for every object.
struct Checks<'a> {
    sight: Sight<'a>,
    by_stack: BTreeMap<&'a str, Check<'a>>,
}

impl<'a> Checks<'a> {
    const fn new(sight: Sight<'a>) -> Self {
        Self { sight, by_stack: BTreeMap::new() }
    }

    /// Like [`Sight::open`], but also returns the stack's `Check`.
    fn open(&mut self, stack: Option<&'a str>) -> Result<(&'a str, &mut Check<'a>), Failure> {
        let sight = self.sight;
        let stack = sight.deployed(stack)?;
        let check = match self.by_stack.entry(stack) {
            Entry::Occupied(opened) => opened.into_mut(),
            Entry::Vacant(new) => {
                sight.open(Some(stack))?;
                new.insert(Check::new(sight.state, sight.access, stack))
            }
        };
        Ok((stack, check))
    }

    fn open_services(&mut self, ids: &[ServiceId]) -> Result<(), Failure> {
        let sight = self.sight;
        ids.iter().try_for_each(|id| self.open(sight.service(*id)?.stack()).map(drop))
    }

    /// Checks a service spec, whether or not a service with its name exists. Returns that service's
    /// stack.
    fn service(&mut self, spec: &'a ServiceSpec) -> Result<&'a str, Failure> {
        let sight = self.sight;
        let holder = sight.state.service_by_name(&spec.name).map(|stored| stored.stack());
        let visible = holder.filter(|stack| sight.sees(*stack));
        let (stack, check) = self.open(match visible {
            Some(stack) => stack,
            None => Some(sight.asked("service", &spec.labels)?),
        })?;
        if holder.is_some() && visible.is_none() {
            // Check the spec first, so that a spec that would be rejected anyway does not reveal
            // whether its name is taken.
            sight.check(stack, |check| check.service(spec))?;
            return Err(name_taken("service", &spec.name));
        }
        check.service(spec);
        Ok(stack)
    }

    fn finish(self) -> Result<(), Failure> {
        self.by_stack.into_values().try_for_each(Check::finish)
    }
}

pub(super) fn create_service(sight: Sight<'_>, request: &CreateService) -> Result<(), Failure> {
    let stack = sight.open_asked("service", &request.spec.labels)?;
    sight.check(stack, |check| check.service(&request.spec))?;
    check_id(sight.state.service(request.id).map(|stored| stored.stack()), stack, request.id)
}

pub(super) fn review_service(sight: Sight<'_>, spec: &ServiceSpec) -> Result<(), Failure> {
    let mut checks = Checks::new(sight);
    checks.service(spec)?;
    checks.finish()
}

pub(super) fn update_service(sight: Sight<'_>, request: &UpdateService) -> Result<(), Failure> {
    let stored = sight.service(request.id)?;
    let previous = stored.rollback_spec(request.is_strict);
    let wanted = if request.rollback { previous.as_ref() } else { Some(&*request.spec) };
    change_service(sight, stored, wanted)
}

pub(super) fn steer(sight: Sight<'_>, request: &SteerService) -> Result<(), Failure> {
    let stored = sight.service(request.id)?;
    let wanted = match request.steering {
        Steering::Abort => stored
            .history
            .last_completed()
            .map(|version| history::restored(&version.spec, &stored.spec)),
        Steering::RollBackTo(number) => revived(stored, number),
        Steering::Pause | Steering::Resume | Steering::Promote | Steering::Run { .. } => None,
    };
    change_service(sight, stored, wanted.as_ref())
}

/// Returns the spec that a service gets when rolled back to version `number`, or `None` if that
/// version is not kept.
fn revived(service: &Service, number: u64) -> Option<ServiceSpec> {
    let version = service.version_shown_as(number)?;
    Some(history::restored(&version.spec, &service.spec))
}

/// Checks that the caller may change the `stored` service. `wanted` is the service's new spec, if
/// the change sets one.
fn change_service(
    sight: Sight<'_>,
    stored: &Service,
    wanted: Option<&ServiceSpec>,
) -> Result<(), Failure> {
    let stack = sight.open(stored.stack())?;
    sight.check(stack, |check| wanted.into_iter().for_each(|spec| check.service(spec)))
}

pub(super) fn open_service(sight: Sight<'_>, id: ServiceId) -> Result<(), Failure> {
    sight.open(sight.service(id)?.stack()).map(drop)
}

/// Authorises a rebalance request. If no service is given, the request applies to the whole
/// cluster.
pub(super) fn rebalance(sight: Sight<'_>, ids: &[ServiceId]) -> Result<(), Failure> {
    if ids.is_empty() {
        return Err(needs_admin("a rebalance without service names affects the whole cluster"));
    }
    Checks::new(sight).open_services(ids)
}

/// Checks that the caller may access a task's container. A task may be older than its service's
/// spec, so the task's own spec is checked too.
pub(super) fn enter(sight: Sight<'_>, id: TaskId) -> Result<(), Failure> {
    let task = sight.task(id)?;
    spec::enterable(sight.state, sight.deployed(task.stack())?, task)
}

pub(super) fn create_one_off(sight: Sight<'_>, request: &CreateOneOff) -> Result<(), Failure> {
    let stored = sight.service(request.service_id)?;
    let stack = sight.open(stored.stack())?;
    sight.check(stack, |check| check.one_off(&request.spec))?;
    check_id(sight.state.task(request.id).map(|task| task.stack()), stack, request.id)
}

pub(super) fn create_network(sight: Sight<'_>, request: &CreateNetwork) -> Result<(), Failure> {
    let stack = sight.open_asked("network", &request.spec.labels)?;
    sight.check(stack, |check| check.network(request.id, &request.spec))?;
    check_id(sight.state.network(request.id).map(|stored| stored.stack()), stack, request.id)
}

pub(super) fn create_secret(sight: Sight<'_>, request: &CreateSecret) -> Result<(), Failure> {
    let stack = sight.open_asked(request.spec.kind.as_str(), &request.spec.labels)?;
    sight.check(stack, |check| check.secret(&request.spec))?;
    check_id(sight.state.secret(request.id).map(|stored| stored.stack()), stack, request.id)
}

pub(super) fn update_secret(sight: Sight<'_>, request: &UpdateSecret) -> Result<(), Failure> {
    let stack = open_secret(sight, sight.secret(request.id)?)?;
    sight.check(stack, |check| check.secret(&request.spec))
}

/// Checks that the caller may change or remove a secret, and returns its stack.
pub(super) fn open_secret<'a>(sight: Sight<'a>, stored: &'a Secret) -> Result<&'a str, Failure> {
    let stack = sight.open(stored.stack())?;
    sight.check(stack, |check| check.secret(&stored.spec))?;
    refuse_shared_secret(sight.state, stored)?;
    Ok(stack)
}

/// Refuses a secret or config that is also used outside its stack, because new data would reach
/// tasks and routes that don't belong to the stack.
pub(crate) fn refuse_shared_secret(state: &State, secret: &Secret) -> Result<(), Failure> {
    let is_outside = |service: &Service| service.stack() != secret.stack();
    if state.secret_users(secret.id).any(is_outside)
        || state.route_secret_users(secret).any(|route| is_outside(route.service))
    {
        let spec = &secret.spec;
        let why = format!("{} `{}` is also used outside of its stack", spec.kind, spec.name);
        return Err(needs_admin(why));
    }
    Ok(())
}

/// Authorises a request for a plan. A plan reveals the old and new specs, so it requires the same
/// rights as the change itself.
pub(super) fn plan(sight: Sight<'_>, request: &PlanChanges) -> Result<(), Failure> {
    let PlanChanges { remove, networks, secrets, services, roll_back, roll_back_to } = request;
    sight.require_anywhere(Role::Deployer)?;
    // The services may refer to networks and secrets declared in the same plan.
    let mut checks = Checks::new(sight);
    checks.open_services(remove)?;
    for id in roll_back {
        let stored = sight.service(*id)?;
        let wanted = match roll_back_to {
            Some(number) => revived(stored, *number),
            None => stored.rollback_spec(true),
        };
        let (_, check) = checks.open(stored.stack())?;
        wanted.iter().for_each(|spec| check.service(spec));
    }
    let state = sight.state;
    for new in networks {
        let (stack, check) = checks.open(Some(sight.asked("network", &new.spec.labels)?))?;
        check_id(state.network(new.id).map(|stored| stored.stack()), stack, new.id)?;
        check.network(new.id, &new.spec);
    }
    for new in secrets {
        let asked = sight.asked(new.spec.kind.as_str(), &new.spec.labels)?;
        let (stack, check) = checks.open(Some(asked))?;
        check_id(state.secret(new.id).map(|stored| stored.stack()), stack, new.id)?;
        check.secret(&new.spec);
    }
    for new in services {
        let stack = checks.service(&new.spec)?;
        check_id(state.service(new.id).map(|stored| stored.stack()), stack, new.id)?;
    }
    checks.finish()
}

/// Checks that a caller-chosen id is unused or belongs to an object in `stack`, because a handler
/// treats an existing object with that id as the result of an earlier attempt. `holder` is the
/// stack of the existing object, if there is one.
fn check_id(
    holder: Option<Option<&str>>,
    stack: &str,
    id: impl std::fmt::Display,
) -> Result<(), Failure> {
    if holder.is_none_or(|holder| holder == Some(stack)) { Ok(()) } else { Err(id_taken(id)) }
}
