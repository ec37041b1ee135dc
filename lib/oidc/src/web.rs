//! Requests to one provider, with bounds on their time and on the size of their answers.

use crate::error::{ProviderError, quote};
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Method, StatusCode};
use oauth2::{AsyncHttpClient, HttpRequest, HttpResponse};
use shoal_http::{Client, Payload, Proxies, Request, RequestError, Trust, Url};
use shoal_model::access::oidc::ProviderSpec;
use std::time::Duration;

/// Timeout for a whole request, including connecting and reading the response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const ANSWER_BYTES_MAX: u64 = 256 << 10;
const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

/// The connections to one provider.
pub(crate) struct Web(Client);

impl Web {
    pub(crate) fn new(spec: &ProviderSpec) -> Self {
        let authorities = spec.authorities_der.iter().map(|der| der.clone().into()).collect();
        let is_local = https(&spec.issuer).is_ok_and(|url| shoal_http::is_loopback(&url));
        let proxies = (!is_local).then(Proxies::default);
        Self(Client::new(Trust::Authorities(authorities), None, proxies.as_ref()))
    }

    /// Sends a GET request, and returns the body of a successful response.
    pub(crate) async fn get(&self, url: &Url) -> Result<Vec<u8>, ProviderError> {
        let request =
            Request { method: &Method::GET, headers: &[(ACCEPT, JSON)], payload: &Payload::EMPTY };
        match self.send(url, request, None).await? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) => Err(ProviderError::Status { url: shown(url), status: status.as_u16() }),
        }
    }

    /// Sends an OAuth request, which is always a form POST.
    async fn post(&self, request: HttpRequest) -> Result<HttpResponse, ProviderError> {
        let (head, form) = request.into_parts();
        let url = https(&head.uri.to_string())?;
        let authorization = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let headers = [(ACCEPT, JSON), (CONTENT_TYPE, FORM)];
        let payload = Payload::Bytes(form.into());
        let request = Request { method: &Method::POST, headers: &headers, payload: &payload };
        let (status, body) = self.send(&url, request, authorization).await?;
        let mut response = HttpResponse::new(body);
        *response.status_mut() = status;
        Ok(response)
    }

    async fn send(
        &self,
        url: &Url,
        request: Request<'_>,
        authorization: Option<&str>,
    ) -> Result<(StatusCode, Vec<u8>), ProviderError> {
        let exchange = async {
            let response = self.0.once(url, request, authorization).await?;
            let status = response.status();
            let body = shoal_http::read_body(response, ANSWER_BYTES_MAX).await?;
            Ok::<_, RequestError>((status, body.to_vec()))
        };
        let outcome = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        let outcome = outcome.map_err(|_| ProviderError::Silent(shown(url)))?;
        outcome.map_err(|err| ProviderError::Request { url: shown(url), err })
    }
}

impl<'c> AsyncHttpClient<'c> for Web {
    type Error = ProviderError;
    type Future = BoxFuture<'c, Result<HttpResponse, ProviderError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.post(request))
    }
}

/// Reads a URL that a provider or an admin has given.
pub(crate) fn https(text: &str) -> Result<Url, ProviderError> {
    let url = shoal_http::parse_url(text).ok().filter(|url| url.scheme() == "https");
    url.ok_or_else(|| ProviderError::NotHttps(quote(text)))
}

fn shown(url: &Url) -> String {
    quote(url.as_str())
}
