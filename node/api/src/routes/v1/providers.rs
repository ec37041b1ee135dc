//! The providers of OpenID Connect, and the users who log in through them.

use super::identities::{new_identity, open_port};
use super::provider_logins::{audience, redirect_url};
use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use shoal_model::access::oidc::{
    CiSystem, GITHUB_ISSUER, GITLAB_ISSUER, OauthClient, OidcRule, Provider, ProviderSpec, Purpose,
};
use shoal_model::access::{IdentityKind, IdentityView};
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{
    AddProvider, GetAccessPort, ListIdentities, ListProviders, RemoveProvider,
};
use shoal_model::primitives::error::chain;
use shoal_model::primitives::id::ProviderId;
use shoal_transport::login_text::Link;
use shoal_wire::v1::provider::{self as wire, ProviderType};
use std::time::Duration;

const PERSON_SESSION_SECONDS: u64 = 12 * 3600;
const JOB_SESSION_SECONDS: u64 = 30 * 60;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::PROVIDERS, ReadSensitive.admin(), providers),
        v1(&wire::ADD_PROVIDER, Write.admin(), add_provider),
        v1(&wire::REMOVE_PROVIDER, Write.admin(), remove_provider),
        v1(&wire::ADD_PROVIDER_USER, Write.admin(), add_user),
    ]
}

async fn providers(api: Api, _: V1) -> ApiResult<Vec<wire::Provider>> {
    let mut users = ask(&api, ListIdentities).await?;
    users.sort_by(|one, other| one.identity.name.cmp(&other.identity.name));
    let all = ask(&api, ListProviders).await?;
    Ok(all.into_iter().map(|provider| provider_out(provider, &users)).collect())
}

async fn add_provider(api: Api, call: V1<(), wire::NewProvider>) -> ApiResult<wire::AddedProvider> {
    let replace = call.body.replace;
    let spec = Box::new(provider_in(call.body)?);
    api.audit.object(&spec.name, None);
    let port = ask(&api, GetAccessPort).await?;
    let abilities = shoal_oidc::probe(&spec).await.map_err(|err| {
        ApiError::bad_request(format!(
            "provider `{}` was not added: {}; check `--issuer` and `--ca`, and that the managers \
             can reach it",
            spec.name,
            chain(&err)
        ))
    })?;
    let is_for_people = matches!(spec.purpose, Purpose::People(_));
    ask(&api, AddProvider { id: ProviderId::from_bits(rand::random()), spec, replace }).await?;
    let warnings = [
        (!port.is_open, "nobody can log in until you run `shoal access open`"),
        (
            is_for_people && !abilities.has_device_flow,
            "the provider does not support the device flow, so users can log in only with a \
             browser",
        ),
        (
            is_for_people && !abilities.has_browser_flow,
            "the provider supports only the device flow, so users can't log in with a browser",
        ),
    ];
    Ok(wire::AddedProvider {
        redirect_url: redirect_url(&port).filter(|_| is_for_people).map(String::from),
        warnings: warnings
            .iter()
            .filter(|(holds, _)| *holds)
            .map(|&(_, text)| text.into())
            .collect(),
    })
}

async fn remove_provider(
    api: Api,
    call: V1<wire::RemoveProviderQuery>,
) -> ApiResult<wire::RemovedProvider> {
    let warnings = ask(&api, RemoveProvider { name: call.name, force: call.query.force }).await?;
    Ok(wire::RemovedProvider { warnings })
}

async fn add_user(
    api: Api,
    call: V1<(), wire::NewProviderUser>,
) -> ApiResult<wire::AddedProviderUser> {
    let wire::NewProviderUser { name, claims, grants, session_seconds, expires_seconds } =
        call.body;
    let mut all = ask(&api, ListProviders).await?.into_iter();
    let provider = all.find(|found| found.spec.name == call.name).ok_or_else(|| {
        ApiError::not_found(format!(
            "provider `{}` does not exist: add it with `shoal access provider add`",
            call.name
        ))
    })?;
    let usual = match provider.spec.purpose {
        Purpose::People(_) => PERSON_SESSION_SECONDS,
        Purpose::Jobs(_) => JOB_SESSION_SECONDS,
    };
    let lifetime = Duration::from_secs(session_seconds.unwrap_or(usual));
    let kind = IdentityKind::Oidc(OidcRule { provider_id: provider.id, claims, lifetime });
    let (port, authority) = open_port(&api).await?;
    ask(&api, new_identity(name, kind, &grants, expires_seconds)?).await?;
    let address = Link { authority, pin: Some(hex::encode(port.pin())), invitation: None };
    Ok(wire::AddedProviderUser {
        r#type: type_out(&provider.spec.purpose),
        address: address.to_text(),
        audience: audience(&port),
    })
}

