//! Networks: list, create, remove; addresses of containers that no service owns.

use super::handler::{Call, Handler};
use crate::netfeed;
use crate::write_budget::Lane;
use shoal_model::control::NetworkView;
use shoal_model::control::request::{
    AttachContainer, CreateNetwork, DetachContainer, GetNetwork, ListNetworks, RemoveNetwork,
};
use shoal_model::messages::netstate::{NetKey, NetRecord};
use shoal_model::network::Attachment;
use shoal_model::store::command::{ObjectKey, StoreAction};
use shoal_model::{Network, NetworkId, Service};
use shoal_rules::Failure;
use shoal_rules::cluster::claims::Reporter;
use shoal_rules::requests::network::{
    attachment, is_emptying, own_container, removal, surplus_leases,
};
use shoal_rules::service::network::creation;
use shoal_store::State;
use std::time::Duration;

/// How long the removal of a network waits for stopping tasks: their default grace and a margin.
const EMPTYING_WAIT_MAX: Duration = Duration::from_secs(15);

impl Handler for ListNetworks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<NetworkView>, Failure> {
        let Call { state, .. } = call;
        let views = state.networks().map(|network| NetworkView {
            network: Network::clone(network),
            leases: Vec::new(),
            services: Vec::new(),
            endpoints: Vec::new(),
        });
        Ok(views.collect())
    }
}

impl Handler for GetNetwork {
    async fn handle(self, call: Call<'_>) -> Result<NetworkView, Failure> {
        let Self(id) = self;
        let Call { state, .. } = call;
        let network = state.network(id).ok_or_else(|| Failure::not_found("network", id))?;
        Ok(view(state, network))
    }
}

impl Handler for CreateNetwork {
    async fn handle(self, call: Call<'_>) -> Result<NetworkId, Failure> {
        let Self { id, spec } = self;
        let Call { context, state, .. } = call;
        context
            .propose_decided(state, |state| {
                let actions = creation(state, id, &spec)?;
                Ok((actions, id))
            })
            .await
    }
}

impl Handler for RemoveNetwork {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let Call { context, state, repeated, .. } = call;
        if state.network(id).is_none() && repeated {
            return Ok(());
        }
        // Wait for stopping tasks to leave the network, because `docker stack rm` removes networks
        // right after their services.
        let mut changes = context.store.watch();
        let emptied = async {
            while is_emptying(&context.store.view(), id) && changes.next().await.is_some() {}
        };
        if tokio::time::timeout(EMPTYING_WAIT_MAX, emptied).await.is_err() {
            tracing::debug!(network_id = %id, "tasks in the network are still stopping");
        }
        let state = &*context.store.view();
        // Leases that don't fit in one entry are removed first. They are unused, so this is safe
        // whatever happens to the rest.
        context.propose_chunks(surplus_leases(state, id)?).await?;
        context.propose_decided(state, |state| Ok((removal(state, id)?, ()))).await
    }
}

impl Handler for AttachContainer {
    async fn handle(self, call: Call<'_>) -> Result<Attachment, Failure> {
        let Call { context, state, caller, .. } = call;
        let request = Reporter { state, node_id: caller, now: context.clock.now() }.check(self)?;
        context.budgets.admit(caller, Lane::Attachments, &*request)?;
        let attachment =
            context.propose_decided(state, |state| attachment(state, caller, &request)).await?;
        // The answer is the stored attachment, because only that has its version.
        let view = context.store.view();
        let stored = view.attachment(request.container_id);
        let attachment = stored.map_or(attachment, |stored| Attachment::clone(stored));
        Ok(attachment)
    }
}

impl Handler for DetachContainer {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let Call { context, state, caller, .. } = call;
        let Some(stored) = state.attachment(id) else {
            return Ok(());
        };
        own_container(stored, caller)?;
        context
            .propose_decided(state, |state| {
                let key = ObjectKey::Attachment(id);
                let removal = StoreAction::Remove { key, version: None };
                let there = state.attachment(id).is_some();
                Ok((there.then_some(removal).into_iter().collect(), ()))
            })
            .await
    }
}

pub(super) fn view(state: &State, network: &Network) -> NetworkView {
    let vip = |service: &Service| {
        let mut vips = service.vips.iter();
        vips.find(|vip| vip.network_id == network.id).copied()
    };
    NetworkView {
        network: network.clone(),
        leases: state.leases_in(network.id).map(|lease| (**lease).clone()).collect(),
        services: state
            .services_in(network.id)
            .filter(|service| !service.pending_delete)
            .map(|service| (service.id, service.spec.name.clone(), vip(service)))
            .collect(),
        endpoints: state
            .endpoints_in(network.id, network.subnets.ipv4)
            .filter_map(|(_, holder)| match netfeed::record(state, NetKey::Endpoint(holder))? {
                NetRecord::Endpoint(endpoint) => Some(endpoint),
                NetRecord::Node(_)
                | NetRecord::Network(_)
                | NetRecord::Lease(_)
                | NetRecord::Service(_)
                | NetRecord::Daemon(_)
                | NetRecord::Routed(_)
                | NetRecord::Proxy(_)
                | NetRecord::Routes(_)
                | NetRecord::Site(_) => None,
            })
            .collect(),
    }
}
