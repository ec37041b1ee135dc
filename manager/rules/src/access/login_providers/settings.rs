//! Adding and removing a provider, and the users that log in through it.

use super::claims;
use crate::Failure;
use crate::access::identities::lifecycle;
use shoal_model::access::oidc::{
    CiSystem, GITHUB_ISSUER, GITLAB_ISSUER, OauthClient, OidcRule, Provider, ProviderSpec, Purpose,
};
use shoal_model::access::{Identity, IdentityKind};
use shoal_model::control::request::{AddProvider, CreateIdentity};
use shoal_model::primitives::error::is_printable;
use shoal_model::primitives::id::ProviderId;
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Meta, Timestamp};
use shoal_store::State;
use std::time::Duration;

const PROVIDERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 40;
const TEXT_BYTES_MAX: usize = 1024;
const SCOPES_MAX: usize = 16;
const AUTHORITIES_BYTES_MAX: usize = 32 << 10;
const JOB_LOGIN_MAX: Duration = Duration::from_secs(6 * 3600);
const PERSON_LOGIN_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Returns the write that adds a provider or replaces its settings, or `None` if an earlier attempt
/// has already done so.
pub fn add(state: &State, request: &AddProvider) -> Result<Option<StoreAction>, Failure> {
    let spec = ProviderSpec::clone(&request.spec);
    validate(&spec)?;
    let name = &spec.name;
    match state.provider_by_name(name) {
        Some(old) if old.id == request.id => Ok(None),
        Some(_) if !request.replace => Err(Failure::new(
            ErrorCode::AlreadyExists,
            format!("provider `{name}` exists already: choose another name, or add `--replace`"),
        )),
        // Neither the issuer nor the purpose may change: the provider's users were added for that
        // issuer's subjects, and their rules were validated for that purpose.
        Some(old) if old.spec.issuer != spec.issuer || system(&old.spec) != system(&spec) => {
            Err(Failure::precondition(format!(
                "the issuer and type of provider `{name}` can't be changed: add a provider with \
                 another name"
            )))
        }
        Some(old) => {
            let changed = Provider { spec, ..old.clone() };
            Ok(Some(StoreAction::Update(Object::Provider(Box::new(changed)))))
        }
        None => {
            check_space(state, &spec)?;
            let new = Provider { id: request.id, meta: Meta::default(), spec };
            Ok(Some(StoreAction::Create(Object::Provider(Box::new(new)))))
        }
    }
}

fn check_space(state: &State, spec: &ProviderSpec) -> Result<(), Failure> {
    if state.providers().count() >= PROVIDERS_MAX {
        return Err(Failure::precondition(format!(
            "a cluster has at most {PROVIDERS_MAX} providers: remove one with `shoal access provider rm`"
        )));
    }
    // For a CI job's token, the provider is looked up by issuer alone.
    let is_rival = |old: &ProviderSpec| old.issuer == spec.issuer && system(old).is_some();
    match state.providers().find(|old| system(spec).is_some() && is_rival(&old.spec)) {
        Some(old) => Err(Failure::precondition(format!(
            "provider `{}` has this issuer already: add the CI users to that provider",
            old.spec.name
        ))),
        None => Ok(()),
    }
}

const fn system(spec: &ProviderSpec) -> Option<CiSystem> {
    match spec.purpose {
        Purpose::Jobs(system) => Some(system),
        Purpose::People(_) => None,
    }
}

