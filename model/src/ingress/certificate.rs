//! The certificates of routes, and the CAs that they come from. See
//! `docs/reference/certificates.md`.

use crate::cluster::RootCa;
use crate::cluster::level;
use crate::codec::Added;
use crate::primitives::quote::{Quote, with_quote};
use crate::primitives::redacted::Redacted;
use crate::{CertificateId, Meta, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// A secret with this label holds a certificate chain and its key, which routes use for the names
/// that it covers.
pub const SECRET_LABEL: &str = "shoal.certificate";

/// The top-level domains for which no public CA issues certificates. The local CA issues
/// certificates only for these.
pub const PRIVATE_DOMAINS: [&str; 3] = ["localhost", "internal", "test"];

/// The ACME directory URL of Let's Encrypt.
pub const DEFAULT_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Whether the local CA certifies this host.
pub fn is_private(host: &str) -> bool {
    host.rsplit('.').next().is_some_and(|top| PRIVATE_DOMAINS.contains(&top))
}

/// Whether a name in a certificate is valid for `host`. A wildcard matches exactly one label.
pub fn covers(name: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    name == host || name.strip_prefix("*.").is_some_and(|domain| Some(domain) == parent)
}

/// The certificate of one route host, and the state of its issuance or renewal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub id: CertificateId,
    pub meta: Meta,
    /// The host as routes name it: `shop.example.com` or `*.example.com`.
    pub name: String,
    /// Where the next certificate comes from.
    pub source: CertificateSource,
    /// The certificate that is being served. It is kept until a replacement is issued, regardless
    /// of any failures.
    pub issued: Option<Issued>,
    /// The order that is under way. A new leader continues it.
    pub order: Option<Order>,
    /// The number of ACME orders since a certificate was last used for a good part of its lifetime.
    /// Each order is counted before it is sent.
    pub orders: u32,
    pub ordered_at: Timestamp,
    pub trouble: Option<Trouble>,
    /// When the last route stopped using this certificate. It is kept in case a route needs it
    /// again, but is neither renewed nor sent to nodes.
    pub unused_since: Option<Timestamp>,
    /// DER of this host's certificates whose keys may be compromised, oldest first and at most
    /// [`EXPOSED_MAX`]. Each stays here until it has a successor and, if an ACME CA issued it, has
    /// been revoked.
    #[serde(default, with = "Added::<9, 122>")]
    pub exposed: Vec<Vec<u8>>,
    /// The ACME certificates that were served before `issued`, oldest first and fewer than
    /// [`EXPOSED_MAX`]. Their keys remain usable until they expire, so a key rotation revokes them
    /// too.
    #[serde(default, with = "Added::<9, 160>")]
    pub superseded: Vec<Superseded>,
    /// The CA has permanently refused to revoke one of the certificates from the last key rotation.
    #[serde(default, with = "Added::<9, 161>")]
    pub has_unrevoked: bool,
    /// The self-signed certificate that ingress nodes present until `issued` is set.
    #[serde(default, with = "Added::<9, 380>")]
    pub temporary: Option<Temporary>,
}

/// A self-signed certificate. It proves nothing, but a CDN that insists on HTTPS needs a TLS
/// handshake in order to forward the CA's challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Temporary {
    pub der: Vec<u8>,
    /// The private key, as PKCS#8 DER.
    pub key_der: Redacted<Vec<u8>>,
}

/// A certificate that has been replaced by a newer one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    pub der: Vec<u8>,
    pub not_after: Timestamp,
}

/// Maximum length of [`Certificate::exposed`].
pub const EXPOSED_MAX: usize = 4;

/// A kind of private key that every manager has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyKind {
    /// The key of the account at the ACME CA.
    Account,
    /// The keys of the sites' certificates.
    Sites,
    /// The root of the local CA.
    LocalRoot,
}

/// The status of a host's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateState {
    /// The first certificate is being ordered.
    Pending,
    Valid,
    /// The certificate is being served while its replacement is ordered.
    Renewing,
    /// The last attempt failed. An earlier certificate may still be served.
    Failing,
    Expired,
    /// No route uses the certificate.
    Unused,
}

