//! Logins through OpenID Connect providers. This manager verifies the token, and the leader maps it
//! to an identity.

use super::identities::{await_login, new_token};
use crate::caller::Permission::{Read, Write};
use crate::cluster::ask_for_stranger;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use http::StatusCode;
use shoal_http::Url;
use shoal_model::access::oidc::{Provider, Purpose, SUBJECT, VerifiedToken};
use shoal_model::access::port::PortView;
use shoal_model::control::request::{GetAccessPort, GetLoginProviders, LogInByProvider};
use shoal_model::primitives::error::{chain, printable};
use shoal_oidc::{BrowserReturn, DeviceAnswer, Flow, Issuer, LoginError, ProviderError};
use shoal_transport::login_text;
use shoal_wire::v1::provider as wire;
use std::sync::Arc;

const QUOTE_CHARS_MAX: usize = 200;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::LOGIN_PROVIDERS, Read.stranger(), login_providers),
        v1(&wire::BEGIN_BROWSER_LOGIN, Write.stranger(), begin_in_browser),
        v1(&wire::FINISH_BROWSER_LOGIN, Write.stranger(), finish_in_browser).secret(),
        v1(&wire::BEGIN_DEVICE_LOGIN, Write.stranger(), begin_on_device),
        v1(&wire::POLL_DEVICE_LOGIN, Write.stranger(), poll_device).secret(),
        v1(&wire::LOG_IN_JOB, Write.stranger(), log_in_job).secret(),
    ]
}

/// Returns the URL to which a provider redirects the browser after a login. It never depends on the
/// request.
pub(super) fn redirect_url(port: &PortView) -> Option<Url> {
    shoal_http::parse_url(&port.origin()?).ok()
}

/// Returns the audience claim that a CI job's token must have to log in to this cluster.
pub(super) fn audience(port: &PortView) -> String {
    login_text::audience(&hex::encode(port.pin()))
}

async fn login_providers(api: Api, _: V1) -> ApiResult<Vec<wire::LoginProvider>> {
    let all = ask_for_stranger(&api, GetLoginProviders).await?.into_iter();
    Ok(all
        .filter(is_for_people)
        .map(|found| wire::LoginProvider { name: found.spec.name })
        .collect())
}

async fn begin_in_browser(
    api: Api,
    call: V1<(), wire::LoginChoice>,
) -> ApiResult<wire::BrowserLogin> {
    let (issuer, flow) = begin(&api, call.body).await?;
    let url = issuer.begin_in_browser(&flow, redirect(&api).await?).await;
    let url = url.map_err(|err| failure(&issuer, &err))?;
    Ok(wire::BrowserLogin { url: url.into(), flow: flow.reveal() })
}

async fn finish_in_browser(
    api: Api,
    call: V1<(), wire::BrowserReturn>,
) -> ApiResult<wire::ProviderSession> {
    let body = call.body;
    let (issuer, flow) = resume(&api, &body.flow).await?;
    let returned =
        BrowserReturn { state: &body.state, code: &body.code, issuer: body.issuer.as_deref() };
    let token = issuer.finish_in_browser(&flow, redirect(&api).await?, returned).await;
    open_session(&api, &issuer, token.map_err(|err| failure(&issuer, &err))?, None).await
}

async fn begin_on_device(
    api: Api,
    call: V1<(), wire::LoginChoice>,
) -> ApiResult<wire::DeviceLogin> {
    let (issuer, flow) = begin(&api, call.body).await?;
    let begun = issuer.begin_on_device(&flow).await.map_err(|err| failure(&issuer, &err))?;
    Ok(wire::DeviceLogin {
        url: begun.url.into(),
        user_code: begun.user_code,
        flow: flow.reveal(),
        device_code: begun.device_code,
        interval_seconds: begun.interval.as_secs(),
        expires_in_seconds: begun.expires_in.as_secs(),
    })
}

async fn poll_device(api: Api, call: V1<(), wire::DevicePoll>) -> ApiResult<wire::DeviceProgress> {
    let wire::DevicePoll { flow, device_code, user } = call.body;
    let (issuer, flow) = resume(&api, &flow).await?;
    let answer = issuer.poll_device(&flow, &device_code).await;
    Ok(match answer.map_err(|err| failure(&issuer, &err))? {
        DeviceAnswer::Pending { slow_down } => {
            wire::DeviceProgress { session: None, slow_down_seconds: slow_down.as_secs() }
        }
        DeviceAnswer::Confirmed(token) => {
            let session = open_session(&api, &issuer, token, user).await?;
            wire::DeviceProgress { session: Some(session), slow_down_seconds: 0 }
        }
    })
}

