//! Issues credentials, limits their lifetime and number, and exchanges invitations and links for
//! them.

use crate::Failure;
use shoal_model::access::{
    Credential, CredentialDigest, CredentialKind, Identity, LoginRefusal, NewCredential,
};
use shoal_model::primitives::error::printable;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{CredentialId, Meta, Timestamp};
use shoal_store::State;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const DAY: Duration = HOUR.saturating_mul(24);

/// The maximum number of credentials of one identity, of all kinds together.
const CREDENTIALS_MAX: usize = 2_000;
/// The maximum number of certificates of one person, who has one for each computer.
const CERTIFICATES_MAX: usize = 20;
/// Maximum number of links and sessions created from one credential. Beyond that, a new one
/// replaces the oldest.
const CHILDREN_MAX: usize = 10;
/// Maximum number of sessions for one subject of a login provider. Beyond that, a new one replaces
/// the oldest.
const SESSIONS_MAX: usize = 100;
/// How long a client that lost the response can retry redeeming an invitation.
pub(super) const REPEAT_MAX: Duration = Duration::from_secs(300);
/// The maximum number of characters of a subject, and of the name of a device.
const TEXT_CHARS_MAX: usize = 255;

/// Returns the expiry time of a credential created now. Only a certificate lasts as long as its
/// identity.
pub(super) fn expiry(
    kind: CredentialKind,
    lifetime: Option<Duration>,
    now: Timestamp,
) -> Result<Option<Timestamp>, Failure> {
    let (usual, most) = match kind {
        CredentialKind::Certificate => return Ok(lifetime.map(|lifetime| now.plus(lifetime))),
        CredentialKind::Invitation => (DAY, DAY * 7),
        CredentialKind::Token => (DAY * 90, DAY * 366),
        CredentialKind::Session => (HOUR * 12, DAY * 30),
        CredentialKind::Link => (HOUR / 30, HOUR),
    };
    let lifetime = lifetime.unwrap_or(usual);
    if lifetime.is_zero() || lifetime > most {
        let (kind, days) = (kind.as_str(), most.as_secs() / DAY.as_secs());
        return Err(Failure::invalid(format!(
            "every {kind} must expire within {days} days: choose a lifetime between `1s` and \
             `{days}d`"
        )));
    }
    Ok(Some(now.plus(lifetime)))
}

/// Builds the credential that `new` requests. It expires no later than its identity.
pub(crate) fn credential(
    identity: &Identity,
    new: &NewCredential,
    now: Timestamp,
) -> Result<Credential, Failure> {
    let own_end = expiry(new.kind, new.lifetime, now)?;
    Ok(Credential {
        id: new.digest.id(),
        meta: Meta::default(),
        identity_id: identity.id,
        kind: new.kind,
        digest: new.digest,
        expires_at: own_end.into_iter().chain(identity.expires_at).min(),
        subject: new.subject.as_deref().map(|subject| printable(subject, TEXT_CHARS_MAX)),
        device: None,
        parent: None,
        invitation: None,
    })
}

/// Ties `new` to the login `parent_id`, so that it ends no later than that login. `None` means
/// root, who has no login.
pub(super) fn tie(
    state: &State,
    new: &mut Credential,
    parent_id: Option<CredentialId>,
    now: Timestamp,
) -> Result<(), Failure> {
    if let Some(id) = parent_id {
        let login = state.login(id, now).map_err(RpcError::from)?;
        new.parent = parent_id;
        new.expires_at = new.expires_at.into_iter().chain(login.expires_at).min();
    }
    Ok(())
}

/// Returns the writes that store `new` within the limits. There are none if an earlier attempt
/// already stored it.
pub(crate) fn store(
    state: &State,
    identity: &Identity,
    new: &Credential,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if let Some(stored) = state.credential(new.id) {
        if stored.identity_id == identity.id && stored.invitation == new.invitation {
            return Ok(Vec::new());
        }
        let message = "this credential is in use already: log in with a new one";
        return Err(Failure::new(ErrorCode::AlreadyExists, message));
    }
    let name = &identity.name;
    if identity.expires_at.is_some_and(|end| end <= now) {
        return Err(Failure::precondition(format!("user `{name}` has expired: create it again")));
    }
    let is_alike = |old: &&Credential| {
        // A person has at most one invitation, regardless of who created it.
        (old.kind, &old.subject) == (new.kind, &new.subject)
            && (old.parent == new.parent || new.kind == CredentialKind::Invitation)
    };
    let mut alike: Vec<_> = state.credentials_by_identity(identity.id).filter(is_alike).collect();
    let most = match new.kind {
        CredentialKind::Certificate if alike.len() >= CERTIFICATES_MAX => {
            return Err(full(name, CERTIFICATES_MAX));
        }
        CredentialKind::Certificate => CERTIFICATES_MAX,
        CredentialKind::Invitation | CredentialKind::Token => 1,
        CredentialKind::Session if new.parent.is_none() => SESSIONS_MAX,
        CredentialKind::Session | CredentialKind::Link => CHILDREN_MAX,
    };
    alike.sort_by_key(|old| std::cmp::Reverse(old.meta.version));
    let mut actions: Vec<_> = alike.iter().skip(most - 1).map(|old| removal(old.id)).collect();
    if state.credentials_by_identity(identity.id).count() - actions.len() >= CREDENTIALS_MAX {
        return Err(full(name, CREDENTIALS_MAX));
    }
    actions.push(StoreAction::Create(Object::Credential(Box::new(new.clone()))));
    Ok(actions)
}

