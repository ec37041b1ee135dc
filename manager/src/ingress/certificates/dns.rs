//! Writes the TXT record of a DNS-01 challenge: at the cluster's provider of DNS, or through a
//! hook.
//!
//! A DNS wildcard no longer matches a name once a record exists below that name (RFC 4592). So a
//! record at `_acme-challenge` would remove the address of a host that resolves through a wildcard.
//! For such a host, the value is written to the wildcard, which also matches `_acme-challenge`.

use crate::context::Context;
use crate::dns_providers::{AccessError, Dns, Edit, ProviderError, Zone, secret_text};
use shoal_http::{Client, Payload, Request, Url, successful};
use shoal_model::ingress::certificate::DnsProvider;
use shoal_model::ingress::dns_record::{Record, RecordData};
use shoal_model::primitives::error::chain;
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

const HOOK_TIMEOUT: Duration = Duration::from_secs(60);
const TTL: Duration = Duration::from_secs(10);

/// The addition or removal of one value. A wildcard and its domain share a record, so other values
/// are left alone.
#[derive(Clone, Copy)]
pub(super) struct Proof<'a> {
    pub(super) host: &'a str,
    pub(super) value: &'a str,
    pub(super) adds: bool,
}

/// Where the value was written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ProofRecord {
    /// At `_acme-challenge`, or at the end of its CNAME chain.
    Own,
    /// At a wildcard. This works only while the host has no records of its own.
    Wildcard,
}

/// The error when the TXT record of a challenge could not be written.
#[derive(Debug, thiserror::Error)]
#[error("failed to write the TXT record `{record}`: {why}")]
pub(super) struct RecordError {
    record: String,
    why: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error(transparent)]
    HookSecret(#[from] AccessError),
    #[error(
        "the record would stop `{name}` from resolving, because that name relies on `{wildcard}`, \
         a CNAME that points outside the provider's zones: give `{name}` a record of its own"
    )]
    ForeignWildcard { name: String, wildcard: String },
    #[error("{reason}")]
    HookUrl { reason: String },
    #[error("the hook can't be reached: {cause}")]
    HookUnreachable { cause: String },
    #[error("{}", chain(.0))]
    HookRefused(shoal_http::RequestError),
    #[error("the hook does not respond")]
    HookSilent,
}

impl RecordError {
    /// Returns the minimum delay before the next attempt.
    pub(super) fn retry_after(&self) -> Duration {
        if let Cause::Provider(err) = &self.why { err.retry_after() } else { Duration::ZERO }
    }
}

