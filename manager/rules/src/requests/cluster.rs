//! Changing the cluster's settings, join tokens, unlock key and root CA.

use crate::{Failure, IdSource, no_cluster, validate};
use shoal_model::cluster::{JoinSecret, RootCa, RootRotation};
use shoal_model::control::request::UpdateCluster;
use shoal_model::{Cluster, Timestamp};
use shoal_store::State;

/// Returns the updated cluster, and whether an earlier attempt has already stored its spec.
/// `new_root` is called if the request needs a root CA that the user has not supplied.
pub fn updated(
    state: &State,
    mut request: UpdateCluster,
    repeated: bool,
    now: Timestamp,
    ids: &dyn IdSource,
    new_root: &dyn Fn() -> Result<RootCa, Failure>,
) -> Result<(Cluster, bool), Failure> {
    let stored = state.cluster().ok_or_else(no_cluster)?;
    // Only a cluster that has had Traefik labels enabled since 0.1.0 is unreviewed. Once reviewed,
    // a cluster stays reviewed.
    request.spec.traefik.is_reviewed |= stored.spec.traefik.is_reviewed
        || (request.spec.traefik_labels && !stored.spec.traefik_labels);
    request.spec.set_restored_at(stored.spec.restored_at());
    // On a retry, skip the version check if the spec is already stored. Generating another token or
    // key does no harm to a caller that wants a new one.
    let has_effect = repeated && *request.spec == stored.spec;
    let is_current =
        [Some(stored.meta.version), stored.version_before_key].contains(&Some(request.version));
    if !is_current && !has_effect {
        return Err(Failure::out_of_date("cluster", &stored.spec.name));
    }
    validate::cluster(&request.spec)?;
    validate::traefik_labels(state, &request.spec, &stored.spec)?;
    if request.spec.mesh_pool != stored.spec.mesh_pool {
        return Err(Failure::invalid(format!(
            "`MeshPool`: {}: the nodes already use {}: the pool can only be set when the \
             cluster is created",
            request.spec.mesh_pool, stored.spec.mesh_pool
        )));
    }
    let mut cluster = Cluster::clone(stored);
    rotate_tokens(&request, now, ids, &mut cluster)?;
    change_unlock_key(&request, ids, &mut cluster)?;
    rotate_root(&request, new_root, state, &mut cluster)?;
    cluster.set_spec(*request.spec, now);
    keep_signers(stored, &mut cluster)?;
    Ok((cluster, has_effect))
}

fn rotate_tokens(
    request: &UpdateCluster,
    now: Timestamp,
    ids: &dyn IdSource,
    cluster: &mut Cluster,
) -> Result<(), Failure> {
    let expires_at = request.token_expires_at;
    let uses_left = request.token_uses;
    let rotates = request.rotate_worker_token || request.rotate_manager_token;
    if !rotates && (expires_at.is_some() || uses_left.is_some()) {
        return Err(Failure::invalid(
            "an expiry or a use limit only applies when a token is rotated: rotate the \
             worker or the manager token",
        ));
    }
    if uses_left == Some(0) {
        return Err(Failure::invalid(
            "a token with 0 uses can't be used to join: specify at least 1, or leave it out \
             for no limit",
        ));
    }
    if expires_at.is_some_and(|end| end <= now) {
        return Err(Failure::invalid("the token's expiry is in the past: specify a later time"));
    }
    let fresh = || JoinSecret { secret: ids.secret(), expires_at, uses_left };
    if request.rotate_worker_token {
        cluster.worker_secret = fresh();
    }
    if request.rotate_manager_token {
        cluster.manager_secret = fresh();
    }
    Ok(())
}

