//! This node's instances of the cluster's bridge, macvlan and ipvlan networks. An instance is
//! created for the first task container that needs it, and removed with the last.

use shoal_engine::{
    ContainerConfig, Driver, EngineError, EngineHandle, ListFilter, Network, NetworkCreate,
    NetworkMode, NetworkRequest, Pool,
};
use shoal_model::Task;
use shoal_model::network::{CLUSTER_NETWORK_LABEL, LocalAttachment, LocalDriver};
use shoal_model::primitives::error::chain;
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};

/// Serializes the creation and removal of this node's network instances. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalNetworks(Arc<Mutex<()>>);

impl LocalNetworks {
    /// Creates the task's networks and adds them to `config`. No network is removed while the
    /// returned guard is held.
    pub(crate) async fn provide(
        &self,
        engine: &EngineHandle,
        task: &Task,
        config: &mut ContainerConfig,
    ) -> Result<Option<MutexGuard<'_, ()>>, EngineError> {
        let Some(first) = task.spec.local_networks.first() else { return Ok(None) };
        let guard = self.0.lock().await;
        if task.endpoints.is_empty() {
            config.host.network_mode = NetworkMode::Named(first.name.clone());
        }
        for wanted in &task.spec.local_networks {
            make(engine, wanted).await?;
            let service_name = task.one_off.is_none().then_some(&task.service_name);
            let names = wanted.aliases.iter().chain(service_name);
            config.networks.push(NetworkRequest {
                aliases: names.cloned().collect(),
                driver_options: wanted.options.clone(),
                ..NetworkRequest::to(&wanted.name)
            });
        }
        Ok(Some(guard))
    }

    /// Removes the networks in `config` that no container refers to any more.
    pub(crate) async fn release(&self, engine: &EngineHandle, config: &ContainerConfig) {
        for request in &config.networks {
            let _guard = self.0.lock().await;
            let removed = async {
                let found = engine.network_find(&request.network)?;
                if !found.is_some_and(|found| found.labels.contains_key(CLUSTER_NETWORK_LABEL)) {
                    return Ok(());
                }
                let all = engine.list(ListFilter { all: true, ..ListFilter::default() }).await?;
                if all
                    .iter()
                    .flat_map(|it| &it.config.networks)
                    .any(|network| network.network == request.network)
                {
                    return Ok(());
                }
                engine.network_remove(&request.network).await
            };
            if let Err(err) = removed.await {
                tracing::warn!(network = request.network, err = %chain(&err), "failed to remove a network");
            }
        }
    }
}

/// Creates this node's instance of a cluster network. Fails if a user-created network already has
/// that name.
async fn make(engine: &EngineHandle, wanted: &LocalAttachment) -> Result<(), EngineError> {
    let id = wanted.network_id.to_string();
    let definition = wanted.definition.clone();
    let found = engine.network_find(&wanted.name)?.filter(|it| it.name == wanted.name);
    match found.as_ref().and_then(|found| found.labels.get(CLUSTER_NETWORK_LABEL)) {
        Some(known) if *known == id => return Ok(()),
        Some(_) => engine.network_remove(&wanted.name).await?,
        None => {}
    }
    let pools = definition.pools.into_iter().map(|(config, auxiliary)| Pool {
        subnet: config.subnet,
        range: config.ip_range,
        gateway: config.gateway,
        auxiliary,
    });
    let network = Network {
        name: wanted.name.clone(),
        driver: match definition.driver {
            LocalDriver::Bridge => Driver::Bridge,
            LocalDriver::Macvlan => Driver::Macvlan,
            LocalDriver::Ipvlan => Driver::Ipvlan,
        },
        pools: pools.collect(),
        internal: definition.internal,
        attachable: true,
        config_from: definition.config_from,
        options: definition.options,
        labels: [(CLUSTER_NETWORK_LABEL.to_owned(), id)].into(),
        ..Network::default()
    };
    engine
        .network_create(NetworkCreate { network, ipv4: None, ipv6: definition.ipv6 })
        .await
        .map(drop)
}
