//! Certificates for web sites: the local CA, signing requests for public CAs, and parsing of
//! certificates that others have issued.

use super::{Authority, CaError, Issuer, critical, extension, period};
use crate::root_key::RootKey;
use crate::x509::{self, KeyPair, SIGNATURE_ALGORITHM, X509Error};
use der::asn1::{Ia5String, OctetString, SetOfVec};
use der::oid::db::rfc4519::{CN, O};
use der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use der::{Decode, Encode};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use shoal_model::cluster::{Redacted, RootCa};
use shoal_model::ingress::certificate::{CertificateSource, Issued, PRIVATE_DOMAINS, Temporary};
use shoal_model::{ClusterId, Timestamp};
use std::net::IpAddr;
use std::time::Duration;
use x509_cert::Certificate;
use x509_cert::attr::Attribute;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages,
    NameConstraints, SubjectAltName,
};
use x509_cert::name::Name;
use x509_cert::request::{CertReq, CertReqInfo, ExtensionReq, Version};

const DAY: Duration = Duration::from_secs(24 * 3600);
const LOCAL_VALIDITY: Duration = DAY.saturating_mul(90);
/// A certificate whose lifetime is shorter than this is renewed after half of its lifetime. Any
/// other is renewed after two thirds.
const SHORT_LIFE: Duration = DAY.saturating_mul(10);
/// The maximum advance warning before a certificate that was loaded from a secret expires.
const WARNING_MAX: Duration = DAY.saturating_mul(21);
/// The maximum size of a site's certificate chain. Real chains have less than 10 KiB, and each is
/// sent to every ingress node.
const CHAIN_BYTES_MAX: usize = 32 << 10;

/// Why a site's certificate can't be used. No message quotes a key.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error("it contains no certificate in PEM format")]
    NoCertificate,
    #[error("it contains no private key in PEM format, or only an encrypted one")]
    NoKey,
    #[error("its chain is larger than {CHAIN_BYTES_MAX} bytes")]
    TooLarge,
    #[error("its first certificate has no host name (Subject Alternative Name)")]
    NoNames,
    #[error("its key does not match its first certificate, or is of a type that TLS can't use")]
    WrongKey,
    #[error("{0}")]
    Encoding(#[from] X509Error),
}

impl From<der::Error> for SiteError {
    fn from(err: der::Error) -> Self {
        Self::Encoding(err.into())
    }
}

/// A certificate with its matching key, and the host names that it covers.
#[derive(Debug, Clone)]
pub struct Site {
    pub issued: Issued,
    pub names: Vec<String>,
}

impl Site {
    /// Reads a chain and a key from one text in PEM.
    pub fn from_bundle(pem: &[u8], source: CertificateSource) -> Result<Self, SiteError> {
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| SiteError::NoKey)?;
        Self::from_chain(pem, key.secret_der(), source)
    }

    /// Reads a chain in PEM for a key that is known.
    pub fn from_chain(
        pem: &[u8],
        key_der: &[u8],
        source: CertificateSource,
    ) -> Result<Self, SiteError> {
        let chain: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
        Self::new(chain.map_err(|_| SiteError::NoCertificate)?, key_der, source)
    }

    fn new(
        chain: Vec<CertificateDer<'static>>,
        key_der: &[u8],
        source: CertificateSource,
    ) -> Result<Self, SiteError> {
        let chain_der: Vec<_> = chain.iter().map(|it| it.to_vec()).collect();
        if chain_der.iter().map(Vec::len).sum::<usize>() > CHAIN_BYTES_MAX {
            return Err(SiteError::TooLarge);
        }
        let leaf = chain_der.first().ok_or(SiteError::NoCertificate)?;
        let leaf = Certificate::from_der(leaf)?.tbs_certificate;
        let alternatives = leaf.get::<SubjectAltName>()?.into_iter().flat_map(|(_, it)| it.0);
        let host = |name| match name {
            GeneralName::DnsName(host) => Some(host.as_str().to_ascii_lowercase()),
            _ => None,
        };
        let names: Vec<_> = alternatives.filter_map(host).collect();
        if names.is_empty() {
            return Err(SiteError::NoNames);
        }
        let key = PrivateKeyDer::try_from(key_der.to_vec()).map_err(|_| SiteError::WrongKey)?;
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
        )]
        let provider = rustls::crypto::ring::default_provider();
        CertifiedKey::from_der(chain, key, &provider).map_err(|_| SiteError::WrongKey)?;
        let [not_before, not_after] = [leaf.validity.not_before, leaf.validity.not_after]
            .map(|time| Timestamp::from_unix(time.to_unix_duration()));
        let life = not_after.since(not_before);
        let rest = match source {
            CertificateSource::Secret(_) => WARNING_MAX.min(life / 3),
            _ if life < SHORT_LIFE => life / 2,
            _ => life / 3,
        };
        let issuer = x509::attribute(&leaf.issuer, CN).unwrap_or_default();
        let issued = Issued {
            chain_der,
            key_der: Redacted(key_der.to_vec()),
            source,
            issuer: issuer.chars().filter(|character| !character.is_control()).take(64).collect(),
            serial: leaf
                .serial_number
                .as_bytes()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
            not_before,
            not_after,
            renew_at: not_before.plus(life - rest),
        };
        Ok(Self { issued, names })
    }
}

