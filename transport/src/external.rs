//! Gets certificates signed by an external CA, using CFSSL's protocol over mutual TLS.
//!
//! The service's answer is checked: it must be the certificate that was asked for, and one that
//! nodes accept.

use crate::ca::{BACKDATE, SigningRequest, Subject};
use crate::files::pem;
use crate::identity::{Identity, PeerIdentity};
use crate::root_key::RootPublicKey;
use crate::tls;
use der::Decode as _;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_model::cluster::ExternalCa;
use shoal_model::primitives::error::printable;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Longest time for one service to answer. A node waits five seconds for a renewal.
const DEADLINE: Duration = Duration::from_secs(3);
/// Maximum bytes of an answer.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// The maximum number of characters that an error quotes from a signing service's message.
const COMPLAINT_CHARS_MAX: usize = 300;
/// The options that go into a signing request.
pub const OPTIONS: [&str; 2] = ["profile", "label"];

type Answer = http::Response<Vec<u8>>;

/// Why a service gave no usable certificate.
#[derive(Debug, thiserror::Error)]
pub enum ExternalError {
    #[error("expected a URL such as https://HOST:PORT/api/v1/cfssl/sign")]
    Url,
    #[error("the signing request has a subject or attributes of its own")]
    Request,
    #[error("failed to set up TLS")]
    Tls(#[source] rustls::Error),
    #[error("the request failed")]
    Io(#[from] io::Error),
    #[error("the external CA did not respond within {} s", DEADLINE.as_secs())]
    TimedOut,
    #[error("it refused: {0}")]
    Refused(String),
    #[error("the issued certificate does not match the requested node and key")]
    OtherSubject,
    #[error(
        "the issued certificate is valid for less than two hours: raise `expiry` in the external \
         CA's profile"
    )]
    Life,
    #[error(
        "nodes would not accept the issued certificate: it must be signed directly by the root \
         CA, and allow `server auth` and `client auth`"
    )]
    Unusable(#[source] rustls::Error),
}

/// The parts of an `https` URL.
#[derive(Debug, PartialEq, Eq)]
pub struct Url<'a> {
    authority: &'a str,
    host: &'a str,
    port: u16,
    path: &'a str,
}

impl<'a> Url<'a> {
    /// Reads a URL.
    ///
    /// # Errors
    /// [`ExternalError::Url`].
    pub fn parse(text: &'a str) -> Result<Self, ExternalError> {
        let plain = |rest: &&str| rest.bytes().all(|byte| byte.is_ascii_graphic());
        let rest = text.strip_prefix("https://").filter(plain).ok_or(ExternalError::Url)?;
        let (authority, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| ExternalError::Url)?),
            None => (authority, 443),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        ServerName::try_from(host).map_err(|_| ExternalError::Url)?;
        Ok(Self { authority, host, port, path })
    }
}

/// A request for one certificate from an external CA.
#[derive(Debug, Clone, Copy)]
pub struct Order<'a> {
    pub subject: &'a Subject,
    pub request: &'a SigningRequest,
    /// The root that must sign the certificate. The service's own certificate must chain to this
    /// root too.
    pub root_der: &'a [u8],
    /// The identity that is presented to the CA.
    pub caller: Option<&'a Identity>,
    pub now: Timestamp,
}

/// Returns the DER of the certificate.
///
/// # Errors
/// See [`ExternalError`].
pub async fn sign(service: &ExternalCa, order: Order<'_>) -> Result<Vec<u8>, ExternalError> {
    // The request must contain nothing but the key, because a signing service copies a request's
    // contents into the certificate, and anyone with a token can write a request.
    let request_der = order.request.bare_der().ok_or(ExternalError::Request)?;
    let Subject { node_id, role, cluster_id } = order.subject;
    let mut body = json!({
        "certificate_request": pem("CERTIFICATE REQUEST", request_der),
        "subject": {
            "CN": node_id.to_string(),
            "names": [{ "O": cluster_id.to_string(), "OU": role.as_str() }],
        },
        "hosts": [node_id.to_string()],
    });
    for (name, value) in &service.options {
        body[name] = json!(value);
    }
    let url = Url::parse(&service.url)?;
    let answer = tokio::time::timeout(DEADLINE, post(&url, body.to_string(), &order)).await;
    let der = certificate_in(&answer.map_err(|_| ExternalError::TimedOut)??)?;
    check(&der, &order)?;
    Ok(der)
}

