//! Connects and disconnects the networks and links of an existing container.
//!
//! A running container's address is allocated before its interface is created, and is released
//! after the interface is removed. If a step fails, the other steps are undone. For a container
//! that is not running, only the network requests change.

use super::actor::ContainerActor;
use super::connect::{self, wiring};
use super::directory::Rewire;
use super::env::Env;
use super::record::{ContainerDir, ContainerRecord, StateRecord};
use crate::actors::message;
use crate::config::network_request::NetworkRequest;
use crate::config::{ContainerConfig, NetworkMode};
use crate::disk::{Durability, blocking};
use crate::error::{EngineError, ErrorKind, Result};
use crate::info::{ContainerStatus, Endpoint};
use crate::network::{Lease, etc_files, request};
use actix::{ActorFutureExt as _, AtomicResponse, Handler, WrapFuture as _};
use std::sync::Arc;

/// A user's request to change a container's networks or links.
pub(crate) enum ChangeNetworks {
    Connect(Box<NetworkRequest>),
    Disconnect {
        /// The strings that may identify the network: its name, its id, and the text that the user
        /// typed.
        names: Vec<String>,
        /// Proceed even if the managers can't be notified.
        force: bool,
    },
    /// Removes the link with that alias.
    Unlink(String),
}
message!(ChangeNetworks => Result<()>);

type Answer = AtomicResponse<ContainerActor, Result<()>>;

/// A container's records before and after a change to its networks.
struct Change {
    env: Arc<Env>,
    dir: ContainerDir,
    before: Arc<ContainerRecord>,
    state: StateRecord,
    record: ContainerRecord,
    /// The network resources that the container keeps. It is `None` unless the container is
    /// running.
    lease: Option<Lease>,
    force: bool,
}

impl Handler<ChangeNetworks> for ContainerActor {
    type Result = Answer;

    fn handle(&mut self, message: ChangeNetworks, _: &mut Self::Context) -> Answer {
        let mut change = self.no_change();
        let planned = self.changeable().and_then(|()| match message {
            ChangeNetworks::Connect(request) => change.connect(*request),
            ChangeNetworks::Disconnect { names, force } => change.disconnect(&names, force),
            ChangeNetworks::Unlink(alias) => change.unlink(&alias),
        });
        self.make(planned.map(|()| change))
    }
}

impl Handler<Rewire> for ContainerActor {
    type Result = Answer;

    fn handle(&mut self, _: Rewire, _: &mut Self::Context) -> Answer {
        self.make(self.changeable().map(|()| self.no_change()))
    }
}

fn forbidden(message: String) -> EngineError {
    EngineError::refused(ErrorKind::Forbidden, message)
}

impl ContainerActor {
    fn changeable(&self) -> Result<()> {
        let name = &self.record.name;
        if matches!(self.state.status(), ContainerStatus::Removing | ContainerStatus::Dead) {
            return Err(EngineError::conflict(format!(
                "container {name} is marked for removal and its networks can't change"
            )));
        }
        if !self.record.config.endpoints.is_empty() {
            return Err(forbidden(format!(
                "container {name} is a task of a service: change the service's networks with \
                 `shoal svc update --network-add` or `--network-rm`"
            )));
        }
        self.record.unreadable.clone().map_or(Ok(()), |reason| Err(EngineError::conflict(reason)))
    }

    fn no_change(&self) -> Change {
        Change {
            env: Arc::clone(&self.env),
            dir: self.dir.clone(),
            before: Arc::clone(&self.record),
            state: self.state_record(),
            record: (*self.record).clone(),
            lease: self.state.run().map(|_| self.stored.lease.clone()),
            force: false,
        }
    }

    fn make(&self, change: Result<Change>) -> Answer {
        // The change runs on the daemon's runtime, so that a client that goes away does not stop it
        // half-way.
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move { change?.make().await });
        AtomicResponse::new(Box::pin(work.into_actor(self).map(|changed, actor, _| {
            let (record, lease) =
                changed.map_err(|_| EngineError::WorkLost { what: "change of networks" })??;
            (actor.record, actor.stored.lease) = (Arc::new(record), lease);
            actor.publish();
            Ok(())
        })))
    }
}

