//! HTTP requests to one repository, with the authentication of the distribution specification.
//!
//! Credentials go to the registry and to the token server that it names, never to the target of a
//! redirect.

use super::auth::RegistryAuth;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use hyper::{Method, Response, StatusCode};
use shoal_http::{Client, Payload, Request, RequestError, Url, parse_url, read_body, resolve};
use tokio::sync::watch;

/// Largest response of a token server.
const TOKEN_BYTES_MAX: u64 = 256 << 10;

pub(super) struct Session {
    client: Client,
    /// `scheme://host[:port]`. For a mirror, this is followed by the mirror's path prefix.
    pub(super) origin: String,
    repository: String,
    /// Whether tokens are requested with push permission.
    pub(super) pushes: bool,
    auth: Option<RegistryAuth>,
    /// The `Authorization` header that answered the last challenge.
    authorization: watch::Sender<Option<String>>,
}

impl Session {
    pub(super) fn new(
        client: Client,
        origin: String,
        repository: &str,
        auth: Option<RegistryAuth>,
    ) -> Self {
        Self {
            client,
            origin,
            repository: repository.to_owned(),
            pushes: false,
            auth,
            authorization: watch::Sender::new(None),
        }
    }

    /// Sends `GET /v2/{path}` and returns the response if it is successful. Each request may
    /// respond to one authentication challenge, which renews an expired token.
    pub(super) async fn get(
        &self,
        path: &str,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response<Incoming>, RequestError> {
        self.get_url(parse_url(&format!("{}/v2/{path}", self.origin))?, headers).await
    }

    pub(super) async fn get_url(
        &self,
        url: Url,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response<Incoming>, RequestError> {
        self.send(&url, Request { method: &Method::GET, headers, payload: &Payload::EMPTY }).await
    }

    /// Sends a request to a URL that the registry provided. No credentials are sent if the URL is
    /// on another server.
    pub(super) async fn write(
        &self,
        method: Method,
        url: Url,
        headers: &[(HeaderName, &str)],
        payload: &Payload,
    ) -> Result<Response<Incoming>, RequestError> {
        let call = Request { method: &method, headers, payload };
        if url.origin() == parse_url(&self.origin)?.origin() {
            return self.send(&url, call).await;
        }
        successful(self.client.follow(&url, call, None).await?.0).await
    }

    async fn send(&self, url: &Url, call: Request<'_>) -> Result<Response<Incoming>, RequestError> {
        let known = self.authorization.borrow().clone();
        let (mut response, responder) = self.client.follow(url, call, known.as_deref()).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && url.origin() == responder.origin()
            && let Some(fresh) = self.answer_challenge(url, response.headers()).await?
        {
            (response, _) = self.client.follow(url, call, Some(&fresh)).await?;
            self.authorization.send_replace(Some(fresh));
        }
        let lacks_password =
            self.auth.is_none() && challenge(response.headers(), "basic").is_some();
        let mut outcome = successful(response).await;
        if lacks_password && let Err(RequestError::Status { message, .. }) = &mut outcome {
            message.push_str(": no basic auth credentials");
        }
        outcome
    }

    async fn answer_challenge(
        &self,
        url: &Url,
        headers: &header::HeaderMap,
    ) -> Result<Option<String>, RequestError> {
        let own = self.auth.as_ref().and_then(RegistryAuth::authorization);
        let bearer = challenge(headers, "bearer");
        let Some(bearer) = bearer.filter(|_| !matches!(self.auth, Some(RegistryAuth::Bearer(_))))
        else {
            return Ok(own);
        };
        let parameter = |name: &str| {
            let found = bearer.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_unescaped())
        };
        let realm =
            parameter("realm").ok_or(RequestError::Invalid("the auth challenge has no realm"))?;
        let mut query =
            parameter("service").map(|name| ("service", name)).into_iter().collect::<Vec<_>>();
        let scopes = self.scopes(url, &parameter("scope").unwrap_or_default());
        let encode =
            |pairs| form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let (method, server, form) = if let Some(RegistryAuth::Identity(token)) = &self.auth {
            query.extend([
                ("scope", scopes.join(" ")),
                ("grant_type", "refresh_token".to_owned()),
                ("refresh_token", token.clone()),
                ("client_id", "shoal".to_owned()),
            ]);
            (Method::POST, realm, encode(query))
        } else {
            query.extend(scopes.into_iter().map(|scope| ("scope", scope)));
            let separator = if realm.contains('?') { '&' } else { '?' };
            (Method::GET, format!("{realm}{separator}{}", encode(query)), String::new())
        };
        let server = resolve(url, &server)?;
        if self.auth.is_some() && url.scheme() == "https" && server.scheme() != "https" {
            return Err(RequestError::Invalid("its token server does not use HTTPS"));
        }
        let headers = [(header::CONTENT_TYPE, "application/x-www-form-urlencoded")];
        let headers = if form.is_empty() { &[][..] } else { &headers };
        let call = Request { method: &method, headers, payload: &Payload::Bytes(form.into()) };
        let response = match method {
            // The form in the body of a `POST` holds the secret, so this request follows no
            // redirect.
            Method::POST => self.client.once(&server, call, None).await?,
            _ => self.client.follow(&server, call, own.as_deref()).await?.0,
        };
        let body = read_body(successful(response).await?, TOKEN_BYTES_MAX).await?;
        let TokenResponse { token, access_token } =
            serde_json::from_slice(&body).unwrap_or_default();
        let token = token.into_iter().chain(access_token).find(|token| !token.is_empty());
        let token = token.ok_or(RequestError::Invalid("its token server sent no token"))?;
        Ok(Some(format!("Bearer {token}")))
    }

    /// The session's scopes, plus any that this request needs to mount from another repository or
    /// to delete.
    fn scopes(&self, url: &Url, asked: &str) -> Vec<String> {
        let pull = format!("repository:{}:pull", self.repository);
        let own = match url.path() {
            _ if self.pushes => Some(format!("{pull},push")),
            // These paths need no repository scope. A login, for example, requests `/v2/` itself.
            "/v2/" | "/v2/_catalog" | "/v1/search" => None,
            _ => Some(pull.clone()),
        };
        let covered = [format!("{pull},push"), format!("repository:{}:push,pull", self.repository)];
        let more = asked.split_whitespace().map(str::to_owned);
        let more = more.filter(|scope| *scope != pull && !(self.pushes && covered.contains(scope)));
        own.into_iter().chain(more).collect()
    }
}

fn challenge<'h>(
    headers: &'h header::HeaderMap,
    scheme: &str,
) -> Option<http_auth::ChallengeRef<'h>> {
    (headers.get_all(header::WWW_AUTHENTICATE).iter())
        .flat_map(|value| value.to_str())
        .flat_map(|text| http_auth::ChallengeParser::new(text).flatten())
        .find(|challenge| challenge.scheme.eq_ignore_ascii_case(scheme))
}

