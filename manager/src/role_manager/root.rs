//! The steps of a root certificate rotation: first all nodes trust the new root, then the new root
//! starts signing, then the old root is dropped. A node that is down pauses the rotation at a step
//! where that node can still rejoin.

use shoal_model::Cluster;
use shoal_model::cluster::RootRotation;
use shoal_rules::IdSource;
use shoal_store::State;

/// Returns the cluster object if its root rotation is ready for the next step.
pub(super) fn due(state: &State) -> Option<&Cluster> {
    let cluster = state.cluster()?;
    let shuts_out = cluster.former_managers.iter().any(|former| former.is_being_shut_out);
    if cluster.root_rotation.is_none() && !shuts_out {
        return None;
    }
    let trust = Some(cluster.trust());
    let mut descriptions = state.nodes().map(|node| node.description.as_ref());
    descriptions
        .all(|description| description.is_some_and(|description| description.trust == trust))
        .then_some(cluster)
}

/// Returns the cluster after the next step of its root rotation.
pub(super) fn advanced(cluster: &Cluster, ids: &dyn IdSource) -> Cluster {
    let mut cluster = cluster.clone();
    if cluster.root_rotation.is_none() {
        // The former managers that this rotation locks out can sign with the old root. So their
        // records are deleted only now that every node has dropped that root.
        cluster.former_managers.retain(|former| !former.is_being_shut_out);
    }
    if let Some(RootRotation::Announcing(next)) = cluster.root_rotation.take() {
        let former = std::mem::replace(&mut cluster.root_ca, next);
        for service in &mut cluster.spec.external_cas {
            service.root_der.get_or_insert_with(|| former.certificate_der.clone());
        }
        cluster.root_rotation = Some(RootRotation::Retiring(former));
        // The join secrets are replaced too. The root's digest in a token is public, so anybody
        // with an old secret could combine it with the new digest.
        cluster.worker_secret.secret = ids.secret();
        cluster.manager_secret.secret = ids.secret();
    }
    cluster
}
