//! Writes and reads backups, and recovers a single-manager cluster from a backup or from a
//! surviving manager's log.

use super::member::{self, MemberRecord, RecordError};
use crate::ca_server::new_node;
use crate::issuer::{IssueError, Issuer};
use crate::role_manager::manager_peers;
use shoal_model::cluster::UnlockKey;
use shoal_model::cluster::level;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::codec::CodecError;
use shoal_model::control::CertificateResponse;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::{Command, Object, Outcome, Rejection, StoreAction};
use shoal_model::{Availability, Cluster, Node, NodeId, NodeRole, RaftNodeId, Timestamp};
use shoal_raft::{Disk, Envelope, KeyError, OpenError, RaftKey};
use shoal_rules::IdSource;
use shoal_rules::data::volumes::changes::after_recovery;
use shoal_rules::ingress::{self, dns_records};
use shoal_rules::validate::preview;
use shoal_store::consensus::WallClock;
use shoal_store::snapshot::{ImportError, Importer, export};
use shoal_store::{State, Violation, check_invariants, role_now};
use shoal_transport::Identity;
use shoal_transport::ca::{Authority, CaError, SigningRequest, Subject};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Holds the pages of a snapshot, each after its length as a `u64`.
const BACKUP: Envelope = Envelope(b"SHOALBAK");