async fn log_in_job(api: Api, call: V1<(), wire::JobToken>) -> ApiResult<wire::ProviderSession> {
    let wire::JobToken { token, user } = call.body;
    let claimed = shoal_oidc::claimed_issuer(&token).map_err(|err| refusal(err.to_string()))?;
    let providers = ask_for_stranger(&api, GetLoginProviders).await?;
    let is_its_own = |found: &Provider| !is_for_people(found) && found.spec.issuer == claimed;
    let issuer = api.issuers.find(&providers, is_its_own).ok_or_else(|| {
        refusal(format!(
            "no provider for jobs has the issuer `{}`: an admin can add it with `shoal access \
             provider add`",
            printable(&claimed, QUOTE_CHARS_MAX)
        ))
    })?;
    let audience = audience(&open_port(&api).await?);
    let token = issuer.verify_job(&token, &audience).await.map_err(|err| failure(&issuer, &err))?;
    open_session(&api, &issuer, token, user).await
}

/// Starts a login. Returns the provider that the user has chosen, and the secret of the new login
/// flow.
async fn begin(api: &Api, choice: wire::LoginChoice) -> ApiResult<(Arc<Issuer>, Flow)> {
    let providers = ask_for_stranger(api, GetLoginProviders).await?;
    let for_people = || providers.iter().filter(|found| is_for_people(found));
    let is_chosen =
        |found: &&Provider| choice.provider.as_ref().is_none_or(|name| *name == found.spec.name);
    let chosen: Vec<_> = for_people().filter(is_chosen).map(|found| found.id).collect();
    if let [id] = chosen[..]
        && let Some(issuer) = api.issuers.find(&providers, |found| found.id == id)
    {
        return Ok((issuer, Flow::new(id, rand::random())));
    }
    let names: Vec<_> = for_people().map(|found| found.spec.name.as_str()).collect();
    Err(ApiError::bad_request(if names.is_empty() {
        "this cluster has no single sign-on: ask an admin for the link that `shoal user invite` prints"
            .to_owned()
    } else {
        format!("choose one of the cluster's providers with `--provider`: {}", names.join(", "))
    }))
}

/// Resumes a login that was started on any manager. Returns its provider and the secret of its
/// login flow.
async fn resume(api: &Api, text: &str) -> ApiResult<(Arc<Issuer>, Flow)> {
    let flow: Flow = text.parse().map_err(|err: LoginError| refusal(err.to_string()))?;
    let providers = ask_for_stranger(api, GetLoginProviders).await?;
    let issuer = api.issuers.find(&providers, |found| found.id == flow.provider_id());
    Ok((issuer.ok_or_else(|| refusal("the provider of this login was removed"))?, flow))
}

async fn open_session(
    api: &Api,
    issuer: &Issuer,
    verified: VerifiedToken,
    user: Option<String>,
) -> ApiResult<wire::ProviderSession> {
    let (token, session) = new_token(api).await?;
    let subject = verified.claims.single(SUBJECT).unwrap_or_default().to_owned();
    api.audit.subject(&subject);
    api.audit.object(issuer.name(), None);
    let request = LogInByProvider { token: Box::new(verified), user, session };
    let login = ask_for_stranger(api, request).await?;
    api.audit.logged_in(&login.name, session.id(), Some(&subject));
    await_login(api, &session).await;
    Ok(wire::ProviderSession { token, name: login.name, expires_at: login.expires_at.rfc3339() })
}

/// The access port, or an error if it is closed. Until the port is first opened it has no root
/// certificate, and so its pin is the same in every cluster.
async fn open_port(api: &Api) -> ApiResult<PortView> {
    let port = ask_for_stranger(api, GetAccessPort).await?;
    if port.is_open { Ok(port) } else { Err(closed()) }
}

async fn redirect(api: &Api) -> ApiResult<Url> {
    redirect_url(&open_port(api).await?).ok_or_else(closed)
}

fn closed() -> ApiError {
    super::identities::closed().into()
}

const fn is_for_people(provider: &Provider) -> bool {
    matches!(provider.spec.purpose, Purpose::People(_))
}

fn failure(issuer: &Issuer, err: &LoginError) -> ApiError {
    let message = format!("failed to log in through `{}`: {}", issuer.name(), chain(err));
    match err {
        LoginError::Provider(ProviderError::Busy) => ApiError::unavailable(message),
        LoginError::Provider(_) => ApiError::new(StatusCode::BAD_GATEWAY, message),
        LoginError::Token(_)
        | LoginError::Refused(_)
        | LoginError::OtherFlow
        | LoginError::OtherPurpose => refusal(message),
    }
}

fn refusal(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, message)
}
