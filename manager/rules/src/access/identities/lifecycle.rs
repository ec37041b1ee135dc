//! An identity from its creation to its removal.

use super::credentials::{self, DAY};
use super::grants;
use crate::{Failure, Pass};
use shoal_model::access::{
    Credential, CredentialKind, CredentialView, GrantChange, Identity, IdentityKind, IdentityView,
    NewCredential,
};
use shoal_model::control::request::CreateIdentity;
use shoal_model::primitives::error::printable;
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{CredentialId, IdentityId, Meta, Timestamp};
use shoal_store::State;
use std::time::Duration;

const IDENTITIES_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 40;
/// The names that records use for callers without an identity. They are reserved, because an
/// identity with such a name would be indistinguishable from those callers.
const RESERVED_NAMES: [&str; 2] = ["root", "stranger"];
/// How long an identity is listed after it has expired, so that people can see why a login has
/// stopped.
pub(super) const KEPT_EXPIRED: Duration = DAY.saturating_mul(7);

/// The identity with this name.
pub fn named<'a>(state: &'a State, name: &str) -> Result<&'a Identity, Failure> {
    let missing = || Failure::not_found("user or token", printable(name, NAME_BYTES_MAX));
    state.identity_by_name(name).ok_or_else(missing)
}

/// Returns the view of an identity that is shown to admins.
pub fn view(state: &State, identity: &Identity, now: Timestamp) -> IdentityView {
    let is_valid = |found: &&Credential| found.expires_at.is_none_or(|end| now < end);
    let mut valid: Vec<_> = state.credentials_by_identity(identity.id).filter(is_valid).collect();
    valid.sort_by_key(|found| found.meta.version);
    let credentials = valid.into_iter().map(CredentialView::from).collect();
    IdentityView { identity: identity.clone(), credentials }
}

/// Returns the writes that create an identity and its first credential, replacing any expired
/// identity of the same name. An invitation is valid only as long as `maker`, the login that
/// created it.
pub fn create(
    state: &State,
    request: &CreateIdentity,
    maker: Option<CredentialId>,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if state.identity(request.id).is_some() {
        return Ok(Vec::new());
    }
    let identity = new_identity(request, now)?;
    let mut actions = Vec::new();
    match state.identity_by_name(&identity.name) {
        Some(old) if old.expires_at.is_some_and(|end| end <= now) => actions.push(removal(old.id)),
        Some(old) => return Err(taken(old)),
        None if state.identities().count() >= IDENTITIES_MAX => {
            return Err(Failure::precondition(format!(
                "a cluster has at most {IDENTITIES_MAX} users and tokens: remove one with `shoal \
                 user rm` or `shoal token rm`"
            )));
        }
        None => {}
    }
    actions.push(StoreAction::Create(Object::Identity(Box::new(identity.clone()))));
    if let Some(first) = &request.credential {
        let mut first = credentials::credential(&identity, first, now)?;
        if first.kind == CredentialKind::Token {
            first.expires_at = identity.expires_at;
        } else {
            credentials::tie(state, &mut first, maker, now)?;
        }
        actions.extend(credentials::store(state, &identity, &first, now)?);
    }
    Ok(actions)
}

fn new_identity(request: &CreateIdentity, now: Timestamp) -> Result<Identity, Failure> {
    let CreateIdentity { id, name, kind, grants, lifetime, credential } = request;
    validate_name(name)?;
    if grants.is_empty() {
        return Err(Failure::invalid(format!(
            "`{name}` needs a grant: add `--role` and `--stack`"
        )));
    }
    grants::validate(grants)?;
    let expires_at = match (kind, credential.as_ref().map(|first| first.kind)) {
        (IdentityKind::Token, Some(CredentialKind::Token)) => {
            credentials::expiry(CredentialKind::Token, *lifetime, now)?
        }
        (IdentityKind::Person, Some(CredentialKind::Invitation))
        | (IdentityKind::Oidc(_), None) => lifetime.map(|lifetime| now.plus(lifetime)),
        _ => return Err(Failure::invalid(format!("`{name}` can't have this kind of credential"))),
    };
    Ok(Identity {
        id: *id,
        meta: Meta::default(),
        name: name.clone(),
        kind: kind.clone(),
        grants: grants.clone().into(),
        expires_at,
    })
}

