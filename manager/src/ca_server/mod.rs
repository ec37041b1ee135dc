//! The certificate authority of the cluster: joining, re-admission, renewal.
//!
//! The leader returns a certificate only after everything that it depends on is committed: the use
//! of the token, the node object, and its role. Any other manager forwards the request, at most
//! once. A node is identified by its key: re-admission and renewal find the node by the key that
//! signed the request, and a removed node gets no certificate.

#[cfg(test)]
mod tests;

use crate::context::Context;
use crate::issuer::{IssueError, Issuer};
use crate::role_manager::manager_peers;
use crate::single_use;
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::cluster::level;
use shoal_model::cluster::{JoinSecret, Redacted, RootRotation, SingleUseToken};
use shoal_model::control::{CertificateResponse, JoinRequest, RenewRequest};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    Availability, Cluster, Meta, Node, NodeId, NodeRole, NodeSpec, NodeStatus, Timestamp,
};
use shoal_rules::{Effect, Failure, rpc_error};
use shoal_store::consensus::Leadership;
use shoal_store::{State, role_now};
use shoal_transport::ca::{SigningRequest, Subject};
use shoal_transport::token::secrets_match;
use shoal_transport::{CallError, Connector, Expect, Peer, RpcStream, StreamError, call};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a certificate request that another manager forwards to the leader.
const FORWARD_DEADLINE: Duration = Duration::from_secs(10);

/// Issues certificates.
#[derive(Clone)]
pub struct CaServer {
    context: Context,
    connector: Arc<dyn Connector>,
}

impl std::fmt::Debug for CaServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CaServer").finish_non_exhaustive()
    }
}

impl CaServer {
    pub(crate) fn new(context: Context, connector: Arc<dyn Connector>) -> Self {
        Self { context, connector }
    }

