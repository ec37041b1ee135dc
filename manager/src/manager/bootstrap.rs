//! The first entries of a new cluster: its object with CA and tokens, and its first manager.

use crate::ca_server::new_node;
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::cluster::{JoinSecret, RootCa};
use shoal_model::control::CertificateResponse;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    Availability, Cluster, ClusterId, ClusterSpec, Meta, NodeId, NodeRole, RaftNodeId,
};
use shoal_rules::IdSource;
use shoal_rules::validate::{self, Invalid};
use shoal_store::consensus::WallClock;
use shoal_transport::ca::{Authority, CaError, SigningRequest, Subject};
use std::net::SocketAddr;
use std::time::Duration;

/// Raft's id of the first manager.
pub(super) const FIRST_RAFT_ID: RaftNodeId = RaftNodeId(1);

/// Parameters for creating a cluster.
#[derive(Debug, Clone)]
pub struct FoundingRequest {
    /// PKCS#10 DER of the first node's key.
    pub signing_request_der: Vec<u8>,
    /// The address at which other nodes will reach the first node's control port.
    pub advertise: SocketAddr,
    /// Whether the first node accepts tasks.
    pub availability: Availability,
    pub spec: ClusterSpec,
    /// The user's own CA.
    pub signing_ca: Option<RootCa>,
}

/// A new cluster, not written anywhere yet.
#[derive(Debug, Clone)]
pub struct Founding {
    /// The first node's certificate.
    pub certificate: CertificateResponse,
    /// The first entries, for [`super::Start::Found`].
    pub first: Vec<Vec<StoreAction>>,
}

/// Why a cluster could not be created.
#[derive(Debug, thiserror::Error)]
pub enum FoundingError {
    /// A setting is wrong.
    #[error(transparent)]
    Setting(#[from] Invalid),
    /// The manager would be unreachable.
    #[error(
        "`{addr}` is not an address that other nodes can reach: set one with `--advertise-addr`"
    )]
    Address { addr: SocketAddr },
    /// A key or certificate could not be made.
    #[error("failed to create the cluster's certificate authority")]
    Authority(#[from] CaError),
}

/// Creates a cluster: its CA, its join tokens, its first node and that node's certificate.
///
/// # Errors
/// See [`FoundingError`].
pub fn found(
    request: &FoundingRequest,
    clock: &dyn WallClock,
    ids: &dyn IdSource,
) -> Result<Founding, FoundingError> {
    validate::cluster(&request.spec)?;
    let addr = request.advertise;
    if addr.ip().is_unspecified() || addr.port() == 0 {
        return Err(FoundingError::Address { addr });
    }
    let now = clock.now();
    let signing_request = SigningRequest::parse(&request.signing_request_der)?;
    let cluster_id = ClusterId::from_bits(ids.bits());
    let node_id = NodeId::from_bits(ids.bits());
    let root_ca =
        request.signing_ca.clone().map_or_else(|| Authority::generate(cluster_id, now), Ok)?;
    let subject = Subject { node_id, role: NodeRole::Manager, cluster_id };
    let life = Duration::from_secs(request.spec.node_cert_expiry_s);
    let certificate_der =
        Authority::load(&root_ca)?.issue(&subject, &signing_request, now, life)?;
    let mut node = new_node(
        node_id,
        signing_request.public_key_digest(),
        NodeRole::Manager,
        request.availability,
    );
    node.manager = Some(ManagerStatus { raft_id: FIRST_RAFT_ID, addr });
    let certificate = CertificateResponse {
        node_id,
        role: NodeRole::Manager,
        certificate_der,
        root_der: root_ca.certificate_der.clone(),
        managers: vec![ManagerPeer { node_id, addr, key: None }],
        data_path_port: request.spec.data_path_port,
        other_root_der: None,
    };
    let cluster = Cluster {
        id: cluster_id,
        meta: Meta::default(),
        spec: request.spec.clone(),
        root_ca,
        worker_secret: new_secret(ids),
        manager_secret: new_secret(ids),
        last_raft_id: FIRST_RAFT_ID.0,
        former_fence: None,
        slowdown: 1,
        former_managers: Vec::new(),
        single_use_tokens: Vec::new(),
        access_port: None,
        backup_policy: None,
        backups: Default::default(),
        unlock_key: None,
        next_unlock_key: request.spec.autolock.then(|| ids.unlock_key()),
        version_before_key: None,
        root_rotation: None,
        restore_tests: Default::default(),
        audit: Default::default(),
    };
    // Set the feature level first: the settings, and a request right after `init`, may need it.
    let first = vec![
        vec![StoreAction::RaiseFeatureLevel(FEATURE_LEVEL)],
        vec![
            StoreAction::Create(Object::Cluster(Box::new(cluster))),
            StoreAction::Create(Object::Node(Box::new(node))),
        ],
    ];
    Ok(Founding { certificate, first })
}

fn new_secret(ids: &dyn IdSource) -> JoinSecret {
    JoinSecret { secret: ids.secret(), expires_at: None, uses_left: None }
}
