//! Asks a provider to route a floating IP to a node, through Hetzner's Cloud API or a hook.

use crate::context::Context;
use crate::dns_providers::{
    AccessError, Hetzner, ProviderError, check_access, is_plain_url, retry_after_seconds, roots,
    secret_text,
};
use http::StatusCode;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use ipnet::IpNet;
use serde_json::{Value, json};
use shoal_http::{Client, Payload, Proxies, Request, Trust, Url};
use shoal_model::NodeId;
use shoal_model::ingress::floating_ip::Mover;
use shoal_model::primitives::error::chain;
use shoal_rules::Failure;
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

/// How long a hook may take to answer. Some providers take most of a minute to move an address.
const HOOK_TIMEOUT: Duration = Duration::from_secs(90);
/// The longest pause that a hook may ask for.
const HOOK_PAUSE_MAX: Duration = Duration::from_secs(300);
const URL_BYTES_MAX: usize = 2_048;

/// Why an address was not assigned. No message contains a token, or the path of a hook.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("the token's Hetzner project has no such floating IP")]
    NoAddress,
    #[error(
        "no server in the token's Hetzner project has an address of this node: confirm the node's \
         public address with `shoal ingress address {node} ADDRESS`"
    )]
    NoServer { node: String },
    #[error("Hetzner has accepted the assignment, but reports the floating IP on another server")]
    NotAssigned,
    #[error("the hook can't be reached: {cause}")]
    HookUnreachable { cause: String },
    #[error("the hook responded with status {status}")]
    HookRefused { status: StatusCode, retry_after: Duration },
    #[error("the manager has lost its quorum")]
    NotLeading,
}

impl CallError {
    /// Returns the minimum delay before the next call.
    pub(super) fn retry_after(&self) -> Duration {
        match self {
            Self::Provider(err) => err.retry_after(),
            Self::HookRefused { retry_after, .. } => *retry_after,
            _ => Duration::ZERO,
        }
    }
}

/// Rejects provider settings (`mover`) with which no call could succeed. It makes no network
/// request.
pub(crate) fn check_mover(state: &State, mover: &Mover) -> Result<(), Failure> {
    match mover {
        Mover::Link { .. } => Ok(()),
        Mover::Hetzner(access) => check_access(state, access).map_err(Failure::invalid),
        Mover::Hook { url, .. } if url.len() > URL_BYTES_MAX || !is_plain_url(url) => Err(
            Failure::invalid("the hook must be an http or https URL without a query or a password"),
        ),
        // The message omits the secret's name, because the user may have passed the secret's value
        // by mistake.
        Mover::Hook { secret: Some(name), .. } if secret_text(state, name).is_err() => {
            Err(Failure::invalid(
                "the secret for the hook does not exist: specify the name of a secret (see `shoal \
                 secret create`)",
            ))
        }
        Mover::Hook { .. } => Ok(()),
    }
}

/// An address, and the node that already has it configured.
pub(super) struct Assignment {
    pub(super) address: IpAddr,
    pub(super) mover: Mover,
    pub(super) node_id: NodeId,
    pub(super) node_name: String,
    /// The node's addresses, with the confirmed ones first.
    pub(super) node_addresses: Vec<IpAddr>,
    /// The addresses of each node that may get the address later.
    pub(super) candidates: BTreeMap<NodeId, Vec<IpAddr>>,
}

/// How a call has ended.
pub(super) struct Outcome {
    pub(super) result: Result<(), CallError>,
    /// The candidates for which Hetzner has no server. `None` if it has not listed its servers.
    pub(super) serverless: Option<BTreeSet<NodeId>>,
}

impl Assignment {
    /// Calls the provider, and returns once it reports that the address is assigned. The call is
    /// safe to repeat.
    pub(super) async fn carry_out(self, context: Context) -> Outcome {
        let mut serverless = None;
        let result = self.call(&context, &mut serverless).await;
        Outcome { result, serverless }
    }

    async fn call(
        &self,
        context: &Context,
        serverless: &mut Option<BTreeSet<NodeId>>,
    ) -> Result<(), CallError> {
        let state = context.fresh_view().await.map_err(|_| CallError::NotLeading)?;
        match &self.mover {
            Mover::Link { .. } => Ok(()),
            Mover::Hetzner(access) => {
                let hetzner = context.providers.hetzner(&state, access)?;
                drop(state);
                let servers = hetzner.list("servers").await?;
                *serverless = Some(self.serverless(&servers));
                self.assign(&hetzner, &servers).await
            }
            Mover::Hook { url, secret } => {
                let secret = secret.as_ref().map(|name| secret_text(&state, name)).transpose()?;
                let own_roots = state.issuers().and_then(|issuers| roots(&issuers.settings).ok());
                drop(state);
                let trust = Trust::Authorities(own_roots.unwrap_or_default());
                let client = Client::new(trust, None, Some(&Proxies::default()));
                self.post(&client, url, secret.as_deref()).await
            }
        }
    }