/// The issuer's key identifier and the serial number, by which a CA identifies a certificate
/// (RFC 9773).
pub fn renewal_id(issued: &Issued) -> Option<(Vec<u8>, Vec<u8>)> {
    let leaf = Certificate::from_der(issued.chain_der.first()?).ok()?.tbs_certificate;
    let (_, issuer) = leaf.get::<AuthorityKeyIdentifier>().ok()??;
    Some((issuer.key_identifier?.into_bytes(), leaf.serial_number.as_bytes().to_vec()))
}

/// PKCS#8 DER of a new key.
pub fn new_key() -> Result<Vec<u8>, X509Error> {
    Ok(KeyPair::generate()?.pkcs8_der)
}

/// A PKCS#10 request for one host.
pub fn signing_request(key_der: &[u8], host: &str) -> Result<Vec<u8>, X509Error> {
    let key = KeyPair::from_pkcs8_der(key_der)?;
    let names = ExtensionReq(vec![critical(&SubjectAltName(vec![dns_name(host)?]))?]);
    let info = CertReqInfo {
        version: Version::V1,
        subject: Default::default(),
        public_key: key.public.info.clone(),
        attributes: SetOfVec::try_from([Attribute::try_from(names)?])?,
    };
    let signature = key.sign(&info)?;
    Ok(CertReq { info, algorithm: SIGNATURE_ALGORITHM, signature }.to_der()?)
}

/// Creates the root of a local CA. The root is constrained to private names, so clients that trust
/// it accept no other names, even if its key is stolen.
pub fn local_root(cluster_id: ClusterId, now: Timestamp) -> Result<RootCa, X509Error> {
    let key = KeyPair::generate()?;
    let name = x509::name(&[(CN, "Shoal local authority"), (O, &cluster_id.to_string())])?;
    let subtree = |base| GeneralSubtree { base, minimum: 0, maximum: None };
    let permitted = PRIVATE_DOMAINS.iter().map(|domain| dns_name(domain).map(subtree));
    // Exclude all IP addresses: an address and a mask of zeros match all of IPv4 (8 bytes) and all
    // of IPv6 (32 bytes).
    let excluded = [8, 32]
        .map(|bytes| OctetString::new(vec![0; bytes]).map(GeneralName::IpAddress).map(subtree));
    let extensions = vec![
        critical(&BasicConstraints { ca: true, path_len_constraint: Some(0) })?,
        critical(&KeyUsage(KeyUsages::KeyCertSign.into()))?,
        extension(&ExtendedKeyUsage(vec![ID_KP_SERVER_AUTH]))?,
        critical(&NameConstraints {
            permitted_subtrees: Some(permitted.collect::<der::Result<_>>()?),
            excluded_subtrees: Some(excluded.into_iter().collect::<der::Result<_>>()?),
        })?,
    ];
    self_signed_root(key, name, extensions, now)
}

/// Makes the root of the access port. Unauthenticated clients see it, so it does not name the
/// cluster.
pub fn port_root(now: Timestamp) -> Result<RootCa, X509Error> {
    let name = x509::name(&[(CN, "Shoal access port")])?;
    let extensions = vec![
        critical(&BasicConstraints { ca: true, path_len_constraint: Some(0) })?,
        critical(&KeyUsage(KeyUsages::KeyCertSign.into()))?,
    ];
    self_signed_root(KeyPair::generate()?, name, extensions, now)
}

fn self_signed_root(
    key: KeyPair,
    name: Name,
    extensions: Vec<Extension>,
    now: Timestamp,
) -> Result<RootCa, X509Error> {
    let signer = RootKey::from_pkcs8_der(&key.pkcs8_der)?;
    let issuer = Issuer { name: name.clone(), key: signer, identifier: None };
    let validity = period(now, super::ROOT_VALIDITY)?;
    let certificate_der = issuer.sign(name, &key.public, validity, extensions)?;
    Ok(RootCa { certificate_der, key_der: Redacted(key.pkcs8_der) })
}

