//! Changing grants, and removing identities and logins.

use crate::Failure;
use crate::access::identities::{credentials, lifecycle};
use shoal_model::CredentialId;
use shoal_model::access::{Access, GrantChange, IdentityKind};
use shoal_model::control::request::{RemoveCredential, RemoveIdentity};
use shoal_model::store::command::StoreAction;
use shoal_store::State;

/// Changes the grants of `name`. A grant that is to be removed must exist.
pub fn grant_change(
    state: &State,
    name: &str,
    change: &GrantChange,
    repeated: bool,
) -> Result<Vec<StoreAction>, Failure> {
    let must_change = matches!(change, GrantChange::Remove { .. }) && !repeated;
    let write = lifecycle::change_grants(lifecycle::named(state, name)?, change)?;
    if write.is_none() && must_change {
        return Err(Failure::precondition(format!(
            "`{name}` has no such grant: write it as `shoal user ls {name}` shows it"
        )));
    }
    Ok(Vec::from_iter(write))
}

/// Removes a user or a token.
pub fn identity_removal(
    state: &State,
    request: RemoveIdentity,
    repeated: bool,
) -> Result<Vec<StoreAction>, Failure> {
    let RemoveIdentity { name, only_token } = request;
    match lifecycle::named(state, &name) {
        Ok(found) if only_token && found.kind != IdentityKind::Token => Err(Failure::invalid(
            format!("`{name}` is a user, not a token: remove it with `shoal user rm {name}`"),
        )),
        Ok(found) => Ok(vec![lifecycle::removal(found.id)]),
        Err(_) if repeated => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

/// Ends the caller's login `own`.
pub fn logout(
    state: &State,
    access: &Access,
    own: CredentialId,
) -> Result<Vec<StoreAction>, Failure> {
    let identity = lifecycle::named(state, access.name())?;
    if identity.kind == IdentityKind::Token
        && state.credential(own).is_some_and(|own| own.parent.is_none())
    {
        let name = &identity.name;
        return Err(Failure::precondition(format!(
            "token `{name}` may be in use elsewhere: an admin can revoke it with `shoal token rm \
             {name}`"
        )));
    }
    Ok(vec![credentials::removal(own)])
}

/// Ends one login of an identity.
pub fn login_removal(
    state: &State,
    request: RemoveCredential,
    repeated: bool,
) -> Result<Vec<StoreAction>, Failure> {
    let RemoveCredential { name, id } = request;
    let identity = lifecycle::named(state, &name)?;
    match state.credential(id) {
        Some(found) if found.identity_id == identity.id => Ok(vec![credentials::removal(id)]),
        None if repeated => Ok(Vec::new()),
        _ => Err(Failure::not_found("login", id)),
    }
}

/// Returns the caller's credential. Fails for root, who has none.
pub fn own_credential(credential: Option<CredentialId>) -> Result<CredentialId, Failure> {
    credential.ok_or_else(|| {
        Failure::precondition(
            "you are root on the daemon's socket, and have no login: create one with `shoal user \
             invite` and `shoal user login`",
        )
    })
}
