//! Keeps the node's certificate valid, and keeps its role equal to the desired role that the
//! managers have set.

use super::context::Context;
use super::state::Member;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_manager::ManagerHandle;
use shoal_model::control::RenewRequest;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{Cluster, NodeRole};
use shoal_transport::identity::IdentityError;
use shoal_transport::join::{self, JoinError};
use shoal_transport::renewal::{self, RenewalContext, RenewalHandle};
use shoal_transport::{CallError, Expect, Identity, JoinToken, ca};
use std::sync::Arc;
use std::time::Duration;

/// Longest time for one manager to answer a request for a certificate.
const RENEW_DEADLINE: Duration = Duration::from_secs(5);
/// The delay before a new certificate's role is compared with the desired role, because the node
/// may learn the desired role later than it gets the certificate.
const ROLE_CHECK_PAUSE: Duration = Duration::from_secs(1);

/// The token that a node exchanges for its first certificate.
pub fn join_token(cluster: &Cluster, role: NodeRole) -> String {
    let secret = match role {
        NodeRole::Worker => &cluster.worker_secret,
        NodeRole::Manager => &cluster.manager_secret,
    };
    let root_digest = ca::sha256(&cluster.root_ca.certificate_der);
    JoinToken { root_digest, secret: secret.secret.clone() }.to_string()
}

/// Requests a renewal while the certificate's role differs from the desired role.
pub(super) async fn follow_wanted_role(member: Arc<Member>, renewal: RenewalHandle) {
    let mut wanted = member.agent.wanted_role();
    let mut certificates = member.ports.identity().subscribe();
    loop {
        if wanted.borrow_and_update().is_some_and(|role| role != member.certified_role()) {
            renewal.renew_now();
        }
        // The role is checked again after each new certificate, because a certificate for a role
        // change may arrive after that change has been reverted.
        let renewed = async {
            let changed = certificates.changed().await;
            tokio::time::sleep(ROLE_CHECK_PAUSE).await;
            changed
        };
        let changed = tokio::select! {
            changed = wanted.changed() => changed,
            changed = renewed => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Reports the node's trusted root CAs, and requests a renewal when the managers find them
/// outdated.
pub(super) async fn follow_roots(member: Arc<Member>, renewal: RenewalHandle) {
    let mut certificates = member.ports.identity().subscribe();
    loop {
        if let Some(identity) = &*certificates.borrow_and_update() {
            member.agent.describe_trust(identity.trust());
        }
        tokio::select! {
            biased;
            changed = certificates.changed() => if changed.is_err() { return },
            () = member.agent.renewal_wanted() => renewal.renew_now(),
        }
    }
}

/// Renews the certificate before it expires, and on request.
pub(super) async fn keep_renewed(node: Arc<Context>, member: Arc<Member>, handle: RenewalHandle) {
    let clock = node.machine.wall_clock();
    let mut random = StdRng::seed_from_u64(node.machine.seed());
    let context = RenewalContext {
        identity: member.ports.identity().clone(),
        files: node.files.identity.clone(),
        handle,
        now: || clock.now(),
        random: || random.random::<f64>(),
    };
    renewal::run(context, |old| renew(&node, &member, old)).await;
}

/// Renews the certificate. A node whose certificate has expired is readmitted based on its key. If
/// no manager responds to such a node and it is a manager itself, it issues its own certificate.
async fn renew(node: &Context, member: &Member, old: Identity) -> Result<Identity, RenewError> {
    let calls = member.ports.calls();
    let expired = old.is_expired(node.machine.wall_clock().now());
    let mut failure = RenewError::NoManager;
    for peer in member.managers() {
        let manager = (peer.addr, Expect::listed(&peer));
        let asked = if expired {
            join::readmit(&*calls, manager, &old, RENEW_DEADLINE).await.map(|(new, _)| new)
        } else {
            join::renew(&*calls, manager, &old, RENEW_DEADLINE).await
        };
        match asked {
            Ok(new) => {
                // A CA rotation proceeds once the node reports its new roots, so the roots must be
                // persisted to survive a restart.
                if new.trust() != old.trust() {
                    node.files.identity.store(&new)?;
                }
                return Ok(new);
            }
            Err(err) => failure = err.into(),
        }
        if failure.is_refusal() {
            return Err(failure);
        }
    }
    match node.state.manager().filter(|_| expired) {
        Some(manager) => renew_own(&manager, &old, failure).await,
        None => Err(failure),
    }
}

/// Requests a certificate from this node's own manager, which issues it from its local store.
async fn renew_own(
    manager: &ManagerHandle,
    old: &Identity,
    unreachable: RenewError,
) -> Result<Identity, RenewError> {
    let request = RenewRequest { signing_request_der: old.key().signing_request()? };
    let certificate_der = manager
        .renew_own(&request, old.root_der())
        .await
        .map_err(|err| RenewError::Own { unreachable: Box::new(unreachable), err })?;
    tracing::warn!("no manager was reachable, so this manager issued its own certificate");
    Ok(Identity::trusting(old.key().clone(), certificate_der, old.trust().clone())?)
}

/// Why no manager issued a new certificate.
#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error("no manager is known")]
    NoManager,
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(
        "no manager can be reached ({unreachable}), and this manager can't renew its own \
         certificate"
    )]
    Own {
        unreachable: Box<RenewError>,
        #[source]
        err: RpcError,
    },
    #[error("failed to use the certificate that this manager issued to itself")]
    Identity(#[from] IdentityError),
    #[error("failed to store the new root certificates")]
    Store(#[from] shoal_transport::files::FilesError),
}

impl RenewError {
    /// Whether a manager has refused the renewal. No other manager would decide differently.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Join(JoinError::Call(CallError::Remote(error)))
            if error.code == ErrorCode::PermissionDenied)
    }
}
