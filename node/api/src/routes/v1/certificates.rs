//! The certificates of routes, and the settings for obtaining them.

use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::Timestamp;
use shoal_model::control::request::{
    GetIssuers, ListCertificates, RenewCertificate, RotateCertificateKeys, SetAcmeSettings,
};
use shoal_model::ingress::certificate::{
    AcmeSettings, ApiAccess, Certificate, DnsProvider, DnsSettings, KeyKind, NamedKey,
    TsigAlgorithm,
};
use shoal_transport::files::pem;
use shoal_wire::v1::certificate as wire;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

const DNS_PORT: u16 = 53;
const DNS_WAIT_SECONDS: u64 = 60;
const ONE_PROVIDER: &str = "DNS: specify exactly one provider: `--dns-cloudflare` or \
     `--dns-hetzner` (only these accept `--dns-api`), a server with its key (`--dns-server`, \
     `--dns-key`), or a hook (`--dns-hook`)";

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::LIST, Read.viewer(), list),
        v1(&wire::RENEW, Write.admin(), renew),
        v1(&wire::ROTATE, Write.admin(), rotate),
        // The settings are treated as secret, because a hook or an ACME directory may be protected
        // only by its URL being secret.
        v1(&wire::SETTINGS, ReadSensitive.admin(), settings).secret(),
        v1(&wire::SET_SETTINGS, Write.admin(), set_settings),
        v1(&wire::LOCAL_ROOT, Read.viewer(), local_root),
    ]
}

async fn list(api: Api, _: V1) -> ApiResult<Vec<wire::Certificate>> {
    let mut all = ask(&api, ListCertificates).await?;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all.iter().map(|it| certificate_out(it, SystemTime::now().into())).collect())
}

async fn renew(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, RenewCertificate(call.name.to_ascii_lowercase())).await
}

async fn rotate(api: Api, call: V1<wire::RotateQuery>) -> ApiResult<wire::Rotated> {
    let kind = match call.query.keys {
        wire::KeyKind::Account => KeyKind::Account,
        wire::KeyKind::Sites => KeyKind::Sites,
        wire::KeyKind::LocalRoot => KeyKind::LocalRoot,
    };
    Ok(wire::Rotated { warnings: ask(&api, RotateCertificateKeys(kind)).await? })
}

async fn local_root(api: Api, _: V1) -> ApiResult<wire::LocalRoot> {
    let root = ask(&api, GetIssuers).await?.local_root.ok_or_else(|| {
        ApiError::not_found(
            "there is no local CA yet: the first route under `.localhost`, `.internal` or `.test` \
             creates it",
        )
    })?;
    Ok(wire::LocalRoot { certificate: pem("CERTIFICATE", &root.certificate_der) })
}

async fn settings(api: Api, _: V1) -> ApiResult<wire::AcmeSettings> {
    let settings = ask(&api, GetIssuers).await?.settings;
    Ok(wire::AcmeSettings {
        directory: Some(settings.directory().to_owned()),
        directory_roots: settings.directory_roots,
        email: settings.email,
        profile: settings.profile,
        binding: settings.binding.map(key_out),
        dns: settings.dns.map(dns_out),
        skip_check: settings.skips_check,
    })
}

async fn set_settings(api: Api, call: V1<(), wire::AcmeSettings>) -> ApiResult<()> {
    let wire::AcmeSettings { directory, directory_roots, email, profile, binding, dns, skip_check } =
        call.body;
    let settings = AcmeSettings {
        directory,
        directory_roots,
        email,
        profile,
        binding: binding.map(key_in),
        dns: dns.map(dns_in).transpose()?,
        skips_check: skip_check,
    };
    ask(&api, SetAcmeSettings(Box::new(settings))).await
}

