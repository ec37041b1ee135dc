//! Protects the secrets that a stack uses only for its backups. Anyone who can read such a secret
//! can erase those backups, so deployers can neither mount it in a task nor change it.

use crate::Failure;
use shoal_model::Secret;
use shoal_model::access::allowance::Allowed;
use shoal_model::cluster::level;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::SecretKind;
use shoal_model::stack::Content;
use shoal_model::stack::variables::StackVariables;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::Repository;
use shoal_store::State;

/// Whether the secret is off limits to its stack's deployers. A secret that an admin has mounted in
/// a service is not, because deployers can read it there.
pub fn is_reserved(state: &State, secret: &Secret) -> bool {
    (secret.is_backup_key || is_set_up_by_admin(state, secret))
        && state.secret_users(secret.id).next().is_none()
}

/// Rejects a deployer's change to the stack's variables if it would change a backup secret's data
/// at an admin's next deployment.
pub(crate) fn check_variables(state: &State, draft: &StackVariables) -> Result<(), Failure> {
    let Some(stored) = state.variables_of(&draft.stack) else { return Ok(()) };
    let changed = stored.secrets.iter().find(|(name, pieces)| {
        let mut keys = pieces.iter().filter_map(|piece| piece.variable.as_ref());
        let is_changed = keys.any(|key| draft.values.get(key) != stored.values.get(key))
            || (draft.due_secrets.contains(*name) && draft.secrets.get(*name) != Some(pieces))
            || (draft.due_secrets.contains(*name) && !stored.due_secrets.contains(*name));
        let secret = state.secret_by_name(SecretKind::Secret, name);
        is_changed && secret.is_some_and(|secret| is_reserved(state, secret))
    });
    changed.map_or(Ok(()), |(name, _)| {
        let text = format!(
            "permission denied: secret `{name}` holds backup keys, so only an admin can change \
             its variables"
        );
        Err(Failure::new(ErrorCode::PermissionDenied, text))
    })
}

/// Returns the writes that mark which secrets are currently backup keys.
pub fn marks(state: &State) -> Vec<StoreAction> {
    let secrets = state.secrets().filter(|_| state.feature_level() >= level::V0_4);
    let new = secrets.filter(|secret| !secret.is_backup_key && is_reserved(state, secret));
    let marked = new.map(|secret| Secret { is_backup_key: true, ..Secret::clone(secret) });
    marked.map(|secret| StoreAction::Update(Object::Secret(Box::new(secret)))).collect()
}

/// The repositories that the volumes and the services of a stack back up to.
pub(crate) fn repositories<'a>(state: &'a State, stack: &'a str) -> Vec<&'a Repository> {
    let volumes = state.volumes().filter(|volume| volume.stack() == Some(stack));
    let services = state.services_of_stack(stack).into_iter();
    let declared = services.flat_map(|service| service.spec.volumes.values());
    let policies = volumes.map(|volume| &volume.policy).chain(declared);
    policies.filter_map(|policy| Some(&policy.backup.as_ref()?.repository)).collect()
}

/// Whether an admin set up the backups that use this secret. Deployers can set up backups only at a
/// location that an admin has allowed. At such a location the keys count as the deployers' own,
/// until an admin deploys them.
fn is_set_up_by_admin(state: &State, secret: &Secret) -> bool {
    let Some(stack) = secret.stack().filter(|_| secret.spec.kind == SecretKind::Secret) else {
        return false;
    };
    let is_deployed_by_admin = || {
        let version = state.stack_by_name(stack).filter(|it| !it.deployment.is_confined);
        let mut parts = version.into_iter().flat_map(|it| state.parts_of(it.current.deployment_id));
        parts.any(|it| matches!(&it.item.content, Content::Secret(own) if own.spec == secret.spec))
    };
    repositories(state, stack).into_iter().filter(|it| it.secret == secret.spec.name).any(|it| {
        let with_own_keys = Allowed::Backup { location: it.location.clone(), secret: None };
        state.allowed_to(stack).all(|entry| *entry != with_own_keys) || is_deployed_by_admin()
    })
}
