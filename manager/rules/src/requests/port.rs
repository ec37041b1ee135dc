//! Opening and closing the access port.

use crate::access::port;
use crate::{Failure, no_cluster};
use shoal_model::access::port::{AccessPort, DEFAULT_PORT};
use shoal_model::cluster::RootCa;
use shoal_model::control::request::OpenAccessPort;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Cluster, CredentialId};
use shoal_store::State;

/// Rejects a new root CA if it would invalidate the caller's own login.
pub fn check_caller(
    request: &OpenAccessPort,
    credential: Option<CredentialId>,
) -> Result<(), Failure> {
    if request.retired_root.is_some() && credential.is_some() {
        return Err(Failure::precondition(
            "a new root certificate revokes all logins, including yours: run `shoal access open \
             --new-root` on a manager, where you need no login",
        ));
    }
    Ok(())
}

/// Opens the port. `new_root` is called if the port has no root CA, or the request retires the
/// current one.
pub fn opening(
    state: &State,
    request: &OpenAccessPort,
    new_root: &dyn Fn() -> Result<RootCa, Failure>,
) -> Result<Vec<StoreAction>, Failure> {
    let cluster = cluster(state)?;
    let next = opened(request, cluster, new_root)?;
    port::check(state, &next)?;
    // If a route has used the port's new name, ingress nodes know the private key of that name's
    // certificate, so the certificate is removed.
    let new_name = next.name.as_ref().filter(|name| !state.is_port_name(name.as_str()));
    let known = new_name.and_then(|name| state.certificate_by_name(name.as_str()));
    let forget = known.map(|known| StoreAction::Remove {
        key: ObjectKey::Certificate(known.id),
        version: Some(known.meta.version),
    });
    Ok(forget.into_iter().chain(write(cluster, Some(next))).collect())
}

/// Closes the port, which keeps its settings.
pub fn closing(state: &State) -> Result<Vec<StoreAction>, Failure> {
    let cluster = cluster(state)?;
    let closed = cluster.access_port.clone().map(|port| AccessPort { is_open: false, ..port });
    Ok(write(cluster, closed).into_iter().collect())
}

fn cluster(state: &State) -> Result<&Cluster, Failure> {
    Ok(state.cluster().ok_or_else(no_cluster)?)
}

/// Returns the settings after the request. Settings that the request omits are unchanged.
fn opened(
    request: &OpenAccessPort,
    cluster: &Cluster,
    new_root: &dyn Fn() -> Result<RootCa, Failure>,
) -> Result<AccessPort, Failure> {
    let before = cluster.access_port.as_ref();
    let kept = before.map(|port| &port.root);
    let root =
        match kept.filter(|root| Some(&root.certificate_der) != request.retired_root.as_ref()) {
            Some(root) => root.clone(),
            None => new_root()?,
        };
    let former_name = before.and_then(|port| port.name.clone()).filter(|_| !request.removes_name);
    Ok(AccessPort {
        is_open: true,
        number: request.number.or(before.map(|port| port.number)).unwrap_or(DEFAULT_PORT),
        name: request.name.clone().or(former_name),
        root,
    })
}

/// Returns the action that stores the access port's settings. `None` if they are unchanged.
fn write(cluster: &Cluster, access_port: Option<AccessPort>) -> Option<StoreAction> {
    (cluster.access_port != access_port).then(|| {
        StoreAction::Update(Object::Cluster(Box::new(Cluster { access_port, ..cluster.clone() })))
    })
}