    /// Serves [`Method::Join`].
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_join(&self, peer: &Peer, mut stream: RpcStream) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<JoinRequest>().await? else {
            return Ok(());
        };
        let answer = match self.next_hop(peer) {
            Hop::Here => self.join(&request).await.map_err(|failure| failure.error),
            Hop::Leader(leader) => self.pass_on(&leader, Method::Join, &request).await,
            Hop::Nowhere(error) => Err(error),
        };
        stream.reply(&answer).await
    }

    /// Serves [`Method::Readmit`] and [`Method::RenewCertificate`]. Both prove possession of the
    /// key, which identifies the node.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_renewal(
        &self,
        peer: &Peer,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<RenewRequest>().await? else {
            return Ok(());
        };
        let answer = match self.next_hop(peer) {
            Hop::Here => self.renew(&request).await.map_err(|failure| failure.error),
            Hop::Leader(leader) => self.pass_on(&leader, Method::Readmit, &request).await,
            Hop::Nowhere(error) => Err(error),
        };
        stream.reply(&answer).await
    }

    /// Decides where a request from `peer` is executed. A request from another manager was already
    /// forwarded, and is not forwarded again. A manager's own renewal looks the same, but is
    /// forwarded if this manager is not the leader.
    fn next_hop(&self, peer: &Peer) -> Hop {
        let current = self.context.consensus.leadership().borrow().clone();
        match current {
            Leadership::Leader { .. } => Hop::Here,
            Leadership::Follower { leader: Some(leader) } => {
                let from_leader =
                    peer.identity.as_ref().is_some_and(|caller| caller.node_id == leader.node_id);
                if from_leader {
                    return Hop::Nowhere(not_leader("a leader change is in progress"));
                }
                Hop::Leader(leader)
            }
            Leadership::Follower { leader: None } => {
                Hop::Nowhere(not_leader("the cluster has no leader right now"))
            }
            Leadership::Stopped { reason } => Hop::Nowhere(RpcError::new(
                ErrorCode::Unavailable,
                format!("the manager of this node has stopped: {reason}"),
            )),
        }
    }

    async fn pass_on<Req, Resp>(
        &self,
        leader: &ManagerPeer,
        method: Method,
        request: &Req,
    ) -> Result<Resp, RpcError>
    where
        Req: Serialize + Sync,
        Resp: DeserializeOwned,
    {
        let expect = Expect::exactly(leader);
        let answer = call(&*self.connector, leader.addr, expect, method, request, FORWARD_DEADLINE);
        answer.await.map_err(|err| match err {
            CallError::Remote(error) => error,
            CallError::Transport(_) | CallError::Stream { .. } | CallError::TimedOut { .. } => {
                rpc_error(ErrorCode::Unavailable, &err)
            }
        })
    }

    /// Exchanges a token for a node object and its first certificate.
    ///
    /// The certificate is signed first and sent last, so a CA failure neither leaves a node behind
    /// nor uses up a token.
    pub(crate) async fn join(&self, request: &JoinRequest) -> Result<CertificateResponse, Failure> {
        let state = self.context.fresh_view().await?;
        let signing_request = parse_request(&request.signing_request_der)?;
        let digest = signing_request.public_key_digest();
        let new_id = NodeId::from_bits(self.context.ids.bits());
        let subject = admit(&state, request, digest, new_id, self.context.clock.now())?;
        let signed = self.issue(&state, &subject, &signing_request).await?;
        if subject.node_id != new_id {
            return Ok(signed);
        }
        // Check the request again, because an external CA can be slow. Meanwhile the token may have
        // changed, or another attempt may have finished.
        let state = self.context.store.view();
        let subject = admit(&state, request, digest, new_id, self.context.clock.now())?;
        if subject.node_id != new_id {
            return self.issue(&state, &subject, &signing_request).await;
        }
        self.create_node(
            &state,
            new_node(new_id, digest, subject.role, request.availability),
            request,
        )
        .await?;
        // Now that the node is stored, a rotation of the root waits for it. The rotation may have
        // advanced before that, so the certificate is issued again if the root has changed.
        let state = self.context.store.view();
        let cluster = cluster_of(&state)?;
        if cluster.root_ca.certificate_der != signed.root_der {
            return self.issue(&state, &subject, &signing_request).await;
        }
        Ok(response(&state, cluster, &subject, signed.certificate_der))
    }

    async fn create_node(
        &self,
        state: &State,
        node: Node,
        request: &JoinRequest,
    ) -> Result<(), Failure> {
        let id = node.id;
        let role = node.spec.role;
        let create = StoreAction::Create(Object::Node(Box::new(node)));
        let created = if single_use::find(cluster_of(state)?, &request.secret).is_some() {
            // The update is conditional on the cluster object's version, so only one of two joins
            // with the same single-use token succeeds.
            let decide = |state: &State| {
                let cluster = cluster_of(state)?;
                let token = single_use::find(cluster, &request.secret).ok_or_else(unknown_token)?;
                check_unused(&token, self.context.clock.now())?;
                let cluster = Box::new(single_use::after_use(cluster, &token));
                Ok((vec![StoreAction::Update(Object::Cluster(cluster)), create.clone()], ()))
            };
            self.context.propose_decided(state, decide).await
        } else {
            self.context.propose(vec![StoreAction::UseJoinToken { role }, create]).await
        };
        created.map_err(|failure| {
            if failure.effect == Effect::Unknown {
                let message =
                    format!("{}: join again (the node keeps its key)", failure.error.message);
                return Failure::new(ErrorCode::Unavailable, message);
            }
            failure
        })?;
        tracing::info!(node_id = %id, %role, "node joined");
        Ok(())
    }

    /// A new certificate for the node whose key signed the request, with the role that it should
    /// have now.
    pub(crate) async fn renew(
        &self,
        request: &RenewRequest,
    ) -> Result<CertificateResponse, Failure> {
        let state = self.context.fresh_view().await?;
        let signing_request = parse_request(&request.signing_request_der)?;
        let cluster = cluster_of(&state)?;
        let node = state.node_by_key(signing_request.public_key_digest()).ok_or_else(|| {
            Failure::new(
                ErrorCode::PermissionDenied,
                "this node was removed from the cluster. Leave with `shoal leave --force` and \
                 join again",
            )
        })?;
        let role = role_now(node);
        if node.role != role {
            // The role is stored before the certificate is sent.
            self.context
                .propose(vec![StoreAction::SetNodeRole {
                    node_id: node.id,
                    role,
                    manager: node.manager.clone(),
                }])
                .await?;
        }
        let subject = Subject { node_id: node.id, role, cluster_id: cluster.id };
        self.issue(&state, &subject, &signing_request).await
    }

    /// Issues a certificate for this manager from its own store, when its old one has expired and
    /// no other manager can be asked. This happens when a cluster was powered off for longer than
    /// the certificate lifetime, so that no manager has a valid one.
    ///
    /// This grants no new rights: anyone with this store has the CA's key, or an external CA
    /// decides. The store may lag behind the node, so the caller names the root to sign with.
    ///
    /// # Errors
    /// The store does not know the key as a manager's, or holds no cluster yet.
    pub(crate) async fn renew_own(
        &self,
        request: &RenewRequest,
        root_der: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let state = self.context.store.view();
        let signing_request = parse_request(&request.signing_request_der)?;
        let cluster = cluster_of(&state)?;
        let own = state
            .node_by_key(signing_request.public_key_digest())
            .filter(|node| node.role == NodeRole::Manager && node.manager.is_some());
        let own = own.ok_or_else(|| {
            let text = "this node's local cluster state does not list it as a manager";
            Failure::new(ErrorCode::PermissionDenied, text)
        })?;
        let subject = Subject { node_id: own.id, role: NodeRole::Manager, cluster_id: cluster.id };
        let mut roots =
            cluster.root_rotation.iter().map(RootRotation::other).chain([&cluster.root_ca]);
        let root = roots.find(|root| root.certificate_der == root_der).ok_or_else(|| {
            Failure::precondition(
                "this node's local cluster state does not have the key of its root CA",
            )
        })?;
        let own = self.context.identity.current();
        let issuer = Issuer { cluster, root, caller: own.as_ref(), now: self.context.clock.now() };
        issuer.issue_in_need(&subject, &signing_request).await.map_err(not_issued)
    }

    async fn issue(
        &self,
        state: &State,
        subject: &Subject,
        request: &SigningRequest,
    ) -> Result<CertificateResponse, Failure> {
        let cluster = cluster_of(state)?;
        let own = self.context.identity.current();
        let root = &cluster.root_ca;
        let now = self.context.clock.now();
        let issuer = Issuer { cluster, root, caller: own.as_ref(), now };
        let certificate_der = issuer.issue(subject, request).await.map_err(not_issued)?;
        Ok(response(state, cluster, subject, certificate_der))
    }
}