/// Issues a certificate with a new key from a [`local_root`].
pub fn issue_local(root: &RootCa, host: &str, now: Timestamp) -> Result<Issued, SiteError> {
    issue_for(root, &[host], &[], now)
}

/// Issues a server's certificate with a new key, for at least one host and any number of addresses.
pub fn issue_for(
    root: &RootCa,
    hosts: &[&str],
    addresses: &[IpAddr],
    now: Timestamp,
) -> Result<Issued, SiteError> {
    let addresses = addresses.iter().map(|address| {
        let octets = match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        OctetString::new(octets).map(GeneralName::IpAddress)
    });
    let names = hosts.iter().map(|host| dns_name(host)).chain(addresses);
    let names: Vec<_> = names.collect::<der::Result<_>>()?;
    let unreadable = |_: CaError| X509Error::RootKey;
    let issuer = Authority::load(root).map_err(unreadable)?.issuer;
    let key = KeyPair::generate()?;
    let key_identifier = issuer.identifier.clone();
    let extensions = vec![
        critical(&BasicConstraints { ca: false, path_len_constraint: None })?,
        critical(&KeyUsage(KeyUsages::DigitalSignature.into()))?,
        extension(&ExtendedKeyUsage(vec![ID_KP_SERVER_AUTH]))?,
        extension(&AuthorityKeyIdentifier { key_identifier, ..Default::default() })?,
        extension(&SubjectAltName(names))?,
    ];
    let subject = x509::name(&[(O, "Shoal")])?;
    let leaf = issuer.sign(subject, &key.public, period(now, LOCAL_VALIDITY)?, extensions)?;
    Ok(Site::new(vec![leaf.into()], &key.pkcs8_der, CertificateSource::Local)?.issued)
}

/// Creates a self-signed certificate for `host` with a new key. No client trusts it, so it is valid
/// for as long as a root, and is never renewed.
pub fn temporary(host: &str, now: Timestamp) -> Result<Temporary, X509Error> {
    let extensions = vec![
        critical(&BasicConstraints { ca: false, path_len_constraint: None })?,
        extension(&ExtendedKeyUsage(vec![ID_KP_SERVER_AUTH]))?,
        extension(&SubjectAltName(vec![dns_name(host)?]))?,
    ];
    self_signed("Shoal temporary certificate", extensions, now)
}

/// Creates a new key and its certificate, for a user's login. The cluster identifies the
/// certificate by its digest, and only the cluster decides how long it is accepted.
pub fn client_certificate(now: Timestamp) -> Result<Temporary, X509Error> {
    let extensions = vec![
        critical(&BasicConstraints { ca: false, path_len_constraint: None })?,
        extension(&ExtendedKeyUsage(vec![ID_KP_CLIENT_AUTH]))?,
    ];
    self_signed("Shoal user", extensions, now)
}

fn self_signed(
    common_name: &str,
    extensions: Vec<Extension>,
    now: Timestamp,
) -> Result<Temporary, X509Error> {
    let name = x509::name(&[(CN, common_name)])?;
    let own = self_signed_root(KeyPair::generate()?, name, extensions, now)?;
    Ok(Temporary { der: own.certificate_der, key_der: own.key_der })
}

fn dns_name(host: &str) -> der::Result<GeneralName> {
    Ia5String::new(host).map(GeneralName::DnsName)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::client::verify_server_cert_signed_by_trust_anchor as verify;
    use rustls::server::ParsedCertificate;
    use rustls_pki_types::UnixTime;

    #[test]
    fn local_authority_is_trusted_for_private_names_only() {
        let now = Timestamp::from_seconds(1_800_000_000);
        let root = local_root(ClusterId::from_bits(1), now).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(root.certificate_der.clone().into()).unwrap();
        #[expect(deprecated, reason = "it is the only provider that we link")]
        let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms;
        let is_trusted = |host| {
            let leaf =
                CertificateDer::from(issue_local(&root, host, now).unwrap().chain_der.remove(0));
            let at = UnixTime::since_unix_epoch(now.since(Timestamp(0)));
            verify(&ParsedCertificate::try_from(&leaf).unwrap(), &roots, &[], at, algorithms.all)
                .is_ok()
        };
        for host in ["localhost", "shop.localhost", "*.a.internal", "a.b.test"] {
            assert!(is_trusted(host), "{host}");
        }
        for host in ["example.com", "test.example.com", "latest"] {
            assert!(!is_trusted(host), "{host}");
        }
    }
}