fn change_unlock_key(
    request: &UpdateCluster,
    ids: &dyn IdSource,
    cluster: &mut Cluster,
) -> Result<(), Failure> {
    cluster.version_before_key = None;
    if !request.spec.autolock {
        if request.rotate_unlock_key {
            return Err(Failure::invalid(
                "the unlock key can't be rotated while autolock is off: turn it on with `shoal \
                 swarm update --autolock`",
            ));
        }
        (cluster.unlock_key, cluster.next_unlock_key) = (None, None);
    } else if request.rotate_unlock_key || !cluster.spec.autolock {
        cluster.next_unlock_key = Some(ids.unlock_key());
    } else if let Some(received) = &request.received_unlock_key
        && let Some(key) = cluster.next_unlock_key.take_if(|next| next == received)
    {
        cluster.unlock_key = Some(key);
        cluster.version_before_key = Some(cluster.meta.version);
    }
    Ok(())
}

/// Makes sure that a root without a key has an external CA. During a rotation the user's list may
/// name only the CAs of the next root, so those of the present root are kept.
fn keep_signers(stored: &Cluster, cluster: &mut Cluster) -> Result<(), Failure> {
    let lacks = |cluster: &Cluster, root: &RootCa| {
        !root.has_key() && cluster.external_cas_of(root).next().is_none()
    };
    let mut target = &cluster.root_ca;
    if matches!(cluster.root_rotation, Some(RootRotation::Announcing(_))) && lacks(cluster, target)
    {
        cluster.spec.external_cas.extend(stored.external_cas_of(target).cloned());
    }
    if let Some(RootRotation::Announcing(next)) = &cluster.root_rotation {
        target = next;
    }
    if lacks(cluster, target) && !(*target == stored.root_ca && lacks(stored, target)) {
        return Err(Failure::invalid(
            "`CAConfig.ExternalCAs`: the managers don't have the key of the root certificate, so \
             an external CA must sign for it: specify `--external-ca`, or provide the key",
        ));
    }
    Ok(())
}

/// Starts a rotation; the role manager takes the remaining steps.
fn rotate_root(
    request: &UpdateCluster,
    new_root: &dyn Fn() -> Result<RootCa, Failure>,
    state: &State,
    cluster: &mut Cluster,
) -> Result<(), Failure> {
    let target = match &cluster.root_rotation {
        Some(RootRotation::Announcing(next)) => next,
        Some(RootRotation::Retiring(_)) | None => &cluster.root_ca,
    };
    let next = match &request.signing_ca {
        Some(own) if own.certificate_der == target.certificate_der => {
            // The root certificate is unchanged, so no rotation is needed. Its key may be moving to
            // an external CA, or back.
            if cluster.root_rotation.is_none() {
                cluster.root_ca = own.clone();
            }
            return Ok(());
        }
        Some(own) => own.clone(),
        None if request.spec.force_rotate == cluster.spec.force_rotate => return Ok(()),
        None => new_root()?,
    };
    if cluster.root_rotation.is_some() {
        return Err(Failure::precondition(
            "a rotation of the root certificate is in progress, and waits for every node: start \
             or remove the nodes that are down",
        ));
    }
    cluster.root_rotation = Some(RootRotation::Announcing(next));
    for former in &mut cluster.former_managers {
        // The rotation shuts out only former managers that have left Raft. One that is still a
        // member is about to receive the next key through the log.
        former.is_being_shut_out =
            state.node(former.node_id).is_none_or(|node| node.manager.is_none());
    }
    Ok(())
}

/// Returns the root whose external CAs must pass a signing test before `cluster` replaces `stored`.
pub fn root_to_try<'a>(stored: &Cluster, cluster: &'a Cluster) -> Option<&'a RootCa> {
    let changed = |root: &RootCa| {
        let before = stored
            .external_cas_of(root)
            .map(|external_ca| (&external_ca.url, &external_ca.options));
        !before.eq(cluster
            .external_cas_of(root)
            .map(|external_ca| (&external_ca.url, &external_ca.options)))
    };
    let root = match (&stored.root_rotation, &cluster.root_rotation) {
        (None, Some(RootRotation::Announcing(next))) => next,
        (_, Some(RootRotation::Announcing(next))) if changed(next) => next,
        _ if stored.root_ca != cluster.root_ca || changed(&cluster.root_ca) => &cluster.root_ca,
        _ => return None,
    };
    cluster.external_cas_of(root).next().map(|_| root)
}
