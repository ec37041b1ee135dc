//! A node's identity: its key, its certificate, and the data in a peer's certificate.

use crate::ca::{BACKDATE, sha256};
use crate::root_key::RootPublicKey;
use crate::x509::{self, KeyPair, PublicKey, SIGNATURE_ALGORITHM, X509Error};
use der::oid::db::rfc4519::{CN, O, OU};
use der::{Decode, Encode};
use ring::hmac;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use shoal_model::cluster::Trust;
use shoal_model::cluster::node::KeyDigest;
use shoal_model::control::CertificateResponse;
use shoal_model::{ClusterId, NodeId, NodeRole, Timestamp};
use std::sync::Arc;
use tokio::sync::watch;
use x509_cert::Certificate;
use x509_cert::request::{CertReq, CertReqInfo, Version};

/// Why a key or a certificate can't be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A key pair could not be made.
    #[error("failed to generate the node's key")]
    MakeKey(#[source] X509Error),
    /// The key is damaged, or not ECDSA P-256.
    #[error("failed to read the node's key")]
    ReadKey(#[source] X509Error),
    /// The signing request could not be signed.
    #[error("failed to create a signing request")]
    MakeRequest(#[source] X509Error),
    /// The certificate is not X.509.
    #[error("failed to read a certificate")]
    ReadCertificate(#[source] X509Error),
    /// A field of the subject is missing or malformed.
    #[error("the certificate contains no valid {field}")]
    Subject {
        /// `node id`, `role` or `cluster id`.
        field: &'static str,
    },
    /// The certificate is for another key.
    #[error("the certificate of node `{node_id}` does not match this node's key")]
    KeyMismatch {
        /// The certificate's subject.
        node_id: NodeId,
    },
    /// The certificate was issued by another root.
    #[error("the certificate of node `{node_id}` is not signed by the cluster's root")]
    NotSigned {
        /// The certificate's subject.
        node_id: NodeId,
    },
}

/// A node's private key, ECDSA P-256. The key is the node's identity: it is generated once, and all
/// of the node's certificates are issued for it.
#[derive(Clone)]
pub struct NodeKey(Arc<KeyPair>);

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeKey([redacted])")
    }
}

impl NodeKey {
    /// Makes a key.
    ///
    /// # Errors
    /// [`IdentityError::MakeKey`].
    pub fn generate() -> Result<Self, IdentityError> {
        Ok(Self(Arc::new(KeyPair::generate().map_err(IdentityError::MakeKey)?)))
    }

    /// Reads a key from PKCS#8 DER.
    ///
    /// # Errors
    /// [`IdentityError::ReadKey`].
    pub fn from_pkcs8_der(der: &[u8]) -> Result<Self, IdentityError> {
        Ok(Self(Arc::new(KeyPair::from_pkcs8_der(der).map_err(IdentityError::ReadKey)?)))
    }

    /// PKCS#8 DER of the private key. Must not leave the machine.
    pub fn pkcs8_der(&self) -> &[u8] {
        &self.0.pkcs8_der
    }

    /// SHA-256 of the public key (SubjectPublicKeyInfo).
    pub fn public_key_digest(&self) -> KeyDigest {
        self.0.public.digest
    }

    /// A PKCS#10 request that proves possession of the key. Its subject is empty: the CA
    /// fills it in.
    ///
    /// # Errors
    /// [`IdentityError::MakeRequest`].
    pub fn signing_request(&self) -> Result<Vec<u8>, IdentityError> {
        let info = CertReqInfo {
            version: Version::V1,
            subject: Default::default(),
            public_key: self.0.public.info.clone(),
            attributes: Default::default(),
        };
        let signature = self.0.sign(&info).map_err(IdentityError::MakeRequest)?;
        let request = CertReq { info, algorithm: SIGNATURE_ALGORITHM, signature };
        request.to_der().map_err(|err| IdentityError::MakeRequest(err.into()))
    }

    /// A secret of this node for one purpose. The same key and label give the same secret in every
    /// process.
    pub fn derive_secret(&self, label: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.pkcs8_der());
        let mut secret = [0; 32];
        secret.copy_from_slice(hmac::sign(&key, label.as_bytes()).as_ref());
        secret
    }

    pub(crate) fn to_rustls(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.pkcs8_der().to_vec()).into()
    }
}

