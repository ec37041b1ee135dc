//! Authorises the deferred actions that the leader takes for a deployer, long after its request.
//! See docs/explanations/access.md.
//!
//! A deployer chooses when a job of its deployment ends, when its update fails, and when its tag
//! moves. So each spec that the leader then makes current is checked as if the deployer asked for
//! it at that moment. Nothing here looks further at what only admins have changed.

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

/// Checks the steps that the leader takes from one state.
pub struct Later<'a> {
    state: &'a State,
    /// Caches whether each stack is locked. A deployment takes many steps at once, and finding a
    /// lock looks at the whole stack.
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

    /// Checks `spec`, with which a service returns to its version `number` although no request
    /// names that spec.
    ///
    /// A bad release is taken back whether its author is still there or not, and whatever it has
    /// kept may stay.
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
            // The stable tasks have never stopped. Only their labels can bring something back,
            // which is a route.
            let labels = std::mem::take(&mut spec.task.container.labels);
            spec.task.clone_from(&service.spec.task);
            spec.task.container.labels = labels;
        }
        let mut check = Check::new(self.state, &access, stack);
        check.rollback(&service.spec, &spec);
        check.finish().map_err(not_rolled_back)?;
        // An admin's update may itself be what locks the stack.
        if is_canary || service.history.deployer.is_none() {
            return Ok(());
        }
        self.unlocked(stack).map_err(not_rolled_back)
    }

    /// Checks that the service's canary may be promoted although nobody has asked for that.
    pub(crate) fn promotion(&self, service: &Service) -> Result<(), Failure> {
        let Some(stack) = self.confined_stack(service) else { return Ok(()) };
        self.rights_in(service.history.deployer, stack)?;
        self.unlocked(stack)
    }

    /// Checks that the service may get the image that its tag names now. Following is a setting of
    /// the service, so it outlasts its author, as a schedule does.
    pub fn new_image(&self, service: &Service) -> Result<(), Failure> {
        self.confined_stack(service).map_or(Ok(()), |stack| self.unlocked(stack))
    }

    /// The service's stack, if its spec is that of somebody who is no admin.
    pub fn confined_stack<'s>(&self, service: &'s Service) -> Option<&'s str> {
        let is_confined = !self.rights(Some(service.history.deployer?)).is_admin();
        service.stack().filter(|_| is_confined)
    }

    /// Whether a part of the service's spec may be a deployer's. An admin who changes one setting
    /// keeps all others unread.
    pub fn has_deployers_settings(&self, service: &Service) -> bool {
        service.stack().is_some_and(|stack| self.changer_since(service, stack, 0).is_some())
    }

    /// The present rights of the author of the stack's deployment. `None`: it is an admin.
    fn author_of(&self, stack: &Stack) -> Result<Option<Access>, Failure> {
        if !stack.deployment.is_confined {
            return Ok(None);
        }
        let id = stack.deployment.author.as_ref().and_then(|author| author.deployer);
        Ok(Some(self.rights_in(id, &stack.name)?).filter(|access| !access.is_admin()))
    }

    /// The present rights of the last deployer that has changed the service since its version
    /// `number`. `None`: only admins have.
    fn changer_since(&self, service: &Service, stack: &str, number: u64) -> Option<Access> {
        let history = &service.history;
        let since = || history.earlier.iter().filter(|version| version.number > number);
        let earlier = || since().rev().find_map(|version| version.author.as_ref()?.deployer);
        let id = history.deployer.or_else(earlier);
        // A deployer can make a version so large that the service does not keep it.
        let may_be_forgotten = || {
            let deploys = |access: Access| access.role_in(Some(stack)) == Some(Role::Deployer);
            (since().count() as u64) < history.replaced.saturating_sub(number)
                && self.state.identities().any(|identity| deploys(identity.access()))
        };
        (id.is_some() || may_be_forgotten())
            .then(|| self.rights(id))
            .filter(|access| !access.is_admin())
    }

    /// Logins and tokens expire during healthy deployments, so only the grants count. An identity
    /// that is gone has none.
    fn rights(&self, id: Option<IdentityId>) -> Access {
        let identity = id.and_then(|id| self.state.identity(id));
        identity.map_or_else(Access::stranger, |identity| identity.access())
    }

    /// As [`Self::rights`], if they include deploying the stack.
    fn rights_in(&self, id: Option<IdentityId>, stack: &str) -> Result<Access, Failure> {
        let access = self.rights(id);
        if access.role_in(Some(stack)) >= Some(Role::Deployer) {
            return Ok(access);
        }
        let message =
            format!("its author was removed, or is no longer a deployer of stack `{stack}`");
        Err(Failure::new(ErrorCode::PermissionDenied, message))
    }

    /// The specs that the deployment has replaced or pruned. Their routes and ports may move to
    /// another of its services.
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

/// The failure for a refused rollback. It names no command that forces the rollback, because an
/// admin would paste that, and so do what has just been prevented.
fn not_rolled_back(failure: Failure) -> Failure {
    let why = first_line(failure).error.message;
    Failure::precondition(format!(
        "{why}; don't force the rollback, but deploy a corrected version, as an admin if the stack is locked"
    ))
}

fn not_deployed(failure: Failure) -> Failure {
    let error = first_line(failure).error;
    let message = format!("not deployed: {}; settle that, and deploy again", error.message);
    Failure::new(error.code, message)
}
