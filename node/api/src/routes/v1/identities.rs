//! Routes for users and tokens, and their grants and logins. Secrets are generated here, and only
//! their digests are sent to the managers.

use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::cluster::{ask, ask_for_stranger};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use shoal_model::access::port::{PortView, origin_of};
use shoal_model::access::{
    Access, CredentialDigest, CredentialKind, CredentialView, Grant, GrantChange, GrantError,
    IdentityKind, IdentityView, NewCredential, Role,
};
use shoal_model::control::request::{
    ChangeGrants, CreateBrowserLink, CreateIdentity, GetAccessPort, InviteAgain, ListIdentities,
    LogOut, RedeemBrowserLink, RedeemInvitation, RemoveCredential, RemoveIdentity,
};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{CredentialId, IdentityId, Timestamp};
use shoal_transport::login_text::{self, Link};
use shoal_wire::v1::identity as wire;
use std::str::FromStr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The maximum time for which a response waits for a new credential to be replicated from the
/// leader to this manager's store.
const ARRIVAL_MAX: Duration = Duration::from_secs(2);
const ARRIVAL_PAUSE: Duration = Duration::from_millis(5);

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::USERS, ReadSensitive.admin(), users),
        v1(&wire::USER, ReadSensitive.admin(), user),
        v1(&wire::INVITE, Write.admin(), invite),
        v1(&wire::GRANT, Write.admin(), grant),
        v1(&wire::REVOKE, Write.admin(), revoke),
        v1(&wire::REMOVE_USER, Write.admin(), remove_user),
        v1(&wire::TOKENS, ReadSensitive.admin(), tokens),
        v1(&wire::CREATE_TOKEN, Write.admin(), create_token),
        v1(&wire::REMOVE_TOKEN, Write.admin(), remove_token),
        v1(&wire::WHOAMI, Read.logged_in(), whoami),
        v1(&wire::LOG_OUT, Write.logged_in(), log_out),
        v1(&wire::BROWSER_LINK, Write.logged_in(), browser_link).secret(),
        v1(&wire::REDEEM_INVITATION, Write.stranger(), redeem_invitation),
        v1(&wire::REDEEM_LINK, Write.stranger(), redeem_link),
    ]
}

async fn users(api: Api, _: V1) -> ApiResult<Vec<wire::Identity>> {
    listed(&api, |found| found.kind != wire::IdentityKind::Token).await
}

async fn tokens(api: Api, _: V1) -> ApiResult<Vec<wire::Identity>> {
    listed(&api, |found| found.kind == wire::IdentityKind::Token).await
}

async fn user(api: Api, call: V1) -> ApiResult<wire::Identity> {
    let name = call.name;
    let found = listed(&api, |found| found.name == name).await?.pop();
    found.ok_or_else(|| ApiError::not_found(format!("user or token `{name}` does not exist")))
}

async fn listed(
    api: &Api,
    is_wanted: impl Fn(&wire::Identity) -> bool,
) -> ApiResult<Vec<wire::Identity>> {
    let all = ask(api, ListIdentities).await?.into_iter().map(identity_out);
    let mut wanted: Vec<_> = all.filter(is_wanted).collect();
    wanted.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(wanted)
}

async fn invite(api: Api, call: V1<(), wire::NewInvitation>) -> ApiResult<wire::Invitation> {
    let (name, wire::NewInvitation { grants, expires_seconds, valid_seconds }) =
        (call.name, call.body);
    let (port, authority) = open_port(&api).await?;
    let secret = new_secret();
    let invitation = NewCredential {
        kind: CredentialKind::Invitation,
        digest: CredentialDigest::of_invitation(&secret),
        lifetime: valid_seconds.map(Duration::from_secs),
        subject: None,
    };
    let id = invitation.digest.id();
    let view = match (grants.is_empty(), expires_seconds) {
        (true, None) => ask(&api, InviteAgain { name, invitation }).await?,
        (true, Some(_)) => {
            return Err(ApiError::field(
                "ExpiresSeconds",
                "an expiry can only be set for a new user",
            ));
        }
        (false, _) => {
            let new = new_identity(name, IdentityKind::Person, &grants, expires_seconds)?;
            ask(&api, CreateIdentity { credential: Some(invitation), ..new }).await?
        }
    };
    let link = Link { authority, pin: Some(hex::encode(port.pin())), invitation: Some(secret) };
    Ok(wire::Invitation { link: link.to_text(), expires_at: expiry_of(&view, id) })
}

