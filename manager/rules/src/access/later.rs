//! Authorises the deferred actions that the leader takes for a deployer, long after its request.
//! See docs/explanations/access.md.
//!
//! A deployer controls when a deployment's job ends, when an update fails, and when an image tag
//! moves. So each spec that the leader activates as a result is checked as if the deployer had
//! requested it at that moment. Anything that only admins have changed is not checked further.

use super::spec::{self, Check};
use crate::Failure;
use crate::access::images;
use shoal_model::access::{Access, Role};
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::Stack;
use shoal_model::{IdentityId, Service, ServiceSpec};
use shoal_store::State;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Authorises the leader's deferred actions against one view of the store.
pub struct Later<'a> {
    state: &'a State,
    /// Caches whether each stack is locked. A deployment performs many steps at once, and each lock
    /// check scans the whole stack.
    locks: RefCell<BTreeMap<String, Result<(), Failure>>>,
}

impl<'a> Later<'a> {
    /// Prepares the checks for one view of the store.
    pub const fn new(state: &'a State) -> Self {
        Self { state, locks: RefCell::new(BTreeMap::new()) }
    }

    /// Checks that the author of the stack's deployment may still deploy it.
    pub fn deployment(&self, stack: &Stack) -> Result<(), Failure> {
        self.author_of(stack).map(drop).map_err(not_deployed)
    }

    /// Checks the spec that the stack's deployment gives a service.
    pub fn release(&self, stack: &Stack, spec: &ServiceSpec) -> Result<(), Failure> {
        let Some(access) = self.author_of(stack).map_err(not_deployed)? else { return Ok(()) };
        let mut check = Check::new(self.state, &access, &stack.name);
        if !spec.routes.is_empty() || !spec.endpoint.ports.is_empty() {
            check.inherits(self.replaced_by(stack));
        }
        check.service(spec);
        check.finish().map_err(not_deployed)?;
        let used = &stack.deployment.image_allowances;
        images::check_still_allowed(self.state, &stack.name, spec, used)
            .map_err(|why| not_deployed(Failure::precondition(why)))?;
        self.unlocked(&stack.name).map_err(not_deployed)
    }

    /// Checks an automatic rollback of a service to `spec`, which is the service's version
    /// `number`. That spec does not come from any request.
    ///
    /// A bad release is rolled back even if its author no longer exists. Settings that the release
    /// left unchanged may stay.
    pub(crate) fn rollback(
        &self,
        service: &Service,
        spec: &ServiceSpec,
        number: u64,
    ) -> Result<(), Failure> {
        let Some(stack) = service.stack() else { return Ok(()) };
        let Some(access) = self.changer_since(service, stack, number) else { return Ok(()) };
        let mut spec = spec.clone();
        let is_canary = service.canary().is_some();
        if is_canary {
            // Aborting a canary keeps the stable tasks, which never stopped. So check only the
            // container labels of the old task spec, because they can restore a route.
            let labels = std::mem::take(&mut spec.task.container.labels);
            spec.task.clone_from(&service.spec.task);
            spec.task.container.labels = labels;
        }
        let mut check = Check::new(self.state, &access, stack);
        check.rollback(&service.spec, &spec);
        check.finish().map_err(not_rolled_back)?;
        // Skip the lock check after an admin's update, since that update may be what locks the
        // stack.
        if is_canary || service.history.deployer.is_none() {
            return Ok(());
        }
        self.unlocked(stack).map_err(not_rolled_back)
    }

    /// Checks that the service's canary may be promoted automatically.
    pub(crate) fn promotion(&self, service: &Service) -> Result<(), Failure> {
        let Some(stack) = self.confined_stack(service) else { return Ok(()) };
        self.rights_in(service.history.deployer, stack)?;
        self.unlocked(stack)
    }

    /// Checks that the service may be updated to the image that its tag currently points to.
    /// Automatic image updates are a service setting, so, like a schedule, they outlive their
    /// author.
    pub fn new_image(&self, service: &Service) -> Result<(), Failure> {
        self.confined_stack(service).map_or(Ok(()), |stack| self.unlocked(stack))
    }