impl Change {
    fn config(&mut self) -> &mut ContainerConfig {
        Arc::make_mut(&mut self.record.config)
    }

    fn connect(&mut self, request: NetworkRequest) -> Result<()> {
        let name = &self.before.name;
        let apart = match &self.record.network_mode {
            _ if self.record.config.network_disabled => Some("it was created without a network"),
            NetworkMode::None if !self.record.config.off_none => Some(
                "container cannot be connected to multiple networks with one of the networks in private (none) mode",
            ),
            NetworkMode::Host | NetworkMode::Container(_) => Some(
                "container sharing network namespace with another container or host cannot be connected to any other network",
            ),
            NetworkMode::None | NetworkMode::Bridge | NetworkMode::Named(_) => None,
        };
        let mut requests = self.record.config.network_requests();
        if self.record.network_mode == NetworkMode::None
            && request.network == "none"
            && requests.is_empty()
        {
            self.config().off_none = false;
            return Ok(());
        }
        if let Some(reason) = apart {
            return Err(EngineError::invalid(format!("network for container {name}"), reason));
        }
        request::find_local(&self.env.networks, &self.env.overlay, &request.network)?;
        let request = request::resolve(&self.env.networks, &self.env.overlay, request)?;
        match self.find(std::slice::from_ref(&request.network)) {
            Some(_) if self.lease.is_some() => {
                return Err(forbidden(format!(
                    "container {name} is already attached to network {0}: endpoint with name {name} already exists in network {0}",
                    request.network
                )));
            }
            Some((place, _)) => requests[place] = request,
            None => requests.push(request),
        }
        self.config().set_network_requests(requests);
        Ok(())
    }

    fn disconnect(&mut self, names: &[String], force: bool) -> Result<()> {
        let network = names.first().map_or("", String::as_str);
        let Some((place, end)) = self.find(names) else {
            match (&self.record.network_mode, network) {
                (NetworkMode::None, "none") if !self.record.config.off_none => {
                    self.config().off_none = true
                }
                (NetworkMode::Host, "host") => {
                    return Err(EngineError::invalid(
                        "network",
                        "cannot disconnect container from host network - container was created in host network mode",
                    ));
                }
                _ => {
                    return Err(forbidden(format!(
                        "container {} is not connected to network {network}",
                        self.record.name
                    )));
                }
            }
            return Ok(());
        };
        let mut requests = self.record.config.network_requests();
        requests.remove(place);
        self.config().set_network_requests(requests);
        if let Some(lease) = &mut self.lease {
            lease.endpoints.retain(|other| Some(other) != end.as_ref());
        }
        self.force = force;
        Ok(())
    }

    fn unlink(&mut self, alias: &str) -> Result<()> {
        match self.config().host.links.extract_if(.., |link| link.alias == alias).count() {
            0 => Err(EngineError::no_container(format!("{}/{alias}", self.record.name))),
            _ => Ok(()),
        }
    }

    /// Returns a network's index in the container's requests, and the container's endpoint in that
    /// network. Overlay networks have the same order in the requests and in the endpoints.
    fn find(&self, names: &[String]) -> Option<(usize, Option<Endpoint>)> {
        let lease = &self.state.lease;
        let mut overlays = lease.overlay();
        self.record.config.network_requests().iter().enumerate().find_map(|(place, request)| {
            let end = match request.local_id {
                Some(_) => lease.local().find(|end| end.network == request.network),
                None => overlays.next(),
            };
            let mut known = end
                .into_iter()
                .flat_map(|end| [&end.network, &end.network_id])
                .chain([&request.network])
                .chain(&request.local_id);
            known.any(|name| names.contains(name)).then(|| (place, end.cloned()))
        })
    }