fn validate(spec: &ProviderSpec) -> Result<(), Failure> {
    let ProviderSpec { name, issuer, authorities_der, purpose } = spec;
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
        return Err(Failure::invalid(format!(
            "the name of a provider must consist of 1 to {NAME_BYTES_MAX} lowercase letters, \
             digits and `-`"
        )));
    }
    let is_url = issuer.starts_with("https://") && shoal_http::parse_url(issuer).is_ok();
    let known = match issuer.as_str() {
        GITLAB_ISSUER => Some(CiSystem::GitLab),
        // Match by prefix, because a GitHub enterprise can have its own issuer URL under GitHub's.
        other => other.starts_with(GITHUB_ISSUER).then_some(CiSystem::GitHub),
    };
    let problem = match purpose {
        _ if !is_url || !is_word(issuer) || issuer.contains(['?', '#', '@']) => {
            "its issuer must be a URL with https://, and without a query or a password"
        }
        _ if authorities_der.iter().map(Vec::len).sum::<usize>() > AUTHORITIES_BYTES_MAX => {
            "its `--ca` is too large: give only the CA certificate of this provider"
        }
        Purpose::Jobs(system) if known.is_some_and(|known| known != *system) => {
            "anybody can get a token from this issuer: use the matching type, `--type github` or \
             `--type gitlab`"
        }
        Purpose::People(client) if !is_valid_client(client) => {
            "`--client-id` is required; the client id, the secret and each scope must be short \
             and printable"
        }
        Purpose::Jobs(_) | Purpose::People(_) => return Ok(()),
    };
    Err(Failure::invalid(format!("provider `{name}` can't be added: {problem}")))
}

fn is_valid_client(OauthClient { id, secret, scopes }: &OauthClient) -> bool {
    let is_text = |text: &str| !text.is_empty() && is_printable(text, TEXT_BYTES_MAX);
    is_text(id)
        && secret.as_ref().is_none_or(|secret| is_text(&secret.0))
        && scopes.len() <= SCOPES_MAX
        && scopes.iter().all(|scope| is_word(scope))
}

fn is_word(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The writes that remove a provider with its users, and so end their sessions.
pub fn removal(state: &State, id: ProviderId) -> Vec<StoreAction> {
    let own = StoreAction::Remove { key: ObjectKey::Provider(id), version: None };
    users(state, id).map(|(user, _)| lifecycle::removal(user.id)).chain([own]).collect()
}

/// Returns a warning if the last remaining admins log in through this provider. The removal is
/// still allowed, because a manager's socket needs no login.
pub fn removal_warning(state: &State, id: ProviderId, now: Timestamp) -> Option<String> {
    let is_admin = |user: &Identity| is_current(user, now) && user.access().is_admin();
    let own = users(state, id).filter(|(user, _)| is_admin(user)).count();
    let all = state.identities().filter(|user| is_admin(user)).count();
    (own > 0 && own == all).then(|| {
        "no login has the role `admin` now, because the last admins were users of this provider; \
         to create an admin, run `shoal user invite NAME --role admin` on a manager"
            .to_owned()
    })
}

/// The identities that log in through a provider, each with its rule.
pub(crate) fn users(state: &State, id: ProviderId) -> impl Iterator<Item = (&Identity, &OidcRule)> {
    state.identities().filter_map(move |identity| match &identity.kind {
        IdentityKind::Oidc(rule) if rule.provider_id == id => Some((&**identity, rule)),
        IdentityKind::Oidc(_) | IdentityKind::Person | IdentityKind::Token => None,
    })
}

/// Checks the rule of a new identity, if it has one.
pub fn check_user(state: &State, request: &CreateIdentity, now: Timestamp) -> Result<(), Failure> {
    let IdentityKind::Oidc(rule) = &request.kind else { return Ok(()) };
    let provider = state.provider(rule.provider_id);
    let provider = provider.ok_or_else(|| Failure::not_found("provider", rule.provider_id))?;
    claims::check(&provider.spec.purpose, &rule.claims)?;
    let (most, shown) = match provider.spec.purpose {
        Purpose::Jobs(_) => (JOB_LOGIN_MAX, "6h"),
        Purpose::People(_) => (PERSON_LOGIN_MAX, "30d"),
    };
    if rule.lifetime.is_zero() || rule.lifetime > most {
        return Err(Failure::invalid(format!("`--session` must be between `1s` and `{shown}`")));
    }
    let is_twin = |(old, old_rule): &(&Identity, &OidcRule)| {
        old.name != request.name && is_current(old, now) && old_rule.claims == rule.claims
    };
    match users(state, provider.id).find(is_twin) {
        Some((Identity { name, .. }, _)) => Err(Failure::precondition(format!(
            "user `{name}` has these claims already: give it more rights with `shoal user grant {name}`"
        ))),
        None => Ok(()),
    }
}

pub(super) fn is_current(identity: &Identity, now: Timestamp) -> bool {
    identity.expires_at.is_none_or(|end| now < end)
}