/// Determines which node a request may join as. A key that the cluster does not know gets `new_id`.
fn admit(
    state: &State,
    request: &JoinRequest,
    digest: [u8; 32],
    new_id: NodeId,
    now: Timestamp,
) -> Result<Subject, Failure> {
    // The request is untrusted, so every new field needs validation. Only the key's digest and the
    // availability are stored.
    let JoinRequest { secret, signing_request_der: _, availability: _, feature_level_max } =
        request;
    let cluster = cluster_of(state)?;
    let (role, usable) = check_token(cluster, secret, now)?;
    if let Some(reason) = level::refusal(*feature_level_max, state.feature_level()) {
        return Err(Failure::new(ErrorCode::FailedPrecondition, reason));
    }
    let (node_id, role) = match state.node_by_key(digest) {
        // The key is known, so this is the same node: an earlier attempt used the token, but ended
        // before the node had finished joining.
        Some(known) => (known.id, role_now(known)),
        None => {
            usable?;
            (new_id, role)
        }
    };
    Ok(Subject { node_id, role, cluster_id: cluster.id })
}

fn response(
    state: &State,
    cluster: &Cluster,
    subject: &Subject,
    certificate_der: Vec<u8>,
) -> CertificateResponse {
    CertificateResponse {
        node_id: subject.node_id,
        role: subject.role,
        certificate_der,
        root_der: cluster.root_ca.certificate_der.clone(),
        managers: manager_peers(state),
        data_path_port: cluster.spec.data_path_port,
        other_root_der: cluster.trust().other_root_der,
    }
}

