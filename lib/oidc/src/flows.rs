//! Interactive user logins. A browser uses the authorization code flow. The command line uses the
//! device flow (RFC 8628).

use crate::discovery::Published;
use crate::error::{LoginError, ProviderError, quote};
use crate::flow::Flow;
use crate::issuers::Issuer;
use crate::token::Recipient;
use crate::web::https;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    DeviceAuthorizationUrl, ErrorResponse, ExtraTokenFields, RedirectUrl, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse, TokenUrl,
};
use serde::{Deserialize, Serialize};
use shoal_http::Url;
use shoal_model::access::oidc::{OauthClient, Purpose, VerifiedToken};
use std::sync::Arc;
use std::time::Duration;

/// The maximum time that a client waits for a device login, whatever the provider specifies.
const DEVICE_LOGIN_MAX: Duration = Duration::from_secs(1800);
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The parameters that a provider added to the URL to which it redirected the browser.
#[derive(Clone, Copy)]
pub struct BrowserReturn<'a> {
    pub state: &'a str,
    pub code: &'a str,
    pub issuer: Option<&'a str>,
}

/// A device login that is waiting for the user to confirm it in a browser.
pub struct DeviceLogin {
    pub device_code: String,
    pub user_code: String,
    pub url: Url,
    pub interval: Duration,
    pub expires_in: Duration,
}

/// The provider's response when a [`DeviceLogin`] is polled.
pub enum DeviceAnswer {
    /// Poll again, and increase the polling interval by this much.
    Pending {
        slow_down: Duration,
    },
    Confirmed(VerifiedToken),
}

#[derive(Debug, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type Tokens = StandardTokenResponse<IdToken, BasicTokenType>;

type Client = oauth2::Client<
    BasicErrorResponse,
    Tokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

impl Issuer {
    /// Returns the provider's authorization URL for the browser. The provider then redirects the
    /// browser to `redirect`.
    ///
    /// # Errors
    /// Fails if the provider can't be reached, or does not support browser logins.
    pub async fn begin_in_browser(
        self: &Arc<Self>,
        flow: &Flow,
        redirect: Url,
    ) -> Result<Url, LoginError> {
        let _turn = self.turn()?;
        let published = self.published().await?;
        let endpoint = endpoint(published.authorization.as_ref(), "authorization_endpoint")?;
        let client = (self.client(&published)?)
            .set_auth_uri(AuthUrl::from_url(endpoint))
            .set_redirect_uri(RedirectUrl::from_url(redirect));
        let request = (client.authorize_url(|| CsrfToken::new(flow.state())))
            .add_scopes(self.scopes()?)
            .set_pkce_challenge(flow.challenge())
            .add_extra_param("nonce", flow.nonce());
        Ok(request.url().0)
    }

    /// Exchanges the authorization code that a browser has brought back for the user's token.
    ///
    /// # Errors
    /// Fails if the code does not belong to this flow, or if the provider rejects it.
    pub async fn finish_in_browser(
        self: &Arc<Self>,
        flow: &Flow,
        redirect: Url,
        returned: BrowserReturn<'_>,
    ) -> Result<VerifiedToken, LoginError> {
        let _turn = self.turn()?;
        let published = self.published().await?;
        // Check that the redirect came from this provider, because an authorization code must only
        // be sent to the provider that issued it.
        let is_from_here = (returned.issuer)
            .map_or(!published.names_itself, |issuer| issuer == self.provider.spec.issuer);
        if returned.state != flow.state() || !is_from_here {
            return Err(LoginError::OtherFlow);
        }
        let client = (self.client(&published)?)
            .set_token_uri(token_url(&published)?)
            .set_redirect_uri(RedirectUrl::from_url(redirect));
        self.count_step()?;
        let request = client.exchange_code(AuthorizationCode::new(returned.code.to_owned()));
        let answer = request.set_pkce_verifier(flow.verifier()).request_async(&self.web).await;
        self.person(answer.map_err(failure)?, Some(&flow.nonce())).await
    }