impl Proof<'_> {
    fn domain(&self) -> &str {
        self.host.trim_start_matches("*.")
    }

    fn record(&self) -> String {
        format!("_acme-challenge.{}", self.domain())
    }

    /// Adds or removes the TXT value at the provider. `client` is used only if the provider is a
    /// hook.
    pub(super) async fn apply(
        self,
        provider: &DnsProvider,
        context: &Context,
        client: &Client,
    ) -> Result<ProofRecord, RecordError> {
        let done = if let DnsProvider::Hook { url, secret } = provider {
            let called = timeout(HOOK_TIMEOUT, self.call(context, client, url, secret.as_deref()));
            called.await.unwrap_or(Err(Cause::HookSilent)).map(|()| ProofRecord::Own)
        } else {
            Box::pin(self.write(provider, context)).await
        };
        done.map_err(|why| RecordError { record: self.record(), why })
    }

    /// Changes the record at the DNS provider. The CA follows CNAMEs, so the record belongs at the
    /// end of the CNAME chain.
    async fn write(self, provider: &DnsProvider, context: &Context) -> Result<ProofRecord, Cause> {
        let dns = context.providers.dns_at(provider, &context.store.view(), &context.clock)?;
        let (zone, name) = dns.follow_aliases(&self.record()).await?;
        let is_alias = name != self.record();
        let above = if is_alias { None } else { dns.wildcard_above(&zone, self.domain()).await? };
        let Some((wildcard, records)) = above else {
            self.edit(&dns, &zone, &name).await?;
            return Ok(ProofRecord::Own);
        };
        if !self.adds {
            // Remove the value from both `_acme-challenge` and the wildcard. It may be in both
            // places if the host has gained records of its own in the meantime.
            self.edit(&dns, &zone, &name).await?;
            return match self.edit_at_end(&dns, &wildcard).await {
                Ok(()) | Err(ProviderError::NoZone { .. }) => Ok(ProofRecord::Own),
                Err(err) => Err(err.into()),
            };
        }
        if self.lives_on(&dns, &zone, &records).await? {
            match self.edit_at_end(&dns, &wildcard).await {
                Ok(()) => return Ok(ProofRecord::Wildcard),
                Err(ProviderError::NoZone { .. }) => {
                    return Err(Cause::ForeignWildcard {
                        name: self.domain().to_owned(),
                        wildcard,
                    });
                }
                // The provider's key may be limited to `_acme-challenge`, so write the value there
                // after all. The host then has no address during the challenge, which is better
                // than letting its certificate expire.
                Err(ProviderError::Denied { .. }) => {
                    warn!(
                        name = self.domain(),
                        wildcard, "a name does not resolve during its DNS challenge"
                    );
                }
                Err(err) => return Err(err.into()),
            }
        }
        self.edit(&dns, &zone, &name).await?;
        Ok(ProofRecord::Own)
    }

    /// Whether the host's name does not exist in DNS, so that the wildcard with these records
    /// matches all names below it.
    async fn lives_on(
        self,
        dns: &Dns,
        zone: &Zone,
        records: &[Record],
    ) -> Result<bool, ProviderError> {
        // Cloudflare hides a proxied CNAME from the CA, and accepts no TXT record at the same name.
        let is_hidden = |record: &Record| record.is_proxied && record.data.kind() == "CNAME";
        let Some(first) = records.first().filter(|first| !is_hidden(first)) else {
            return Ok(false);
        };
        for name in [self.domain().to_owned(), format!("*.{}", self.domain())] {
            if !dns.list(zone, &name).await?.is_empty() {
                return Ok(false);
            }
        }
        // Records of other types, and those of subdomains, also make a name exist. The listings
        // above miss those, and only a DNS query shows them.
        Ok(dns.answers(&self.record(), &first.data).await.unwrap_or(true))
    }

    async fn edit_at_end(self, dns: &Dns, name: &str) -> Result<(), ProviderError> {
        let (zone, end) = dns.follow_aliases(name).await?;
        self.edit(dns, &zone, &end).await
    }

    async fn edit(self, dns: &Dns, zone: &Zone, name: &str) -> Result<(), ProviderError> {
        let data = RecordData::Text(self.value.to_owned());
        let mut texts = dns.list(zone, name).await?;
        texts.retain(|record| matches!(record.data, RecordData::Text(_)));
        if texts.iter().any(|record| record.data == data) == self.adds {
            return Ok(());
        }
        if self.adds {
            // A server gives all TXT records of a name the TTL of the newest, so the new record
            // takes the existing TTL.
            let ttl = texts.first().map_or(TTL, |other| other.ttl);
            dns.change(zone, name, Edit { add: &[Record::new(data, ttl)], remove: &[] }).await
        } else {
            dns.change(zone, name, Edit { add: &[], remove: &[data] }).await
        }
    }

    /// Calls the hook with the protocol of lego's `httpreq` provider, for which servers already
    /// exist.
    async fn call(
        self,
        context: &Context,
        client: &Client,
        url: &str,
        secret: Option<&str>,
    ) -> Result<(), Cause> {
        let secret = secret.map(|name| secret_text(&context.store.view(), name)).transpose()?;
        let action = if self.adds { "present" } else { "cleanup" };
        let url = Url::parse(&format!("{}/{action}", url.trim_end_matches('/')));
        let url = url.map_err(|err| Cause::HookUrl { reason: err.to_string() })?;
        let fqdn = format!("{}.", self.record());
        let body = serde_json::json!({ "fqdn": fqdn, "value": self.value }).to_string();
        let method = http::Method::POST;
        let payload = Payload::Bytes(body.into());
        let headers = [(http::header::CONTENT_TYPE, "application/json")];
        let request = Request { method: &method, headers: &headers, payload: &payload };
        // The outermost error of a connection names the URL's path, which may be the hook's only
        // secret.
        let response = client.once(&url, request, secret.as_deref()).await.map_err(|err| {
            let cause = std::error::Error::source(&err).map(chain).unwrap_or_default();
            Cause::HookUnreachable { cause }
        })?;
        // The body is not shown, since it may repeat the credentials.
        let checked = successful(response, |_, _| "the hook refused".to_owned()).await;
        checked.map(drop).map_err(Cause::HookRefused)
    }
}