    async fn make(mut self) -> Result<(ContainerRecord, Lease)> {
        let Some(mut new) = self.lease.take() else {
            self.try_out().await?;
            self.save(&self.state.lease).await?;
            return Ok((self.record, self.state.lease));
        };
        let old = &self.state.lease;
        let back = wiring(&self.env, &self.before);
        back.set_changing(true);
        if let Err(err) = self.rewire(&mut new).await {
            back.log_failure(back.apply(&new, &mut old.clone()).await);
            back.set_changing(false);
            back.release_unused(&new, old);
            if new.asked || old.asked {
                back.log_failure(self.sync_with_managers(&self.before).await);
            }
            return Err(err);
        }
        back.set_changing(false);
        back.release_unused(old, &new);
        back.log_failure(self.write_files(&new).await);
        connect::announce(&self.env, self.record.id, old, &new).await;
        Ok((self.record, new))
    }

    async fn rewire(&self, new: &mut Lease) -> Result<()> {
        let old = &self.state.lease;
        let wiring = wiring(&self.env, &self.record);
        new.links = connect::links(&self.env, &self.record, false).await?;
        if new.netns.is_some() {
            wiring.allocate(new).await?;
        }
        connect::apply(&self.env, &self.record, old, new).await?;
        if new.overlay().count() < old.overlay().count() {
            match self.sync_with_managers(&self.record).await {
                // With `force`, a failure to notify the managers is only logged. The address then
                // stays allocated until the container exits.
                synced if self.force => wiring.log_failure(synced),
                synced => synced?,
            }
            new.asked = self.record.config.needs_managers();
        }
        self.save(new).await
    }

    /// Checks that the managers would allocate the new addresses that the next start needs.
    async fn try_out(&self) -> Result<()> {
        let is_new = |request: &NetworkRequest| {
            request.local_id.is_none() && !self.before.config.networks.contains(request)
        };
        if !self.record.config.networks.iter().any(is_new) {
            return Ok(());
        }
        let asked = self.sync_with_managers(&self.record).await;
        self.env.overlay.returns.add(self.record.id).await?;
        asked
    }

    /// Sends the container's requests for cluster networks to the managers. If it has no such
    /// requests, its addresses are queued for release.
    async fn sync_with_managers(&self, record: &ContainerRecord) -> Result<()> {
        let overlay = &self.env.overlay;
        let requests: Vec<_> =
            record.config.networks.iter().filter_map(NetworkRequest::for_managers).collect();
        if requests.is_empty() {
            return overlay.returns.add(record.id).await;
        }
        overlay.ask(&overlay.ready().await?, record.id, &record.name, &requests).await.map(drop)
    }

    /// Writes the record, which has the network requests, and the state, which has the endpoints.
    /// After a crash between the two files a request may lack its endpoint, which `disconnect` or a
    /// restart fixes. An endpoint never lacks its request.
    async fn save(&self, lease: &Lease) -> Result<()> {
        let dir = self.dir.clone();
        let record = (self.record != *self.before).then(|| self.record.clone());
        let state = (*lease != self.state.lease)
            .then(|| StateRecord { lease: lease.clone(), ..self.state.clone() });
        let grows = lease.endpoints.len() > self.state.lease.endpoints.len();
        blocking("container record", move || {
            let record = || record.iter().try_for_each(|record| dir.write_record(record));
            let state =
                || state.iter().try_for_each(|state| dir.write_state(state, Durability::Cached));
            if grows { record().and_then(|()| state()) } else { state().and_then(|()| record()) }
        })
        .await
    }

    /// Writes the container's addresses to /etc/hosts, and updates its name servers.
    async fn write_files(&self, new: &Lease) -> Result<()> {
        let wiring = wiring(&self.env, &self.record);
        let [was, is] = [&self.state.lease, new]
            .map(|lease| (wiring.host_lines(lease), wiring.resolv_conf(lease)));
        let hosts = self.dir.hosts();
        let resolv_conf = self.dir.resolv_conf();
        blocking("files in /etc", move || {
            if was.0 != is.0 {
                etc_files::edit(&hosts, &|text| etc_files::changed_hosts(text, &was.0, &is.0))
                    .map_err(EngineError::disk("write", &hosts))?;
            }
            if was.1 != is.1 {
                etc_files::update_resolv_conf(&resolv_conf, &is.1)
                    .map_err(EngineError::disk("write", &resolv_conf))?;
            }
            Ok(())
        })
        .await
    }
}