async fn create_token(
    api: Api,
    call: V1<(), wire::NewAccessToken>,
) -> ApiResult<wire::CreatedToken> {
    let wire::NewAccessToken { grants, expires_seconds } = call.body;
    let new = new_identity(call.name, IdentityKind::Token, &grants, expires_seconds)?;
    let (port, authority) = open_port(&api).await?;
    let (token, digest) = token_for(&port);
    let first =
        NewCredential { kind: CredentialKind::Token, digest, lifetime: None, subject: None };
    let view = ask(&api, CreateIdentity { credential: Some(first), ..new }).await?;
    let expires_at = view.identity.expires_at.map(Timestamp::rfc3339);
    Ok(wire::CreatedToken { token, host: format!("tcp://{authority}"), expires_at })
}

pub(super) fn new_identity(
    name: String,
    kind: IdentityKind,
    grants: &[wire::Grant],
    seconds: Option<u64>,
) -> ApiResult<CreateIdentity> {
    Ok(CreateIdentity {
        id: IdentityId::from_bits(rand::random()),
        name,
        kind,
        grants: grants.iter().map(grant_in).collect::<ApiResult<_>>()?,
        lifetime: seconds.map(Duration::from_secs),
        credential: None,
    })
}

async fn grant(api: Api, call: V1<(), wire::Grant>) -> ApiResult<wire::Identity> {
    let change = GrantChange::Add(grant_in(&call.body)?);
    Ok(identity_out(ask(&api, ChangeGrants { name: call.name, change }).await?))
}

async fn revoke(api: Api, call: V1<(), wire::Revocation>) -> ApiResult<wire::Identity> {
    let wire::Revocation { role, stacks, hosts, ports } = call.body;
    let change = GrantChange::Remove {
        role: role.map(role_in),
        stacks: patterns("Stacks", &stacks)?,
        hosts: patterns("Hosts", &hosts)?,
        ports: patterns("Ports", &ports)?,
    };
    Ok(identity_out(ask(&api, ChangeGrants { name: call.name, change }).await?))
}

async fn remove_user(api: Api, call: V1<wire::RemoveUserQuery>) -> ApiResult<()> {
    let name = call.name;
    let Some(login) = call.query.login else {
        return ask(&api, RemoveIdentity { name, only_token: false }).await;
    };
    let id = login.parse::<CredentialId>().map_err(|err| ApiError::field("login", err))?;
    ask(&api, RemoveCredential { name, id }).await
}

async fn remove_token(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, RemoveIdentity { name: call.name, only_token: true }).await
}

async fn whoami(api: Api, _: V1) -> ApiResult<wire::Whoami> {
    let caller = &api.caller;
    let Some(login) = &caller.login else {
        return Ok(wire::Whoami { name: caller.name.to_string(), ..rights_out(&caller.access) });
    };
    Ok(wire::Whoami {
        login: Some(kind_out(login.kind)),
        subject: login.subject.clone(),
        expires_at: login.expires_at.map(Timestamp::rfc3339),
        ..rights_out(&login.access)
    })
}

async fn log_out(api: Api, _: V1) -> ApiResult<()> {
    ask(&api, LogOut).await
}

async fn browser_link(api: Api, _: V1) -> ApiResult<wire::BrowserLink> {
    let origin = origin_of(&open_port(&api).await?.1);
    let code = new_secret();
    ask(&api, CreateBrowserLink(CredentialDigest::of_link(&code))).await?;
    Ok(wire::BrowserLink { url: format!("{origin}/#code={code}") })
}

async fn redeem_invitation(api: Api, call: V1<(), wire::Redemption>) -> ApiResult<wire::Whoami> {
    let wire::Redemption { invitation, certificate, device } = call.body;
    let der = STANDARD.decode(certificate).ok().filter(|der| !der.is_empty());
    let der = der.ok_or_else(|| ApiError::field("Certificate", "expected DER in Base64"))?;
    let certificate = CredentialDigest::of_certificate(&der);
    let invitation = CredentialDigest::of_invitation(&invitation);
    let view = ask_for_stranger(&api, RedeemInvitation { invitation, certificate, device }).await?;
    note_login(&api, &view, certificate.id());
    await_login(&api, &certificate).await;
    Ok(wire::Whoami {
        login: Some(wire::LoginKind::Certificate),
        expires_at: expiry_of(&view, certificate.id()),
        ..rights_out(&view.identity.access())
    })
}

async fn redeem_link(api: Api, call: V1<(), wire::LinkCode>) -> ApiResult<wire::Session> {
    let (token, session) = new_token(&api).await?;
    let link = CredentialDigest::of_link(&call.body.code);
    let view = ask_for_stranger(&api, RedeemBrowserLink { link, session }).await?;
    note_login(&api, &view, session.id());
    await_login(&api, &session).await;
    Ok(wire::Session {
        token,
        expires_at: expiry_of(&view, session.id()),
        name: view.identity.name,
    })
}

/// Records in the audit log which identity has logged in.
pub(super) fn note_login(api: &Api, view: &IdentityView, id: CredentialId) {
    let credential = view.credentials.iter().find(|found| found.id == id);
    api.audit.logged_in(
        &view.identity.name,
        id,
        credential.and_then(|found| found.subject.as_deref()),
    );
}