/// The identity of a certificate's owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    pub node_id: NodeId,
    /// The role that it had when the certificate was issued.
    pub role: NodeRole,
    pub cluster_id: ClusterId,
    /// SHA-256 of its public key, as stored in node objects.
    pub public_key_digest: KeyDigest,
}

struct Parsed {
    identity: PeerIdentity,
    not_before: Timestamp,
    not_after: Timestamp,
}

fn parse(der: &[u8]) -> Result<(Parsed, Certificate), IdentityError> {
    let (certificate, key) = decode(der).map_err(IdentityError::ReadCertificate)?;
    let attribute = |oid| x509::attribute(&certificate.tbs_certificate.subject, oid);
    let validity = certificate.tbs_certificate.validity;
    let node_id = field(attribute(CN), "node id")?;
    let role = match attribute(OU) {
        Some("worker") => NodeRole::Worker,
        Some("manager") => NodeRole::Manager,
        _ => return Err(IdentityError::Subject { field: "role" }),
    };
    let cluster_id = field(attribute(O), "cluster id")?;
    let parsed = Parsed {
        identity: PeerIdentity { node_id, role, cluster_id, public_key_digest: key.digest },
        not_before: Timestamp::from_unix(validity.not_before.to_unix_duration()),
        not_after: Timestamp::from_unix(validity.not_after.to_unix_duration()),
    };
    Ok((parsed, certificate))
}

fn decode(der: &[u8]) -> Result<(Certificate, PublicKey), X509Error> {
    let certificate = Certificate::from_der(der)?;
    let key = PublicKey::new(certificate.tbs_certificate.subject_public_key_info.clone())?;
    Ok((certificate, key))
}

fn field<T: std::str::FromStr>(
    text: Option<&str>,
    field: &'static str,
) -> Result<T, IdentityError> {
    text.and_then(|text| text.parse().ok()).ok_or(IdentityError::Subject { field })
}

impl PeerIdentity {
    /// Reads a certificate that was verified against the root already.
    ///
    /// # Errors
    /// [`IdentityError::ReadCertificate`], [`IdentityError::Subject`].
    pub fn from_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        Ok(parse(der)?.0.identity)
    }
}

/// A node's key with the certificate that the cluster gave it. Cheap to clone.
#[derive(Clone)]
pub struct Identity(Arc<IdentityInner>);

struct IdentityInner {
    key: NodeKey,
    certificate_der: Vec<u8>,
    trust: Trust,
    peer: PeerIdentity,
    not_before: Timestamp,
    not_after: Timestamp,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity")
            .field("peer", &self.0.peer)
            .field("not_after", &self.0.not_after)
            .finish_non_exhaustive()
    }
}

impl Identity {
    /// Combines a key, a certificate and a root. An expired certificate is accepted, because the
    /// node can still request re-admission.
    ///
    /// # Errors
    /// Every [`IdentityError`] about certificates.
    pub fn new(
        key: NodeKey,
        certificate_der: Vec<u8>,
        root_der: Vec<u8>,
    ) -> Result<Self, IdentityError> {
        Self::trusting(key, certificate_der, Trust { root_der, other_root_der: None })
    }