/// Where a certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateSource {
    /// The ACME CA with this directory URL.
    Acme(String),
    Local,
    /// The secret with this name.
    Secret(String),
    /// A copy of the ACME certificate for the wildcard with this name. Not used below
    /// [`level::V0_2`].
    Wildcard(String),
}

/// A certificate with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// DER of each certificate, the host's first.
    pub chain_der: Vec<Vec<u8>>,
    /// The private key, as DER. A key from a secret may be in PKCS#1 or SEC1 format. All other keys
    /// are PKCS#8.
    pub key_der: Redacted<Vec<u8>>,
    pub source: CertificateSource,
    /// The common name of the issuer.
    pub issuer: String,
    /// The serial number, in hexadecimal.
    pub serial: String,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// When this certificate is due for renewal. A certificate from a secret can be renewed only by
    /// its owner.
    pub renew_at: Timestamp,
}

/// An order at an ACME CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub url: String,
    /// PKCS#8 DER of the key that will be certified.
    pub key_der: Redacted<Vec<u8>>,
    pub challenge: Option<Challenge>,
}

/// The proof that the cluster controls a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// Ingress nodes answer `GET /.well-known/acme-challenge/TOKEN` with `answer`.
    Http { token: String, answer: String },
    /// The name's `_acme-challenge` has a TXT record with this value.
    Dns { value: String },
}

/// The reason why a host's certificate can't be issued or renewed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The cause and the suggested fix, for display. It quotes CAs and hooks, so it is hidden from
    /// viewers.
    pub message: String,
    /// When the current series of failures began. `last_at` is the time of the last one that was
    /// recorded.
    pub since: Timestamp,
    pub last_at: Timestamp,
    /// No leader contacts the CA before this time. `None` while the leader is only repeating its
    /// own preliminary checks.
    pub retry_at: Option<Timestamp>,
}

/// The single object with the certificate settings and the cluster's status with the CAs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Issuers {
    pub meta: Meta,
    pub settings: AcmeSettings,
    /// When the settings last changed. Failures before this time say nothing about the new
    /// settings.
    pub changed_at: Timestamp,
    pub account: Option<Account>,
    /// The local CA, which is made when the first private name needs it.
    pub local_root: Option<RootCa>,
}

/// How certificates are ordered.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AcmeSettings {
    /// `None` stands for [`DEFAULT_DIRECTORY`].
    pub directory: Option<String>,
    /// PEM of additional root certificates to trust for the ACME directory's server, besides the
    /// machine's own.
    pub directory_roots: Option<String>,
    pub email: Option<String>,
    pub profile: Option<String>,
    /// The external account binding. Its key is in Base64.
    pub binding: Option<NamedKey>,
    pub dns: Option<DnsSettings>,
    /// Skips the leader's own fetch of an HTTP challenge before it asks the CA to validate the
    /// challenge.
    pub skips_check: bool,
}

/// A key that its issuer identifies by `id`, and that is stored in the secret named `secret`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKey {
    pub id: String,
    pub secret: String,
}

/// How DNS-01 challenges are answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsSettings {
    pub provider: DnsProvider,
    /// The time that a record needs to reach all of the zone's servers.
    pub wait: Duration,
    /// Use DNS-01 for all names, not only for wildcards.
    pub is_for_all: bool,
}

/// The provider that writes records in the user's DNS zones: DNS-01 challenge records and, unless
/// it is a hook, the records for route host names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsProvider {
    /// RFC 2136, at `HOST:PORT`, with a TSIG key in Base64.
    Update {
        server: String,
        key: NamedKey,
        algorithm: TsigAlgorithm,
    },
    /// `POST URL/present` and `POST URL/cleanup`. The secret holds the value of `Authorization`.
    Hook {
        url: String,
        secret: Option<String>,
    },
    Cloudflare(ApiAccess),
    /// The zones of Hetzner's Cloud API.
    Hetzner(ApiAccess),
}