fn full(name: &str, bound: usize) -> Failure {
    Failure::precondition(format!(
        "user `{name}` has {bound} logins, which is the maximum: an admin can list them with `shoal \
         user ls {name}`, and end one with `shoal user rm {name} --login ID`"
    ))
}

/// Returns a removal that fails if the credential no longer exists. So if two entries redeem the
/// same credential, the store accepts only the first.
pub const fn removal(id: CredentialId) -> StoreAction {
    StoreAction::Remove { key: ObjectKey::Credential(id), version: None }
}

/// Looks up the presented credential and its identity, if the credential is valid.
fn handed_in<'a>(
    state: &'a State,
    digest: &CredentialDigest,
    kind: CredentialKind,
    now: Timestamp,
) -> Result<(&'a Identity, &'a Credential), Failure> {
    let is_valid = |found: &&Credential| found.kind == kind && found.expires_at > Some(now);
    let found = state.credential_by_digest(digest).filter(is_valid);
    found.and_then(|found| Some((&**state.identity(found.identity_id)?, found))).ok_or_else(|| {
        let way_out = match kind {
            CredentialKind::Invitation => "ask an admin to run `shoal user invite NAME` again",
            _ => "create a new link with `shoal ui --link`",
        };
        let message = format!("this {} was used already, or has expired: {way_out}", kind.as_str());
        Failure::new(ErrorCode::PermissionDenied, message)
    })
}

/// Exchanges an invitation for a certificate. Repeating the same exchange succeeds and writes
/// nothing. That is allowed only for `REPEAT_MAX`, because neither a used invitation nor a
/// certificate is kept secret, so presenting them proves nothing.
pub fn redeem_invitation(
    state: &State,
    invitation: &CredentialDigest,
    certificate: CredentialDigest,
    device: &str,
    now: Timestamp,
) -> Result<(Vec<StoreAction>, Credential), Failure> {
    let is_repeated = |stored: &&Credential| {
        stored.invitation == Some(invitation.id()) && now < stored.meta.created_at.plus(REPEAT_MAX)
    };
    if let Some(stored) = state.credential_by_digest(&certificate).filter(is_repeated) {
        return Ok((Vec::new(), stored.clone()));
    }
    let (identity, used) = handed_in(state, invitation, CredentialKind::Invitation, now)?;
    let kind = CredentialKind::Certificate;
    let wanted = NewCredential { kind, digest: certificate, lifetime: None, subject: None };
    let new = Credential {
        device: Some(printable(device, TEXT_CHARS_MAX)),
        invitation: Some(used.id),
        ..credential(identity, &wanted, now)?
    };
    let mut actions = store(state, identity, &new, now)?;
    actions.push(removal(used.id));
    Ok((actions, new))
}

/// Builds a link or a session that ends no later than the credential `parent_id`.
fn child(
    state: &State,
    parent_id: CredentialId,
    kind: CredentialKind,
    digest: CredentialDigest,
    now: Timestamp,
) -> Result<(Vec<StoreAction>, Credential), Failure> {
    let login = state.login(parent_id, now).map_err(RpcError::from)?;
    let gone = || RpcError::from(LoginRefusal::Unknown);
    let parent = state.credential(parent_id).ok_or_else(gone)?;
    let identity = state.identity(parent.identity_id).ok_or_else(gone)?;
    if parent.parent.is_some() {
        let message = "a browser session can't create another session: run `shoal ui --link`";
        return Err(Failure::new(ErrorCode::PermissionDenied, message));
    }
    let wanted = NewCredential { kind, digest, lifetime: None, subject: login.subject };
    let mut new = credential(identity, &wanted, now)?;
    tie(state, &mut new, Some(parent_id), now)?;
    Ok((store(state, identity, &new, now)?, new))
}

/// Stores the code of a link for the user who has logged in with `parent_id`.
pub fn create_link(
    state: &State,
    parent_id: CredentialId,
    link: CredentialDigest,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    Ok(child(state, parent_id, CredentialKind::Link, link, now)?.0)
}

/// Exchanges a link's code for a session. If the session already exists, this is a retry and
/// succeeds: a manager generates the session, so only this exchange can have created it.
pub fn redeem_link(
    state: &State,
    link: &CredentialDigest,
    session: CredentialDigest,
    now: Timestamp,
) -> Result<(Vec<StoreAction>, Credential), Failure> {
    if let Some(stored) = state.credential_by_digest(&session) {
        return Ok((Vec::new(), stored.clone()));
    }
    let (_, used) = handed_in(state, link, CredentialKind::Link, now)?;
    let parent_id = used.parent.ok_or_else(|| RpcError::from(LoginRefusal::Unknown))?;
    let (mut actions, new) = child(state, parent_id, CredentialKind::Session, session, now)?;
    actions.push(removal(used.id));
    Ok((actions, new))
}