    /// Works like [`Self::new`], for a node that may accept a second root.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn trusting(
        key: NodeKey,
        certificate_der: Vec<u8>,
        trust: Trust,
    ) -> Result<Self, IdentityError> {
        if let Some(other) = &trust.other_root_der {
            RootPublicKey::of_certificate(other).map_err(IdentityError::ReadCertificate)?;
        }
        let (parsed, certificate) = parse(&certificate_der)?;
        let node_id = parsed.identity.node_id;
        if parsed.identity.public_key_digest != key.public_key_digest() {
            return Err(IdentityError::KeyMismatch { node_id });
        }
        RootPublicKey::of_certificate(&trust.root_der)
            .map_err(IdentityError::ReadCertificate)?
            .verify(&certificate)
            .map_err(|_| IdentityError::NotSigned { node_id })?;
        Ok(Self(Arc::new(IdentityInner {
            peer: parsed.identity,
            not_before: parsed.not_before,
            not_after: parsed.not_after,
            key,
            certificate_der,
            trust,
        })))
    }

    /// Combines this node's key with a manager's response.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn from_response(
        key: NodeKey,
        response: &CertificateResponse,
    ) -> Result<Self, IdentityError> {
        let trust = Trust {
            root_der: response.root_der.clone(),
            other_root_der: response.other_root_der.clone(),
        };
        Self::trusting(key, response.certificate_der.clone(), trust)
    }

    /// The node's private key.
    pub fn key(&self) -> &NodeKey {
        &self.0.key
    }

    /// The identity in the certificate.
    pub fn peer(&self) -> &PeerIdentity {
        &self.0.peer
    }

    /// The node that the certificate names.
    pub fn node_id(&self) -> NodeId {
        self.0.peer.node_id
    }

    /// The role in the certificate.
    pub fn role(&self) -> NodeRole {
        self.0.peer.role
    }

    /// The cluster that the certificate names.
    pub fn cluster_id(&self) -> ClusterId {
        self.0.peer.cluster_id
    }

    /// DER of the certificate.
    pub fn certificate_der(&self) -> &[u8] {
        &self.0.certificate_der
    }

    /// DER of the cluster's root certificate.
    pub fn root_der(&self) -> &[u8] {
        &self.0.trust.root_der
    }

    /// The roots that this node accepts.
    pub fn trust(&self) -> &Trust {
        &self.0.trust
    }

    /// Returns the DER of each trusted root, starting with the node's own.
    pub(crate) fn roots(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(self.root_der()).chain(self.0.trust.other_root_der.as_deref())
    }

    /// SHA-256 of the root certificate, as join tokens carry it.
    pub fn root_digest(&self) -> [u8; 32] {
        sha256(self.root_der())
    }

    /// When the certificate ends.
    pub fn not_after(&self) -> Timestamp {
        self.0.not_after
    }

    /// When it was issued.
    pub fn issued_at(&self) -> Timestamp {
        self.0.not_before.plus(BACKDATE)
    }

    /// Whether the certificate has expired, so that no peer accepts it any more.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now > self.0.not_after
    }

    /// Whether both are clones of one identity, rather than merely equal.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        vec![
            CertificateDer::from(self.0.certificate_der.clone()),
            CertificateDer::from(self.root_der().to_vec()),
        ]
    }
}

/// The identity of a running node, which changes when the node joins and when its certificate is
/// renewed.
#[derive(Debug, Clone)]
pub struct IdentityHandle(Arc<watch::Sender<Option<Identity>>>);

impl IdentityHandle {
    /// Starts with `identity`; `None` for a node that is in no cluster.
    pub fn new(identity: Option<Identity>) -> Self {
        Self(Arc::new(watch::Sender::new(identity)))
    }

    /// The identity now.
    pub fn current(&self) -> Option<Identity> {
        self.0.borrow().clone()
    }

    /// Replaces the identity. New connections use `identity`, and open streams continue on their
    /// existing connections.
    pub fn swap(&self, identity: Option<Identity>) {
        self.0.send_replace(identity);
    }

    /// Returns a receiver that is notified when the identity changes.
    pub fn subscribe(&self) -> watch::Receiver<Option<Identity>> {
        self.0.subscribe()
    }
}