/// How the managers reach a provider's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiAccess {
    /// The name of the secret that holds the token.
    pub secret: String,
    /// The base URL of the API. `None` selects the provider's default URL.
    pub url: Option<String>,
}

/// The hash algorithm of a TSIG key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TsigAlgorithm {
    Sha256,
    Sha384,
    Sha512,
}

/// The cluster's account with an ACME CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub directory: String,
    pub url: String,
    /// The private key, as PKCS#8 DER.
    pub key_der: Redacted<Vec<u8>>,
    /// The contact address that is registered with the CA.
    pub email: Option<String>,
}

impl Certificate {
    /// The certificate that ingress nodes serve for the host name.
    pub fn served(&self) -> Option<&Issued> {
        self.issued.as_ref().filter(|_| self.unused_since.is_none())
    }

    /// The temporary certificate that ingress nodes present while there is no real one.
    pub fn served_temporary(&self) -> Option<&Temporary> {
        self.temporary.as_ref().filter(|_| self.issued.is_none() && self.unused_since.is_none())
    }

    /// The token and the answer of the HTTP challenge that ingress nodes must know.
    pub fn http_challenge(&self) -> Option<(&str, &str)> {
        match self.order.as_ref()?.challenge.as_ref()? {
            Challenge::Http { token, answer } => Some((token, answer)),
            Challenge::Dns { .. } => None,
        }
    }

    /// Returns a copy without private keys, which can be shown to users.
    pub fn without_keys(&self) -> Self {
        let mut copy = self.clone();
        copy.issued.iter_mut().for_each(|issued| issued.key_der.0.clear());
        copy.order.iter_mut().for_each(|order| order.key_der.0.clear());
        copy.temporary.iter_mut().for_each(|temporary| temporary.key_der.0.clear());
        copy
    }

    /// The certificate's state, as shown in lists.
    pub fn state(&self, now: Timestamp) -> CertificateState {
        match &self.issued {
            _ if self.unused_since.is_some() => CertificateState::Unused,
            Some(issued) if issued.not_after < now => CertificateState::Expired,
            _ if self.trouble.is_some() => CertificateState::Failing,
            None => CertificateState::Pending,
            Some(_) if self.order.is_some() => CertificateState::Renewing,
            Some(_) => CertificateState::Valid,
        }
    }

    /// Serves `next` from now on. If the replaced certificate came from an ACME CA, records it as
    /// superseded.
    pub fn supersede(&mut self, next: Issued, now: Timestamp) {
        let old = self.issued.take().filter(|old| matches!(old.source, CertificateSource::Acme(_)));
        if let Some(Issued { chain_der, not_after, .. }) = old {
            let leaf = chain_der.into_iter().next().filter(|leaf| !self.exposed.contains(leaf));
            self.superseded.extend(leaf.map(|der| Superseded { der, not_after }));
        }
        self.superseded.retain(|earlier| now < earlier.not_after);
        self.superseded.drain(..self.superseded.len().saturating_sub(EXPOSED_MAX - 1));
        self.issued = Some(next);
        self.temporary = None;
    }

    /// An exposed certificate that is no longer served, and so can be revoked.
    pub fn revocable(&self) -> Option<&Vec<u8>> {
        let served = self.issued.as_ref().and_then(|issued| issued.chain_der.first());
        self.exposed.iter().find(|leaf| Some(*leaf) != served)
    }

    /// Returns a sentence that describes the certificate's current problem or pending step. `None`
    /// if there is neither.
    pub fn problem(&self, now: Timestamp) -> Option<String> {
        self.problem_and_quote(now).map(|(words, quote)| with_quote(&words, quote.reveal()))
    }