fn validate_name(name: &str) -> Result<(), Failure> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.bytes().next().is_some_and(is_plain)
        && name.bytes().all(|byte| is_plain(byte) || b"-_.".contains(&byte));
    if !is_valid {
        return Err(Failure::invalid(format!(
            "`{}` can't be the name of a user or token: use at most {NAME_BYTES_MAX} lowercase \
             letters, digits, `-`, `_` and `.`, and begin with a letter or a digit",
            printable(name, NAME_BYTES_MAX)
        )));
    }
    if RESERVED_NAMES.contains(&name) {
        return Err(Failure::invalid(format!("the name `{name}` is reserved: choose another one")));
    }
    Ok(())
}

fn taken(holder: &Identity) -> Failure {
    let name = &holder.name;
    let message = match holder.kind {
        IdentityKind::Person => format!(
            "user `{name}` exists already: run `shoal user invite {name}` without a role to \
             create a link for another computer, or `shoal user grant {name}` to add a grant"
        ),
        IdentityKind::Token => format!(
            "token `{name}` exists already: choose another name, or remove it with `shoal token rm \
             {name}`"
        ),
        IdentityKind::Oidc(_) => format!(
            "user `{name}` exists already: choose another name, or remove it with `shoal user rm \
             {name}`"
        ),
    };
    Failure::new(ErrorCode::AlreadyExists, message)
}

/// Returns the writes that give a person a new invitation, which is valid only as long as `maker`,
/// the login that created it. Any earlier invitation stops working.
pub fn invite_again(
    state: &State,
    name: &str,
    invitation: &NewCredential,
    maker: Option<CredentialId>,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    validate_name(name)?;
    let Some(identity) = state.identity_by_name(name) else {
        let message =
            format!("user `{name}` does not exist: add `--role` and `--stack` to create it");
        return Err(Failure::new(ErrorCode::NotFound, message));
    };
    if identity.kind != IdentityKind::Person || invitation.kind != CredentialKind::Invitation {
        return Err(Failure::precondition(format!(
            "`{name}` is a token or logs in through a provider, and can't be invited: choose \
             another name"
        )));
    }
    let mut new = credentials::credential(identity, invitation, now)?;
    credentials::tie(state, &mut new, maker, now)?;
    credentials::store(state, identity, &new, now)
}

/// The write that changes an identity's grants. `None` if they stay as they are.
pub(crate) fn change_grants(
    identity: &Identity,
    change: &GrantChange,
) -> Result<Option<StoreAction>, Failure> {
    let after = grants::changed(&identity.grants, change)?;
    Ok((*after != *identity.grants).then(|| {
        let changed = Identity { grants: after.into(), ..identity.clone() };
        StoreAction::Update(Object::Identity(Box::new(changed)))
    }))
}

/// Returns the action that removes an identity. The store removes its credentials in the same
/// entry.
pub const fn removal(id: IdentityId) -> StoreAction {
    StoreAction::Remove { key: ObjectKey::Identity(id), version: None }
}

/// Deletes expired records. Expiry does not depend on this cleanup: each lookup checks the expiry
/// time itself.
pub fn clean_up(state: &State, now: Timestamp) -> Pass {
    let mut pass = Pass::default();
    let is_over = |end: Option<Timestamp>| end.is_some_and(|end| end <= now);
    let is_forgotten =
        |identity: &Identity| is_over(identity.expires_at.map(|end| end.plus(KEPT_EXPIRED)));
    for identity in state.identities() {
        if is_forgotten(identity) {
            pass.actions.push(removal(identity.id));
            continue;
        }
        let is_due = |found: &Credential| {
            !matches!(found.kind, CredentialKind::Certificate | CredentialKind::Token)
                && is_over(found.expires_at)
        };
        let goes_with_parent = |found: &Credential| {
            found.parent.and_then(|id| state.credential(id)).is_some_and(|parent| {
                is_due(parent)
                    || state.identity(parent.identity_id).is_some_and(|maker| is_forgotten(maker))
            })
        };
        let due = state.credentials_by_identity(identity.id).filter(|found| is_due(found));
        let own = due.filter(|found| !goes_with_parent(found));
        pass.actions.extend(own.map(|found| credentials::removal(found.id)));
    }
    pass
}
