//! `shoal machine init`

use super::binary::Binaries;
use super::cluster::Cluster;
use super::docker::{self, Answerer};
use super::progress::failure;
use super::remote::{INACTIVE, Machine};
use crate::args::machine::MachineInitArgs;
use crate::commands::{authority, context as contexts, print, swarm};
use crate::connection::choice;
use crate::connection::context::{self, Context};
use crate::connection::dial::Endpoint;
use crate::connection::roster::Roster;
use crate::destination::Destination;
use crate::error::{CliError, Result};
use crate::wait::within;
use shoal_wire::docker::swarm::InitRequest;
use std::time::Duration;

const FOUND_MAX: Duration = Duration::from_secs(120);

pub(super) async fn init(args: MachineInitArgs) -> Result<()> {
    let MachineInitArgs { name, binaries, founding, destination } = args;
    let request = swarm::init_request(founding)?;
    let binaries = Binaries::load(&binaries)?;
    let name = name.unwrap_or_else(|| destination.host.replace(':', "-"));
    let is_saved =
        context::exists(&name) && Context::load(&name)?.endpoint().host == destination.url();
    if !is_saved {
        contexts::check_free(&name)
            .map_err(|error| CliError::Refused(format!("{error}: choose another with --name")))?;
    }
    let plan = Plan { destination: &destination, context: &name, is_saved, request, binaries };
    let answerer = plan.carry_out().await.map_err(|error| failure(&destination.host, &error))?;
    let before = Some(choice::chosen()).filter(|before| context::exists(before) && *before != name);
    let before = before.as_deref().unwrap_or(context::DEFAULT);
    choice::choose(&name)?;
    contexts::warn_of_variable();
    print(&format!(
        "The cluster is ready. `shoal` now uses its context, \"{name}\"; \
         `shoal context use {before}` switches back.\n\
         A project stays with this cluster if its Compose file has \
         `x-targets: {{production: {{cluster: {}}}}}`.\n\
         {}Add machines with `shoal machine add USER@HOST`.\n",
        destination.host,
        docker::offer(&name, &destination.url(), answerer)
    ))
}

struct Plan<'a> {
    destination: &'a Destination,
    context: &'a str,
    /// Whether the context already exists. The context is saved before the cluster is created, so
    /// this distinguishes a cluster created by an earlier run from somebody else's cluster.
    is_saved: bool,
    request: InitRequest,
    binaries: Binaries,
}

impl Plan<'_> {
    async fn carry_out(&self) -> Result<Option<Answerer>> {
        let machine = Machine::connect(self.destination, &self.destination.host).await?;
        if !(machine.facts.is_daemon_running && self.is_founded(&machine).await?) {
            machine.install(&self.binaries).await?;
        }
        let client = machine.client()?;
        if !self.is_founded(&machine).await? {
            self.check_context_is_spare()?;
            if !self.is_saved {
                let endpoint = Endpoint::plain(self.destination.url());
                Context::new(self.context, &endpoint)?.save_as(self.context)?;
            }
            // The machine may have been reinstalled, while the context still lists the managers of
            // its previous cluster.
            Roster::forget(self.context);
            machine.say("creating the cluster");
            within(FOUND_MAX, client.post(&["swarm", "init"]).body(&self.request).send()).await?;
        }
        let finish = async {
            let cluster = Cluster::at(client, None).await?;
            cluster.remember(&cluster.node_id, self.destination).await?;
            if self.request.auto_lock_managers {
                authority::unlock_key(&cluster.client, false, false).await?;
            }
            Ok(())
        };
        within(FOUND_MAX, finish).await?;
        // Version 0.1.0 made this context Docker's current context. Skip the stand-in then, so that
        // a `docker compose up` does not suddenly start to reach this cluster.
        if choice::dockers() == self.context {
            return Ok(None);
        }
        Ok(docker::provide(&machine).await)
    }

    /// Fails if the context knows managers on other machines, because its cluster may still exist
    /// without this machine.
    fn check_context_is_spare(&self) -> Result<()> {
        let Self { destination, context, .. } = self;
        let roster = Roster::load(context, &destination.url());
        let others = Vec::from_iter(roster.others().map(|entry| format!("`{}`", entry.name)));
        if others.is_empty() {
            return Ok(());
        }
        Err(CliError::Refused(format!(
            "no cluster was created: the context `{context}` points to a cluster that has other \
             managers ({})\n\
             To bring the machine back into it, run `shoal --context {context} machine replace \
             NODE {destination}`.\n\
             For a new, empty cluster, choose another context with --name, or first run `shoal \
             context rm --force {context}`.",
            others.join(", ")
        )))
    }

    async fn is_founded(&self, machine: &Machine) -> Result<bool> {
        let info = machine.membership().await?;
        if info.local_node_state == INACTIVE {
            return Ok(false);
        }
        if self.is_saved && info.control_available {
            return Ok(true);
        }
        let url = self.destination.url();
        Err(CliError::Refused(format!(
            "it is already part of a cluster. To work with that cluster, run `shoal context \
             create NAME --docker host={url}`; to remove the machine from that cluster, run \
             `shoal --host {url} leave`"
        )))
    }
}