/// Why a backup or a recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("failed to encode the cluster state")]
    Encode(#[from] CodecError),
    #[error("failed to encrypt the backup")]
    Seal(#[from] KeyError),
    #[error("failed to open the backup")]
    Open(#[from] OpenError),
    #[error("failed to read the cluster state in the backup")]
    Import(#[from] ImportError),
    #[error("the state is inconsistent: {0}")]
    Inconsistent(Violation),
    #[error("failed to read this manager's Raft log: {reason}")]
    Log { reason: String },
    #[error("the state contains no cluster object")]
    NoCluster,
    #[error("failed to use the cluster's CA")]
    Authority(#[from] CaError),
    #[error("failed to get this manager's certificate")]
    Issue(#[from] IssueError),
    #[error("failed to make this node the only manager")]
    Rejected(#[source] Rejection),
    #[error("failed to write a new Raft log to `{path}`")]
    Write {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Encrypts `state` into a backup, and checks that [`read_backup`] accepts the result.
///
/// # Errors
/// See [`RecoveryError`].
pub fn write_backup(state: &State, key: &UnlockKey) -> Result<Vec<u8>, RecoveryError> {
    let mut plain = Vec::new();
    for page in export(state) {
        let page = page?;
        plain.extend((page.len() as u64).to_le_bytes());
        plain.extend(page);
    }
    let backup = BACKUP.seal(key, &plain)?;
    read_backup(&backup, key)?;
    Ok(backup)
}

/// Opens a backup, and checks its state and its CA.
///
/// # Errors
/// See [`RecoveryError`].
pub fn read_backup(backup: &[u8], key: &UnlockKey) -> Result<State, RecoveryError> {
    let plain = BACKUP.open(key, backup)?;
    let mut rest = plain.as_slice();
    let mut importer = Importer::new();
    while let Some((length, tail)) = rest.split_first_chunk() {
        let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let (page, tail) = tail.split_at_checked(length).ok_or(OpenError::Damaged)?;
        importer.push(page)?;
        rest = tail;
    }
    let state = importer.finish()?;
    let root = &state.cluster().ok_or(RecoveryError::NoCluster)?.root_ca;
    if root.has_key() {
        Authority::load(root)?;
    }
    match check_invariants(&state).pop() {
        Some(violation) => Err(RecoveryError::Inconsistent(violation)),
        None => Ok(state),
    }
}

/// Revokes what restoring a backup would otherwise bring back: join tokens that were rotated since,
/// ownership of DNS records and floating IPs, the permission to remove backups, and unencrypted
/// keys on a node that `is_sealed`. A backup from 0.1.0 that has volumes is raised to the feature
/// level at which their generation markers are compared.
///
/// # Errors
/// See [`RecoveryError`].
pub fn renew_backup(
    state: &mut State,
    is_sealed: bool,
    clock: &dyn WallClock,
    ids: &dyn IdSource,
) -> Result<(), RecoveryError> {
    let mut cluster = Cluster::clone(state.cluster().ok_or(RecoveryError::NoCluster)?);
    cluster.worker_secret.secret = ids.secret();
    cluster.manager_secret.secret = ids.secret();
    cluster.spec.autolock |= is_sealed;
    cluster.spec.set_restored_at(Some(clock.now()));
    let mut actions = vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))];
    actions.extend(dns_records::forget_all(state));
    let mut restored = ingress::current(state);
    ingress::forget_holders(&mut restored);
    actions.extend(ingress::write(state, restored));
    // Only nodes at this feature level report their generation markers, and only they leave tasks
    // with volumes alone until they have reported.
    let is_held = state.nodes().any(|node| node.spec.labels.contains_key(level::HOLD_LABEL));
    let must_rise = !is_held && state.volumes().any(|volume| volume.has_local_data());
    if must_rise || state.feature_level() >= level::V0_2 {
        actions.push(StoreAction::RaiseFeatureLevel(level::V0_2));
        // A lost manager may have been given a volume since the backup, so managers must report
        // too.
        let managers = state.nodes().filter(|node| node.manager.is_some());
        actions
            .extend(managers.map(|node| StoreAction::Update(Object::Node(Box::new(owing(node))))));
    }
    match state.apply(state.version().0 + 1, &Command { time: clock.now(), author: None, actions })
    {
        (Outcome::Rejected(why), _) => Err(RecoveryError::Rejected(why)),
        _ => Ok(()),
    }
}

/// A state with one manager, not written anywhere yet.
#[derive(Debug)]
pub struct Recovery {
    /// The certificate of the only manager.
    pub certificate: CertificateResponse,
    own: ManagerPeer,
    raft_id: RaftNodeId,
    state: State,
}

impl Recovery {
    /// Makes the node that signed the request the only manager, and turns all other managers into
    /// workers. If `state` does not know the node's key, a new node is created with `availability`.
    /// The unlock key in `sealed_with`, which protects the node's files, stays valid. So does its
    /// `present` certificate, if it is usable and only an external CA could sign a new one.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn plan(
        mut state: State,
        (signing_request_der, addr): (&[u8], SocketAddr),
        availability: Availability,
        sealed_with: Option<UnlockKey>,
        present: Option<&Identity>,
        clock: &dyn WallClock,
        ids: &dyn IdSource,
    ) -> Result<Self, RecoveryError> {
        let request = SigningRequest::parse(signing_request_der)?;
        let now = clock.now();
        let cluster = Arc::clone(state.cluster().ok_or(RecoveryError::NoCluster)?);
        // The lost history has used Raft ids and versions beyond this state's. The current time in
        // milliseconds is larger than both, so continue from it. The former managers' messages then
        // never reach this log, and no node sees a version twice.
        let now_ms = u64::try_from(now.since(Timestamp(0)).as_millis()).unwrap_or_default();
        let raft_id = RaftNodeId(now_ms.max(cluster.last_raft_id + 1));
        let index = now_ms.max(state.version().0 + 1);
        let digest = request.public_key_digest();
        let known = state.nodes().find(|node| node.public_key_digest == digest);
        let node_id = known.map_or_else(|| NodeId::from_bits(ids.bits()), |node| node.id);
        let role = NodeRole::Manager;
        let level = state.feature_level();
        let mut actions: Vec<_> =
            state.nodes().filter_map(|node| recast(node, node_id, level)).collect();
        if known.is_none() {
            let mut node = new_node(node_id, digest, role, availability);
            node.data.owes_report = level >= level::V0_2;
            actions.push(StoreAction::Create(Object::Node(Box::new(node))));
        }
        actions.extend(state.volumes().filter_map(|volume| after_recovery(volume, level, now)));
        actions.extend(state.stacks().filter_map(|stack| preview::after_recovery(stack, now)));
        let mut next = Cluster::clone(&cluster);
        if cluster.spec.autolock && cluster.unlock_key != sealed_with {
            // The unlock key in the state is replaced, because the operator may have thrown it away
            // since.
            next.next_unlock_key = sealed_with.is_none().then(|| ids.unlock_key());
            next.unlock_key = sealed_with;
        }
        next.former_managers.retain(|former| former.node_id != node_id);
        let others = state.nodes().filter(|node| node.id != node_id && role_now(node) == role);
        others.for_each(|node| next.note_demotion(node.id, node.display_name()));
        actions.push(StoreAction::Update(Object::Cluster(Box::new(next))));
        let manager = Some(ManagerStatus { raft_id, addr });
        actions.push(StoreAction::SetNodeRole { node_id, role, manager });
        if let (Outcome::Rejected(why), _) =
            state.apply(index, &Command { time: now, author: None, actions })
        {
            return Err(RecoveryError::Rejected(why));
        }
        let subject = Subject { node_id, role, cluster_id: cluster.id };
        let root = &cluster.root_ca;
        let will_do = |own: &&Identity| {
            (own.node_id(), own.role(), own.root_der())
                == (node_id, role, &root.certificate_der[..])
                && !own.is_expired(now)
        };
        let issuer = Issuer { cluster: &cluster, root, caller: present, now };
        let certificate_der = match present.filter(|_| !root.has_key()).filter(will_do) {
            Some(own) => own.certificate_der().to_vec(),
            None => issuer.issue_in_need(&subject, &request).await?,
        };
        let own = ManagerPeer { node_id, addr, key: Some(digest) };
        let trust = cluster.trust();
        let certificate = CertificateResponse {
            node_id,
            role,
            certificate_der,
            data_path_port: cluster.spec.data_path_port,
            root_der: trust.root_der,
            other_root_der: trust.other_root_der,
            managers: manager_peers(&state),
        };
        Ok(Self { certificate, own, raft_id, state })
    }

    /// Replaces the log in `data_dir`. A crash leaves the old one or the new one. No manager may be
    /// running.
    ///
    /// # Errors
    /// [`RecoveryError::Write`], [`RecoveryError::Record`].
    pub fn write(
        &self,
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
        key: &RaftKey,
    ) -> Result<(), RecoveryError> {
        let name = member::log_dir_name(self.raft_id);
        let path = data_dir.join(&name);
        shoal_raft::seed(disk, &path, key, (self.raft_id, &self.own), &self.state)
            .map_err(|err| RecoveryError::Write { path, err })?;
        MemberRecord { raft_id: self.raft_id }.save(&**disk, data_dir)?;
        if let Err(err) = member::remove_logs(&**disk, data_dir, &name) {
            tracing::warn!(
                err = &err as &dyn std::error::Error,
                "failed to delete the old Raft log"
            );
        }
        Ok(())
    }
}

/// Returns the node, marked so that volumes wait for it to report its generation markers. A node
/// that has never had a session has no data.
fn owing(node: &Node) -> Node {
    let mut node = node.clone();
    node.data.owes_report = node.description.is_some();
    node
}

/// Gives `node` its role in a cluster whose only manager is `own`. The operator has confirmed that
/// the other managers are gone, so nothing waits for them.
fn recast(node: &Node, own: NodeId, level: u32) -> Option<StoreAction> {
    let role = if node.id == own { NodeRole::Manager } else { NodeRole::Worker };
    let is_awaited = level >= level::V0_2 && (node.id == own || node.manager.is_none());
    let next = if is_awaited { owing(node) } else { node.clone() };
    let mut next = Node { role, manager: None, ..next };
    next.spec.role = role;
    (next != *node).then(|| StoreAction::Update(Object::Node(Box::new(next))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{CountingIds, ManualClock};
    use shoal_model::ingress::dns_name::DnsName;
    use shoal_model::{ClusterSpec, testing};
    use shoal_store::Entity;

    #[test]
    fn a_restored_cluster_owns_no_record() {
        let claimed = ["1.0.0.1".parse().unwrap()].into();
        let owned = DnsName { name: "a.x".to_owned(), claimed, ..DnsName::default() };
        let mut state = State::unchecked(vec![
            Entity::Cluster(Arc::new(testing::cluster(ClusterSpec::default()))),
            Entity::DnsName(Arc::new(owned)),
        ]);
        let clock = ManualClock::new(Timestamp::from_seconds(1_000));
        renew_backup(&mut state, false, &clock, &CountingIds::default()).unwrap();
        assert_eq!(state.dns_names().count(), 0);
    }
}
