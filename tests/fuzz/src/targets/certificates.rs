//! Certificates, keys, signing requests and join tokens. The first byte of an input chooses among
//! them.

use super::target::{Target, first_parts, joined};
use shoal_model::cluster::{Redacted, RootCa};
use shoal_model::{ClusterId, NodeId, NodeRole, Timestamp};
use shoal_transport::ca::{Authority, SigningRequest, Subject};
use shoal_transport::files::pem;
use shoal_transport::{Identity, JoinToken, NodeKey, PeerIdentity, external, import};
use std::sync::LazyLock;
use std::time::Duration;

pub(super) const TARGET: Target = Target {
    name: "certificates",
    run,
    seeds,
    words: "\n~~~\n manager worker SHTKN-1- https:// \x18\x0f99991231235959Z \x17\x0d700101000000Z",
};

const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);
const SUBJECT: Subject = Subject {
    node_id: NodeId::from_bits(1),
    role: NodeRole::Worker,
    cluster_id: ClusterId::from_bits(2),
};

static ROOT: LazyLock<RootCa> =
    LazyLock::new(|| Authority::generate(SUBJECT.cluster_id, NOW).expect("a root"));

fn run(input: &[u8]) {
    let [kind, rest @ ..] = input else { return };
    let [first, second, third] = first_parts(rest);
    match kind % 5 {
        0 => drop(SigningRequest::parse(first).map(|request| issue(&ROOT, &request))),
        1 => identity(first, second, third),
        2 => authority(&pem("CERTIFICATE", first), &pem("PRIVATE KEY", second)),
        3 => authority(&String::from_utf8_lossy(first), &String::from_utf8_lossy(second)),
        _ => text(&String::from_utf8_lossy(first)),
    }
}

/// Issues a certificate, and checks that it has the request's key and the subject chosen by the
/// issuer, whatever else the request contains.
fn issue(root: &RootCa, request: &SigningRequest) -> Vec<u8> {
    let authority = Authority::load(root).expect("an accepted root can be loaded");
    let issued = authority.issue(&SUBJECT, request, NOW, Duration::from_secs(3_600));
    let issued = issued.expect("an accepted request can be signed");
    let Subject { node_id, role, cluster_id } = SUBJECT;
    let public_key_digest = request.public_key_digest();
    let expected = PeerIdentity { node_id, role, cluster_id, public_key_digest };
    assert_eq!(PeerIdentity::from_certificate(&issued).ok(), Some(expected));
    issued
}

/// Checks that any identity that is accepted is the worker's from the seeds. The fuzzer can't sign,
/// so a manager's identity would be a forgery.
fn identity(certificate: &[u8], root: &[u8], key: &[u8]) {
    drop((PeerIdentity::from_certificate(certificate), import::subject_and_key(root)));
    let Ok(key) = NodeKey::from_pkcs8_der(key) else { return };
    let Ok(identity) = Identity::new(key, certificate.to_vec(), root.to_vec()) else { return };
    assert_eq!((identity.node_id(), identity.role()), (SUBJECT.node_id, SUBJECT.role));
    assert!(identity.issued_at() <= identity.not_after());
}

/// Checks that a user-supplied CA is either rejected or usable.
fn authority(certificate: &str, key: &str) {
    drop(import::authority(certificate, "", NOW));
    if let Ok(root) = import::authority(certificate, key, NOW)
        && root.has_key()
    {
        new_node(&root);
    }
}

fn text(text: &str) {
    drop(external::Url::parse(text));
    if let Ok(token) = text.parse::<JoinToken>() {
        assert_eq!(token.to_string(), text.trim(), "a token has one spelling");
    }
}

/// A new node's key, signing request and certificate.
fn new_node(root: &RootCa) -> (NodeKey, Vec<u8>, Vec<u8>) {
    let key = NodeKey::generate().expect("a key");
    let request = key.signing_request().expect("a request");
    let certificate = issue(root, &SigningRequest::parse(&request).expect("our own request"));
    (key, request, certificate)
}

fn seeds() -> Vec<Vec<u8>> {
    let (key, request, certificate) = new_node(&ROOT);
    let RootCa { certificate_der: root, key_der: Redacted(root_key) } = &*ROOT;
    let token = JoinToken { root_digest: [0xfe; 32], secret: JoinToken::secret_from_bits(7) };
    let seeds = [
        (0, request),
        (1, joined(&[&certificate, root, key.pkcs8_der()])),
        (2, joined(&[root, root_key])),
        (3, joined(&[pem("CERTIFICATE", root), pem("PRIVATE KEY", root_key)])),
        (4, token.to_string().into_bytes()),
        (4, b"https://[::1]:8888/api/v1/cfssl/sign".to_vec()),
    ];
    seeds.into_iter().map(|(kind, rest)| [vec![kind], rest].concat()).collect()
}