    /// Starts a device login: requests a code from the provider, which the user must then confirm.
    ///
    /// # Errors
    /// The provider can't be reached, has no device flow, or refuses the cluster's client.
    pub async fn begin_on_device(self: &Arc<Self>, flow: &Flow) -> Result<DeviceLogin, LoginError> {
        let _turn = self.turn()?;
        let published = self.published().await?;
        let endpoint =
            endpoint(published.device_authorization.as_ref(), "device_authorization_endpoint")?;
        let client = (self.client(&published)?)
            .set_device_authorization_url(DeviceAuthorizationUrl::from_url(endpoint));
        self.count_step()?;
        // Keycloak can demand PKCE here too. Other providers ignore it.
        let request = (client.exchange_device_code().add_scopes(self.scopes()?))
            .add_extra_param("code_challenge", flow.challenge().as_str().to_owned())
            .add_extra_param("code_challenge_method", "S256");
        let begun: StandardDeviceAuthorizationResponse =
            request.request_async(&self.web).await.map_err(failure)?;
        let url = match begun.verification_uri_complete() {
            Some(with_code) => https(with_code.secret())?,
            None => https(begun.verification_uri().as_str())?,
        };
        Ok(DeviceLogin {
            device_code: begun.device_code().secret().clone(),
            user_code: quote(begun.user_code().secret()),
            url,
            interval: begun.interval().clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX),
            expires_in: begun.expires_in().min(DEVICE_LOGIN_MAX),
        })
    }

    /// Polls the provider once, to check whether the user has confirmed the login.
    ///
    /// # Errors
    /// The person has declined, or the code has expired.
    pub async fn poll_device(
        self: &Arc<Self>,
        flow: &Flow,
        device_code: &str,
    ) -> Result<DeviceAnswer, LoginError> {
        let _turn = self.turn()?;
        let published = self.published().await?;
        let client = self.client(&published)?.set_token_uri(token_url(&published)?);
        self.count_step()?;
        // The library runs its own polling loop, starting from the provider's first response. Here
        // the client does the waiting instead, so the loop is exited at its first sleep. That sleep
        // is longer than zero only if the provider asks to slow down.
        let begun: StandardDeviceAuthorizationResponse =
            serde_json::from_value(serde_json::json!({
                "device_code": device_code,
                "user_code": "",
                "verification_uri": self.provider.spec.issuer,
                "expires_in": DEVICE_LOGIN_MAX.as_secs(),
                "interval": 0,
            }))
            .map_err(|_| LoginError::OtherFlow)?;
        let (paused, mut pauses) = tokio::sync::mpsc::channel(1);
        let pause = move |length: Duration| {
            paused.try_send(length).ok();
            std::future::pending::<()>()
        };
        let request = (client.exchange_device_access_token(&begun))
            .add_extra_param("code_verifier", flow.verifier().into_secret());
        let answer = tokio::select! {
            answer = request.request_async(&self.web, pause, None) => answer,
            Some(slow_down) = pauses.recv() => return Ok(DeviceAnswer::Pending { slow_down }),
        };
        Ok(DeviceAnswer::Confirmed(self.person(answer.map_err(failure)?, None).await?))
    }

    /// Verifies the ID token among `tokens`. The tokens for the provider's own API are not needed,
    /// and are dropped.
    async fn person(
        self: &Arc<Self>,
        tokens: Tokens,
        nonce: Option<&str>,
    ) -> Result<VerifiedToken, LoginError> {
        let token = tokens.extra_fields().id_token.as_deref();
        let token = token.ok_or(ProviderError::Unreadable("a response with an ID token"))?;
        self.verify(token, Recipient::Client { id: &self.registration()?.id, nonce }).await
    }

    fn registration(&self) -> Result<&OauthClient, LoginError> {
        match &self.provider.spec.purpose {
            Purpose::People(registration) => Ok(registration),
            Purpose::Jobs(_) => Err(LoginError::OtherPurpose),
        }
    }

    fn scopes(&self) -> Result<Vec<Scope>, LoginError> {
        let further = self.registration()?.scopes.iter().cloned();
        Ok(std::iter::once("openid".to_owned()).chain(further).map(Scope::new).collect())
    }

    fn client(&self, published: &Published) -> Result<Client, LoginError> {
        let OauthClient { id, secret, .. } = self.registration()?;
        let place = if published.wants_secret_in_form {
            AuthType::RequestBody
        } else {
            AuthType::BasicAuth
        };
        let client = Client::new(ClientId::new(id.clone())).set_auth_type(place);
        Ok(match secret {
            Some(secret) => client.set_client_secret(ClientSecret::new(secret.0.clone())),
            None => client,
        })
    }
}

fn endpoint(url: Option<&Url>, field: &'static str) -> Result<Url, ProviderError> {
    url.cloned().ok_or(ProviderError::Lacks(field))
}

fn token_url(published: &Published) -> Result<TokenUrl, ProviderError> {
    endpoint(published.token.as_ref(), "token_endpoint").map(TokenUrl::from_url)
}

/// Converts the error of a token request. An unparsable response is left out of the message,
/// because it may contain tokens.
fn failure<T: ErrorResponse + 'static>(err: RequestTokenError<ProviderError, T>) -> LoginError {
    match err {
        RequestTokenError::ServerResponse(refusal) => {
            LoginError::Refused(quote(&refusal.to_string()))
        }
        RequestTokenError::Request(err) => err.into(),
        RequestTokenError::Parse(..) | RequestTokenError::Other(_) => {
            ProviderError::Unreadable("an OAuth response").into()
        }
    }
}