enum Hop {
    Here,
    Leader(ManagerPeer),
    Nowhere(RpcError),
}

fn not_leader(reason: &str) -> RpcError {
    RpcError::new(ErrorCode::NotLeader, format!("{reason}: try again"))
}

/// The initial state of a node.
pub(crate) fn new_node(
    id: NodeId,
    public_key_digest: [u8; 32],
    role: NodeRole,
    availability: Availability,
) -> Node {
    Node {
        id,
        meta: Meta::default(),
        spec: NodeSpec { role, availability, ..NodeSpec::default() },
        description: None,
        status: NodeStatus::default(),
        role,
        manager: None,
        public_key_digest,
        hold_until: None,
        logs_replaced_at: Vec::new(),
        other_machines: Vec::new(),
        drained_at: None,
        is_unreachable: false,
        data: Default::default(),
        mesh: None,
    }
}

fn cluster_of(state: &State) -> Result<&Arc<Cluster>, Failure> {
    state.cluster().ok_or_else(|| {
        Failure::new(ErrorCode::Unavailable, "the cluster is still starting: try again")
    })
}

fn parse_request(der: &[u8]) -> Result<SigningRequest, Failure> {
    SigningRequest::parse(der)
        .map_err(|err| Failure::from(rpc_error(ErrorCode::InvalidArgument, &err)))
}

fn not_issued(err: IssueError) -> Failure {
    let code = match err {
        IssueError::Own(_) => ErrorCode::Internal,
        IssueError::External(_) => ErrorCode::Unavailable,
    };
    rpc_error(code, &err).into()
}

/// Returns the role that a join token grants, and whether a new node may still use the token.
fn check_token(
    cluster: &Cluster,
    secret: &Redacted<String>,
    now: Timestamp,
) -> Result<(NodeRole, Result<(), Failure>), Failure> {
    if let Some(token) = single_use::find(cluster, secret) {
        return Ok((token.role, check_unused(&token, now)));
    }
    let (role, standing) = token_of(cluster, secret)?;
    Ok((role, check_usable(standing, now, role)))
}

fn check_unused(token: &SingleUseToken, now: Timestamp) -> Result<(), Failure> {
    let way_out = format!("`shoal join-token {}`", token.role);
    match (token.is_used, now > token.expires_at) {
        (true, _) => Err(refused("it has already been used", &way_out)),
        (false, true) => Err(refused("it has expired", &way_out)),
        (false, false) => Ok(()),
    }
}

/// Finds the permanent join token that has this secret. The worker's and the manager's secret are
/// both compared in full, so timing reveals nothing.
fn token_of<'c>(
    cluster: &'c Cluster,
    secret: &Redacted<String>,
) -> Result<(NodeRole, &'c JoinSecret), Failure> {
    let is_worker = secrets_match(secret, &cluster.worker_secret.secret);
    let is_manager = secrets_match(secret, &cluster.manager_secret.secret);
    match (is_manager, is_worker) {
        (true, _) => Ok((NodeRole::Manager, &cluster.manager_secret)),
        (false, true) => Ok((NodeRole::Worker, &cluster.worker_secret)),
        (false, false) => Err(unknown_token()),
    }
}

fn unknown_token() -> Failure {
    refused(
        "it is not a token of this cluster, or it was rotated",
        "`shoal join-token worker` (or `manager`)",
    )
}

fn check_usable(secret: &JoinSecret, now: Timestamp, role: NodeRole) -> Result<(), Failure> {
    let way_out = format!("`shoal join-token --rotate {role}`");
    if secret.expires_at.is_some_and(|end| now > end) {
        return Err(refused("it has expired", &way_out));
    }
    if secret.uses_left == Some(0) {
        return Err(refused("it has already been used", &way_out));
    }
    Ok(())
}

fn refused(reason: &str, way_out: &str) -> Failure {
    Failure::new(
        ErrorCode::PermissionDenied,
        format!("the join token was refused: {reason}. Get a new one on a manager with {way_out}"),
    )
}
