//! The certificates of routes, and how they are ordered from the CA. Responses never contain a
//! private key.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::words;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const LIST: Endpoint<Vec<Certificate>> =
    Endpoint::new(Method::Get, "/certificates", "Lists the certificates of routes, by host.");

pub const RENEW: Endpoint = Endpoint::new(
    Method::Post,
    "/certificates/{name}/renew",
    "Renews the certificate of a host now, and resets its back-off.",
);

pub const ROTATE: Endpoint<Rotated, RotateQuery> = Endpoint::new(
    Method::Post,
    "/certificates/rotate",
    "Replaces keys that a former manager may have kept. Site certificates are then reissued: see \
     `Rotating` in the certificate list.",
);

pub const SETTINGS: Endpoint<AcmeSettings> =
    Endpoint::new(Method::Get, "/acme", "Shows how certificates are ordered.");

pub const SET_SETTINGS: Endpoint<(), (), AcmeSettings> =
    Endpoint::new(Method::Put, "/acme", "Replaces the settings for ordering certificates.");

pub const LOCAL_ROOT: Endpoint<LocalRoot> = Endpoint::new(
    Method::Get,
    "/local-root",
    "Shows the root certificate of the CA for private host names. The CA exists once a route has \
     used such a name.",
);

/// The certificate of one host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Certificate {
    pub host: String,
    /// `valid`, `renewing`, `pending`, `failing`, `expired` or `unused`.
    pub state: String,
    /// The source of the host's next certificate: `acme`, `local`, `secret NAME` or `wildcard
    /// NAME`.
    pub source: String,
    /// The current problem, or the step that is still pending.
    pub problem: Option<String>,
    pub issued: Option<IssuedCertificate>,
    /// The URL of the order that is under way.
    pub order: Option<String>,
    /// The next request to the CA is not sent before this time.
    pub retry_at: Option<String>,
    /// A key rotation is in progress: the old certificate is still served, or not yet revoked.
    #[serde(default)]
    pub rotating: bool,
    /// The CA has refused to revoke an old certificate in the last rotation.
    #[serde(default)]
    pub unrevoked: bool,
    /// Until the first certificate is issued, ingress nodes serve an untrusted temporary one.
    #[serde(default)]
    pub temporary: bool,
}

words! {
    /// The key of the `account` at the ACME CA, the keys of all `sites`, or the `local-root`.
    pub enum KeyKind {
        Account = "account",
        Sites = "sites",
        LocalRoot = "local-root",
    }
}

/// Selects the keys to rotate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateQuery {
    pub keys: KeyKind,
}

/// The outcome of a rotation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Rotated {
    /// The steps that the user still has to take.
    pub warnings: Vec<String>,
}

/// The certificate that is served for a host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct IssuedCertificate {
    pub issuer: String,
    /// In hexadecimal.
    pub serial: String,
    pub not_before: String,
    pub not_after: String,
    /// When the certificate is due for renewal.
    pub renew_at: String,
    /// The chain in PEM.
    pub chain: String,
}

/// The root certificate of the local CA.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LocalRoot {
    /// In PEM.
    pub certificate: String,
}

/// The settings for ordering certificates from an ACME CA.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct AcmeSettings {
    /// The URL of the CA's ACME directory. The default is Let's Encrypt's.
    pub directory: Option<String>,
    /// Root certificates in PEM that are trusted for the ACME server, the DNS hook and a provider's
    /// API, in addition to the machine's.
    pub directory_roots: Option<String>,
    pub email: Option<String>,
    pub profile: Option<String>,
    /// The external account binding.
    pub binding: Option<NamedKey>,
    #[serde(rename = "DNS")]
    pub dns: Option<DnsSettings>,
    /// The leader does not verify an HTTP challenge itself before it asks the CA to validate it.
    pub skip_check: bool,
}

/// A key in Base64 that is kept in a secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NamedKey {
    /// The id that the key's issuer has assigned to it.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the secret.
    pub secret: String,
}

/// The DNS provider, for DNS-01 and the records of routes: `Cloudflare`, `Hetzner`, `Server` with
/// `Key`, or `Hook`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct DnsSettings {
    /// The name of a secret with a token for Cloudflare's API.
    pub cloudflare: Option<String>,
    /// The name of a secret with a token for Hetzner's Cloud API.
    pub hetzner: Option<String>,
    /// The URL of that API. The default is the provider's own.
    #[serde(rename = "API")]
    pub api: Option<String>,
    /// `HOST:PORT` of a server that takes updates (RFC 2136).
    pub server: Option<String>,
    pub key: Option<NamedKey>,
    /// `hmac-sha256` (the default), `hmac-sha384` or `hmac-sha512`.
    pub algorithm: Option<String>,
    /// A URL that takes `POST /present` and `POST /cleanup`.
    pub hook: Option<String>,
    /// The name of a secret with the value of the hook's `Authorization` header.
    pub hook_secret: Option<String>,
    /// The time that a record needs to reach all of the zone's servers. The default is 60.
    pub wait_seconds: Option<u64>,
    /// All names are validated through DNS, and not only wildcards.
    pub all: bool,
}