    fn serverless(&self, servers: &[Value]) -> BTreeSet<NodeId> {
        let unknown = self.candidates.iter().filter(|(_, own)| server_with(servers, own).is_none());
        unknown.map(|(id, _)| *id).collect()
    }

    async fn assign(&self, hetzner: &Hetzner, servers: &[Value]) -> Result<(), CallError> {
        let addresses = hetzner.list("floating_ips").await?;
        let floating = addresses.iter().find(|found| covers(&found["ip"], self.address));
        let floating = floating.ok_or(CallError::NoAddress)?;
        let path =
            format!("/floating_ips/{}", floating["id"].as_u64().ok_or(CallError::NoAddress)?);
        let server = server_with(servers, &self.node_addresses);
        let server = server.ok_or_else(|| CallError::NoServer { node: self.node_name.clone() })?;
        if floating["server"] == server {
            return Ok(());
        }
        let assign = format!("{path}/actions/assign");
        let body = json!({ "server": server });
        match hetzner.act(&assign, &body).await {
            Err(ProviderError::Refused { code, .. }) if code == "floating_ip_assigned" => {
                hetzner.act(&format!("{path}/actions/unassign"), &json!({})).await?;
                hetzner.act(&assign, &body).await?;
            }
            other => other?,
        }
        let is_assigned = hetzner.get(&path).await?["floating_ip"]["server"] == server;
        if is_assigned { Ok(()) } else { Err(CallError::NotAssigned) }
    }

    /// Sends the request to a hook. The response body is not read, since it may repeat the
    /// credentials.
    async fn post(
        &self,
        client: &Client,
        url: &str,
        secret: Option<&str>,
    ) -> Result<(), CallError> {
        let unreachable = |cause: String| CallError::HookUnreachable { cause };
        let url = Url::parse(url).map_err(|err| unreachable(err.to_string()))?;
        let body = json!({
            "address": self.address,
            "node": self.node_name,
            "node_id": self.node_id.to_string(),
            "node_addresses": self.node_addresses,
        });
        let method = http::Method::POST;
        let payload = Payload::Bytes(body.to_string().into());
        let headers = [(CONTENT_TYPE, "application/json")];
        let request = Request { method: &method, headers: &headers, payload: &payload };
        let answer = timeout(HOOK_TIMEOUT, client.once(&url, request, secret)).await;
        // The outermost error of a connection names the URL's path, which may be the hook's only
        // secret.
        let response = answer.map_err(|_| unreachable("no answer".to_owned()))?.map_err(|err| {
            unreachable(std::error::Error::source(&err).map(chain).unwrap_or_default())
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let asked = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let seconds = asked.and_then(retry_after_seconds).unwrap_or_default();
        let retry_after = Duration::from_secs(seconds).min(HOOK_PAUSE_MAX);
        Err(CallError::HookRefused { status, retry_after })
    }
}

/// Returns the id of the server that has one of these addresses, trying them in order. Two private
/// networks may use the same address, so an address counts only if exactly one server has it.
fn server_with(servers: &[Value], addresses: &[IpAddr]) -> Option<u64> {
    let has = |server: &Value, address: IpAddr| {
        let public = ["ipv4", "ipv6"].map(|family| &server["public_net"][family]);
        let private = server["private_net"].as_array().into_iter().flatten();
        public.into_iter().chain(private).any(|network| covers(&network["ip"], address))
    };
    addresses.iter().find_map(|address| {
        let mut owners = servers.iter().filter(|server| has(server, *address));
        let first = owners.next()?;
        first["id"].as_u64().filter(|_| owners.next().is_none())
    })
}

/// Whether an address entry from Hetzner includes `address`. Hetzner lists an IPv4 address as it
/// is, and an IPv6 address as a /64 network.
fn covers(written: &Value, address: IpAddr) -> bool {
    let text = written.as_str().unwrap_or_default();
    text.parse::<IpAddr>().is_ok_and(|single| single == address)
        || text.parse::<IpNet>().is_ok_and(|network| network.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_found_by_an_address_that_only_it_has() {
        let servers = [
            json!({ "id": 1, "public_net": { "ipv4": { "ip": "203.0.113.1" }, "ipv6": null },
                    "private_net": [{ "ip": "10.0.0.2" }, { "ip": "10.1.0.2" }] }),
            json!({ "id": 2, "public_net": { "ipv4": null, "ipv6": { "ip": "2001:db8:2::/64" } },
                    "private_net": [{ "ip": "10.0.0.2" }] }),
        ];
        for (addresses, expected) in [
            ("203.0.113.1", Some(1)),
            ("2001:db8:2::1", Some(2)),
            ("10.1.0.2", Some(1)),
            ("10.0.0.2", None),
            ("10.0.0.2 198.51.100.1 2001:db8:2::1", Some(2)),
        ] {
            let own: Vec<IpAddr> = addresses.split(' ').map(|text| text.parse().unwrap()).collect();
            assert_eq!(server_with(&servers, &own), expected, "{addresses}");
        }
    }
}
