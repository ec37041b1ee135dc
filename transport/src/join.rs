//! The client side of joining, re-admission and renewal.

use crate::ca::sha256;
use crate::endpoint::Endpoint;
use crate::identity::{Identity, IdentityError, NodeKey};
use crate::rpc::{CallError, Connector, Expect, TransportError, call, exchange};
use crate::stream::RpcStream;
use crate::token::JoinToken;
use async_trait::async_trait;
use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;
use serde::Serialize;
use shoal_model::cluster::node::Availability;
use shoal_model::control::{CertificateResponse, JoinRequest, RenewRequest};
use shoal_model::rpc::Method;
use std::net::SocketAddr;
use std::time::Duration;

/// Why a node got no certificate.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The manager could not be reached, or refused.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The signing request could not be made, or the answer can't be used.
    #[error("the certificate can't be used")]
    Identity(#[from] IdentityError),
    /// The manager's root is not the one whose digest the token carries.
    #[error(
        "remote CA does not match fingerprint: the token is for another cluster, or older than the \
         root certificate: get a new one with `shoal join-token`"
    )]
    ForeignToken,
    /// The response contains a different root than the token specifies, or than the node trusted
    /// before.
    #[error("the manager at {addr} presented a certificate from another cluster")]
    WrongRoot { addr: SocketAddr },
}

/// A [`Connector`] that also works for a node without a valid certificate.
#[async_trait]
pub trait AnonymousConnector: Connector {
    /// Opens a stream for a method that needs no authentication. The peer's root must have
    /// `root_digest`.
    ///
    /// # Errors
    /// See [`TransportError`]; nothing has been sent then.
    async fn open_anonymous(
        &self,
        addr: SocketAddr,
        root_digest: [u8; 32],
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError>;
}

#[async_trait]
impl AnonymousConnector for Endpoint {
    async fn open_anonymous(
        &self,
        addr: SocketAddr,
        root_digest: [u8; 32],
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        Endpoint::open_anonymous(self, addr, root_digest, expect, method).await
    }
}

/// Exchanges a join token for a certificate.
///
/// Before the secret is sent, the manager's certificate is verified against the root whose digest
/// is in the token.
///
/// # Errors
/// See [`JoinError`]. A remote error says what is wrong with the token.
pub async fn join(
    connector: &dyn AnonymousConnector,
    addr: SocketAddr,
    token: &JoinToken,
    key: &NodeKey,
    availability: Availability,
    deadline: Duration,
) -> Result<(Identity, CertificateResponse), JoinError> {
    let request = JoinRequest {
        secret: token.secret.clone(),
        signing_request_der: key.signing_request()?,
        availability,
        feature_level_max: shoal_model::cluster::level::FEATURE_LEVEL,
    };
    let manager = (addr, Expect::AnyManager);
    let response =
        ask_anonymously(connector, manager, token.root_digest, (Method::Join, &request), deadline)
            .await
            .map_err(|err| match err {
                CallError::Transport(err) if is_unknown_root(&err) => JoinError::ForeignToken,
                other => JoinError::Call(other),
            })?;
    let identity = accept(addr, key, &[token.root_digest], &response)?;
    Ok((identity, response))
}

/// Whether the node at `addr` presents a different root than the token specifies. The token is
/// neither sent nor used up.
pub async fn is_foreign(
    connector: &dyn AnonymousConnector,
    addr: SocketAddr,
    token: &JoinToken,
) -> bool {
    let opened =
        connector.open_anonymous(addr, token.root_digest, Expect::AnyManager, Method::Join).await;
    opened.is_err_and(|err| is_unknown_root(&err))
}

/// Whether this side aborted the handshake because it does not trust the peer's root.
fn is_unknown_root(error: &TransportError) -> bool {
    let alert = TransportErrorCode::crypto(u8::from(AlertDescription::UnknownCA));
    matches!(
        error,
        TransportError::Handshake { err: ConnectionError::TransportError(own), .. }
            if own.code == alert
    )
}

/// Requests a new certificate for a node whose certificate has expired. The node's key proves its
/// identity.
///
/// # Errors
/// See [`JoinError`].
pub async fn readmit(
    connector: &dyn AnonymousConnector,
    manager @ (addr, _): (SocketAddr, Expect),
    old: &Identity,
    deadline: Duration,
) -> Result<(Identity, CertificateResponse), JoinError> {
    let request = RenewRequest { signing_request_der: old.key().signing_request()? };
    let ask = |root| {
        ask_anonymously(connector, manager, sha256(root), (Method::Readmit, &request), deadline)
    };
    let response = match (ask(old.root_der()).await, &old.trust().other_root_der) {
        // A root rotation may have moved the managers to the node's other trusted root meanwhile,
        // so that one is tried too.
        (Err(CallError::Transport(_)), Some(other)) => ask(other).await?,
        (answer, _) => answer?,
    };
    Ok((accept(addr, old.key(), &digests(old), &response)?, response))
}

/// Requests a new certificate while the current one is still valid.
///
/// # Errors
/// See [`JoinError`].
pub async fn renew(
    connector: &dyn Connector,
    (addr, expect): (SocketAddr, Expect),
    old: &Identity,
    deadline: Duration,
) -> Result<Identity, JoinError> {
    let request = RenewRequest { signing_request_der: old.key().signing_request()? };
    let response =
        call(connector, addr, expect, Method::RenewCertificate, &request, deadline).await?;
    accept(addr, old.key(), &digests(old), &response)
}

async fn ask_anonymously<Req: Serialize + Sync>(
    connector: &dyn AnonymousConnector,
    (addr, expect): (SocketAddr, Expect),
    root_digest: [u8; 32],
    (method, request): (Method, &Req),
    deadline: Duration,
) -> Result<CertificateResponse, CallError> {
    let ask = async {
        let stream = connector.open_anonymous(addr, root_digest, expect, method).await?;
        exchange(stream, addr, request).await
    };
    tokio::time::timeout(deadline, ask).await.map_err(|_| CallError::TimedOut { addr, deadline })?
}

fn digests(identity: &Identity) -> Vec<[u8; 32]> {
    identity.roots().map(sha256).collect()
}

/// Accepts a certificate only if it comes with a root that is `known`. This does not prevent a root
/// rotation, because each step of a rotation keeps one of the previous roots.
fn accept(
    addr: SocketAddr,
    key: &NodeKey,
    known: &[[u8; 32]],
    response: &CertificateResponse,
) -> Result<Identity, JoinError> {
    let identity = Identity::from_response(key.clone(), response)?;
    if !identity.roots().any(|root| known.contains(&sha256(root))) {
        return Err(JoinError::WrongRoot { addr });
    }
    Ok(identity)
}