async fn post(url: &Url<'_>, body: String, order: &Order<'_>) -> Result<Answer, ExternalError> {
    let config = tls::web_client(order.root_der, order.caller).map_err(ExternalError::Tls)?;
    let name = ServerName::try_from(url.host.to_owned()).map_err(|_| ExternalError::Url)?;
    let socket = tokio::net::TcpStream::connect((url.host, url.port)).await?;
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
    let request = http::Request::post(url.path)
        .header(http::header::HOST, url.authority)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(body.into())
        .map_err(|_| ExternalError::Url)?;
    Ok(shoal_http::exchange(stream, request, ANSWER_BYTES_MAX).await?)
}

fn certificate_in(answer: &Answer) -> Result<Vec<u8>, ExternalError> {
    // A truncated answer is not valid JSON, and so counts as one without a certificate.
    let body: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    let certificate = body["result"]["certificate"].as_str().unwrap_or_default();
    CertificateDer::from_pem_slice(certificate.as_bytes()).map(|der| der.to_vec()).map_err(|_| {
        let status_line = format!("{:?} {}", answer.version(), answer.status());
        let words = body["errors"][0]["message"].as_str().unwrap_or(&status_line);
        ExternalError::Refused(printable(words, COMPLAINT_CHARS_MAX))
    })
}

fn check(der: &[u8], order: &Order<'_>) -> Result<(), ExternalError> {
    let Subject { node_id, role, cluster_id } = *order.subject;
    let public_key_digest = order.request.public_key_digest();
    let wanted = PeerIdentity { node_id, role, cluster_id, public_key_digest };
    let parsed = x509_cert::Certificate::from_der(der).map_err(|_| ExternalError::OtherSubject)?;
    if PeerIdentity::from_certificate(der).ok() != Some(wanted) {
        return Err(ExternalError::OtherSubject);
    }
    let validity = parsed.tbs_certificate.validity;
    let [from, until] = [validity.not_before, validity.not_after].map(|it| it.to_unix_duration());
    // A certificate with a shorter lifetime is rejected, because a node assumes that its
    // certificate is backdated, and would renew it too late.
    if until.saturating_sub(from) < BACKDATE * 2 {
        return Err(ExternalError::Life);
    }
    if RootPublicKey::of_certificate(order.root_der).and_then(|root| root.verify(&parsed)).is_err()
    {
        return Err(ExternalError::Unusable(rustls::CertificateError::BadSignature.into()));
    }
    let now = UnixTime::since_unix_epoch(order.now.since(Timestamp(0)));
    tls::check_both_ways(order.root_der, der, now).map_err(ExternalError::Unusable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::Authority;
    use crate::identity::NodeKey;
    use shoal_model::{ClusterId, NodeId, NodeRole};

    #[test]
    fn only_plain_https_urls_are_taken() {
        let url = Url::parse("https://[::1]:8888/sign").unwrap();
        assert_eq!((url.host, url.port, url.path), ("::1", 8888, "/sign"));
        assert_eq!(Url::parse("https://ca.example").unwrap().port, 443);
        for bad in ["http://ca/", "https://", "https://a@b/", "https://ca:x/", "https://ca/a\r\nb"]
        {
            assert!(Url::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_service_that_signs_something_else_is_not_believed() {
        let cluster_id = ClusterId::from_bits(1);
        let now = Timestamp::from_unix(BACKDATE * 500_000);
        let [root, other_root] = [(); 2]
            .map(|()| Authority::load(&Authority::generate(cluster_id, now).unwrap()).unwrap());
        let [request, other_request] = [(); 2].map(|()| {
            SigningRequest::parse(&NodeKey::generate().unwrap().signing_request().unwrap()).unwrap()
        });
        let subject = Subject { node_id: NodeId::from_bits(2), role: NodeRole::Worker, cluster_id };
        let manager = Subject { role: NodeRole::Manager, ..subject };
        let root_der = root.certificate_der();
        let order = Order { subject: &subject, request: &request, root_der, caller: None, now };
        let believed = |root: &Authority, subject, request, life| {
            check(&root.issue(subject, request, now, life).unwrap(), &order).is_ok()
        };
        assert!(believed(&root, &subject, &request, BACKDATE));
        assert!(!believed(&root, &subject, &request, BACKDATE / 2));
        assert!(!believed(&root, &manager, &request, BACKDATE));
        assert!(!believed(&root, &subject, &other_request, BACKDATE));
        assert!(!believed(&other_root, &subject, &request, BACKDATE));
    }
}