fn provider_in(new: wire::NewProvider) -> ApiResult<ProviderSpec> {
    let wire::NewProvider { name, r#type, issuer, client_id, client_secret, scopes, ca, .. } = new;
    let (system, usual_issuer) = match r#type {
        ProviderType::People => (None, None),
        ProviderType::GitHub => (Some(CiSystem::GitHub), Some(GITHUB_ISSUER)),
        ProviderType::GitLab => (Some(CiSystem::GitLab), Some(GITLAB_ISSUER)),
        ProviderType::Ci => (Some(CiSystem::Other), None),
    };
    let purpose = match (system, client_id) {
        (None, Some(id)) => Purpose::People(OauthClient {
            id,
            secret: client_secret.map(Redacted),
            scopes: scopes.unwrap_or_else(|| vec!["email".to_owned()]),
        }),
        (Some(system), None) if client_secret.is_none() && scopes.is_none() => {
            Purpose::Jobs(system)
        }
        (None, None) => {
            return Err(ApiError::bad_request(
                "set `--client-id` for a provider that logs in users, or `--type` for one that \
                 logs in CI jobs",
            ));
        }
        (Some(_), _) => {
            return Err(ApiError::bad_request(
                "a provider for jobs has no client: leave out `--client-id`, its secret and `--scope`",
            ));
        }
    };
    let issuer = issuer.or_else(|| usual_issuer.map(str::to_owned));
    let issuer = issuer.ok_or_else(|| ApiError::bad_request("this provider needs `--issuer`"))?;
    let authorities_der = ca.as_deref().map(authorities_in).transpose()?.unwrap_or_default();
    Ok(ProviderSpec { name, issuer, authorities_der, purpose })
}

fn authorities_in(pem: &str) -> ApiResult<Vec<Vec<u8>>> {
    let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .map(|certificate| Some(certificate.ok()?.to_vec()))
        .collect();
    let all = all.filter(|all| !all.is_empty());
    all.ok_or_else(|| ApiError::field("CA", "expected certificates in PEM format"))
}

const fn type_out(purpose: &Purpose) -> ProviderType {
    match purpose {
        Purpose::People(_) => ProviderType::People,
        Purpose::Jobs(CiSystem::GitHub) => ProviderType::GitHub,
        Purpose::Jobs(CiSystem::GitLab) => ProviderType::GitLab,
        Purpose::Jobs(CiSystem::Other) => ProviderType::Ci,
    }
}

fn provider_out(Provider { id, spec, .. }: Provider, users: &[IdentityView]) -> wire::Provider {
    let own = |IdentityView { identity, .. }: &IdentityView| match &identity.kind {
        IdentityKind::Oidc(rule) if rule.provider_id == id => Some(wire::ProviderUser {
            name: identity.name.clone(),
            claims: rule.claims.clone(),
            session_seconds: rule.lifetime.as_secs(),
        }),
        IdentityKind::Oidc(_) | IdentityKind::Person | IdentityKind::Token => None,
    };
    let client = match &spec.purpose {
        Purpose::People(client) => Some(client),
        Purpose::Jobs(_) => None,
    };
    wire::Provider {
        r#type: type_out(&spec.purpose),
        client_id: client.map(|client| client.id.clone()),
        has_client_secret: client.is_some_and(|client| client.secret.is_some()),
        scopes: client.map(|client| client.scopes.clone()).unwrap_or_default(),
        users: users.iter().filter_map(own).collect(),
        name: spec.name,
        issuer: spec.issuer,
    }
}
