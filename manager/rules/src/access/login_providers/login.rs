//! Turns a verified token into a session of the one identity whose rule it meets.

use super::claims;
use super::settings::{is_current, users};
use crate::Failure;
use crate::access::identities::credentials;
use shoal_model::access::oidc::{
    Claims, OidcRule, Provider, ProviderLogin, Purpose, SUBJECT, SpentToken, VerifiedToken,
};
use shoal_model::access::{CredentialKind, Identity, NewCredential};
use shoal_model::control::request::LogInByProvider;
use shoal_model::primitives::error::printable;
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Meta, Timestamp};
use shoal_store::State;
use std::time::Duration;

/// Maximum number of used but unexpired tokens recorded per identity. The limit is per identity, so
/// that the jobs of one repository can't lock out those of another.
const SPENT_TOKENS_MAX: usize = 2_000;
/// Maximum number of expired token records that one login deletes.
const FORGOTTEN_MAX: usize = 200;
/// A used token is remembered for this long after it expires, in case the next leader's clock is
/// behind.
const CLOCK_MARGIN: Duration = Duration::from_secs(600);
const VALUE_CHARS_MAX: usize = 255;

/// Returns the writes for a login, and its outcome. There are no writes if an earlier attempt
/// already created the session.
pub fn log_in(
    state: &State,
    request: &LogInByProvider,
    now: Timestamp,
) -> Result<(Vec<StoreAction>, ProviderLogin), Failure> {
    let LogInByProvider { token, user, session } = request;
    let provider = state.provider(token.provider_id);
    let provider = provider.ok_or_else(|| refusal("the provider of this login was removed"))?;
    if token.valid_until < now {
        return Err(refusal("the token has expired: get a new one"));
    }
    let (identity, rule) = identity(state, provider, &token.claims, user.as_deref(), now)?;
    let wanted = NewCredential {
        kind: CredentialKind::Session,
        digest: *session,
        lifetime: Some(rule.lifetime),
        subject: token.claims.single(SUBJECT).map(str::to_owned),
    };
    let new = credentials::credential(identity, &wanted, now)?;
    let mut actions = credentials::store(state, identity, &new, now)?;
    if !actions.is_empty() && matches!(provider.spec.purpose, Purpose::Jobs(_)) {
        actions.extend(spend(state, token, identity, now)?);
    }
    let expires_at = new.expires_at.unwrap_or(now);
    Ok((actions, ProviderLogin { name: identity.name.clone(), expires_at }))
}

/// Returns the single identity whose rule the claims match, and that rule. The rights of several
/// identities are never combined, and one of them is never picked arbitrarily.
fn identity<'a>(
    state: &'a State,
    provider: &Provider,
    claims: &Claims,
    wanted: Option<&str>,
    now: Timestamp,
) -> Result<(&'a Identity, &'a OidcRule), Failure> {
    let fits = |(identity, rule): &(&Identity, &OidcRule)| {
        is_current(identity, now)
            && wanted.is_none_or(|name| name == identity.name)
            && claims::matches(&provider.spec.purpose, &rule.claims, claims)
    };
    let mut found: Vec<_> = users(state, provider.id).filter(fits).collect();
    // An identity whose rule matches the subject takes precedence over identities that match its
    // groups.
    if found.iter().any(|(_, rule)| rule.claims.contains_key(SUBJECT)) {
        found.retain(|(_, rule)| rule.claims.contains_key(SUBJECT));
    }
    match found.as_slice() {
        [only] => Ok(*only),
        [] => Err(unknown(provider, claims, wanted)),
        several => {
            let mut names: Vec<_> = several.iter().map(|(user, _)| user.name.as_str()).collect();
            names.sort_unstable();
            Err(refusal(format!(
                "this login matches several users ({}): choose one with `shoal user login --as \
                 NAME`, or ask an admin to remove one",
                names.join(", ")
            )))
        }
    }
}

/// Returns the error for a token that matches no identity. It repeats only the token's own claims,
/// so an unauthenticated client learns nothing about the users.
fn unknown(provider: &Provider, claims: &Claims, wanted: Option<&str>) -> Failure {
    let flag = |(name, value): (&str, &str)| {
        let value = printable(value, VALUE_CHARS_MAX);
        match name {
            SUBJECT => format!(" --subject {}", for_shell(&value)),
            _ => format!(" --claim {}", for_shell(&format!("{name}={value}"))),
        }
    };
    let flags: String =
        claims::telling(&provider.spec.purpose, claims).into_iter().map(flag).collect();
    let nobody = if wanted.is_some() { "no user of that name" } else { "no user" };
    refusal(format!(
        "{nobody} matches this login: an admin can add one with `shoal user add NAME --provider \
         {}{flags} --role ROLE --stack STACK`",
        provider.spec.name
    ))
}

/// Quotes a word for a shell, because an admin will paste the command, and the name of a branch
/// could inject another command.
fn for_shell(word: &str) -> String {
    if word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:=@".contains(&byte)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns the writes that record a token as used. The store accepts only one entry that creates
/// the record, so two managers can't both accept the same token.
fn spend(
    state: &State,
    token: &VerifiedToken,
    identity: &Identity,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if state.spent_token(token.id).is_some() {
        return Err(refusal("this token was used already: a job needs a new one for each login"));
    }
    let is_over = |spent: &SpentToken| spent.valid_until.plus(CLOCK_MARGIN) < now;
    let own =
        state.spent_tokens().filter(|spent| spent.identity == identity.name && !is_over(spent));
    if own.count() >= SPENT_TOKENS_MAX {
        return Err(Failure::precondition(format!(
            "user `{}` has logged in with {SPENT_TOKENS_MAX} tokens that are still valid: try again \
             when some have expired",
            identity.name
        )));
    }
    // The records of expired tokens do no harm, so they need no timer and are removed here.
    let ended = state.spent_tokens().filter(|spent| is_over(spent)).take(FORGOTTEN_MAX);
    let mut actions: Vec<_> = ended
        .map(|spent| StoreAction::Remove { key: ObjectKey::SpentToken(spent.id), version: None })
        .collect();
    let spent = SpentToken {
        id: token.id,
        meta: Meta::default(),
        identity: identity.name.clone(),
        valid_until: token.valid_until,
    };
    actions.push(StoreAction::Create(Object::SpentToken(Box::new(spent))));
    Ok(actions)
}

fn refusal(message: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::PermissionDenied, message)
}
