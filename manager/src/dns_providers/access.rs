//! Reads the settings of providers, and the secrets that they name.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use shoal_http::Url;
use shoal_model::ingress::certificate::{AcmeSettings, ApiAccess, DnsProvider};
use shoal_model::secret::SecretKind;
use shoal_store::State;

const TOKEN_BYTES_MAX: usize = 1024;

/// Why these settings can't be used to call a provider or a CA.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The message omits the secret's name, because the user may have passed the token itself by
    /// mistake.
    #[error(
        "the secret for the provider's token does not exist: specify the name of a secret (see \
         `shoal secret create`), not the token itself"
    )]
    NoTokenSecret,
    #[error("the secret `{name}` does not exist")]
    NoSecret { name: String },
    #[error("the secret `{name}` does not contain a key in Base64")]
    NoKey { name: String },
    #[error("the secret `{name}` must contain only the token, without spaces")]
    NoToken { name: String },
    #[error("the provider's API must be an http or https URL without a query or a password")]
    Url,
    #[error("the root certificates for the ACME directory must be in PEM format, without a key")]
    Roots,
}

/// Returns the cluster's DNS provider. A hook handles only DNS-01 challenges: see
/// [`DnsProvider::keeps_records`].
pub fn dns_provider(state: &State) -> Option<&DnsProvider> {
    Some(&state.issuers()?.settings.dns.as_ref()?.provider)
}

/// Rejects API access settings with which no request could succeed. It makes no network request.
pub fn check_access(state: &State, access: &ApiAccess) -> Result<(), AccessError> {
    if access.url.as_deref().is_some_and(|url| !is_plain_url(url)) {
        return Err(AccessError::Url);
    }
    token(state, access).map(drop)
}

/// Whether a path can be appended to the URL, and only its path could contain credentials.
pub(crate) fn is_plain_url(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
    })
}

pub(super) fn token(state: &State, access: &ApiAccess) -> Result<String, AccessError> {
    let text = secret_text(state, &access.secret).map_err(|_| AccessError::NoTokenSecret)?;
    let is_word = text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_word || !(1..=TOKEN_BYTES_MAX).contains(&text.len()) {
        return Err(AccessError::NoToken { name: access.secret.clone() });
    }
    Ok(text)
}

/// The additional roots for the servers of the CA and the providers.
pub(crate) fn roots(settings: &AcmeSettings) -> Result<Vec<CertificateDer<'static>>, AccessError> {
    let Some(pem) = &settings.directory_roots else { return Ok(Vec::new()) };
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    // A PEM text with a private key is refused, because everybody who may read the settings sees
    // it.
    let found = read.ok().filter(|all| !all.is_empty() && !pem.contains("PRIVATE KEY"));
    found.ok_or(AccessError::Roots)
}

/// The content of a secret, without the white space around it.
pub(crate) fn secret_text(state: &State, name: &str) -> Result<String, AccessError> {
    let secret = state.secret_by_name(SecretKind::Secret, name);
    let secret = secret.ok_or_else(|| AccessError::NoSecret { name: name.to_owned() })?;
    Ok(String::from_utf8_lossy(&secret.newest.data.0).trim().to_owned())
}

/// Decodes the key in a secret. CAs and DNS servers use different Base64 alphabets for their keys.
pub(crate) fn secret_key(state: &State, name: &str) -> Result<Vec<u8>, AccessError> {
    let text = secret_text(state, name)?.replace('-', "+").replace('_', "/");
    let key = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    key.map_err(|_| AccessError::NoKey { name: name.to_owned() })
}