/// Generates a new token, and returns its text and digest. The token is not valid until the leader
/// has stored the digest.
pub(super) async fn new_token(api: &Api) -> ApiResult<(String, CredentialDigest)> {
    Ok(token_for(&ask_for_stranger(api, GetAccessPort).await?))
}

/// Waits until this manager's store has a new credential, so that its owner's next request is not
/// rejected for arriving first.
pub(super) async fn await_login(api: &Api, digest: &CredentialDigest) {
    let deadline = Instant::now() + ARRIVAL_MAX;
    while api.control.authenticate(digest).is_err() && Instant::now() < deadline {
        sleep(ARRIVAL_PAUSE).await;
    }
}

fn token_for(port: &PortView) -> (String, CredentialDigest) {
    let token = login_text::token(&hex::encode(port.pin()), &new_secret());
    let digest = CredentialDigest::of_token(&token);
    (token, digest)
}

fn new_secret() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

/// Returns the access port, and an address at which it is currently reachable.
pub(super) async fn open_port(api: &Api) -> ApiResult<(PortView, String)> {
    let port = ask(api, GetAccessPort).await?;
    let authority = port.way_in(api.lifecycle.local().node_id);
    Ok((port, authority.ok_or_else(closed)?))
}

pub(super) fn closed() -> RpcError {
    let message = "nobody can log in while the access port is closed: run `shoal access open`";
    RpcError::new(ErrorCode::FailedPrecondition, message)
}

fn expiry_of(view: &IdentityView, id: CredentialId) -> Option<String> {
    view.credentials.iter().find(|found| found.id == id)?.expires_at.map(Timestamp::rfc3339)
}

pub(super) fn grant_in(grant: &wire::Grant) -> ApiResult<Grant> {
    Ok(Grant {
        role: role_in(grant.role),
        stacks: patterns("Stacks", &grant.stacks)?,
        hosts: patterns("Hosts", &grant.hosts)?,
        ports: patterns("Ports", &grant.ports)?,
    })
}

fn patterns<T: FromStr<Err = GrantError>>(field: &str, texts: &[String]) -> ApiResult<Vec<T>> {
    texts.iter().map(|text| text.parse::<T>().map_err(|err| ApiError::field(field, err))).collect()
}

const fn role_in(role: wire::Role) -> Role {
    match role {
        wire::Role::Viewer => Role::Viewer,
        wire::Role::Deployer => Role::Deployer,
        wire::Role::Admin => Role::Admin,
    }
}

fn rights_out(access: &Access) -> wire::Whoami {
    wire::Whoami {
        name: access.name().to_owned(),
        admin: access.is_admin(),
        grants: access.grants().iter().map(grant_out).collect(),
        ..wire::Whoami::default()
    }
}

fn grant_out(grant: &Grant) -> wire::Grant {
    wire::Grant {
        role: match grant.role {
            Role::Viewer => wire::Role::Viewer,
            Role::Deployer => wire::Role::Deployer,
            Role::Admin => wire::Role::Admin,
        },
        stacks: grant.stacks.iter().map(ToString::to_string).collect(),
        hosts: grant.hosts.iter().map(ToString::to_string).collect(),
        ports: grant.ports.iter().map(ToString::to_string).collect(),
    }
}

pub(super) fn identity_out(IdentityView { identity, credentials }: IdentityView) -> wire::Identity {
    let (kind, claims) = match identity.kind {
        IdentityKind::Person => (wire::IdentityKind::Person, None),
        IdentityKind::Token => (wire::IdentityKind::Token, None),
        IdentityKind::Oidc(rule) => (wire::IdentityKind::Oidc, Some(rule.claims)),
    };
    wire::Identity {
        name: identity.name,
        kind,
        grants: identity.grants.iter().map(grant_out).collect(),
        created_at: identity.meta.created_at.rfc3339(),
        expires_at: identity.expires_at.map(Timestamp::rfc3339),
        logins: credentials.into_iter().map(login_out).collect(),
        claims: claims.unwrap_or_default(),
    }
}

fn login_out(credential: CredentialView) -> wire::Login {
    wire::Login {
        id: credential.id.to_string(),
        kind: kind_out(credential.kind),
        created_at: credential.created_at.rfc3339(),
        expires_at: credential.expires_at.map(Timestamp::rfc3339),
        subject: credential.subject,
        device: credential.device,
    }
}

const fn kind_out(kind: CredentialKind) -> wire::LoginKind {
    match kind {
        CredentialKind::Invitation => wire::LoginKind::Invitation,
        CredentialKind::Certificate => wire::LoginKind::Certificate,
        CredentialKind::Token => wire::LoginKind::Token,
        CredentialKind::Session => wire::LoginKind::Session,
        CredentialKind::Link => wire::LoginKind::Link,
    }
}