    /// Returns the service's stack if a non-admin wrote the service's spec.
    pub fn confined_stack<'s>(&self, service: &'s Service) -> Option<&'s str> {
        let is_confined = !self.rights(Some(service.history.deployer?)).is_admin();
        service.stack().filter(|_| is_confined)
    }

    /// Whether part of the service's spec may come from a deployer. An admin who changes one
    /// setting keeps the others without reviewing them.
    pub fn has_deployers_settings(&self, service: &Service) -> bool {
        service.stack().is_some_and(|stack| self.changer_since(service, stack, 0).is_some())
    }

    /// Returns the current rights of the author of the stack's deployment, or `None` if the author
    /// is an admin.
    fn author_of(&self, stack: &Stack) -> Result<Option<Access>, Failure> {
        if !stack.deployment.is_confined {
            return Ok(None);
        }
        let id = stack.deployment.author.as_ref().and_then(|author| author.deployer);
        Ok(Some(self.rights_in(id, &stack.name)?).filter(|access| !access.is_admin()))
    }

    /// Returns the current rights of the last deployer who changed the service since its version
    /// `number`, or `None` if only admins changed it.
    fn changer_since(&self, service: &Service, stack: &str, number: u64) -> Option<Access> {
        let history = &service.history;
        let since = || history.earlier.iter().filter(|version| version.number > number);
        let earlier = || since().rev().find_map(|version| version.author.as_ref()?.deployer);
        let id = history.deployer.or_else(earlier);
        // If versions are missing from the service's history, assume that a deployer may have
        // written them: a deployer can make a version so large that it is dropped.
        let may_be_forgotten = || {
            let deploys = |access: Access| access.role_in(Some(stack)) == Some(Role::Deployer);
            (since().count() as u64) < history.replaced.saturating_sub(number)
                && self.state.identities().any(|identity| deploys(identity.access()))
        };
        (id.is_some() || may_be_forgotten())
            .then(|| self.rights(id))
            .filter(|access| !access.is_admin())
    }

    /// Returns the rights of an identity. Only its grants are considered, because logins and tokens
    /// can expire during a healthy deployment. A deleted identity has no rights.
    fn rights(&self, id: Option<IdentityId>) -> Access {
        let identity = id.and_then(|id| self.state.identity(id));
        identity.map_or_else(Access::stranger, |identity| identity.access())
    }

    /// Like [`Self::rights`], but fails unless the rights include deploying the stack.
    fn rights_in(&self, id: Option<IdentityId>, stack: &str) -> Result<Access, Failure> {
        let access = self.rights(id);
        if access.role_in(Some(stack)) >= Some(Role::Deployer) {
            return Ok(access);
        }
        let message = format!(
            "the user who made this change was removed, or is no longer a deployer of stack \
                 `{stack}`"
        );
        Err(Failure::new(ErrorCode::PermissionDenied, message))
    }

    /// Returns the specs that the deployment has replaced or pruned. Their routes and ports may
    /// move to another service in the deployment.
    fn replaced_by(&self, stack: &Stack) -> Vec<&'a ServiceSpec> {
        let state = self.state;
        let changed = stack.deployment.members.iter().filter_map(|member| {
            let number = member.change?.returns_to?;
            let earlier = &state.service(member.id?)?.history.earlier;
            Some(&*earlier.iter().find(|version| version.number == number)?.spec)
        });
        let own = state.services_of_stack(&stack.name).into_iter();
        let pruned = own.filter(|service| service.pending_delete).map(|service| &service.spec);
        changed.chain(pruned).collect()
    }

    fn unlocked(&self, stack: &str) -> Result<(), Failure> {
        let mut locks = self.locks.borrow_mut();
        locks.entry(stack.to_owned()).or_insert_with(|| spec::unlocked(self.state, stack)).clone()
    }
}

/// Keeps only the first line of a failure, because a status holds only one refusal.
fn first_line(Failure { error, .. }: Failure) -> Failure {
    Failure::new(error.code, error.message.lines().next().unwrap_or_default())
}

/// Returns the failure for a refused rollback. It suggests no command to force the rollback,
/// because an admin would paste it and so do exactly what was just prevented.
fn not_rolled_back(failure: Failure) -> Failure {
    let why = first_line(failure).error.message;
    Failure::precondition(format!(
        "{why}; don't force the rollback; deploy a corrected version instead (as an admin if the \
         stack is locked)"
    ))
}

fn not_deployed(failure: Failure) -> Failure {
    let error = first_line(failure).error;
    let message = format!("not deployed: {}; fix this problem and deploy again", error.message);
    Failure::new(error.code, message)
}