    /// The two parts of [`Self::problem`]: Shoal's own message, and the text quoted from a CA or a
    /// hook.
    pub fn problem_and_quote(&self, now: Timestamp) -> Option<(String, Quote)> {
        let name = &self.name;
        let state = match &self.issued {
            _ if self.unused_since.is_some() => return None,
            None => format!("`{name}` has no certificate yet"),
            Some(it) if it.not_after < now => format!("the certificate of `{name}` has expired"),
            Some(_) if self.trouble.is_some() => {
                format!("the certificate of `{name}` is not renewed")
            }
            Some(it) if matches!(it.source, CertificateSource::Secret(_)) && it.renew_at < now => {
                format!("the certificate of `{name}` expires on {}", it.not_after.format("%F"))
            }
            Some(_) => return None,
        };
        Some(match (&self.trouble, &self.source) {
            (Some(Trouble { message, retry_at: Some(at), .. }), _) => {
                let at = at.format("%F %T UTC");
                (state, Quote::new(format!("{message}; the next attempt is at {at}")))
            }
            (Some(trouble), _) => (state, Quote::new(&trouble.message)),
            (None, CertificateSource::Secret(secret)) => {
                (format!("{state}: update the secret `{secret}`"), Quote::default())
            }
            (None, CertificateSource::Wildcard(wildcard)) => (
                format!("{state}: it is waiting for the certificate of `{wildcard}`"),
                Quote::default(),
            ),
            (None, _) => (format!("{state}: it is being ordered"), Quote::default()),
        })
    }
}

impl Issuers {
    /// Returns a copy without private keys, which can be shown to users.
    pub fn without_keys(&self) -> Self {
        let mut copy = self.clone();
        copy.account.iter_mut().for_each(|account| account.key_der.0.clear());
        copy.local_root.iter_mut().for_each(|root| root.key_der.0.clear());
        copy
    }
}

impl AcmeSettings {
    /// The URL of the CA's directory.
    pub fn directory(&self) -> &str {
        self.directory.as_deref().unwrap_or(DEFAULT_DIRECTORY)
    }

    /// The names of the secrets that these settings need.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let dns = self.dns.as_ref().and_then(|dns| match &dns.provider {
            DnsProvider::Update { key, .. } => Some(key.secret.as_str()),
            DnsProvider::Hook { secret, .. } => secret.as_deref(),
            DnsProvider::Cloudflare(access) | DnsProvider::Hetzner(access) => {
                Some(access.secret.as_str())
            }
        });
        self.binding.iter().map(|key| key.secret.as_str()).chain(dns)
    }

    /// The feature level that a manager needs to read these settings.
    pub fn feature_level(&self) -> u32 {
        match self.dns.as_ref().map(|dns| &dns.provider) {
            None | Some(DnsProvider::Update { .. } | DnsProvider::Hook { .. }) => level::BASELINE,
            Some(DnsProvider::Cloudflare(_) | DnsProvider::Hetzner(_)) => level::V0_2,
        }
    }
}

impl DnsProvider {
    /// Whether the provider can list and change arbitrary records, rather than only answer DNS-01
    /// challenges.
    pub fn keeps_records(&self) -> bool {
        !matches!(self, Self::Hook { .. })
    }
}

impl CertificateSource {
    /// Whether certificates from this source come from an ACME CA, either directly or as copies of
    /// a wildcard certificate.
    pub fn is_ordered(&self) -> bool {
        matches!(self, Self::Acme(_) | Self::Wildcard(_))
    }
}

impl TsigAlgorithm {
    /// All TSIG algorithms.
    pub const ALL: [Self; 3] = [Self::Sha256, Self::Sha384, Self::Sha512];

    /// The algorithm's name in DNS messages and in server configuration files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sha256 => "hmac-sha256",
            Self::Sha384 => "hmac-sha384",
            Self::Sha512 => "hmac-sha512",
        }
    }
}

impl fmt::Display for CertificateState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pending => "pending",
            Self::Valid => "valid",
            Self::Renewing => "renewing",
            Self::Failing => "failing",
            Self::Expired => "expired",
            Self::Unused => "unused",
        })
    }
}

impl fmt::Display for CertificateSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acme(_) => f.write_str("acme"),
            Self::Local => f.write_str("local"),
            Self::Secret(name) => write!(f, "secret {name}"),
            Self::Wildcard(name) => write!(f, "wildcard {name}"),
        }
    }
}
