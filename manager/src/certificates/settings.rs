//! Checks the settings of certificates, and reads the secrets that they name.

use crate::store::State;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use shoal_http::Url;
use shoal_model::Version;
use shoal_model::certificate::{AcmeSettings, DnsProvider, Issuers};
use shoal_model::command::{Object, StoreAction};
use shoal_model::secret::SecretKind;
use std::time::Duration;

const SETTINGS_BYTES_MAX: usize = 64 << 10;
const DNS_WAIT_MAX: Duration = Duration::from_secs(1800);

/// Why no order could succeed with the settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("the settings are larger than {SETTINGS_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the directory `{directory}` is not an https URL")]
    Directory { directory: String },
    #[error("the directory's roots must be certificates in PEM, without a key")]
    Roots,
    #[error("`{email}` is not an email address")]
    Email { email: String },
    #[error("the wait for DNS is longer than 30 minutes")]
    DnsWait,
    #[error("the DNS server `{server}` is not HOST:PORT")]
    DnsServer { server: String },
    #[error(
        "the DNS hook must be an http or https URL without a query or a password; \
         credentials belong in its secret"
    )]
    DnsHook,
    #[error("the secret `{name}` does not exist")]
    NoSecret { name: String },
    #[error("the secret `{name}` does not hold a key in Base64")]
    NoKey { name: String },
}

/// The action that stores the object, which is absent until it is first needed.
pub(crate) fn issuers_write(issuers: Issuers) -> StoreAction {
    let is_new = issuers.meta.version == Version(0);
    let object = Object::Issuers(Box::new(issuers));
    if is_new { StoreAction::Create(object) } else { StoreAction::Update(object) }
}

/// Refuses settings with which no order could succeed.
pub(crate) fn check_settings(settings: &AcmeSettings, state: &State) -> Result<(), SettingsError> {
    if shoal_model::codec::encode(settings).map_or(true, |bytes| bytes.len() > SETTINGS_BYTES_MAX) {
        return Err(SettingsError::TooLarge);
    }
    let directory = settings.directory();
    if !Url::parse(directory).is_ok_and(|url| url.scheme() == "https") {
        return Err(SettingsError::Directory { directory: directory.to_owned() });
    }
    roots(settings)?;
    if let Some(email) = settings.email.as_ref().filter(|email| !email.contains('@')) {
        return Err(SettingsError::Email { email: email.clone() });
    }
    if let Some(binding) = &settings.binding {
        secret_key(state, &binding.secret)?;
    }
    let Some(dns) = &settings.dns else { return Ok(()) };
    if dns.wait > DNS_WAIT_MAX {
        return Err(SettingsError::DnsWait);
    }
    match &dns.provider {
        DnsProvider::Update { server, key, .. } => {
            if server.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
                return Err(SettingsError::DnsServer { server: server.clone() });
            }
            secret_key(state, &key.secret).map(drop)
        }
        DnsProvider::Hook { url, secret } => {
            let is_plain = |url: Url| {
                matches!(url.scheme(), "http" | "https")
                    && url.username().is_empty()
                    && url.password().is_none()
                    && url.query().is_none()
            };
            if !Url::parse(url).is_ok_and(is_plain) {
                return Err(SettingsError::DnsHook);
            }
            secret.iter().try_for_each(|name| secret_text(state, name).map(drop))
        }
    }
}

/// The additional roots for the directory's server.
pub(super) fn roots(
    settings: &AcmeSettings,
) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let Some(pem) = &settings.directory_roots else { return Ok(Vec::new()) };
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    // Everybody who may read the settings sees this text.
    let found = read.ok().filter(|all| !all.is_empty() && !pem.contains("PRIVATE KEY"));
    found.ok_or(SettingsError::Roots)
}

/// The content of a secret, without the white space around it.
pub(super) fn secret_text(state: &State, name: &str) -> Result<String, SettingsError> {
    let secret = state.secret_by_name(SecretKind::Secret, name);
    let secret = secret.ok_or_else(|| SettingsError::NoSecret { name: name.to_owned() })?;
    Ok(String::from_utf8_lossy(&secret.newest.data.0).trim().to_owned())
}

/// The key in a secret. Authorities write theirs in one alphabet of Base64, and DNS servers in the other.
pub(super) fn secret_key(state: &State, name: &str) -> Result<Vec<u8>, SettingsError> {
    let text = secret_text(state, name)?.replace('-', "+").replace('_', "/");
    let key = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    key.map_err(|_| SettingsError::NoKey { name: name.to_owned() })
}