fn certificate_out(certificate: &Certificate, now: Timestamp) -> wire::Certificate {
    wire::Certificate {
        host: certificate.name.clone(),
        state: certificate.state(now).to_string(),
        source: certificate.source.to_string(),
        problem: certificate.problem(now),
        issued: certificate.issued.as_ref().map(|issued| wire::IssuedCertificate {
            issuer: issued.issuer.clone(),
            serial: issued.serial.clone(),
            not_before: issued.not_before.rfc3339(),
            not_after: issued.not_after.rfc3339(),
            renew_at: issued.renew_at.rfc3339(),
            chain: issued.chain_der.iter().map(|der| pem("CERTIFICATE", der)).collect(),
        }),
        order: certificate.order.as_ref().map(|order| order.url.clone()),
        retry_at: certificate
            .trouble
            .as_ref()
            .and_then(|trouble| trouble.retry_at)
            .map(Timestamp::rfc3339),
        rotating: !certificate.exposed.is_empty(),
        unrevoked: certificate.has_unrevoked,
        temporary: certificate.served_temporary().is_some(),
    }
}

fn key_in(wire::NamedKey { id, secret }: wire::NamedKey) -> NamedKey {
    NamedKey { id, secret }
}

fn key_out(NamedKey { id, secret }: NamedKey) -> wire::NamedKey {
    wire::NamedKey { id, secret }
}

fn dns_in(dns: wire::DnsSettings) -> ApiResult<DnsSettings> {
    let url = dns.api;
    let api = match (dns.cloudflare, dns.hetzner) {
        (Some(secret), None) => Some(DnsProvider::Cloudflare(ApiAccess { secret, url })),
        (None, Some(secret)) => Some(DnsProvider::Hetzner(ApiAccess { secret, url })),
        (None, None) if url.is_none() => None,
        _ => return Err(ApiError::bad_request(ONE_PROVIDER)),
    };
    let provider = match (api, dns.server, dns.key, dns.algorithm, dns.hook, dns.hook_secret) {
        (Some(api), None, None, None, None, None) => api,
        (None, Some(server), Some(key), algorithm, None, None) => {
            let name = algorithm.as_deref().unwrap_or(TsigAlgorithm::Sha256.as_str());
            let known = TsigAlgorithm::ALL.into_iter().find(|it| it.as_str() == name);
            let algorithm = known.ok_or_else(|| {
                ApiError::bad_request(format!(
                    "DNS.Algorithm: `{name}` is not hmac-sha256, hmac-sha384 or hmac-sha512"
                ))
            })?;
            DnsProvider::Update { server: with_port(server), key: key_in(key), algorithm }
        }
        (None, None, None, None, Some(url), secret) => DnsProvider::Hook { url, secret },
        _ => return Err(ApiError::bad_request(ONE_PROVIDER)),
    };
    let wait = Duration::from_secs(dns.wait_seconds.unwrap_or(DNS_WAIT_SECONDS));
    Ok(DnsSettings { provider, wait, is_for_all: dns.all })
}

/// Appends the default DNS port to a server address that has no port.
fn with_port(server: String) -> String {
    match server.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, DNS_PORT).to_string(),
        Err(_) if server.is_empty() || server.contains(':') => server,
        Err(_) => format!("{server}:{DNS_PORT}"),
    }
}

fn dns_out(dns: DnsSettings) -> wire::DnsSettings {
    let wait_seconds = Some(dns.wait.as_secs());
    let common = wire::DnsSettings { wait_seconds, all: dns.is_for_all, ..Default::default() };
    match dns.provider {
        DnsProvider::Update { server, key, algorithm } => wire::DnsSettings {
            server: Some(server),
            key: Some(key_out(key)),
            algorithm: Some(algorithm.as_str().to_owned()),
            ..common
        },
        DnsProvider::Hook { url, secret } => {
            wire::DnsSettings { hook: Some(url), hook_secret: secret, ..common }
        }
        DnsProvider::Cloudflare(ApiAccess { secret, url }) => {
            wire::DnsSettings { cloudflare: Some(secret), api: url, ..common }
        }
        DnsProvider::Hetzner(ApiAccess { secret, url }) => {
            wire::DnsSettings { hetzner: Some(secret), api: url, ..common }
        }
    }
}
