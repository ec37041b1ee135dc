//! Which objects are visible to a caller, and what it may do with them.

use crate::Failure;
use shoal_model::access::allowance::Allowed;
use shoal_model::access::{Access, Role};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::secret::SecretKind;
use shoal_model::{
    Network, NetworkId, Secret, SecretId, Service, ServiceId, Task, TaskId, Volume, VolumeId,
};
use shoal_store::State;

/// The store as one caller sees it. The getters give the same error for a hidden object as for an
/// unknown one.
#[derive(Clone, Copy)]
pub struct Sight<'a> {
    pub state: &'a State,
    pub access: &'a Access,
}

impl<'a> Sight<'a> {
    pub(crate) fn sees(self, stack: Option<&str>) -> bool {
        self.access.sees(stack)
    }

    /// Whether the caller may deploy a stack, and may therefore see its passwords.
    pub(super) fn deploys(self, stack: Option<&str>) -> bool {
        self.access.role_in(stack) >= Some(Role::Deployer)
    }

    /// The ingress network is visible because everybody's tasks have addresses in it. Networks that
    /// a stack may share are visible because clients look them up.
    pub fn sees_network(self, network: &Network) -> bool {
        self.sees(network.stack())
            || network.spec.ingress
            || self.is_allowed(&Allowed::Network(network.spec.name.clone()))
    }

    /// Whether the secret or config belongs to a stack that the caller can see, or is granted to
    /// such a stack.
    pub fn sees_secret(self, secret: &Secret) -> bool {
        let allowed = match secret.spec.kind {
            SecretKind::Secret => Allowed::Secret,
            SecretKind::Config => Allowed::Config,
        };
        self.sees(secret.stack()) || self.is_allowed(&allowed(secret.spec.name.clone()))
    }

    fn is_allowed(self, wanted: &Allowed) -> bool {
        let mut all = self.state.allowances();
        all.any(|allowance| allowance.allowed.contains(wanted) && allowance.concerns(self.access))
    }

    pub(super) fn service(self, id: ServiceId) -> Result<&'a Service, Failure> {
        let found = self.state.service(id).filter(|service| self.sees(service.stack()));
        Ok(found.ok_or_else(|| Failure::not_found("service", id))?)
    }

    pub(super) fn task(self, id: TaskId) -> Result<&'a Task, Failure> {
        let found = self.state.task(id).filter(|task| self.sees(task.stack()));
        Ok(found.ok_or_else(|| Failure::not_found("task", id))?)
    }

    pub(super) fn network(self, id: NetworkId) -> Result<&'a Network, Failure> {
        let found = self.state.network(id).filter(|network| self.sees_network(network));
        Ok(found.ok_or_else(|| Failure::not_found("network", id))?)
    }

    pub(super) fn secret(self, id: SecretId) -> Result<&'a Secret, Failure> {
        let found = self.state.secret(id).filter(|secret| self.sees_secret(secret));
        Ok(found.ok_or_else(|| Failure::not_found("secret", id))?)
    }

    pub(super) fn volume(self, id: VolumeId) -> Result<&'a Volume, Failure> {
        let found = self.state.volume(id).filter(|volume| self.sees(volume.stack()));
        Ok(found.ok_or_else(|| Failure::not_found("volume", id))?)
    }

    /// Checks that the caller has `role` in a stack that the caller specified by name.
    pub(super) fn require(self, role: Role, stack: Option<&str>) -> Result<(), Failure> {
        Ok(self.access.require(role, stack).map_err(RpcError::from)?)
    }

    /// Checks that the caller may change a stored object in this stack. The error never mentions a
    /// stack that is hidden from the caller.
    pub(super) fn require_deployer(self, stack: Option<&str>) -> Result<(), Failure> {
        self.require(Role::Deployer, stack.filter(|_| self.sees(stack)))
    }

    pub(super) fn require_anywhere(self, role: Role) -> Result<(), Failure> {
        Ok(self.access.require_anywhere(role).map_err(RpcError::from)?)
    }

    pub(super) fn require_admin(self) -> Result<(), Failure> {
        self.require_anywhere(Role::Admin)
    }
}

/// Returns the error for an action that requires the `admin` role.
pub(super) fn needs_admin(why: impl std::fmt::Display) -> Failure {
    let message = format!("permission denied: {why}, so this needs the role `admin`");
    Failure::new(ErrorCode::PermissionDenied, message)
}

/// Returns the error for a name that is used by an object outside the stack. Names are unique
/// across the cluster, so the caller learns that the name is taken even if that object is hidden.
pub(super) fn name_taken(kind: &str, name: &str) -> Failure {
    let message =
        format!("the name `{name}` is taken by a {kind} outside of the stack: choose another");
    Failure::new(ErrorCode::AlreadyExists, message)
}

/// Returns the error for a caller-chosen id that an object outside the caller's stack already has.
pub(super) fn id_taken(id: impl std::fmt::Display) -> Failure {
    Failure::new(ErrorCode::AlreadyExists, format!("the id `{id}` is taken: choose another"))
}
