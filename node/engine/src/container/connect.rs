//! The parts of a container's network setup and teardown that involve other containers and event
//! listeners.

use super::directory::{Peer, Rewire};
use super::env::Env;
use super::first_process::FirstProcess;
use super::record::ContainerRecord;
use crate::config::network_request::{Link, NetworkRequest};
use crate::config::{ContainerConfig, NetworkMode};
use crate::error::{EngineError, ErrorKind, Result};
use crate::event::{Event, EventType};
use crate::network::lease::Linked;
use crate::network::{Lease, Wiring, hosts, request};
use crate::oci::NetworkNamespace;
use shoal_model::ContainerId;
use shoal_overlay_net::local::firewall::ListenPort;
use std::sync::Arc;

pub(crate) fn wiring<'a>(env: &'a Env, record: &'a ContainerRecord) -> Wiring<'a> {
    Wiring {
        networks: &env.networks,
        overlay: &env.overlay,
        id: record.id,
        name: &record.name,
        config: &record.config,
    }
}

/// Resolves the networks and the linked containers of a new container.
pub(super) async fn settle(env: &Env, config: &mut ContainerConfig) -> Result<()> {
    request::settle(&env.networks, &env.overlay, config)?;
    for link in &mut config.host.links {
        if link.alias.is_empty()
            || link.alias.contains(|c: char| c.is_whitespace() || c.is_control() || c == '=')
        {
            return Err(EngineError::invalid(
                "link",
                format!("{:?} is not a valid alias", link.alias),
            ));
        }
        let child = linked_container(env, link).await?.info();
        (link.id, link.name) = (Some(child.id), child.name.clone());
    }
    Ok(())
}

/// Warnings about a container's ports, for the client that creates it.
pub(super) async fn warnings(env: &Env, config: &ContainerConfig) -> Vec<String> {
    let unexposed =
        config.host.port_bindings.keys().filter(|port| {
            config.host.publish_exposed_only && !config.exposed_ports.contains(port)
        });
    let mut warnings: Vec<_> = unexposed
        .map(|port| format!("port {port} is not published: it is not in `ExposedPorts`"))
        .collect();
    let published = config.port_requests().into_iter().map(|(port, binding)| {
        let (first, last) = binding.host_ports;
        let chosen = if first == last { first } else { 0 };
        ListenPort { address: binding.host_ip, transport: port.protocol, port: chosen }
    });
    let published: Vec<_> = published.collect();
    if !published.is_empty() && !config.network_requests().is_empty() {
        warnings.extend(env.networks.firewall_warnings(published, Vec::new()).await);
    }
    warnings
}

/// Creates the network namespace and allocates the addresses, but connects nothing yet. After an
/// error, `lease` contains the resources to release. A path to another container's namespace is
/// valid only while `held` exists.
pub(super) async fn make_network(
    env: &Env,
    record: &ContainerRecord,
    lease: &mut Lease,
    held: &mut Vec<FirstProcess>,
) -> Result<NetworkNamespace> {
    match &record.network_mode {
        _ if record.config.network_disabled => {}
        NetworkMode::Host => return Ok(NetworkNamespace::Host),
        NetworkMode::Container(name) => {
            let (_, process) = network_owner(env, record, name).await?;
            let path = process.path("ns/net");
            held.push(process);
            return Ok(NetworkNamespace::Path(path));
        }
        NetworkMode::None | NetworkMode::Bridge | NetworkMode::Named(_) => {}
    }
    lease.links = links(env, record, true).await?;
    wiring(env, record).begin(lease).await?;
    let path = lease.netns.clone().unwrap_or_default();
    crate::oci::userns::own_network(&record.config.host, &path).await?;
    Ok(NetworkNamespace::Path(path))
}

/// Finds the container `name`, whose network the container of `record` joins. It must be a
/// different container, and must be running.
pub(super) async fn network_owner(
    env: &Env,
    record: &ContainerRecord,
    name: &str,
) -> Result<(ContainerId, FirstProcess)> {
    let owner = env.find_container(name).await?.info();
    if owner.id == record.id {
        let message = "cannot join own network namespace".to_owned();
        return Err(EngineError::Setting { kind: ErrorKind::Internal, message });
    }
    match FirstProcess::open(&env.containers_dir, &owner)? {
        Some(process) => Ok((owner.id, process)),
        None => Err(EngineError::conflict(format!(
            "cannot join the network namespace of a non running container: {}",
            owner.id
        ))),
    }
}

/// Returns the containers that this container links to. When it starts, all of them must be running
/// on the default bridge.
pub(super) async fn links(
    env: &Env,
    record: &ContainerRecord,
    starting: bool,
) -> Result<Vec<Linked>> {
    let mut found = Vec::new();
    for link in &record.config.host.links {
        if !record.config.network_requests().iter().any(NetworkRequest::is_default_bridge) {
            break;
        }
        let child = match linked_container(env, link).await {
            Err(_) if !starting => continue,
            child => child?.info(),
        };
        let linked = hosts::linked(&record.name, &link.alias, &child);
        if starting && linked.addresses.is_empty() {
            return Err(EngineError::conflict(if child.state.status.is_running() {
                format!(
                    "Cannot link to /{}, as it does not belong to the default network",
                    child.name
                )
            } else {
                format!(
                    "Cannot link to a non running container: /{} AS /{}/{}",
                    child.name, record.name, link.alias
                )
            }));
        }
        found.push(linked);
    }
    Ok(found)
}

pub(super) async fn linked_container(env: &Env, link: &Link) -> Result<Peer> {
    if let Some(id) = link.id
        && let Ok(entry) = env.find_container(&id.to_string()).await
    {
        return Ok(entry);
    }
    // The error is reported as an invalid link, because clients interpret "not found" as a missing
    // image, and try to pull the image.
    env.find_container(&link.name).await.map_err(|err| {
        EngineError::invalid("link", format!("could not get container for {}: {err}", link.name))
    })
}

/// Notifies the containers that link to this one, so that they update their links from its
/// published state.
pub(super) fn notify_linked(env: &Arc<Env>, id: ContainerId) {
    for parent in env.networks.linked_to(id) {
        let shared = Arc::clone(env);
        shoal_spawn::spawn_on(&env.runtime, async move {
            let sent = async {
                shared.find_container(&parent.to_string()).await?.rewire.send(Rewire).await?
            };
            if let Err(err) = sent.await {
                tracing::debug!(container_id = %parent, %err, "failed to update a container link");
            }
        });
    }
}

/// Calls [`Wiring::apply`], and adds the name of a port's owner to errors, because the network
/// knows the owner only by id.
pub(super) async fn apply(
    env: &Env,
    record: &ContainerRecord,
    old: &Lease,
    new: &mut Lease,
) -> Result<()> {
    let mut applied = wiring(env, record).apply(old, new).await;
    if let Err(EngineError::PortTaken { holder, .. }) = &mut applied
        && let Ok(entry) = env.find_container(holder.trim_matches('`')).await
    {
        *holder = format!("container {} ({})", entry.info().name, entry.id);
    }
    applied
}

/// Publishes an event for each network that the container has left or joined.
pub(super) async fn announce(env: &Env, id: ContainerId, old: &Lease, new: &Lease) {
    for (action, ends) in [("disconnect", old.beyond(new)), ("connect", new.beyond(old))] {
        for end in ends {
            let event =
                Event::new(EventType::Network, action, &end.network_id, crate::clock::now());
            env.publish(
                event
                    .with("container", id.to_string())
                    .with("name", &end.network)
                    .with("type", end.driver.as_str()),
            )
            .await;
        }
    }
}
