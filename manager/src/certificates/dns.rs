//! Writes the TXT record of a DNS-01 challenge: at the cluster's provider of DNS, or through a hook.

use crate::context::Context;
use crate::providers::{AccessError, Edit, ProviderError, secret_text};
use shoal_http::{Client, Payload, Request, Url, successful};
use shoal_model::certificate::DnsProvider;
use shoal_model::dns_record::{Record, RecordData};
use shoal_model::error::chain;
use std::time::Duration;
use tokio::time::timeout;

const HOOK_TIMEOUT: Duration = Duration::from_secs(60);
const TTL: Duration = Duration::from_secs(10);

/// The addition or removal of one value. A wildcard and its domain share a record, so other values are left alone.
#[derive(Clone, Copy)]
pub(super) struct Proof<'a> {
    pub(super) host: &'a str,
    pub(super) value: &'a str,
    pub(super) adds: bool,
}

/// The record of a challenge was not written.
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
    #[error("{reason}")]
    HookUrl { reason: String },
    #[error("the hook can't be reached: {cause}")]
    HookUnreachable { cause: String },
    #[error("{}", chain(.0))]
    HookRefused(shoal_http::RequestError),
    #[error("the hook does not answer")]
    HookSilent,
}

impl RecordError {
    /// The least time before the next attempt.
    pub(super) fn retry_after(&self) -> Duration {
        if let Cause::Provider(err) = &self.why { err.retry_after() } else { Duration::ZERO }
    }
}

impl Proof<'_> {
    fn record(&self) -> String {
        format!("_acme-challenge.{}", self.host.trim_start_matches("*."))
    }

    /// Only a hook is called with `client`.
    pub(super) async fn apply(
        self,
        provider: &DnsProvider,
        context: &Context,
        client: &Client,
    ) -> Result<(), RecordError> {
        let done = if let DnsProvider::Hook { url, secret } = provider {
            let called = timeout(HOOK_TIMEOUT, self.call(context, client, url, secret.as_deref()));
            called.await.unwrap_or(Err(Cause::HookSilent))
        } else {
            Box::pin(self.write(provider, context)).await.map_err(Cause::Provider)
        };
        done.map_err(|why| RecordError { record: self.record(), why })
    }

    /// The authority follows aliases, so the record belongs at their end.
    async fn write(self, provider: &DnsProvider, context: &Context) -> Result<(), ProviderError> {
        let dns = context.providers.dns_at(provider, &context.store.view(), &context.clock)?;
        let (zone, name) = dns.follow_aliases(&self.record()).await?;
        let data = RecordData::Text(self.value.to_owned());
        if self.adds {
            dns.change(&zone, &name, Edit { add: &[Record::new(data, TTL)], remove: &[] }).await
        } else {
            dns.change(&zone, &name, Edit { add: &[], remove: &[data] }).await
        }
    }

    /// The protocol is that of lego's provider `httpreq`, for which servers exist.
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
        // The outermost error of a connection names the URL's path, which may be the hook's only secret.
        let response = client.once(&url, request, secret.as_deref()).await.map_err(|err| {
            let cause = std::error::Error::source(&err).map(chain).unwrap_or_default();
            Cause::HookUnreachable { cause }
        })?;
        // The body is not shown, since it may repeat the credentials.
        let checked = successful(response, |_, _| "the hook refused".to_owned()).await;
        checked.map(drop).map_err(Cause::HookRefused)
    }
}
