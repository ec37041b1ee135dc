//! Gets a session through an OpenID Connect provider: for a person by the device flow, and for a CI
//! job by its token.

use crate::args::user::ProviderLoginArgs;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::wait::retry;
use hyper::Method;
use serde::Deserialize;
use shoal_http::{Payload, Proxies, Request, RequestError, Trust};
use shoal_model::primitives::error::{chain, escaped};
use shoal_transport::login_text::{self, Link};
use shoal_wire::v1::provider::{
    BEGIN_DEVICE_LOGIN, DevicePoll, JobToken, LOG_IN_JOB, LoginChoice, POLL_DEVICE_LOGIN,
    ProviderSession,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The environment variable with a CI job's ID token, on GitLab and other CI systems.
const TOKEN_VARIABLE: &str = "SHOAL_ID_TOKEN";
/// The environment variables in which GitHub's runner tells a job how to request a token.
const GITHUB_VARIABLES: [&str; 2] =
    ["ACTIONS_ID_TOKEN_REQUEST_URL", "ACTIONS_ID_TOKEN_REQUEST_TOKEN"];
const GITHUB_ANSWER_BYTES_MAX: u64 = 64 << 10;
/// Upper limit for any wait that a cluster requests from this client.
const WAIT_SECONDS_MAX: u64 = 3600;

/// Logs in through the provider, and returns the session. `client` is an unauthenticated client of
/// the access port at `link`.
pub(super) async fn session(
    client: &Client,
    link: &Link,
    args: &ProviderLoginArgs,
) -> Result<ProviderSession> {
    if !args.ci {
        return on_device(client, args).await;
    }
    // Derive the audience from the connection's certificate pin. If a cluster could choose the
    // audience, it could request a token that is valid at another cluster.
    let pin = link.pin.as_deref().ok_or_else(|| {
        CliError::refused("a CI job needs the full login address, as `shoal user add` prints it")
    })?;
    let job =
        JobToken { token: job_token(&login_text::audience(pin)).await?, user: args.user.clone() };
    retry(client, || client.v1(&LOG_IN_JOB, &[]).body(&job).send()).await
}

async fn on_device(client: &Client, args: &ProviderLoginArgs) -> Result<ProviderSession> {
    let choice = LoginChoice { provider: args.provider.clone() };
    let begun = retry(client, || client.v1(&BEGIN_DEVICE_LOGIN, &[]).body(&choice).send()).await?;
    eprintln!(
        "Open this address in a browser, and confirm the code {}:\n  {}",
        escaped(&begun.user_code),
        escaped(&begun.url)
    );
    let time = |seconds: u64| Duration::from_secs(seconds.min(WAIT_SECONDS_MAX));
    let end = Instant::now() + time(begun.expires_in_seconds);
    let mut interval = time(begun.interval_seconds.max(1));
    let poll =
        DevicePoll { flow: begun.flow, device_code: begun.device_code, user: args.user.clone() };
    // `wait_until` is not used, because the provider sets the polling interval and can change it.
    while Instant::now() < end {
        sleep(interval).await;
        let progress =
            retry(client, || client.v1(&POLL_DEVICE_LOGIN, &[]).body(&poll).send()).await?;
        if let Some(session) = progress.session {
            return Ok(session);
        }
        interval += time(progress.slow_down_seconds);
    }
    Err(CliError::refused("the code has expired before it was confirmed: run the command again"))
}

async fn job_token(audience: &str) -> Result<String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(token) = variable(TOKEN_VARIABLE) {
        return Ok(token.trim().to_owned());
    }
    let [Some(url), Some(secret)] = GITHUB_VARIABLES.map(variable) else {
        return Err(CliError::Refused(format!(
            "this CI job has no token. On GitHub it needs `permissions: id-token: write`, which \
             pull requests from forks do not get. Elsewhere, set {TOKEN_VARIABLE} to a token with \
             the audience {audience}"
        )));
    };
    from_github(&url, &secret, audience).await.map_err(|err| {
        CliError::Refused(format!("failed to get this job's token from GitHub: {}", chain(&err)))
    })
}

async fn from_github(
    url: &str,
    secret: &str,
    audience: &str,
) -> std::result::Result<String, RequestError> {
    #[derive(Deserialize)]
    struct Answer {
        value: String,
    }
    let mut url = shoal_http::parse_url(url)?;
    url.query_pairs_mut().append_pair("audience", audience);
    let proxies = (!shoal_http::is_loopback(&url)).then(Proxies::default);
    let web = shoal_http::Client::new(Trust::Authorities(Vec::new()), None, proxies.as_ref());
    let request = Request { method: &Method::GET, headers: &[], payload: &Payload::EMPTY };
    let response = web.once(&url, request, Some(&format!("Bearer {secret}"))).await?;
    let response =
        shoal_http::successful(response, |_, body| String::from_utf8_lossy(body).into()).await?;
    let body = shoal_http::read_body(response, GITHUB_ANSWER_BYTES_MAX).await?;
    let answer = serde_json::from_slice::<Answer>(&body);
    Ok(answer.map_err(|_| RequestError::Invalid("its response has no token"))?.value)
}