/// Turns an unsuccessful response into an error with the registry's message.
async fn successful(response: Response<Incoming>) -> Result<Response<Incoming>, RequestError> {
    shoal_http::successful(response, error_message).await
}

/// The answer of a token server. OAuth's name for the token is `access_token`.
#[derive(Default, serde::Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

/// The body of an error in the distribution spec, or that of a token server.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct ErrorBody {
    errors: Vec<ErrorEntry>,
    details: Option<String>,
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct ErrorEntry {
    code: Option<String>,
    message: Option<String>,
}

/// Formats each error as `code: message`, as Docker does. Other programs match on this text, so any
/// part that the server omitted is derived from the status.
fn error_message(status: StatusCode, body: &[u8]) -> String {
    let (usual_code, usual_message) = match status {
        StatusCode::UNAUTHORIZED => ("unauthorized", "authentication required"),
        StatusCode::FORBIDDEN => ("denied", "requested access to the resource is denied"),
        StatusCode::TOO_MANY_REQUESTS => ("toomanyrequests", "too many requests"),
        _ => ("", status.canonical_reason().unwrap_or_default()),
    };
    let ErrorBody { errors, details } = serde_json::from_slice(body).unwrap_or_default();
    let mut parts = Vec::new();
    for ErrorEntry { code, message } in errors {
        parts.extend(code.map(|code| code.to_lowercase().replace('_', " ")));
        parts.extend(message);
    }
    if parts.is_empty() {
        parts.push(details.unwrap_or_else(|| String::from_utf8_lossy(body).trim().to_owned()));
    }
    if !parts.iter().any(|part| part == usual_code) {
        parts.insert(0, usual_code.to_owned());
    }
    parts.retain(|part| !part.is_empty());
    parts.dedup();
    if parts.iter().all(|part| part == usual_code) {
        parts.push(usual_message.to_owned());
    }
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_words_of_docker() {
        let one =
            |code, message| format!(r#"{{"errors":[{{"code":"{code}","message":"{message}"}}]}}"#);
        for (status, body, expected) in [
            (
                401,
                &*one("UNAUTHORIZED", "authentication required"),
                "unauthorized: authentication required",
            ),
            (401, "", "unauthorized: authentication required"),
            (401, r#"{"details":"wrong password"}"#, "unauthorized: wrong password"),
            (403, "", "denied: requested access to the resource is denied"),
            (429, &one("TOOMANYREQUESTS", "pull rate limit"), "toomanyrequests: pull rate limit"),
            (429, "slow down\n", "toomanyrequests: slow down"),
            (400, &one("MANIFEST_INVALID", "manifest invalid"), "manifest invalid"),
            (502, "", "Bad Gateway"),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(error_message(status, body.as_bytes()), expected);
        }
    }
}
