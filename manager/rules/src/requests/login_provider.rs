//! Removing an OpenID Connect provider.

use crate::Failure;
use crate::access::login_providers::settings;
use shoal_model::control::request::RemoveProvider;
use shoal_model::primitives::id::ProviderId;
use shoal_store::State;

/// The provider, if it may be removed. `None` means that an earlier attempt has removed it.
pub fn removable(
    state: &State,
    request: RemoveProvider,
    repeated: bool,
) -> Result<Option<ProviderId>, Failure> {
    let RemoveProvider { name, force } = request;
    let id = match state.provider_by_name(&name) {
        Some(found) => found.id,
        None if repeated => return Ok(None),
        None => return Err(Failure::not_found("provider", &name)),
    };
    let users = settings::users(state, id).count();
    if users > 0 && !force {
        return Err(Failure::precondition(format!(
            "provider `{name}` has users ({users}): add `--force` to remove them too and end \
             their logins, or change its secret with `shoal access provider add --replace`"
        )));
    }
    Ok(Some(id))
}
