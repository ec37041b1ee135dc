//! Opens and closes the access port. Each manager's daemon follows the store with its listener.

use super::handler::{Call, Handler};
use shoal_model::access::port::{AccessPort, DEFAULT_PORT, PortView};
use shoal_model::command::{Object, ObjectKey, StoreAction};
use shoal_model::control::request::{CloseAccessPort, GetAccessPort, OpenAccessPort};
use shoal_model::error::chain;
use shoal_model::{Cluster, Timestamp};
use shoal_rules::{Failure, no_cluster, port};
use shoal_store::State;
use shoal_transport::ca::site;

impl Handler for GetAccessPort {
    async fn handle(self, call: Call<'_>) -> Result<PortView, Failure> {
        Ok(port::view(call.state))
    }
}

impl Handler for OpenAccessPort {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        if self.retired_root.is_some() && call.credential.is_some() {
            return Err(Failure::precondition(
                "a new root ends all logins, also yours: run `shoal access open --new-root` on a \
                 manager, where you need none",
            ));
        }
        let now = call.context.clock.now();
        let decide = |state: &State| {
            let cluster = cluster(state)?;
            let next = opened(&self, cluster, now)?;
            port::check(state, &next)?;
            // If a route has had the name, ingress nodes know the key of its certificate.
            let new_name = next.name.as_ref().filter(|name| !state.is_port_name(name.as_str()));
            let known = new_name.and_then(|name| state.certificate_by_name(name.as_str()));
            let forget = known.map(|known| StoreAction::Remove {
                key: ObjectKey::Certificate(known.id),
                version: Some(known.meta.version),
            });
            Ok((forget.into_iter().chain(write(cluster, Some(next))).collect(), ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for CloseAccessPort {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| {
            let cluster = cluster(state)?;
            let closed =
                cluster.access_port.clone().map(|port| AccessPort { is_open: false, ..port });
            Ok((write(cluster, closed).into_iter().collect(), ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

fn cluster(state: &State) -> Result<&Cluster, Failure> {
    Ok(state.cluster().ok_or_else(no_cluster)?)
}

/// The settings after the request. What it does not name stays.
fn opened(
    request: &OpenAccessPort,
    cluster: &Cluster,
    now: Timestamp,
) -> Result<AccessPort, Failure> {
    let before = cluster.access_port.as_ref();
    let kept = before.map(|port| &port.root);
    let root =
        match kept.filter(|root| Some(&root.certificate_der) != request.retired_root.as_ref()) {
            Some(root) => root.clone(),
            None => site::port_root(now).map_err(|err| {
                Failure::precondition(format!("failed to make the port's root: {}", chain(&err)))
            })?,
        };
    let former_name = before.and_then(|port| port.name.clone()).filter(|_| !request.removes_name);
    Ok(AccessPort {
        is_open: true,
        number: request.number.or(before.map(|port| port.number)).unwrap_or(DEFAULT_PORT),
        name: request.name.clone().or(former_name),
        root,
    })
}

/// `None` if nothing changes.
fn write(cluster: &Cluster, access_port: Option<AccessPort>) -> Option<StoreAction> {
    (cluster.access_port != access_port).then(|| {
        StoreAction::Update(Object::Cluster(Box::new(Cluster { access_port, ..cluster.clone() })))
    })
}
