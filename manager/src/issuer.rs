//! Signs a node's certificate: through the external CAs that are configured for a root, or else
//! with the root's key.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use shoal_model::cluster::RootCa;
use shoal_model::primitives::error::chain;
use shoal_model::{Cluster, Timestamp};
use shoal_transport::Identity;
use shoal_transport::ca::{Authority, CaError, SigningRequest, Subject};
use shoal_transport::external::{self, Order};
use std::time::Duration;

/// How long an external CA has to answer before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(500);
/// Every external CA is queried within this many times `HEAD_START`, so that the last response
/// arrives within a renewal's five-second timeout.
const HEAD_STARTS_MAX: u32 = 3;

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error(transparent)]
    Own(#[from] CaError),
    #[error("no external CA signed the certificate: {0}")]
    External(String),
}

/// Signs certificates for one of the cluster's root CAs.
#[derive(Clone, Copy)]
pub(crate) struct Issuer<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) root: &'a RootCa,
    /// The identity that is presented to external CAs.
    pub(crate) caller: Option<&'a Identity>,
    pub(crate) now: Timestamp,
}

impl Issuer<'_> {
    /// Signs through the root's external CAs, or with the root's key if it has none. The key is not
    /// a fallback when they fail: a user who names an external CA wants it to see every
    /// certificate.
    pub(crate) async fn issue(
        self,
        subject: &Subject,
        request: &SigningRequest,
    ) -> Result<Vec<u8>, IssueError> {
        let Self { cluster, root, caller, now } = self;
        let order = Order { subject, request, root_der: &root.certificate_der, caller, now };
        let mut attempts = FuturesUnordered::new();
        for (turn, service) in (0_u32..).zip(cluster.external_cas_of(root)) {
            attempts.push(async move {
                tokio::time::sleep(HEAD_START * turn.min(HEAD_STARTS_MAX)).await;
                (service, external::sign(service, order).await)
            });
        }
        let mut failures = Vec::new();
        while let Some((service, signed)) = attempts.next().await {
            match signed {
                Ok(der) => return Ok(der),
                Err(err) => failures.push(format!("`{}`: {}", service.url, chain(&err))),
            }
        }
        if failures.is_empty() {
            return self.with_key(subject, request);
        }
        Err(IssueError::External(failures.join("; ")))
    }

    /// Issues a certificate for a manager during a recovery. If the root's key is available, no
    /// external CA is needed.
    pub(crate) async fn issue_in_need(
        self,
        subject: &Subject,
        request: &SigningRequest,
    ) -> Result<Vec<u8>, IssueError> {
        if self.root.has_key() {
            return self.with_key(subject, request);
        }
        self.issue(subject, request).await
    }

    fn with_key(self, subject: &Subject, request: &SigningRequest) -> Result<Vec<u8>, IssueError> {
        let life = Duration::from_secs(self.cluster.spec.node_cert_expiry_s);
        Ok(Authority::load(self.root)?.issue(subject, request, self.now, life)?)
    }
}
