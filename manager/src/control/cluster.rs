//! Settings of the cluster, its join tokens, its unlock key and its CA.

use super::handler::{Call, Handler};
use crate::context::Context;
use crate::issuer::Issuer;
use crate::single_use;
use shoal_model::control::request::{CreateJoinToken, GetCluster, UpdateCluster};
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Cluster, NodeId, NodeRole};
use shoal_rules::requests::cluster::{root_to_try, updated};
use shoal_rules::{Failure, no_cluster, rpc_error};
use shoal_store::State;
use shoal_transport::NodeKey;
use shoal_transport::ca::{Authority, SigningRequest, Subject};

impl Handler for GetCluster {
    async fn handle(self, call: Call<'_>) -> Result<Cluster, Failure> {
        let Call { state, .. } = call;
        Ok(Cluster::clone(state.cluster().ok_or_else(no_cluster)?))
    }
}

impl Handler for UpdateCluster {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Call { context, state, repeated, .. } = call;
        let stored = state.cluster().ok_or_else(no_cluster)?;
        let now = context.clock.now();
        let new_root = || {
            Authority::generate(stored.id, now)
                .map_err(|err| rpc_error(ErrorCode::Internal, &err).into())
        };
        let (cluster, has_effect) = updated(state, self, repeated, now, &*context.ids, &new_root)?;
        try_next_root(context, stored, &cluster).await?;
        if has_effect && cluster == **stored {
            return Ok(());
        }
        context.propose(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))]).await?;
        Ok(())
    }
}

impl Handler for CreateJoinToken {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Call { context, state, .. } = call;
        let decide = |state: &State| {
            let mut cluster = Cluster::clone(state.cluster().ok_or_else(no_cluster)?);
            if single_use::find(&cluster, &self.secret).is_some() {
                return Ok((Vec::new(), ()));
            }
            single_use::add(&mut cluster, self.role, &self.secret, context.clock.now());
            Ok((vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))], ()))
        };
        context.propose_decided(state, decide).await
    }
}

/// A root rotation can't be undone, so the next root's external CAs must first sign a throwaway
/// certificate. The same test applies when the list of external CAs changes.
async fn try_next_root(
    context: &Context,
    stored: &Cluster,
    cluster: &Cluster,
) -> Result<(), Failure> {
    let Some(root) = root_to_try(stored, cluster) else { return Ok(()) };
    let internal = |err: &dyn std::error::Error| Failure::new(ErrorCode::Internal, err.to_string());
    let request = NodeKey::generate().and_then(|key| key.signing_request());
    let request = SigningRequest::parse(&request.map_err(|err| internal(&err))?);
    let request = request.map_err(|err| internal(&err))?;
    let node_id = NodeId::from_bits(context.ids.bits());
    let subject = Subject { node_id, role: NodeRole::Worker, cluster_id: cluster.id };
    let own = context.identity.current();
    let issuer = Issuer { cluster, root, caller: own.as_ref(), now: context.clock.now() };
    let issued = issuer.issue(&subject, &request).await;
    issued.map(drop).map_err(|err| Failure::invalid(format!("`CAConfig.ExternalCAs`: {err}")))
}
