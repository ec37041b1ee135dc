//! Discovers a provider's endpoints and keys.

use crate::error::{ProviderError, quote};
use crate::keys::KeySet;
use crate::web::{Web, https};
use serde::Deserialize;
use shoal_http::Url;

const DOCUMENT_PATH: &str = "/.well-known/openid-configuration";

/// The keys and endpoints that a provider publishes. A provider for CI jobs has no endpoints.
pub(crate) struct Published {
    pub(crate) keys: KeySet,
    pub(crate) authorization: Option<Url>,
    pub(crate) device_authorization: Option<Url>,
    pub(crate) token: Option<Url>,
    /// Whether the client secret is sent in the form body, because the provider does not accept it
    /// in a header.
    pub(crate) wants_secret_in_form: bool,
    /// Whether the provider adds the `iss` parameter when it redirects a browser back (RFC 9207).
    pub(crate) names_itself: bool,
}

#[derive(Deserialize)]
struct Document {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    authorization_response_iss_parameter_supported: Option<bool>,
}

pub(crate) async fn discover(web: &Web, issuer: &str) -> Result<Published, ProviderError> {
    let url = https(&format!("{}{DOCUMENT_PATH}", issuer.trim_end_matches('/')))?;
    let document: Document = serde_json::from_slice(&web.get(&url).await?)
        .map_err(|_| ProviderError::Unreadable("an OpenID Connect discovery document"))?;
    if document.issuer != issuer {
        return Err(ProviderError::OtherIssuer(quote(&document.issuer)));
    }
    let keys = KeySet::parse(&web.get(&https(&document.jwks_uri)?).await?)?;
    let endpoint = |text: Option<String>| https(&text?).ok();
    let methods = document.token_endpoint_auth_methods_supported;
    Ok(Published {
        keys,
        authorization: endpoint(document.authorization_endpoint),
        device_authorization: endpoint(document.device_authorization_endpoint),
        token: endpoint(document.token_endpoint),
        wants_secret_in_form: methods
            .is_some_and(|methods| !methods.iter().any(|method| method == "client_secret_basic")),
        names_itself: document.authorization_response_iss_parameter_supported == Some(true),
    })
}
