//! Checks the settings of certificates.

use crate::dns_providers::{
    AccessError, check_access, is_plain_url, roots, secret_key, secret_text,
};
use shoal_http::Url;
use shoal_model::Version;
use shoal_model::ingress::certificate::{AcmeSettings, DnsProvider, Issuers};
use shoal_model::store::command::{Object, StoreAction};
use shoal_store::State;
use std::time::Duration;

const SETTINGS_BYTES_MAX: usize = 64 << 10;
const DNS_WAIT_MAX: Duration = Duration::from_secs(1800);

/// Why no order could succeed with the settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("the settings are larger than {SETTINGS_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the ACME directory `{directory}` is not an https URL")]
    Directory { directory: String },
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
    #[error(transparent)]
    Access(#[from] AccessError),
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
            secret_key(state, &key.secret)?;
        }
        DnsProvider::Hook { url, secret } => {
            if !is_plain_url(url) {
                return Err(SettingsError::DnsHook);
            }
            secret.iter().try_for_each(|name| secret_text(state, name).map(drop))?;
        }
        DnsProvider::Cloudflare(access) | DnsProvider::Hetzner(access) => {
            check_access(state, access)?;
        }
    }
    Ok(())
}
